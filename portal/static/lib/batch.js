// Builds a product batch's Merkle tree in the browser, along with its id and the link for each product's label.
// `psephos/helpers/labels.py` gives the same ids and links; docs/guides/products.md specifies them.

import { base64Of, hexOf, joined, numberOf, textBytes, word } from './bytes.js'
import { sha256 } from './hashes.js'
import { decoded } from './links.js'
import { leafHash, node, rootFromProof } from './tree.js'

/** @typedef {{ products: string[], levels: Uint8Array[][], root: string }} Tree - `root` has 64 hex digits. */

const HASH_BYTES = 32
const LENGTH_BYTES = 2
const LENGTH_MAX = 0xffff
export const LINK_CHARS_MAX = 2331 // the largest QR code holds no more
const APPENDED = /^[^\p{L}\p{N}]*$|^\W*[?&#]\w+=/u // a sentence's punctuation, or a mail filter's query

/** The tree (RFC 6962) with all its levels, the leaves first; an unpaired last node moves up.
 * @param {string[]} products at least one @returns {Tree} */
export function treeOf(products) {
  /** @type {Uint8Array[][]} */
  const levels = [products.map((one) => leafHash(textBytes(one)))]
  for (let level = levels[0]; level.length > 1; levels.push(level)) {
    level = Array.from({ length: Math.ceil(level.length / 2) }, (_, i) =>
      2 * i + 1 < level.length ? node(level[2 * i], level[2 * i + 1]) : level[2 * i],
    )
  }
  return { products, levels, root: hexOf(levels[levels.length - 1][0]).slice(2) }
}

/** The batch's id, a UUID of version 8 (RFC 9562). Anchoring the same list under the same name again repeats it.
 * @param {string} root @param {string} name */
export function batchIdOf(root, name) {
  const id = sha256(textBytes(`psephos:batch:${root}:${name.normalize()}`)).slice(0, 16)
  id[6] = (id[6] & 0x0f) | 0x80
  id[8] = (id[8] & 0x3f) | 0x80
  return hexOf(id).replace(/^0x(.{8})(.{4})(.{4})(.{4})/, '$1-$2-$3-$4-')
}

/** The part of a label's link after the #. @param {Tree} tree @param {number} index */
export function fragmentOf({ products, levels }, index) {
  const proof = levels.slice(0, -1).flatMap((level, depth) => level[(index >> depth) ^ 1] ?? [])
  const length = word(Math.min(textBytes(products[index]).length, LENGTH_MAX), LENGTH_BYTES)
  const code = base64Of(joined(...proof, length))
    .replaceAll('+', '-')
    .replaceAll('/', '_')
    .replace(/=+$/, '')
  return `${index}.${code}.${encodeURIComponent(products[index])}`
}

/** The parts of a label's link; null if it is incomplete or garbled. The product's length, which may follow the proof,
 * tells a link whose end was cut off from the link of another product. @param {string} fragment */
export function readFragment(fragment) {
  try {
    const [, index, code, text] = /** @type {string[]} */ (/^#?(\d{1,15})\.([\w-]*)\.(.*)$/.exec(fragment))
    const bytes = Uint8Array.from(atob(code.replaceAll('-', '+').replaceAll('_', '/')), (one) => one.charCodeAt(0))
    const product = decodeURIComponent(text),
      rest = bytes.length % HASH_BYTES
    const least = rest ? Number(numberOf(bytes.slice(-rest))) : 1
    if ((rest && rest !== LENGTH_BYTES) || textBytes(product).length < least) return null
    const proof = Array.from({ length: Math.floor(bytes.length / HASH_BYTES) }, (_, i) =>
      bytes.slice(HASH_BYTES * i, HASH_BYTES * (i + 1)),
    )
    return { index: Number(index), proof, product }
  } catch {
    return null
  }
}

/** The product that a label's proof shows to be in a batch; null if the proof is false.
 * A link may have been encoded twice, or have gained an end. Only the true product leads to the root, so a repair is
 * certain. But the link `isDamaged` if its end reads like a part of the product, as in SN-10 with the proof of SN-1.
 * @param {{ index: number, proof: Uint8Array[], product: string }} label @param {number} size the batch's
 * @param {string} root in hex, with 0x */
export function provenProduct({ index, proof, product }, size, root) {
  if (index >= size || proof.length !== proofLength(index, size)) return null
  for (const text of new Set([product, decoded(product) ?? product])) {
    for (let end = text.length; end >= 0; end = Math.min(end - 1, LINK_CHARS_MAX)) {
      const candidate = text.slice(0, end)
      if (hexOf(rootFromProof(index, size, leafHash(textBytes(candidate)), proof)) === root)
        return { product: candidate, isDamaged: !APPENDED.test(text.slice(end)) }
    }
  }
  return null
}

/** The number of hashes in the proof of a product. @param {number} index @param {number} size */
export function proofLength(index, size) {
  let length = 0
  for (let last = size - 1; last > 0; [index, last] = [Math.floor(index / 2), Math.floor(last / 2)])
    length += +(index % 2 === 1 || index < last)
  return length
}
