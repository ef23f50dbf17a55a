// Recovers the signer of a digest: its public key on secp256k1 (SEC 1, 4.1.6). All inputs are public.

import { joined, numberOf, word } from './bytes.js'
import { keccak256 } from './keccak.js'

const P = 2n ** 256n - 2n ** 32n - 977n
const N = 0xfffffffffffffffffffffffffffffffebaaedce6af48a03bbfd25e8cd0364141n
/** @typedef {[bigint, bigint, bigint]} Point in Jacobian coordinates; z = 0 is the point at infinity */
/** @type {Point} */
const G = [
  0x79be667ef9dcbbac55a06295ce870b07029bfcdb2dce28d959f2815b16f81798n,
  0x483ada7726a3c4655da4fbfc0e1108a8fd17b448a68554199c47d08ffb10d4b8n,
  1n,
]
/** @type {Point} */
const POINT_AT_INFINITY = [0n, 1n, 0n]

/** @param {bigint} value */
const mod = (value, by = P) => ((value % by) + by) % by

/** @param {bigint} base @param {bigint} exponent */
function power(base, exponent) {
  let result = 1n
  for (let b = base, e = exponent; e; e >>= 1n, b = (b * b) % P) if (e & 1n) result = (result * b) % P
  return result
}

/** @param {bigint} value @param {bigint} by */
function inverse(value, by) {
  let [a, b, u, v] = [by, mod(value, by), 0n, 1n]
  while (b) [a, b, u, v] = [b, a % b, v, u - (a / b) * v]
  return mod(u, by)
}

/** @param {Point} point @returns {Point} */
function double([x, y, z]) {
  if (!z) return POINT_AT_INFINITY
  const square = (y * y) % P,
    s = (4n * x * square) % P,
    m = (3n * x * x) % P
  const x3 = mod(m * m - 2n * s)
  return [x3, mod(m * (s - x3) - 8n * square * square), (2n * y * z) % P]
}

/** @param {Point} one @param {Point} other @returns {Point} */
function add(one, other) {
  if (!one[2]) return other
  if (!other[2]) return one
  const zz1 = (one[2] * one[2]) % P,
    zz2 = (other[2] * other[2]) % P
  const u1 = (one[0] * zz2) % P,
    u2 = (other[0] * zz1) % P
  const s1 = (one[1] * zz2 * other[2]) % P,
    s2 = (other[1] * zz1 * one[2]) % P
  if (u1 === u2) return s1 === s2 ? double(one) : POINT_AT_INFINITY
  const h = mod(u2 - u1),
    r = mod(s2 - s1),
    hh = (h * h) % P,
    hhh = (h * hh) % P,
    v = (u1 * hh) % P
  const x = mod(r * r - hhh - 2n * v)
  return [x, mod(r * (v - x) - s1 * hhh), (h * one[2] * other[2]) % P]
}

/** Compute a·G + b·R in a single pass. @param {bigint} a @param {bigint} b @param {Point} R */
function combined(a, b, R) {
  const choices = [POINT_AT_INFINITY, G, R, add(G, R)]
  let sum = POINT_AT_INFINITY
  for (let bit = 255n; bit >= 0n; bit--)
    sum = add(double(sum), choices[Number(((a >> bit) & 1n) + 2n * ((b >> bit) & 1n))])
  return sum
}

/** Recover the signer's address from a seal (r, s, parity of y). Refuses a high s, to prevent signature malleability.
 * @param {Uint8Array} digest @param {Uint8Array} seal */
export function signer(digest, seal) {
  const r = numberOf(seal.subarray(0, 32)),
    s = numberOf(seal.subarray(32, 64))
  if (seal.length !== 65 || seal[64] > 1 || !r || r >= N || !s || s > N / 2n) throw new Error('a seal is malformed')
  const square = mod(r ** 3n + 7n)
  const root = power(square, (P + 1n) / 4n)
  if ((root * root) % P !== square) throw new Error('a seal names no point of the curve')
  const y = Number(root & 1n) === seal[64] ? root : P - root
  const over = inverse(r, N)
  const [kx, ky, kz] = combined(mod(-numberOf(digest) * over, N), mod(s * over, N), [r, y, 1n])
  if (!kz) throw new Error('a seal gives no key')
  const iz = inverse(kz, P),
    izz = (iz * iz) % P
  return keccak256(joined(word((kx * izz) % P), word((ky * izz * iz) % P))).subarray(12)
}
