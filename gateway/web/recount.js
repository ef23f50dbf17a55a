// Recounts an election's ballots in the browser, and checks them against the Merkle root that the gateway reports.

import { ask } from './api.js'
import { sha256 } from './hashes.js'

const KIND_AT = 138 // offset in a leaf, after version, network, log, election, nullifier and record id
const CONTENT_AT = 143

/** @param {string} hex @returns {Uint8Array} */
const bytesOf = (hex) => Uint8Array.from(hex.slice(2).match(/../g) ?? [], (byte) => parseInt(byte, 16))

/** @param {number} mark @param {Uint8Array[]} parts */
function hashOf(mark, ...parts) {
  const data = new Uint8Array(1 + parts.reduce((sum, part) => sum + part.length, 0))
  data[0] = mark
  let at = 1
  for (const part of parts) {
    data.set(part, at)
    at += part.length
  }
  return sha256(data)
}

/** Computes a Merkle log's root incrementally (RFC 9162, section 2.1.1). */
export class Log {
  /** @type {{ hash: Uint8Array, size: number }[]} */
  #trees = []

  /** @param {Uint8Array} leaf */
  add(leaf) {
    let tree = { hash: hashOf(0, leaf), size: 1 }
    for (let last = this.#trees.at(-1); last?.size === tree.size; last = this.#trees.at(-1)) {
      this.#trees.pop()
      tree = { hash: hashOf(1, last.hash, tree.hash), size: 2 * tree.size }
    }
    this.#trees.push(tree)
  }

  root() {
    const hashes = this.#trees.map(({ hash }) => hash)
    const root = hashes.length ? hashes.reduceRight((right, left) => hashOf(1, left, right)) : sha256(new Uint8Array())
    return `0x${Array.from(root, (byte) => byte.toString(16).padStart(2, '0')).join('')}`
  }
}

/**
 * Count an election's ballots again. Throws an Error if their root differs from the reported root.
 * @param {string | number} id @param {number} options the number of options @param {(done: number, all: number) => void} progress
 */
export async function recount(id, options, progress) {
  const { log, block } = await ask(`/log/${id}/head`), all = log.size
  const counts = Array(options).fill(0), checked = new Log()
  for (let at = 0; at < all;) {
    const { leaves } = await ask(`/log/${id}/leaves?from=${at}&count=${Math.min(1000, all - at)}`)
    if (!leaves.length) throw new Error(`the gateway has no ballot ${at + 1}, though there are ${all}`)
    for (const { leaf } of leaves) {
      const bytes = bytesOf(leaf)
      checked.add(bytes)
      if (bytes[KIND_AT] === 0) counts[bytes[CONTENT_AT]]++
    }
    at += leaves.length
    progress(at, all)
  }
  if (checked.root() !== log.root) throw new Error('the ballots do not match the Merkle root that this gateway reports')
  return { counts, all, root: log.root, block }
}
