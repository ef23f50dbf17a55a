// Checks the proof that a receipt's block was published on a public chain.
// The user must then look up one block hash on that chain. docs/guides/publishing.md has the rules.

import { bytesOf, decode, encode, hexOf, integer, joined, numberOf, same, textBytes, word } from './bytes.js'
import { counted } from './dom.js'
import { must } from './form.js'
import { keccak256 } from './keccak.js'
import { steps } from './receipt.js'
import { signer } from './secp256k1.js'
import { verifyTrieProof } from './trie.js'

const LATE_S_MAX = 2 * 86400 // maximum publication delay; a longer delay would leave time to forge the block
/** @type {Record<number, [string, string]>} name and explorer URL by chain id, as in light/checking/publication.py */
const NETWORKS = {
  1: ['ethereum', 'https://etherscan.io/block/'],
  10: ['optimism', 'https://optimistic.etherscan.io/block/'],
  56: ['bsc', 'https://bscscan.com/block/'],
  100: ['gnosis', 'https://gnosisscan.io/block/'],
  137: ['polygon', 'https://polygonscan.com/block/'],
  8453: ['base', 'https://basescan.org/block/'],
  42161: ['arbitrum', 'https://arbiscan.io/block/'],
  80002: ['polygon-amoy', 'https://amoy.polygonscan.com/block/'],
  11155111: ['sepolia', 'https://sepolia.etherscan.io/block/'],
}

/** The data and the signer of the public transaction, which is of type EIP-1559 or legacy.
 * @param {any} publication @param {Uint8Array} root of the public block's transactions */
function transactionOf({ network, index, proof }, root) {
  const raw = verifyTrieProof(root, encode(integer(index)), proof)
  must(raw !== null, 'the public block has no such transaction')
  const typed = /** @type {Uint8Array} */ (raw)[0] === 2
  const fields = /** @type {Uint8Array[]} */ (decode(/** @type {Uint8Array} */ (raw).subarray(typed ? 1 : 0)))
  must(fields.length === (typed ? 12 : 9), 'the public transaction is of another type')
  const [v, r, s] = fields.slice(-3).map(numberOf)
  const parity = typed ? v : v - 35n - 2n * BigInt(network)
  const isThere = typed ? numberOf(fields[0]) === BigInt(network) : true
  must(isThere && (parity === 0n || parity === 1n), 'the public transaction is of another chain')
  const none = new Uint8Array()
  const signed = typed
    ? joined(Uint8Array.of(2), encode(fields.slice(0, 9)))
    : encode([...fields.slice(0, 6), integer(network), none, none])
  return {
    data: fields[typed ? 7 : 5],
    sender: signer(keccak256(signed), joined(word(r), word(s), Uint8Array.of(Number(parity)))),
  }
}

/** @param {any} publication @param {any} receipt an already verified receipt @returns {Generator<string>} */
function* publicSteps(publication, receipt) {
  const { chainId, genesisHash, block } = receipt.anchor ?? receipt
  const ours = bytesOf(block.header),
    header = /** @type {Uint8Array[]} */ (decode(ours))
  const place = [word(chainId, 8), bytesOf(genesisHash), word(numberOf(header[8]), 8), keccak256(ours)]
  const theirs = bytesOf(publication.header),
    fields = /** @type {Uint8Array[]} */ (decode(theirs))
  must(
    Array.isArray(fields) && fields.length >= 15 && fields[4].length === 32,
    'the public block’s header is malformed',
  )
  const { data, sender } = transactionOf(publication, fields[4])
  must(
    same(data, joined(textBytes('psephos'), Uint8Array.of(1), ...place)),
    'the publication names another block: ask for a receipt with checkpoint=published',
  )
  const late = Number(numberOf(fields[11]) - numberOf(header[11]))
  must(
    Math.abs(late) <= LATE_S_MAX,
    `it was published ${Math.floor(Math.abs(late) / 3600)} hours ${late > 0 ? 'after' : 'before'} the Psephos ` +
      'block; the limit is 48 hours',
  )
  const [name, explorer] = NETWORKS[publication.network] ?? [`chain-${publication.network}`, '']
  const number = numberOf(fields[8])
  yield `Account ${hexOf(sender)} wrote the Psephos block’s hash into block ${number} of ${name}, ` +
    `${counted(Math.floor(Math.max(late, 0) / 60), 'minute')} after the Psephos block was created.`
  yield `Look up block ${number} of ${name}, which must have the hash ${hexOf(keccak256(theirs))}: ` +
    `${explorer ? explorer + number : `ask any node of ${name}`}`
}

/** Verify a receipt and its optional publication. Yields and throws in the same way as `steps`.
 * @param {any[]} documents as `readDocument` gives them
 * @param {string} genesisHash the trusted hash of block 0
 * @param {import('./receipt.js').RecoveryPoint[]} recoveries the network's recovery points
 * @returns {Generator<string>} */
export function* allSteps(documents, genesisHash, recoveries) {
  const receipts = documents.filter(({ format }) => format !== 'psephos-publication')
  const publications = documents.filter(({ format }) => format === 'psephos-publication')
  must(receipts.length === 1 && publications.length <= 1, 'choose one receipt, and with it at most one publication')
  yield* steps(receipts[0], genesisHash, recoveries)
  for (const one of publications) yield* publicSteps(one, receipts[0])
}
