// SHA-256 in plain JavaScript. Phones on a local network use plain HTTP, where crypto.subtle is not available.

const PRIMES = /** @type {number[]} */ ([])
for (let n = 2; PRIMES.length < 64; n++) if (PRIMES.every((prime) => n % prime)) PRIMES.push(n)
/** The first 32 bits of a number's fraction. @param {number} number */
const fraction = (number) => ((number - Math.floor(number)) * 2 ** 32) | 0
const ROUNDS = PRIMES.map((prime) => fraction(Math.cbrt(prime)))
const START = PRIMES.slice(0, 8).map((prime) => fraction(Math.sqrt(prime)))

/** @param {number} word @param {number} by */
const turn = (word, by) => (word >>> by) | (word << (32 - by))

/** SHA-256 (FIPS 180-4). @param {Uint8Array} data */
export function sha256(data) {
  const padded = new Uint8Array(((data.length + 72) >> 6) << 6)
  padded.set(data)
  padded[data.length] = 0x80
  const view = new DataView(padded.buffer)
  view.setBigUint64(padded.length - 8, 8n * BigInt(data.length))
  const state = Int32Array.from(START),
    words = new Int32Array(64)
  for (let at = 0; at < padded.length; at += 64) {
    for (let i = 0; i < 64; i++) words[i] = i < 16 ? view.getInt32(at + 4 * i) : expanded(words, i)
    compress(state, words)
  }
  const hash = new DataView(new ArrayBuffer(32))
  state.forEach((word, i) => hash.setInt32(4 * i, word))
  return new Uint8Array(hash.buffer)
}

/** @param {Int32Array} words @param {number} i */
function expanded(words, i) {
  const far = words[i - 15],
    near = words[i - 2]
  const ofFar = turn(far, 7) ^ turn(far, 18) ^ (far >>> 3),
    ofNear = turn(near, 17) ^ turn(near, 19) ^ (near >>> 10)
  return words[i - 16] + ofFar + words[i - 7] + ofNear
}

/** @param {Int32Array} state @param {Int32Array} words */
function compress(state, words) {
  let [a, b, c, d, e, f, g, h] = state
  for (let i = 0; i < 64; i++) {
    const one = (h + (turn(e, 6) ^ turn(e, 11) ^ turn(e, 25)) + ((e & f) ^ (~e & g)) + ROUNDS[i] + words[i]) | 0
    const two = ((turn(a, 2) ^ turn(a, 13) ^ turn(a, 22)) + ((a & b) ^ (a & c) ^ (b & c))) | 0
    h = g
    g = f
    f = e
    e = (d + one) | 0
    d = c
    c = b
    b = a
    a = (one + two) | 0
  }
  const after = [a, b, c, d, e, f, g, h]
  after.forEach((word, i) => {
    state[i] += word
  })
}
