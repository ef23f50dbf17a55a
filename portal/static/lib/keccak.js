// Keccak-256, Ethereum's hash. Each 64-bit lane is stored as two 32-bit numbers, because BigInt is ten times slower.

const RATE = 136
const ROUNDS = 24

// Constants and rotations come from the rules of FIPS 202, sections 3.2.2 and 3.2.5.
/** @type {[number, number][]} */
const CONSTANTS = []
for (let round = 0, bits = 1; round < ROUNDS; round++) {
  const lane = [0, 0] // low, high
  for (let power = 0; power < 7; power++) {
    const place = 2 ** power - 1
    if (bits & 1) lane[place >> 5] |= 1 << (place & 31)
    bits = (bits << 1) ^ (bits & 0x80 ? 0x171 : 0)
  }
  CONSTANTS.push([lane[0], lane[1]])
}
/** @type {[number, number][]} each lane's new place, and its rotation in bits */
const MOVES = []
for (let step = 0, x = 1, y = 0; step < 24; step++) {
  ;[x, y] = [y, (2 * x + 3 * y) % 5]
  MOVES.push([x + 5 * y, (((step + 1) * (step + 2)) / 2) % 64])
}

/** Compute one 32-bit half of a lane after a left rotation.
 * `one` is the old value of this half, and `other` is the old value of the lane's other half.
 * @param {number} one @param {number} other @param {number} by bits */
const half = (one, other, by) => (by === 0 ? one : (one << by) | (other >>> (32 - by)))

/** @param {Int32Array} a low and high halves of 25 lanes @param {Int32Array} c */
function permute(a, c) {
  for (const [low, high] of CONSTANTS) {
    for (let x = 0; x < 10; x++) c[x] = a[x] ^ a[x + 10] ^ a[x + 20] ^ a[x + 30] ^ a[x + 40]
    for (let x = 0; x < 5; x++) {
      const before = 2 * ((x + 4) % 5),
        after = 2 * ((x + 1) % 5)
      const dLow = c[before] ^ half(c[after], c[after + 1], 1),
        dHigh = c[before + 1] ^ half(c[after + 1], c[after], 1)
      for (let y = 2 * x; y < 50; y += 10) {
        a[y] ^= dLow
        a[y + 1] ^= dHigh
      }
    }
    let carriedLow = a[2],
      carriedHigh = a[3]
    for (const [place, turn] of MOVES) {
      const low = turn < 32 ? carriedLow : carriedHigh,
        high = turn < 32 ? carriedHigh : carriedLow
      carriedLow = a[2 * place]
      carriedHigh = a[2 * place + 1]
      a[2 * place] = half(low, high, turn & 31)
      a[2 * place + 1] = half(high, low, turn & 31)
    }
    for (let row = 0; row < 50; row += 10) {
      for (let x = 0; x < 10; x++) c[x] = a[row + x]
      for (let x = 0; x < 10; x++) a[row + x] = c[x] ^ (~c[(x + 2) % 10] & c[(x + 4) % 10])
    }
    a[0] ^= low
    a[1] ^= high
  }
}

/** @param {Uint8Array} data */
export function keccak256(data) {
  const padded = new Uint8Array((Math.floor(data.length / RATE) + 1) * RATE)
  padded.set(data)
  padded[data.length] = 1
  padded[padded.length - 1] |= 0x80
  const view = new DataView(padded.buffer)
  const state = new Int32Array(50),
    column = new Int32Array(10)
  for (let at = 0; at < padded.length; at += RATE) {
    for (let i = 0; i < RATE / 4; i++) state[i] ^= view.getInt32(at + 4 * i, true)
    permute(state, column)
  }
  const hash = new DataView(new ArrayBuffer(32))
  for (let i = 0; i < 8; i++) hash.setInt32(4 * i, state[i], true)
  return new Uint8Array(hash.buffer)
}
