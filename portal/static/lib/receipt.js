// Checks a receipt step by step, offline: only the hash of the network's first block is trusted.
// docs/reference/receipt-format.md has the rules.

import { bytesOf, decode, encode, hexOf, integer, joined, numberOf, same, textBytes, word } from './bytes.js'
import { counted } from './dom.js'
import { must } from './form.js'
import { ORDER, provesKnowledge } from './group.js'
import { sha256 } from './hashes.js'
import { keccak256 } from './keccak.js'
import { signer } from './secp256k1.js'
import { checkProduct, rootFromProof, isKnown, leafHash, SAFE } from './tree.js'
import { verifyStateProof } from './trie.js'

const COMMIT = 3 // the kind of the messages by which validators seal a block
const WHO_COULD_READ =
  'Whoever has enough of the trustees’ keys could read this ballot, and one computer may have them all.'
const KINDS = ['open', 'sealed', 'secret', 'signed']
const [ELECTIONS, ANCHORS, TRUSTEES] = [1, 2, 4] // the last byte of each contract's address
const FIELDS = 16
const SECRET_TEXT_START = textBytes('{"election_uuid":"')
const SIGNED_OVERHEAD_BYTES = 144 // all of a signed ballot but its marks

/** Nothing in a document is false, but it lacks a part without which it proves nothing. */
export class NoVerdict extends Error {}

/**
 * @typedef {{ hash: Uint8Array, miner: string, stateRoot: Uint8Array, number: number, time: number, next: Uint8Array }}
 * Header
 */

/** @param {string} hex @returns {Header} */
function headerOf(hex) {
  const rlp = bytesOf(hex)
  const fields = /** @type {Uint8Array[]} */ (decode(rlp))
  must(
    fields.length === FIELDS && fields.every((one) => one instanceof Uint8Array),
    'a block’s header must have sixteen fields',
  )
  return {
    hash: keccak256(rlp),
    miner: hexOf(fields[2]),
    stateRoot: fields[3],
    number: Number(numberOf(fields[8])),
    time: Number(numberOf(fields[11])),
    next: fields[12],
  }
}

/** Check that a quorum of the validators, and nobody else, signed the block.
 * @param {Header} header @param {any} certificate @param {string[]} validators @param {any} receipt */
function checkSeals({ hash, number, miner }, { round, seals }, validators, { chainId, genesisHash }) {
  const statement = encode([
    integer(COMMIT),
    integer(chainId),
    bytesOf(genesisHash),
    integer(number),
    integer(round),
    hash,
  ])
  const digest = keccak256(joined(Uint8Array.of(0x19), textBytes('psephos'), statement))
  const signers = seals.map((/** @type {string} */ seal) => hexOf(signer(digest, bytesOf(seal))))
  const count = validators.length
  must(new Set(signers).size === signers.length, `a validator sealed block ${number} twice`)
  must(
    signers.every((/** @type {string} */ one) => validators.includes(one)),
    `block ${number} is sealed by somebody who was no validator`,
  )
  must(
    3 * signers.length >= 2 * count,
    `block ${number} is not final: ${signers.length} of ${counted(count, 'validator')} sealed it`,
  )
  const turn = (validators.indexOf(miner) - (number % count) + count) % count
  must(validators.includes(miner) && turn <= round, `block ${number} was proposed by somebody whose turn it was not`)
  return signers.length
}

/** Verify each validator change since the trusted block 0. Returns the validators of the receipt's block.
 * @param {any} receipt @param {Header} block */
function validatorsOf(receipt, block) {
  /** @type {string[]} */
  let validators = []
  let height = -1
  for (const set of receipt.validatorSets) {
    const header = headerOf(set.header)
    must(height < header.number && header.number < block.number, 'the changes of the validators are out of order')
    must(height < 0 === (set.certificate === null), 'all validators but the first need a certificate')
    if (height < 0) must(hexOf(header.hash) === receipt.genesisHash, 'the first block is not that of this network')
    else checkSeals(header, set.certificate, validators, receipt)
    must(
      same(keccak256(joined(...set.validators.map(bytesOf))), header.next),
      `block ${header.number} names other validators`,
    )
    height = header.number
    validators = set.validators
  }
  must(validators.length > 0, 'the receipt names no validators')
  return validators
}

/** The first slot of a struct in a Solidity mapping. @param {string | bigint} key @param {number} mapping */
const structAt = (key, mapping) => numberOf(keccak256(joined(word(key), word(mapping))))

/** Check a proof of a contract's storage slots against the block's state, and return their values.
 * @param {any} state @param {Header} block @param {number} last @param {bigint[]} slots */
function readSlots(state, block, last, slots) {
  const contract = joined(textBytes('psephos'), word(last, 13))
  const account = encode([
    integer(state.nonce),
    integer(state.balance),
    bytesOf(state.storageHash),
    bytesOf(state.codeHash),
  ])
  const found = verifyStateProof(block.stateRoot, contract, state.accountProof)
  must(
    state.address === hexOf(contract) && found !== null && same(found, account),
    'the block’s state does not show this contract',
  )
  must(state.storageProof.length === slots.length, 'a proof of the block’s state must have two slots')
  return slots.map((slot, at) => {
    const { key, value, proof } = state.storageProof[at]
    const stored = verifyStateProof(bytesOf(state.storageHash), word(slot), proof)
    const shown = stored === null ? 0n : numberOf(/** @type {Uint8Array} */ (decode(stored)))
    must(key === hexOf(word(slot)) && BigInt(value) === shown, 'the block’s state shows another value')
    return shown
  })
}

/** Check that the block's state has the log's size and root. @param {any} receipt @param {Header} block */
function checkState({ log, state }, block) {
  const base = log.of === 'anchors' ? 0n : structAt(log.election, 1)
  const [size, root] = readSlots(state, block, log.of === 'anchors' ? ANCHORS : ELECTIONS, [base, base + 1n])
  must(size === BigInt(log.size) && root === BigInt(log.root), 'the block’s state shows another list')
}

/** The bytes of a record's leaf in the log. @param {any} receipt */
function leafOf({ chainId, genesisHash, log, record }) {
  const anchors = log.of === 'anchors'
  const content = anchors ? textBytes(record.algorithm) : bytesOf(record.content)
  const parts = anchors
    ? [Uint8Array.of(2), bytesOf(record.batchId), bytesOf(record.merkleRoot), word(record.leafCount, 8)]
    : [
        Uint8Array.of(1),
        word(log.election),
        bytesOf(record.nullifier),
        bytesOf(record.recordId),
        word(record.castAt, 6),
        Uint8Array.of(KINDS.indexOf(record.kind)),
      ]
  return joined(Uint8Array.of(1), word(chainId, 8), bytesOf(genesisHash), ...parts, word(content.length, 4), content)
}

/** A SHA-256 in Base64 without “=”. @param {Uint8Array} bytes */
const fingerprint = (bytes) => btoa(String.fromCharCode(...sha256(bytes))).replace('=', '')

/** The points and scalars in some bytes, in Belenios' hex. @param {string} hex */
const words = (hex) => (hex.slice(2).match(/.{64}/g) ?? []).map((one) => (one.match(/../g) ?? []).reverse().join(''))

/** The election as Belenios writes it. @param {any} definition @param {string} key */
function beleniosElection(definition, key) {
  /** @type {any[]} */
  const questions = definition.questions.map(
    (/** @type {any} */ { type, options, blank, min, max, title: question }) => {
      const answers = options.map((/** @type {any} */ option) => option.name)
      return type === 'choose'
        ? { answers, ...(blank ? { blank } : {}), min, max, question }
        : { type: 'NonHomomorphic', value: { answers, question } }
    },
  )
  return {
    version: 1,
    description: definition.description,
    name: definition.title,
    group: 'Ed25519',
    public_key: words(key)[0],
    questions,
    uuid: definition.uuid,
  }
}

/** Restore Belenios' JSON of a packed secret ballot (docs/reference/protocol.md).
 * The validators have checked its proofs.
 * @param {any} definition @param {string} key @param {string} packed */
function beleniosText(definition, key, packed) {
  const election = beleniosElection(definition, key),
    { questions } = election
  const rest = words(packed)
  const take = (/** @type {number} */ count) => rest.splice(0, count)
  const [electionHash, credential] = [fingerprint(textBytes(JSON.stringify(election))), ...take(1)]
  const marks = Array.from(questions, (one) =>
    Array.from({ length: one.type ? 1 : one.answers.length + (one.blank ? 1 : 0) }, () => take(2)),
  )
  const totals = questions.map((one) => take(one.type ? 0 : 2))
  /** @param {string} name @param {string} about @param {number} count */
  const claim = (name, about, count) => ({
    prefix: `${name}|${electionHash}|${credential}|${about}|`,
    commitments: take(2 * count),
  })
  const claims = marks.map((pairs, at) => {
    if (questions[at].type) return []
    const [whole, allowed] = [pairs.join(), questions[at].max - questions[at].min + 1]
    const each = pairs.map((pair) => claim('prove', pair.join(), 2))
    if (questions[at].blank) return [...each, claim('bproof1', whole, allowed + 1), claim('bproof0', whole, 2)]
    return [...each, claim('prove', `${whole}|${totals[at].join()}`, allowed)]
  })
  const known = marks.map((pairs, at) =>
    questions[at].type
      ? [
          {
            prefix: `raweg|${electionHash}|${credential}|${election.public_key},${pairs.join()}|`,
            commitments: take(1),
          },
        ]
      : [],
  )
  const signature = take(1)
  /**
   * A proof's last challenge is left out, since all its challenges add up to a hash.
   * @param {ReturnType<claim>} claim
   */
  const proof = ({ prefix, commitments }) => {
    const given = take(Math.ceil(commitments.length / 2) - 1).map((one) => BigInt(`0x${one}`))
    const last =
      given.reduce((left, one) => left + ORDER - one, numberOf(sha256(textBytes(prefix + commitments.join())))) % ORDER
    return [...given, last].map((one) => ({ challenge: String(one), response: String(BigInt(`0x${take(1)[0]}`)) }))
  }
  const [summed, late] = [claims, known].map((part) => part.map((own) => own.map(proof)))
  const answers = marks.map((pairs, at) => {
    const proofs = summed[at],
      choices = pairs.map(([alpha, beta]) => ({ alpha, beta }))
    if (questions[at].type) return { choices: choices[0], proof: late[at][0][0] }
    return {
      choices,
      individual_proofs: proofs.slice(0, pairs.length),
      overall_proof: proofs[pairs.length],
      blank_proof: proofs[pairs.length + 1],
    }
  })
  const ballot = { election_uuid: definition.uuid, election_hash: electionHash, credential, answers }
  const signed = fingerprint(textBytes(JSON.stringify(ballot)))
  return JSON.stringify({
    ...ballot,
    signature: { hash: signed, proof: proof({ prefix: `sig|${signed}|`, commitments: signature })[0] },
  })
}

/** Answers as a text that does not depend on the order of their names. @param {object[] | null} answers */
const answersText = (answers) =>
  JSON.stringify(
    answers?.map((one) =>
      Array.isArray(one) ? one : { marks: Object.entries(one).sort(([a], [b]) => (a < b ? -1 : 1)) },
    ),
  )

/** Whether some bytes are a voter's signed ballot, of any election (`chain/election/signed.py`).
 * @param {Uint8Array} bytes */
function isSignedBallot(bytes) {
  const [credential, challenge, response] = [bytes.slice(32, 64), bytes.slice(-64, -32), bytes.slice(-32)].map((part) =>
    numberOf(part.reverse()),
  )
  const prefix = `open|${hexOf(sha256(bytes.subarray(0, -64))).slice(2)}|`
  return bytes.length > SIGNED_OVERHEAD_BYTES && provesKnowledge(prefix, { challenge, response }, credential)
}

/** Check that an open or sealed ballot does not have the tracker of a signed or secret one. A gateway chooses all bytes
 * of which such a tracker is the hash, so it could take those of a ballot that it has dropped.
 * @param {Uint8Array} tracked */
function checkOwnTracker(tracked) {
  must(
    !same(tracked.subarray(0, SECRET_TEXT_START.length), SECRET_TEXT_START) && !isSignedBallot(tracked),
    'this ballot was made to show the tracker of a voter’s signed or secret ballot, and is not that ballot. ' +
      'The voter’s ballot may have been dropped: tell the election’s organiser',
  )
}

/** Check the election's definition and key against the block's state, and yield what they show of the ballot.
 * @param {any} receipt @param {Header} block @returns {Generator<string>} */
function* ballotSteps({ log, record }, block) {
  const {
    kind,
    election: { definition: written, state, trustees },
  } = record
  const [base, content] = [structAt(log.election, 1), bytesOf(record.content)]
  const [digest, secrecy] = readSlots(state, block, ELECTIONS, [base + 4n, base + 6n])
  must(same(sha256(textBytes(written)), word(digest)), 'the election is not the one in the block’s state')
  must((kind === 'secret') === (trustees !== null), 'only a secret ballot has, and needs, a trustees’ key')
  const definition = JSON.parse(written)
  must((kind === 'secret') === (definition.kinds === 'secret'), 'the election takes no ballot of this kind')
  /** @type {{ title: string, type: string, blank: boolean, options: { name: string }[] }[]} */
  const questions = definition.questions
  const marks = [...content.slice(kind === 'signed' ? 64 : 0)]
  const answers = !['open', 'signed'].includes(kind)
    ? null
    : questions.map(({ type, options, blank }) => {
        const marked = [
          ...marks
            .splice(0, options.length + +blank)
            .slice(+blank)
            .entries(),
        ].filter(([, mark]) => mark)
        return type === 'choose'
          ? marked.map(([at]) => at)
          : Object.fromEntries(marked.map(([at, mark]) => [options[at].name, mark]))
      })
  let tracked = kind === 'signed' ? content : joined(bytesOf(record.nullifier), bytesOf(record.recordId), content)
  if (kind === 'secret') {
    // an election that is older than any key uses the first one, whose number is in slot 2
    const ceremony = secrecy % 2n ** 64n || trustees.storageProof[0].value
    const [, key] = readSlots(trustees, block, TRUSTEES, [2n, structAt(ceremony, 4) + 2n])
    if (secrecy >> 232n) definition.description += `\n\nDefinition: ${hexOf(word(digest))}` // since version 2
    tracked = textBytes(beleniosText(definition, hexOf(word(key)), record.content))
  }
  if (kind === 'open' || kind === 'sealed') checkOwnTracker(tracked)
  must(record.tracker === fingerprint(tracked), 'the tracker is not that of this ballot')
  must(answersText(record.answers) === answersText(answers), 'the answers are not those of this ballot')
  const where = `in “${definition.title}”, dated ${new Date(record.castAt).toLocaleString()}`
  if (kind === 'secret')
    yield `It is the encrypted ballot in this file, ${where}. ${
      questions.every((one) => one.type === 'choose')
        ? 'The count opens only the sum of all ballots.'
        : 'The count opens its rankings and scores only after they are shuffled. ' +
          'A receipt does not show that they are valid.'
    } ${WHO_COULD_READ}`
  else yield `It is the ${kind === 'signed' ? 'signed open' : kind} ballot in this file, ${where}.`
  for (const [at, answer] of (answers ?? []).entries()) {
    const { title, type, options } = questions[at]
    const parts = Array.isArray(answer)
      ? answer.map((number) => options[number].name)
      : Object.entries(answer)
          .sort(([, a], [, b]) => (type === 'rank' ? a - b : b - a))
          .map(([name, mark]) => `${name} (${type} ${mark})`)
    yield `“${title}”: ${parts.join(', ') || 'no option'}.`
  }
  yield `Its tracker is ${record.tracker}. It is your ballot only if you saw this tracker when you voted.`
  if (definition.revote)
    yield 'Voters may vote again in this election: a receipt cannot show that no later ballot replaced this one.'
}

/**
 * Check that one of some valid documents is the receipt of the ballot with this tracker.
 * @param {any[]} documents
 * @param {string} tracker
 */
export function checkTracker(documents, tracker) {
  const found = documents.map((document) => document.record?.tracker).filter(Boolean)
  must(found.length > 0, 'the file has no ballot, so it shows no tracker: ask for a receipt that includes your ballot')
  must(found.includes(tracker.replace(/\s|=$/g, '')), 'this is the receipt of another ballot: its tracker is not yours')
  return 'The tracker is the one that you entered.'
}

/** @typedef {{ height: number, timestamp: number }} RecoveryPoint */

/** Check that no recovery point rules out a block on which the receipt rests.
 * @param {any} receipt @param {RecoveryPoint[]} recoveries */
function checkNotLost(receipt, recoveries) {
  for (const { header } of [...receipt.validatorSets, receipt.block]) {
    const { number, time } = headerOf(header)
    must(
      !recoveries.some(({ height, timestamp }) => number > height && time < timestamp),
      `block ${number} was lost in a recovery; fetch the receipt again`,
    )
  }
}

/** Check a product's proof, which leads only to the root that it names itself.
 * @param {any} proof @returns {Generator<string>} */
function* proofSteps(proof) {
  checkProduct(proof)
  yield `The product is number ${proof.index + 1} of a batch of ${proof.tree_size}.`
  if (proof.algorithm !== SAFE) yield 'Beware: the batch was built in an old way that can be deceived.'
}

/** A sentence that says what a valid document is about. @param {any} document */
export function subjectOf({ proof, log, record }) {
  if (proof?.leaf === null) return 'It names no product, so it could have come with any.'
  if (proof) return `It is about the product “${proof.leaf}”. Compare that with your product: a receipt can be copied.`
  if (log.of === 'anchors') return 'It is about anchored batches, and names no product.'
  if (!record) return `It is about election ${log.election}, and shows no ballot.`
  return `It is about a ballot in election ${log.election}. The ballot’s kind is: ${record.kind}.`
}

/** Verify a document, and yield a description of each step that passes. Throws an Error at the first failure.
 * For a product's true proof without its anchor's receipt, that error is a NoVerdict.
 * @param {any} document as `readDocument` gives it
 * @param {string} genesisHash the trusted hash of block 0
 * @param {RecoveryPoint[]} recoveries the network's recovery points
 * @returns {Generator<string>} */
export function* steps(document, genesisHash, recoveries) {
  if (document.format === 'psephos-tree-proof') {
    yield* proofSteps(document)
    throw new NoVerdict(
      'the receipt of the batch’s anchor is missing, and anybody can make up a batch and a proof for it. ' +
        'Ask for the product’s whole receipt',
    )
  }
  if (document.format === 'psephos-product-receipt') {
    const { proof, anchor } = document
    must(
      anchor.format === 'psephos-receipt' && anchor.log.of === 'anchors' && anchor.record !== null,
      'it has no receipt of an anchor',
    )
    yield* proofSteps(proof)
    yield* steps(anchor, genesisHash, recoveries)
    const { merkleRoot, leafCount, algorithm } = anchor.record
    must(
      merkleRoot === `0x${proof.root}` && leafCount === String(proof.tree_size),
      'the anchor is that of another batch',
    )
    must(!isKnown(algorithm) || algorithm === proof.algorithm, 'the anchor’s batch was built in another way')
    yield 'The anchor is that of the product’s batch.'
    return
  }
  must(document.genesisHash === genesisHash, 'it belongs to another network')
  yield `It belongs to this network, chain ${document.chainId}.`
  checkNotLost(document, recoveries)
  const block = headerOf(document.block.header)
  const validators = validatorsOf(document, block)
  const seals = checkSeals(block, document.block.certificate, validators, document)
  yield `Block ${block.number} of ${new Date(block.time * 1000).toLocaleString()} is final: ` +
    `${seals} of ${counted(validators.length, 'validator')} sealed it.`
  checkState(document, block)
  const { log } = document
  yield `The block says that the list of ${log.of === 'anchors' ? 'anchors' : `ballots of election ${log.election}`} ` +
    `has ${counted(log.size, 'entry', 'entries')}.`
  if (document.format === 'psephos-log-head') return
  must(
    hexOf(rootFromProof(log.index, log.size, bytesOf(log.leafHash), log.inclusionProof.map(bytesOf))) === log.root,
    'it is not in the list',
  )
  yield `This record is number ${log.index + 1} in that list.`
  if (document.record === null && log.of !== 'anchors') {
    yield 'The receipt leaves the ballot out. But by this number, anybody can find an open ballot, and read its choice.'
    yield 'The receipt does not show whose ballot this is, or whether a later ballot replaced it.'
  }
  if (document.record === null) return
  must(same(leafHash(leafOf(document)), bytesOf(log.leafHash)), 'the record is not the one in the list')
  if (log.of === 'ballots') yield* ballotSteps(document, block)
  else
    yield `It anchors a batch of ${counted(Number(document.record.leafCount), 'product')} ` +
      `with the root ${document.record.merkleRoot}.`
}
