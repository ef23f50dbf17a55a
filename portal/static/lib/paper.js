// An election's ballot paper. What a page shows, and what it signs or encrypts for, both come from the one definition.

import { ask } from './api.js'
import { base64Of, hexOf, textBytes } from './bytes.js'
import { sha256 } from './hashes.js'

/**
 * @typedef {{ name: string, description: string, ratio?: string }} Option
 * @typedef {{ title: string, description: string, options: Option[], min: number,
 *   max: number, blank: boolean, seats: number, majority: string | null, random_order: boolean, type: string,
 *   method?: string | null, unranked?: string | null, majority_to_win?: string, none_of_the_above?: number }} Question
 * @typedef {{ uuid: string, title: string, description: string, questions: Question[], kinds: string, version: number,
 *   credentials: string, roll: boolean, revote: boolean, quorum: string | null, ballots_min: number, closes_at: number,
 *   texts: Partial<import('./texts.js').Texts> }} Definition - As in `chain/election/definition.py`.
 * @typedef {import('./api.js').Got<'/api/trustees'>} Trustees
 * @typedef {Awaited<ReturnType<typeof paperOf>>} Paper
 */

/** The address of an election in the API. @param {string | number} id */
export const pathOf = (id) => /** @type {const} */ (`/api/elections/${encodeURIComponent(id)}`)

/**
 * Parse a definition. `hash` is its SHA-256, and `fingerprint` the hash that each ballot contains.
 * `encryption` is the election in Belenios' JSON; it is empty without a key.
 * Throws an Error if the definition poses as another one.
 * @param {string} written the canonical document @param {string | null} key the trustees'
 * @param {number} version of the election's rules
 */
export function readPaper(written, key, version) {
  /** @type {Definition} */
  const definition = { ...JSON.parse(written), version }
  const { uuid, title: name } = definition
  const hash = sha256(textBytes(written))
  const ending = version > 1 ? `\n\nDefinition: ${hexOf(hash)}` : ''
  const description = definition.description + ending
  // A gateway could claim version 1, and write the true definition's ending itself, beside another text of a motion.
  if (!ending && /\n\nDefinition: 0x[0-9a-f]{64}$/.test(description))
    throw new Error('The gateway has sent a ballot paper that poses as another one. Tell the election’s organiser.')
  const questions = definition.questions.map(({ type, options, blank, min, max, title: question }) => {
    const answers = options.map((option) => option.name)
    return type === 'choose'
      ? { answers, ...(blank && { blank }), min, max, question }
      : { type: 'NonHomomorphic', value: { answers, question } }
  })
  const encryption = key
    ? JSON.stringify({ version: 1, description, name, group: 'Ed25519', public_key: key, questions, uuid })
    : ''
  const fingerprint = base64Of(sha256(textBytes(encryption || written))).replace('=', '')
  return { definition, uuid, questions, encryption, fingerprint, hash }
}

/**
 * Fetch an election's paper. `election` is the gateway's view at this moment. Throws Refusal.
 * @param {string | number} id
 */
export async function paperOf(id) {
  const election = await ask(pathOf(id))
  const key = election.encryption ? JSON.parse(election.encryption).public_key : null
  const paper = readPaper(election.definition, key, election.rules_version)
  const trustees =
    paper.definition.kinds === 'secret' ? await ask(`/api/trustees?election_id=${encodeURIComponent(id)}`) : null
  return { ...paper, id, election, trustees }
}

/** Whether this is a secret election whose trustees have no key yet. @param {Paper} paper */
export const awaitsKey = ({ definition, encryption }) => definition.kinds === 'secret' && !encryption

/** Whether the trustees shuffle an election's ballots: it is secret, and has a question that ranks or scores.
 * @param {Pick<Definition, 'kinds' | 'questions'>} definition */
export const isShuffled = ({ kinds, questions }) => kinds === 'secret' && questions.some((one) => one.type !== 'choose')
