// Helpers for byte arrays, hex strings and Ethereum's RLP encoding.

/** @typedef {Uint8Array | any[]} Item - A value that RLP can encode: a byte array or a list. */

/** @param {Uint8Array} bytes */
export const hexOf = (bytes) => `0x${Array.from(bytes, (byte) => byte.toString(16).padStart(2, '0')).join('')}`

/** Decode lower-case hex, with or without 0x. @param {string} hex */
export function bytesOf(hex) {
  const digits = hex.startsWith('0x') ? hex.slice(2) : hex
  if (digits.length % 2 || !/^[0-9a-f]*$/.test(digits)) throw new Error('bytes are written in hex, two digits each')
  return Uint8Array.from({ length: digits.length / 2 }, (_, i) => parseInt(digits.slice(2 * i, 2 * i + 2), 16))
}

/** @param {Uint8Array[]} parts */
export function joined(...parts) {
  const whole = new Uint8Array(parts.reduce((sum, part) => sum + part.length, 0))
  let at = 0
  for (const part of parts) {
    whole.set(part, at)
    at += part.length
  }
  return whole
}

/** @param {Uint8Array} bytes */
export const base64Of = (bytes) => btoa(Array.from(bytes, (byte) => String.fromCharCode(byte)).join(''))

/** Decode a file as UTF-8, or as UTF-16 if it begins with that byte order mark. Returns null if it is neither.
 * @param {Uint8Array} bytes */
export function textOf(bytes) {
  const encoding = { 0xfffe: 'utf-16le', 0xfeff: 'utf-16be' }[bytes[0] * 256 + bytes[1]] ?? 'utf-8'
  try {
    return new TextDecoder(encoding, { fatal: true }).decode(bytes)
  } catch {
    return null
  }
}

/** @param {string} text */
export const textBytes = (text) => new TextEncoder().encode(text)

/** @param {Uint8Array} a @param {Uint8Array} b */
export const same = (a, b) => a.length === b.length && a.every((byte, i) => byte === b[i])

/** Decode a big-endian integer. @param {Uint8Array} bytes */
export const numberOf = (bytes) => (bytes.length ? BigInt(hexOf(bytes)) : 0n)

/** Encode a number as `length` big-endian bytes. @param {bigint | number | string} value @param {number} length */
export const word = (value, length = 32) =>
  bytesOf(
    BigInt(value)
      .toString(16)
      .padStart(2 * length, '0'),
  )

/** Encode a number for RLP: big-endian without leading zeros, so 0 is empty. @param {bigint | number | string} value */
export function integer(value) {
  const digits = BigInt(value).toString(16)
  return digits === '0' ? new Uint8Array() : bytesOf(digits.padStart(digits.length + (digits.length % 2), '0'))
}

/** RLP of an item. @param {Item} item @returns {Uint8Array} */
export function encode(item) {
  if (item instanceof Uint8Array) {
    return item.length === 1 && item[0] < 0x80 ? item : joined(head(item.length, 0x80), item)
  }
  const body = joined(...item.map(encode))
  return joined(head(body.length, 0xc0), body)
}

/** @param {number} length @param {number} base */
function head(length, base) {
  if (length < 56) return Uint8Array.of(base + length)
  const size = integer(length)
  return joined(Uint8Array.of(base + 55 + size.length), size)
}

/** Decode an RLP item. Accepts only the canonical encoding. @param {Uint8Array} data */
export function decode(data) {
  const [item, end] = read(data, 0)
  if (end !== data.length || !same(encode(item), data)) throw new Error('the data is not canonical RLP')
  return item
}

/** @param {Uint8Array} data @param {number} at @returns {[Item, number]} */
function read(data, at) {
  const first = data[at] ?? 0x100
  if (first < 0x80) return [data.subarray(at, at + 1), at + 1]
  const base = first < 0xc0 ? 0x80 : 0xc0
  const long = first - base - 55
  const begin = at + 1 + Math.max(long, 0)
  const end = begin + (long > 0 ? Number(numberOf(data.subarray(at + 1, begin))) : first - base)
  if (first > 0xff || end > data.length) throw new Error('RLP ends too early')
  if (base === 0x80) return [data.subarray(begin, end), end]
  const items = []
  for (let next = begin; next < end; ) {
    const [item, after] = read(data, next)
    items.push(item)
    next = after
  }
  return [items, end]
}
