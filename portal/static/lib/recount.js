// Recounts an election's ballots in the browser, and checks them against the Merkle root that the gateway reports.

import { Refusal, ask } from './api.js'
import { bytesOf, hexOf, numberOf } from './bytes.js'
import { sha256 } from './hashes.js'
import { leafHash, node } from './tree.js'

/** @import { Definition } from './paper.js' */
/** @typedef {{ voter: string, castAt: number, kind: number, marks: Uint8Array }} Cast - A ballot in the log.
 *   `voter` is written as a credential. `marks` begins with the ballot's marks, if it is open. */

// Offsets in a leaf (docs/reference/receipt-format.md).
const [VOTER_AT, CAST_AT, KIND_AT, CONTENT_AT] = [74, 138, 144, 149]
const [OPEN, SEALED, SIGNED] = [0, 1, 3]
const SIGNED_MARKS_AT = 64
const MARKS_MAX = 256

/** Computes a Merkle log's root incrementally (RFC 9162, section 2.1.1). */
class Log {
  /** @type {{ hash: Uint8Array, size: number }[]} */
  #trees = []

  /** @param {Uint8Array} leaf */
  add(leaf) {
    let tree = { hash: leafHash(leaf), size: 1 }
    while (this.#trees[this.#trees.length - 1]?.size === tree.size) {
      const [last] = this.#trees.splice(-1)
      tree = { hash: node(last.hash, tree.hash), size: 2 * tree.size }
    }
    this.#trees.push(tree)
  }

  root() {
    const hashes = this.#trees.map(({ hash }) => hash)
    return hexOf(hashes.length ? hashes.reduceRight((right, left) => node(left, right)) : sha256(new Uint8Array()))
  }
}

/** @param {Uint8Array} leaf @returns {Cast} */
export function readLeaf(leaf) {
  const kind = leaf[KIND_AT],
    at = CONTENT_AT + (kind === SIGNED ? SIGNED_MARKS_AT : 0)
  return {
    voter: hexOf(leaf.slice(VOTER_AT, VOTER_AT + 32).reverse()).slice(2),
    kind,
    castAt: Number(numberOf(leaf.subarray(CAST_AT, KIND_AT))),
    marks: leaf.slice(at, kind === OPEN || kind === SIGNED ? at + MARKS_MAX : at),
  }
}

export const BALLOTS_CLOSED = 'This gateway gives the ballots only to callers with an API key. Ask its operator.'

/**
 * Follow an election's log. The returned function fetches the new ballots, and returns all, oldest first.
 * It throws an Error if their root differs from the reported root. Only one call may be under way.
 * After a failed request, the next call goes on where it stopped. It begins anew if the kept ballots are no longer in
 * the log, as after a recovery that has lost blocks.
 * @param {string | number} id
 */
export function ballotReader(id) {
  /** @type {Cast[]} */
  let ballots = []
  let checked = new Log()
  /** @param {(done: number, all: number) => void} progress @returns {Promise<Cast[]>} */
  return async function read(progress) {
    const isFromStart = !ballots.length
    const { log } = await ask(`/log/${id}/head`),
      all = log.size
    while (ballots.length < all) {
      const { leaves } = await ask(
        `/log/${id}/leaves?from=${ballots.length}&count=${Math.min(1000, all - ballots.length)}`,
      ).catch((error) => {
        throw error.needsKey ? new Refusal(BALLOTS_CLOSED, error.status, error.code, error.problem) : error
      })
      if (!leaves.length) throw new Error(`the gateway has no ballot ${ballots.length + 1}, though there are ${all}`)
      for (const { leaf } of leaves) {
        const bytes = bytesOf(leaf)
        checked.add(bytes)
        ballots.push(readLeaf(bytes))
      }
      progress(ballots.length, all)
    }
    if (checked.root() === log.root) return ballots
    ballots = []
    checked = new Log()
    if (isFromStart) throw new Error('the ballots do not match the Merkle root that this gateway reports')
    return read(progress)
  }
}

/**
 * Add up the last ballot of each voter, with the voter's weight. Throws an Error at a ballot that must not be in the
 * log.
 * @param {Definition} definition of an election that is not secret @param {Cast[]} ballots
 * @param {Map<string, number>} weights the roll; not used if the election has none
 * @returns {import('./result.js').Sums}
 */
export function sumsOf({ questions, revote, roll }, ballots, weights) {
  /** @type {Map<string, Cast>} */
  const last = new Map()
  for (const [at, ballot] of ballots.entries()) {
    const before = last.get(ballot.voter)
    if (before && !(revote && ballot.castAt > before.castAt))
      throw new Error(`ballot ${at + 1} may not replace its voter’s earlier one`)
    if (roll && !weights.get(ballot.voter)) throw new Error(`the voter of ballot ${at + 1} is not on the roll`)
    last.set(ballot.voter, ballot)
  }
  const marks = questions.flatMap(({ options, blank }) => Array(options.length + Number(blank)).fill(0))
  const sums = { marks, voters: last.size, weight: 0, sealedWeight: 0, rows: questions.map(() => new Map()) }
  for (const ballot of last.values()) {
    const weight = roll ? (weights.get(ballot.voter) ?? 0) : 1
    sums.weight += weight
    if (ballot.kind === SEALED) {
      sums.sealedWeight += weight
      continue
    }
    let at = 0
    for (const [number, { type, options, blank }] of questions.entries()) {
      const end = at + options.length + Number(blank),
        row = type !== 'choose' && hexOf(ballot.marks.subarray(at, end))
      if (row) sums.rows[number].set(row, (sums.rows[number].get(row) ?? 0) + weight)
      for (; at < end; at++) marks[at] += weight * ballot.marks[at]
    }
  }
  return sums
}

/** What two results must agree in, as a text that does not depend on the order of an object's fields.
 * @param {{ total: number, total_weight: number, quorum_met: boolean | null, questions: object[] }} result */
export const essence = ({ total, total_weight: weight, quorum_met: met, questions }) =>
  JSON.stringify([total, weight, met, questions], (_, value) =>
    value && typeof value === 'object' && !Array.isArray(value)
      ? Object.entries(value).sort(([a], [b]) => (a < b ? -1 : 1))
      : value,
  )
