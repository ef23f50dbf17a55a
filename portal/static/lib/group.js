/**
 * The prime-order group of Ed25519, with Belenios' encodings, hashes and proofs. A port of `chain/secret/group.py`.
 * BigInt arithmetic is not constant-time, but only a program on the voter's own device could measure the timing.
 *
 * @typedef {[bigint, bigint, bigint, bigint]} Point - The coordinates X, Y, Z and T, as in RFC 8032, section 5.1.4
 * @typedef {[bigint, bigint, bigint]} Multiple - A point prepared for fast addition: [y - x, y + x, 2dxy].
 * @typedef {Multiple[][]} Table - Precomputed multiples of a point P. Row i holds k * 16^i * P for k = 1 to 15.
 * @typedef {{ challenge: bigint, response: bigint }} Proof
 * @typedef {() => bigint} Draw - A function that returns a new, uniformly random scalar on each call.
 */

import { base64Of } from './bytes.js'
import { sha256 } from './hashes.js'

const PRIME = 2n ** 255n - 19n
const PADDING_BITS = 14n
export const ORDER = 2n ** 252n + 27742317777372353535851937790883648493n

/** @param {bigint} value @param {bigint} by */
export const modulo = (value, by) => ((value % by) + by) % by

/** @param {bigint} base @param {bigint} exponent */
function power(base, exponent) {
  let result = 1n
  for (let rest = exponent; rest; rest >>= 1n) {
    if (rest & 1n) result = (result * base) % PRIME
    base = (base * base) % PRIME
  }
  return result
}

const D = modulo(-121665n * power(121666n, PRIME - 2n), PRIME)
const ROOT_OF_MINUS_ONE = power(2n, (PRIME - 1n) / 4n)
/** @type {Point} */
const IDENTITY = [0n, 1n, 1n, 0n]

/** The sum of a point and an entry of a table. @param {Point} point @param {Multiple} multiple @returns {Point} */
function addMultiple([x, y, z, t], [minus, plus, product]) {
  const a = ((y - x) * minus) % PRIME,
    b = ((y + x) * plus) % PRIME,
    c = (t * product) % PRIME,
    d = 2n * z
  const e = b - a,
    f = d - c,
    g = d + c,
    h = b + a
  return [(e * f) % PRIME, (g * h) % PRIME, (f * g) % PRIME, (e * h) % PRIME]
}

/** The sum of two points. @param {Point} left @param {Point} right @returns {Point} */
export function add([x, y, z, t], right) {
  const a = (y - x) * (right[1] - right[0]),
    b = (y + x) * (right[1] + right[0])
  const c = (((2n * D * t) % PRIME) * right[3]) % PRIME,
    d = 2n * z * right[2]
  const e = (b - a) % PRIME,
    f = (d - c) % PRIME,
    g = (d + c) % PRIME,
    h = (b + a) % PRIME
  return [(e * f) % PRIME, (g * h) % PRIME, (f * g) % PRIME, (e * h) % PRIME]
}

/** Convert points to affine (x, y), with a single inversion for the whole batch.
 * @param {Point[]} points @returns {[bigint, bigint][]} */
function affine(points) {
  /** @type {bigint[]} */
  const before = []
  let product = 1n
  for (const point of points) {
    before.push(product)
    product = (product * point[2]) % PRIME
  }
  let rest = power(modulo(product, PRIME), PRIME - 2n)
  /** @type {[bigint, bigint][]} */
  const found = []
  for (let i = points.length - 1; i >= 0; i--) {
    const [x, y, z] = points[i],
      inverse = (rest * before[i]) % PRIME
    found[i] = [modulo(x * inverse, PRIME), modulo(y * inverse, PRIME)]
    rest = (rest * z) % PRIME
  }
  return found
}

/** Points as Belenios writes them: 64 hex digits, most significant byte first. @param {Point[]} points */
export const pointTexts = (points) =>
  affine(points).map(([x, y]) => (y | ((x & 1n) << 255n)).toString(16).padStart(64, '0'))

/**
 * Parse a point in the format of `pointTexts`. Throws an Error if the text is not a point on the curve.
 * @param {unknown} text @returns {Point}
 */
export function readPoint(text) {
  const number = typeof text === 'string' && /^[0-9a-f]{64}$/.test(text) ? BigInt(`0x${text}`) : null
  const point = number !== null && pointAt(number & (2n ** 255n - 1n), number >> 255n)
  if (!point)
    throw new Error(`${JSON.stringify(text)} is not a point: expected 64 hex digits that encode a curve point`)
  return point
}

/**
 * The point of the curve with this y, or null.
 * @param {bigint} y
 * @param {bigint} sign the lowest bit of x
 * @returns {Point | null}
 */
function pointAt(y, sign) {
  const above = modulo(y * y - 1n, PRIME),
    below = (D * y * y + 1n) % PRIME
  let x = (above * power(below, 3n) * power((above * power(below, 7n)) % PRIME, (PRIME - 5n) / 8n)) % PRIME
  if ((below * x * x - above) % PRIME) x = (x * ROOT_OF_MINUS_ONE) % PRIME
  if ((below * x * x - above) % PRIME || y >= PRIME || (!x && sign)) return null
  if ((x & 1n) !== sign) x = PRIME - x
  return [x, y, 1n, (x * y) % PRIME]
}

/** The table for fast multiplication of a point. @param {Point} point @returns {Table} */
export function precomputeTable(point) {
  /** @type {Point[]} */
  const multiples = []
  for (let row = 0; row < 64; row++) {
    let multiple = point
    for (let i = 0; i < 15; i++) {
      multiples.push(multiple)
      multiple = add(multiple, point)
    }
    point = multiple
  }
  /** @type {Multiple[]} */
  const ready = affine(multiples).map(([x, y]) => [y - x, y + x, (((2n * D * x) % PRIME) * y) % PRIME])
  return Array.from({ length: 64 }, (_, row) => ready.slice(15 * row, 15 * row + 15))
}

/** Multiply a point by a scalar. `table` is `precomputeTable(point)`. @param {Table} table @param {bigint} scalar */
export const multiply = (table, scalar) => sumOf(table, modulo(scalar, ORDER))

/** @param {Table} table @param {bigint} scalar from 0 to 2^256 - 1 */
function sumOf(table, scalar) {
  const digits = scalar.toString(16).padStart(64, '0')
  let sum = IDENTITY
  for (let row = 0; row < 64; row++) {
    const digit = parseInt(digits[63 - row], 16)
    if (digit) sum = addMultiple(sum, table[row][digit - 1])
  }
  return sum
}

/**
 * Whether a point is in the group and is not the identity. `table` is `precomputeTable(point)`.
 * @param {Table} table
 */
export const isValid = (table) => !isIdentity(sumOf(table, 1n)) && isIdentity(sumOf(table, ORDER))

/** @param {Point} point */
const isIdentity = ([x, y, z]) => x % PRIME === 0n && (y - z) % PRIME === 0n

/**
 * Whether a point of the curve is in the group. For a single use, this is faster than making a table.
 * @param {Point} point
 */
function isInGroup(point) {
  let sum = IDENTITY
  for (const bit of ORDER.toString(2)) sum = bit === '1' ? add(add(sum, sum), point) : add(sum, sum)
  return isIdentity(sum)
}

/**
 * A ranking or scoring as one point, as Belenios encodes it: the first point of the group whose y begins with the
 * marks.
 * All zeros give the identity. @param {number[]} marks at most 30, each from 0 to 255 @returns {Point}
 */
export function pointOfMarks(marks) {
  for (let y = marks.reduce((sum, mark) => (sum << 8n) + BigInt(mark), 0n) << PADDING_BITS; ; y++) {
    // one y in 16 fits
    const point = pointAt(y, 0n)
    if (point && isInGroup(point)) return point
  }
}

export const GENERATOR = readPoint('58'.padStart(64, '6')) // y is 4/5
export const BASE = precomputeTable(GENERATOR)

/**
 * Whether a Schnorr proof shows that its maker knows the secret of a point, as `holds` in `chain/secret/group.py`.
 * @param {string} prefix @param {Proof} proof @param {bigint} encoded the point: the sign of x, then 255 bits of y
 */
export function provesKnowledge(prefix, { challenge, response }, encoded) {
  const point = challenge < ORDER && response < ORDER && pointAt(encoded % 2n ** 255n, encoded >> 255n)
  if (!point) return false
  const table = precomputeTable(point)
  const [commitment] = pointTexts([add(multiply(BASE, response), multiply(table, challenge))])
  return isValid(table) && hashToScalar(prefix + commitment) === challenge
}

/** A fresh random scalar, from the browser's random number generator. */
export function draw() {
  // The random number is at least 128 bits longer than ORDER, so the modulo bias is negligible.
  const bytes = crypto.getRandomValues(new Uint8Array(48))
  return BigInt(`0x${hex(bytes)}`) % ORDER
}

/** @param {Uint8Array} bytes */
const hex = (bytes) => Array.from(bytes, (byte) => byte.toString(16).padStart(2, '0')).join('')
/** @param {string} text */
const digest = (text) => sha256(new TextEncoder().encode(text))

/** Hash a text with SHA-256, and return the digest in hex. @param {string} text */
export const hexDigest = (text) => hex(digest(text))

/** Hash a text to a scalar with SHA-256. Every proof derives its challenge this way. @param {string} text */
export const hashToScalar = (text) => BigInt(`0x${hexDigest(text)}`) % ORDER

/** Return the SHA-256 digest of a text, in Base64 without padding.
 * Belenios uses this fingerprint to identify an election or a ballot. @param {string} text */
export const fingerprint = (text) => base64Of(digest(text)).replace('=', '')

/** A proof as Belenios writes it: decimal numbers in strings. @param {Proof} proof */
export const proofDocument = ({ challenge, response }) => ({ challenge: `${challenge}`, response: `${response}` })
