// Merkle trees for product batches and for the chain's logs. docs/reference/receipt-format.md specifies both kinds.

import { bytesOf, hexOf, joined, same, textBytes } from './bytes.js'
import { hasField, must } from './form.js'
import { sha256 } from './hashes.js'

/** @typedef {(left: Uint8Array, right: Uint8Array) => Uint8Array} Join */

/** Hash a leaf as in RFC 6962. @param {Uint8Array} leaf @returns {Uint8Array} */
export const leafHash = (leaf) => sha256(joined(Uint8Array.of(0), leaf))
/** @type {Join} */
export const node = (left, right) => sha256(joined(Uint8Array.of(1), left, right))

/** @param {Uint8Array} data */
const doubleSha256 = (data) => sha256(sha256(data))
/**
 * The Merkle tree algorithms, by name. Only the first is safe; the others exist to check old batches.
 * If `repeats` is true, a node without a sibling is paired with itself.
 * @type {Record<string, { leaf: (data: Uint8Array) => Uint8Array, join: Join, repeats: boolean }>}
 */
const TREES = {
  'rfc6962-sha256': { leaf: leafHash, join: node, repeats: false },
  'sha256-sorted-pairs': {
    leaf: sha256,
    join: (a, b) => sha256(hexOf(a) < hexOf(b) ? joined(a, b) : joined(b, a)),
    repeats: false,
  },
  'sha256-hex-pipe': {
    leaf: sha256,
    join: (a, b) => sha256(textBytes(`${hexOf(a).slice(2)}|${hexOf(b).slice(2)}`)),
    repeats: true,
  },
  'sha256-doubled-last': { leaf: sha256, join: (a, b) => sha256(joined(a, b)), repeats: true },
  'sha256-promoted-last': { leaf: sha256, join: (a, b) => sha256(joined(a, b)), repeats: false },
  'bitcoin-sha256d': { leaf: doubleSha256, join: (a, b) => doubleSha256(joined(a, b)), repeats: true },
}
export const SAFE = 'rfc6962-sha256'

/** Whether this page knows how an algorithm builds trees. @param {string} algorithm */
export const isKnown = (algorithm) => hasField(TREES, algorithm)

/** Compute the root from a leaf's inclusion proof (RFC 9162, 2.1.3.2).
 * @param {number} index
 * @param {number} size
 * @param {Uint8Array} leaf
 * @param {Uint8Array[]} proof
 * @param {Join} [join] */
export function rootFromProof(index, size, leaf, proof, join = node) {
  let fn = BigInt(index),
    sn = BigInt(size) - 1n,
    hash = leaf
  must(fn <= sn, 'the place is outside the list')
  for (const sibling of proof) {
    must(sn > 0n, 'the proof is too long')
    const isRight = fn % 2n === 1n || fn === sn
    hash = isRight ? join(sibling, hash) : join(hash, sibling)
    while (isRight && fn % 2n === 0n && fn > 0n) [fn, sn] = [fn / 2n, sn / 2n]
    ;[fn, sn] = [fn / 2n, sn / 2n]
  }
  must(sn === 0n, 'the proof is too short')
  return hash
}

/**
 * Check that a product is in a batch (a `psephos-tree-proof`). Throws an Error that says what is wrong.
 * @param {any} document
 */
export function checkProduct({ algorithm, leaf, leaf_hash: hash, index, tree_size: size, proof, root }) {
  must(isKnown(algorithm), `nobody knows the algorithm “${algorithm.slice(0, 60)}”`)
  const how = TREES[algorithm]
  must(
    leaf === null || same(how.leaf(textBytes(leaf)), bytesOf(hash)),
    'the product’s text is not the one that was anchored',
  )
  const isInterior = algorithm === 'sha256-hex-pipe' && /^[0-9a-f]{64}\|[0-9a-f]{64}$/i.test(leaf ?? '')
  must(!isInterior, 'two hashes joined by “|” are an interior node of the tree, not a product')
  const levels = size > 1 ? BigInt(size - 1).toString(2).length : 0
  must(!how.repeats || (index < size && proof.length === levels), 'the proof has another length')
  const found = rootFromProof(index, how.repeats ? 2 ** levels : size, bytesOf(hash), proof.map(bytesOf), how.join)
  must(same(found, bytesOf(root)), 'the proof does not lead to the root of the batch')
}
