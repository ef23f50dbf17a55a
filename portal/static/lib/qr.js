// Draws QR codes (ISO/IEC 18004) in the browser, so that their contents never reach a server.

import { s } from './dom.js'

// For level M and versions 1 to 40: the correction bytes in each block of the QR code, and how many blocks it has.
const BYTES = [
  10,
  16,
  26,
  18,
  24,
  16,
  18,
  22,
  22,
  26,
  30,
  22,
  22,
  24,
  24,
  28,
  28,
  26,
  26,
  26,
  26,
  ...Array(19).fill(28),
]
const BLOCKS = [
  1, 1, 1, 2, 2, 4, 4, 4, 5, 5, 5, 8, 9, 9, 10, 10, 11, 13, 14, 16, 17, 17, 18, 20, 21, 23, 25, 26, 28, 29, 31, 33, 35,
  37, 38, 40, 43, 45, 47, 49,
]
const LEVEL = 0 // the format bits for error correction level M
const QUIET = 4 // empty modules around the picture

const EXP = new Uint8Array(510),
  LOG = new Uint8Array(256) // powers and logarithms in the field GF(256)
for (let i = 0, x = 1; i < 255; i++, x = (x << 1) ^ (x & 128 ? 0x11d : 0)) {
  EXP[i] = EXP[i + 255] = x
  LOG[x] = i
}
/** @param {number} a @param {number} b */
const times = (a, b) => (a && b ? EXP[LOG[a] + LOG[b]] : 0)

/**
 * @typedef {(boolean | null)[][]} Modules rows of modules: true is dark, false is light, null is still free for data
 */

/** The Reed-Solomon correction bytes for `data`. @param {number[]} data @param {number} length */
function correction(data, length) {
  let divisor = [1]
  for (let i = 0; i < length; i++) {
    divisor = [...divisor, 0].map((one, at) => one ^ times(divisor[at - 1] ?? 0, EXP[i]))
  }
  const rest = [...data, ...Array(length).fill(0)]
  data.forEach((_, at) => {
    const factor = rest[at]
    divisor.forEach((one, i) => {
      rest[at + i] ^= times(one, factor)
    })
  })
  return rest.slice(data.length)
}

/** The centres of the alignment patterns, the small squares. @param {number} version */
function alignments(version) {
  if (version === 1) return []
  const many = Math.floor(version / 7) + 2,
    last = 4 * version + 10
  const step = version === 32 ? 26 : Math.ceil((last - 6) / (2 * many - 2)) * 2
  return [6, ...Array.from({ length: many - 1 }, (_, i) => last - (many - 2 - i) * step)]
}

/** @type {number[]} */
const capacities = []
/** The total number of data and error correction bytes in a QR code of this version. @param {number} version */
const capacity = (version) =>
  (capacities[version] ??=
    frame(version)
      .flat()
      .filter((one) => one === null).length >> 3)

/** Draw a QR code's finder, alignment and timing patterns, and reserve room for its format and version bits.
 * @param {number} version @returns {Modules} */
function frame(version) {
  const size = 4 * version + 17
  /** @type {Modules} */
  const rows = Array.from({ length: size }, () => Array(size).fill(null))
  /** @param {number} x @param {number} y @param {number} reach @param {(distance: number) => boolean} isDark */
  const square = (x, y, reach, isDark) => {
    for (let dy = -reach; dy <= reach; dy++) {
      for (let dx = -reach; dx <= reach; dx++) {
        if (rows[y + dy]?.[x + dx] !== undefined) rows[y + dy][x + dx] = isDark(Math.max(Math.abs(dx), Math.abs(dy)))
      }
    }
  }
  for (let i = 0; i < size; i++) rows[6][i] = rows[i][6] = i % 2 === 0
  const places = alignments(version),
    corner = places.length - 1
  places.forEach((y, i) =>
    places.forEach((x, j) => {
      if (!((i === 0 && (j === 0 || j === corner)) || (i === corner && j === 0))) square(x, y, 2, (far) => far !== 1)
    }),
  )
  for (const [x, y] of [
    [3, 3],
    [size - 4, 3],
    [3, size - 4],
  ])
    square(x, y, 4, (far) => far !== 2 && far !== 4)
  setFormat(rows, 0)
  if (version > 6) setVersion(rows, version)
  return rows
}

/**
 * A number with its error-correcting remainder (BCH code).
 * @param {number} value
 * @param {number} polynomial
 * @param {number} length
 */
function protectedBits(value, polynomial, length) {
  let rest = value << length
  for (let bit = 31; bit >= length; bit--) if ((rest >>> bit) & 1) rest ^= polynomial << (bit - length)
  return (value << length) | rest
}

/** @param {Modules} rows @param {number} mask */
function setFormat(rows, mask) {
  const size = rows.length,
    bits = protectedBits((LEVEL << 3) | mask, 0x537, 10) ^ 0x5412
  for (let i = 0; i < 15; i++) {
    const isDark = ((bits >> i) & 1) === 1
    if (i < 8) rows[i < 6 ? i : i + 1][8] = rows[8][size - 1 - i] = isDark
    else rows[8][i === 8 ? 7 : 14 - i] = rows[size - 15 + i][8] = isDark
  }
  rows[size - 8][8] = true
}

/** @param {Modules} rows @param {number} version */
function setVersion(rows, version) {
  const size = rows.length,
    bits = protectedBits(version, 0x1f25, 12)
  for (let i = 0; i < 18; i++) {
    const far = size - 11 + (i % 3),
      near = Math.floor(i / 3)
    rows[far][near] = rows[near][far] = ((bits >> i) & 1) === 1
  }
}

/**
 * The QR code's bytes in order: data and correction bytes of its blocks, interleaved.
 * @param {Uint8Array} text
 * @param {number} version
 */
function codewords(text, version) {
  const blocks = BLOCKS[version - 1],
    extra = BYTES[version - 1],
    all = capacity(version),
    room = all - blocks * extra
  const length = version < 10 ? [text.length] : [text.length >> 8, text.length & 255]
  // The mode indicator (4 means byte mode) has only four bits, so all later bytes are shifted by four bits.
  const whole = [4, ...length, ...text, 0]
  const data = whole
    .slice(1)
    .map((byte, i) => ((whole[i] & 15) << 4) | (byte >> 4))
    .slice(0, room)
  for (let i = 0; data.length < room; i++) data.push(i % 2 ? 0x11 : 0xec)
  const short = Math.floor(room / blocks),
    longer = room % blocks
  const parts = Array.from({ length: blocks }, (_, i) => {
    const begin = i * short + Math.max(0, i - (blocks - longer))
    return data.slice(begin, begin + short + (i >= blocks - longer ? 1 : 0))
  })
  const checks = parts.map((part) => correction(part, extra))
  const woven = (/** @type {number[][]} */ rows) =>
    Array.from({ length: short + 1 + extra }, (_, i) => rows.map((row) => row[i]))
      .flat()
      .filter((one) => one !== undefined)
  return [...woven(parts), ...woven(checks)]
}

/** @type {((x: number, y: number) => number)[]} */
const MASKS = [
  (x, y) => (x + y) % 2,
  (_, y) => y % 2,
  (x) => x % 3,
  (x, y) => (x + y) % 3,
  (x, y) => (Math.floor(x / 3) + (y >> 1)) % 2,
  (x, y) => ((x * y) % 2) + ((x * y) % 3),
  (x, y) => (((x * y) % 2) + ((x * y) % 3)) % 2,
  (x, y) => (((x + y) % 2) + ((x * y) % 3)) % 2,
]

/** Build a QR code's grid of modules (dots) from `bytes`, and apply the mask pattern with the number `mask`.
 * @param {number[]} bytes @param {number} version @param {number} mask */
function filled(bytes, version, mask) {
  const rows = frame(version),
    size = rows.length
  let at = 0
  for (let right = size - 1; right > 0; right -= right === 8 ? 3 : 2) {
    // pairs of columns; column 6 has a timing pattern
    const isUpward = ((right + 1) & 2) === 0
    for (let i = 0; i < 2 * size; i++) {
      const x = right - (i & 1),
        y = isUpward ? size - 1 - (i >> 1) : i >> 1
      if (rows[y][x] !== null) continue
      rows[y][x] = Boolean((bytes[at >> 3] >> (7 - (at & 7))) & 1) !== (MASKS[mask](x, y) === 0)
      at++
    }
  }
  setFormat(rows, mask)
  return /** @type {boolean[][]} */ (rows)
}

/** Encode a text as a QR code. Returns rows of modules (dots), where true means dark.
 * Throws an Error if the text is too long.
 * Choosing the best mask would take most of the time, and scanners read all of them.
 * @param {string} text @param {number} [mask] for tests */
export function modulesOf(text, mask = 2) {
  const data = new TextEncoder().encode(text)
  const version =
    BLOCKS.findIndex((blocks, i) => data.length + (i < 9 ? 2 : 3) <= capacity(i + 1) - blocks * BYTES[i]) + 1
  if (!version) throw new Error(`a text of ${data.length} bytes is too long for a QR code`)
  return filled(codewords(data, version), version, mask)
}

/** The QR code of a text as a picture that prints sharply. @param {string} text */
export function qr(text) {
  const rows = modulesOf(text),
    size = rows.length + 2 * QUIET
  const dark = rows.flatMap((row, y) => row.map((one, x) => (one ? `M${x + QUIET} ${y + QUIET}h1v1h-1z` : ''))).join('')
  return s(
    'svg',
    { viewBox: `0 0 ${size} ${size}`, role: 'img', 'aria-label': 'QR code', 'shape-rendering': 'crispEdges' },
    s('rect', { width: size, height: size, fill: '#fff' }),
    s('path', { d: dark, fill: '#000' }),
  )
}
