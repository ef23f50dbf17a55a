/**
 * Makes ballots on the voter's device: Belenios' encrypted ones in packed form, and signed open ones. With the same
 * random
 * numbers, `chain/secret/packed.py` and `chain/election/signed.py` make the same bytes.
 *
 * @import { Draw, Point, Proof, Table } from './group.js'
 * @typedef {{ question: string, answers: string[], min: number, max: number, blank?: boolean }} Summed - A question
 * that chooses.
 * @typedef {Summed | { type: string, value: { question: string, answers: string[] } }} Question - The second kind ranks
 * or scores.
 * @typedef {{ uuid: string, fingerprint: string, key: Table, keyText: string, questions: Question[] }} Election
 * @typedef {[number, number]} Branch - A pair [i, value], which claims that ciphertext i of an answer encrypts `value`.
 *   The index i may also be the constant SUM.
 * @typedef {{ prefix: string, branches: Branch[] }} Statement - The claim that one of the branches is true.
 *   Its proof does not reveal which branch that is.
 * @typedef {{ values: Map<number, number>, randoms: Map<number, bigint> }} Hidden - The voter's secret values:
 *   the plaintext and the random number for each ciphertext, and for the sum of the ciphertexts.
 */

import { base64Of, bytesOf, hexOf, joined, word } from './bytes.js'
import {
  BASE,
  GENERATOR,
  ORDER,
  add,
  draw as drawn,
  fingerprint,
  hashToScalar,
  hexDigest,
  isValid,
  modulo,
  multiply,
  pointOfMarks,
  pointTexts,
  proofDocument,
  readPoint,
  precomputeTable,
} from './group.js'
import { sha256 } from './hashes.js'

const SUM = -1 // a special index for the sum of the options' ciphertexts, excluding the "blank" ciphertext
const SALT_BYTES = 16
const [POINT_MARKS_MAX, MARK_MAX] = [30, 255]

/** The chain's bytes of a point, from Belenios' text. @param {string} text */
const pointBytes = (text) => bytesOf(text).reverse()
/** @param {bigint} scalar */
const scalarBytes = (scalar) => word(scalar).reverse()

/**
 * Parse an election's text. This is slow, so do it only once.
 * Pass the exact text from the chain, since the proofs include its hash.
 * Throws an Error if the key is invalid or a question's type is not supported.
 * @param {string} text @returns {Election}
 */
export function readElection(text) {
  const { version, group, uuid, public_key: point, questions } = JSON.parse(text)
  const isKnown = (/** @type {Question} */ one) =>
    !('type' in one) || (one.type === 'NonHomomorphic' && one.value.answers.length <= POINT_MARKS_MAX)
  if (version !== 1 || group !== 'Ed25519' || !questions.every(isKnown)) {
    throw new Error('this page cannot encrypt ballots for this kind of election')
  }
  const key = precomputeTable(readPoint(point))
  if (!isValid(key)) throw new Error('the key of the election is not valid')
  return { uuid, fingerprint: fingerprint(text), key, keyText: point, questions }
}

/** The secret credential that belongs to a code in one election. @param {string} uuid @param {string} code */
export const deriveCredential = (uuid, code) =>
  BigInt(`0x${[0, 1].map((i) => hexDigest(`derive_credential|${uuid}|${i}|${code}`)).join('')}`) % ORDER

/** Derive each code's public credential, which identifies the voter's ballot in this election.
 * @param {string} uuid @param {string[]} codes */
export const publicCredentials = (uuid, codes) =>
  pointTexts(codes.map((code) => multiply(BASE, deriveCredential(uuid, code))))

/** What one answer must prove. @param {string} context the election's fingerprint and the voter's credential
 * @param {Summed} question @param {string[]} pairs @param {string} total @returns {Statement[]} */
function statements(context, question, pairs, total) {
  const whole = `${context}|${pairs.join()}`
  /** @type {Branch[]} */
  const allowed = []
  for (let count = question.min; count <= question.max; count++) allowed.push([SUM, count])
  /** @type {Statement[]} */
  const each = pairs.map((pair, i) => ({
    prefix: `prove|${context}|${pair}|`,
    branches: [
      [i, 0],
      [i, 1],
    ],
  }))
  if (!question.blank) return [...each, { prefix: `prove|${whole}|${total}|`, branches: allowed }]
  return [
    ...each,
    { prefix: `bproof1|${whole}|`, branches: [[0, 1], ...allowed] },
    {
      prefix: `bproof0|${whole}|`,
      branches: [
        [0, 0],
        [SUM, 0],
      ],
    },
  ]
}

/**
 * A row of marks for each question: a 0 or 1 for each option. If blank answers are allowed, a mark for "blank" comes
 * first.
 * Ranks and scores are their own marks. Throws an Error if a question forbids its answer, as far as Belenios' text
 * tells.
 * @param {Question[]} questions @param {number[][]} chosen see `makeBallot`
 */
function marksOf(questions, chosen) {
  if (chosen.length !== questions.length)
    throw new Error(`the number of answers is ${chosen.length}, expected ${questions.length}`)
  return questions.map((question, at) => {
    if ('type' in question) {
      const { length } = question.value.answers
      if (
        chosen[at].length === length &&
        chosen[at].every((mark) => Number.isInteger(mark) && mark >= 0 && mark <= MARK_MAX)
      )
        return chosen[at]
      throw new Error(`expected ${length} ranks or scores, each from 0 to ${MARK_MAX}`)
    }
    const { answers, min, max, blank } = question
    const choices = new Set(chosen[at]),
      isBlank = Boolean(blank) && !choices.size
    if (choices.size !== chosen[at].length || chosen[at].some((choice) => !(choice in answers))) {
      throw new Error(`the choices must be different numbers from 0 to ${answers.length - 1}`)
    }
    if (!isBlank && (choices.size < min || choices.size > max)) {
      throw new Error(`the number of chosen options is ${choices.size}, expected ${min} to ${max}`)
    }
    return [...(blank ? [Number(isBlank)] : []), ...answers.map((_, i) => Number(choices.has(i)))]
  })
}

/** Encrypt one row of marks. `points` has alpha and beta of each mark, and `total` those of the options' sum.
 * @param {Table} key @param {Summed} question @param {number[]} marks @param {Draw} draw */
function encryptRow(key, question, marks, draw) {
  const first = question.blank ? 1 : 0,
    randoms = marks.map(draw)
  const ciphertexts = marks.map((mark, i) => {
    const beta = multiply(key, randoms[i])
    return [multiply(BASE, randoms[i]), mark ? add(beta, GENERATOR) : beta]
  })
  const sum = ciphertexts.slice(first).reduce(([a, b], [alpha, beta]) => [add(a, alpha), add(b, beta)])
  const points = pointTexts([...ciphertexts.flat(), ...sum]),
    total = points.splice(-2)
  const hidden = {
    values: new Map([...marks.entries(), [SUM, marks.slice(first).reduce((a, b) => a + b)]]),
    randoms: new Map([...randoms.entries(), [SUM, randoms.slice(first).reduce((a, b) => a + b)]]),
  }
  return {
    question,
    points,
    total,
    hidden,
    choices: marks.map((_, i) => ({ alpha: points[2 * i], beta: points[2 * i + 1] })),
  }
}

/**
 * Encrypt a ranking or scoring as one point. `points` are alpha and beta.
 * @param {Table} key
 * @param {number[]} marks
 * @param {Draw} draw
 */
function encryptWhole(key, marks, draw) {
  const random = draw()
  return { random, points: pointTexts([multiply(BASE, random), add(multiply(key, random), pointOfMarks(marks))]) }
}

/**
 * Encrypt a voter's answers. Throws an Error if a question forbids its answer.
 * Returns the ballot packed in Base64, which is what a gateway checks fastest; Belenios' `text` of it; and its tracker.
 * @param {Election} election @param {string} code the voter's code, as `readCode` returns it
 * @param {number[][]} chosen for each question the numbers of the chosen options, none for a blank answer;
 *   or the rank or score of each option, 0 where it is left out
 * @param {Draw} [draw] only for tests
 */
export function makeBallot(election, code, chosen, draw = drawn) {
  const { key, questions } = election,
    secret = deriveCredential(election.uuid, code)
  const [voter] = pointTexts([multiply(BASE, secret)]),
    context = `${election.fingerprint}|${voter}`
  const rows = marksOf(questions, chosen).map((marks, at) => {
    const question = questions[at]
    return 'type' in question ? encryptWhole(key, marks, draw) : encryptRow(key, question, marks, draw)
  })
  const summed = rows.filter((row) => 'total' in row),
    whole = rows.filter((row) => 'random' in row)
  const proven = summed.map(({ question, choices, total, hidden }) =>
    statements(
      context,
      question,
      choices.map(({ alpha, beta }) => `${alpha},${beta}`),
      total.join(),
    ).map((statement) => prove(key, statement, hidden, draw)),
  )
  const known = whole.map(({ points, random }) =>
    sign(`raweg|${context}|${election.keyText},${points.join()}|`, random, draw),
  )
  const answers = rows.map((row) => {
    if ('random' in row)
      return { choices: { alpha: row.points[0], beta: row.points[1] }, proof: proofDocument(known[whole.indexOf(row)]) }
    const { choices } = row,
      written = proven[summed.indexOf(row)].map(({ proofs }) => proofs.map(proofDocument)),
      count = choices.length
    return {
      choices,
      individual_proofs: written.slice(0, count),
      overall_proof: written[count],
      blank_proof: written[count + 1],
    }
  })
  const unsigned = { election_uuid: election.uuid, election_hash: election.fingerprint, credential: voter, answers }
  const hash = fingerprint(JSON.stringify(unsigned)),
    signature = sign(`sig|${hash}|`, secret, draw),
    last = [...known, signature]
  const text = JSON.stringify({ ...unsigned, signature: { hash, proof: proofDocument(signature) } })
  const points = [
    voter,
    ...rows.flatMap((row) => row.points),
    ...summed.flatMap((row) => row.total),
    ...proven.flat().flatMap((one) => one.commitments),
    ...last.map((one) => one.commitment),
  ]
  const scalars = proven
    .flat()
    .flatMap(({ proofs }) => [...proofs.slice(0, -1).map((one) => one.challenge), ...proofs.map((one) => one.response)])
  const packed = base64Of(
    joined(...points.map(pointBytes), ...[...scalars, ...last.map((one) => one.response)].map(scalarBytes)),
  )
  return { packed, text, tracker: fingerprint(text) }
}

/**
 * Sign an open ballot. Returns it in Base64, and its tracker. Throws an Error if a question forbids its answer.
 * @param {{ uuid: string, hash: Uint8Array, questions: Question[] }} election `hash` is the definition's
 * @param {string} code @param {number[][]} chosen @param {Draw} [draw] only for tests
 */
export function signBallot({ uuid, hash, questions }, code, chosen, draw = drawn) {
  const marks = Uint8Array.from(marksOf(questions, chosen).flat()),
    salt = scalarBytes(draw()).subarray(0, SALT_BYTES)
  const body = joined(hash, pointBytes(publicCredentials(uuid, [code])[0]), marks, salt)
  const { challenge, response } = sign(`open|${hexOf(sha256(body)).slice(2)}|`, deriveCredential(uuid, code), draw)
  const ballot = joined(body, scalarBytes(challenge), scalarBytes(response))
  return { signed: base64Of(ballot), tracker: base64Of(sha256(ballot)).replace('=', '') }
}

/** The header Ballot-Age, which keeps a late retry from replacing a newer ballot. A ballot without a time has none.
 * @param {string} uuid @param {string} code @param {{ tracker: string, clickedAtMs?: number }} ballot */
export function signAge(uuid, code, { tracker, clickedAtMs }) {
  if (clickedAtMs === undefined) return undefined
  // Other clocks may stop while the device sleeps. If this one was set back, an age of 0 would let an old ballot win.
  const ageMs = Math.abs(Date.now() - clickedAtMs)
  const { challenge, response } = sign(`age|${ageMs}|${tracker}|`, deriveCredential(uuid, code), drawn)
  return `${ageMs} ${challenge} ${response}`
}

/**
 * Prove that one branch is true. The false branches get random challenges. The true branch's challenge is then
 * chosen so that all challenges add up to the hash.
 * @param {Table} key @param {Statement} statement @param {Hidden} hidden @param {Draw} draw
 */
function prove(key, { prefix, branches }, { values, randoms }, draw) {
  const isTrue = branches.findIndex(([which, value]) => values.get(which) === value)
  /** @type {Proof[]} */
  const proofs = branches.map(() => ({ challenge: draw(), response: draw() }))
  const nonce = draw()
  /** @type {Point[]} */
  const commitments = branches.flatMap(([which, value], i) => {
    if (i === isTrue) return [multiply(BASE, nonce), multiply(key, nonce)]
    const { challenge, response } = proofs[i],
      exponent = response + challenge * (randoms.get(which) ?? 0n)
    const shift = challenge * BigInt((values.get(which) ?? 0) - value)
    return [multiply(BASE, exponent), add(multiply(key, exponent), multiply(BASE, shift))]
  })
  const others = proofs.reduce((sum, { challenge }, i) => (i === isTrue ? sum : sum + challenge), 0n)
  const texts = pointTexts(commitments),
    challenge = modulo(hashToScalar(prefix + texts.join()) - others, ORDER)
  const random = randoms.get(branches[isTrue][0]) ?? 0n
  proofs[isTrue] = { challenge, response: modulo(nonce - random * challenge, ORDER) }
  return { proofs, commitments: texts }
}

/** A Schnorr signature of the text `prefix`, which proves knowledge of `secret`.
 * @param {string} prefix @param {bigint} secret @param {Draw} draw */
function sign(prefix, secret, draw) {
  const nonce = draw(),
    [commitment] = pointTexts([multiply(BASE, nonce)]),
    challenge = hashToScalar(prefix + commitment)
  return { commitment, challenge, response: modulo(nonce - secret * challenge, ORDER) }
}
