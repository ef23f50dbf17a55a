// Checks Ethereum state proofs: the value of a key in a Merkle-Patricia trie.

import { bytesOf, decode, same } from './bytes.js'
import { keccak256 } from './keccak.js'

const EMPTY_ROOT = '0x56e81f171bcc55a6ff8345e692c0f86e5b48e01b996cadc001622fb5e363b421'

/** @param {Uint8Array} bytes */
const nibbles = (bytes) => Array.from(bytes).flatMap((byte) => [byte >> 4, byte & 15])

/** Take one step down the trie. Returns the next node, or the key's value. The value is null if the key is absent.
 * @param {any} node @param {number[]} path the key's remaining nibbles; this call removes the nibbles that it matches
 * @returns {{ next?: any, value?: Uint8Array | null }} */
function enter(node, path) {
  if (node.length === 17) {
    if (!path.length) return { value: node[16].length ? node[16] : null }
    const next = node[/** @type {number} */ (path.shift())]
    return next.length ? { next } : { value: null }
  }
  if (node.length !== 2) throw new Error('a node of a state proof is malformed')
  const [flags, ...rest] = nibbles(node[0])
  const part = flags & 1 ? rest : rest.slice(1)
  if (!part.every((digit, i) => digit === path[i])) return { value: null }
  path.splice(0, part.length)
  if (!(flags & 2)) return { next: node[1] }
  return { value: path.length ? null : node[1] }
}

/** Like `verifyTrieProof`, but hashes the key first, as state and storage tries do.
 * @param {Uint8Array} root @param {Uint8Array} key @param {string[]} proof */
export const verifyStateProof = (root, key, proof) => verifyTrieProof(root, keccak256(key), proof)

/** Verify a proof, and return the value at the key `key`, or null if the key is absent.
 * Throws an Error if the proof is invalid or has extra nodes.
 * @param {Uint8Array} root @param {Uint8Array} key @param {string[]} proof @returns {Uint8Array | null} */
export function verifyTrieProof(root, key, proof) {
  if (!proof.length && same(root, bytesOf(EMPTY_ROOT))) return null
  const path = nibbles(key)
  /** @type {any} */
  let wanted = root
  for (const [at, hex] of proof.entries()) {
    const data = bytesOf(hex)
    if (!same(keccak256(data), wanted)) throw new Error('a node of a state proof is not the one that its parent names')
    wanted = decode(data)
    while (!(wanted instanceof Uint8Array)) {
      // a node of less than 32 bytes is embedded in its parent
      const { next, value } = enter(wanted, path)
      if (value !== undefined) {
        if (at < proof.length - 1) throw new Error('a state proof has more nodes than it needs')
        return value
      }
      wanted = next
    }
  }
  throw new Error('a state proof ends too early')
}
