// Checks Psephos receipts without using any code from Psephos.
// Needs only ethers (keccak, RLP, secp256k1) and @ethereumjs (state proofs).
//
//     npm ci && node verify.mjs receipt.json 0xGENESIS_HASH [0xCHECKPOINT_HASH]
//
// A program imports `verifyReceipt` from this file instead.
//
// The file is the receipt of a ballot, an anchor or a product, or the head of a log. GENESIS_HASH is the only input
// that you must trust. Get it from the network's operators, not from the receipt. A ballot's receipt names its
// tracker: compare that with the one that you saw when you voted.
//
// This script knows no recovery points, so it accepts the receipt of a block that a recovery has lost. If the network's
// genesis.json lists `recoveries`, use `psephos verify --genesis` as well.
//
// One risk remains: a quorum of former validators could sign a forged chain. To guard against this, get a recent block
// hash from another source, and pass it as the checkpoint. Blocks up to the checkpoint then cannot be forged.

import { verifyMerkleProof } from '@ethereumjs/mpt'
import { concat, decodeRlp, dataLength, encodeBase64, encodeRlp, getBytes, hexlify, keccak256, recoverAddress, sha256, toBeArray, toBeHex,
  toUtf8Bytes } from 'ethers'

// Nothing in a document is false, but it lacks a part without which it proves nothing.
export class NoVerdict extends Error {}

function must(holds, what) {
  if (!holds) throw new Error(what)
}
const integer = (value) => hexlify(toBeArray(value)) // RLP's integers: no leading zeros, 0 is empty
const word = (value) => toBeHex(value, 32)

// Document schemas, called forms here. Every field must occur exactly once, and unknown fields are refused.
// Each value has only one valid encoding.
const [data, hash, address] = [/^0x[0-9a-f]*$/, /^0x[0-9a-f]{64}$/, /^0x[0-9a-f]{40}$/]
const [quantity, decimal, plain, text] = [/^0x(0|[1-9a-f][0-9a-f]{0,63})$/, /^(0|[1-9][0-9]{0,77})$/, /^[0-9a-f]{64}$/, /^\P{Cs}*$/u]
const orNull = (form) => ({ orNull: form })
const certificate = { round: Number, seals: [/^0x[0-9a-f]{130}$/] }
const slot = { key: hash, value: quantity, proof: [data] }
const entry = { index: Number, leafHash: hash, inclusionProof: [hash] }
const anchorRecord = { batchId: hash, merkleRoot: hash, leafCount: decimal, algorithm: /^[\x00-\x7f]*$/ }
const KINDS = ['open', 'sealed', 'secret', 'signed'] // ballot kinds, indexed by the kind byte of a leaf
const state = { address, balance: quantity, nonce: quantity, codeHash: hash, storageHash: hash, accountProof: [data], storageProof: [slot] }
const answer = {} // a list of numbers, or an object with a number for each of some names
const ballotRecord = { nullifier: hash, recordId: hash, castAt: Number, kind: /^(open|sealed|secret|signed)$/, content: data,
  tracker: text, answers: orNull([answer]), election: { definition: text, state, trustees: orNull(state) } }
const treeProof = { format: /^psephos-tree-proof$/, version: Number, algorithm: text, leaf: orNull(text), leaf_hash: plain,
  index: Number, tree_size: Number, proof: [plain], root: plain }
function formOf(document) {
  if (document?.format === 'psephos-tree-proof') return treeProof
  if (document?.format === 'psephos-product-receipt') {
    return { format: text, version: Number, proof: treeProof, anchor: formOf(document.anchor) }
  }
  const anchors = document?.log?.of === 'anchors'
  const log = { of: /^(anchors|ballots)$/, ...(anchors ? {} : { election: decimal }), size: Number, root: hash }
  const head = { format: /^psephos-(receipt|log-head)$/, version: Number, chainId: Number, genesisHash: hash, log, state,
    block: { header: data, certificate }, validatorSets: [{ header: data, certificate: orNull(certificate), validators: [address] }] }
  if (document?.format === 'psephos-log-head') return head
  return { ...head, log: { ...log, ...entry }, record: orNull(anchors ? anchorRecord : ballotRecord) }
}
function checkForm(value, form, name) {
  if (form.orNull) return value === null || checkForm(value, form.orNull, name)
  if (form === answer) return checkForm(value && typeof value === 'object' && Object.values(value), [Number], name)
  if (form === Number) return must(Number.isSafeInteger(value) && value >= 0, `${name} is not a whole number`)
  // A pattern that repeats a group, such as a pair of digits, overflows the stack on a huge field.
  if (form === data && typeof value === 'string') must(value.length % 2 === 0, `${name} has an odd number of digits`)
  if (form instanceof RegExp) return must(typeof value === 'string' && form.test(value), `${name} has the wrong form`)
  must(value !== null && typeof value === 'object' && Array.isArray(value) === Array.isArray(form), `${name} has the wrong form`)
  if (Array.isArray(form)) return value.forEach((item, at) => checkForm(item, form[0], `${name}[${at}]`))
  for (const key of new Set([...Object.keys(form), ...Object.keys(value)])) {
    must(Object.hasOwn(form, key) && Object.hasOwn(value, key), `the field ${key} of ${name} is missing or unknown`)
    checkForm(value[key], form[key], `${name}.${key}`)
  }
  if (Object.hasOwn(form, 'version')) must(value.version === 1, `${name} is not of version 1`)
}
function read(bytes) {
  must(bytes.length <= 16 << 20, 'the file has more than 16 MiB')
  const source = new TextDecoder('utf-8', { fatal: true, ignoreBOM: true }).decode(bytes)
  const document = JSON.parse(source)
  const names = (value) => value === null || typeof value !== 'object' ? 0
    : Object.values(value).reduce((sum, item) => sum + names(item), Array.isArray(value) ? 0 : Object.keys(value).length)
  const unescaped = source.replace(/\\./g, '')
  const strings = /"[^"]*"(\s*:)?/g
  must([...unescaped.matchAll(strings)].filter((found) => found[1]).length === names(document), 'an object has the same name twice')
  must(!/\d[.eE]/.test(unescaped.replace(strings, '')), 'a number has a fraction or an exponent')
  checkForm(document, formOf(document), 'the document')
  return document
}

// Decode a block header (London format). The block hash covers all sixteen fields.
// extraData holds the hash of the next block's validator set.
function decodeHeader(rlp) {
  const fields = decodeRlp(rlp)
  must(encodeRlp(fields) === rlp, 'a header must be canonical RLP')
  must(fields.length === 16 && !fields.some(Array.isArray), 'a header must have sixteen fields')
  return { hash: keccak256(rlp), miner: fields[2], stateRoot: fields[3], number: Number(fields[8] === '0x' ? 0 : fields[8]),
    extraData: fields[12] }
}

// Check that the block is final: its hash must be signed by a quorum of the validator set at that height.
function checkSeals(header, { round, seals }, validators, { chainId, genesisHash }) {
  const count = validators.length
  const statement = ['0x03', integer(chainId), genesisHash, integer(header.number), integer(round), header.hash]
  const digest = keccak256(concat(['0x19', toUtf8Bytes('psephos'), encodeRlp(statement)]))
  const signers = seals.map((seal) => {
    must(getBytes(seal)[64] < 2, 'a seal must be r, s and the parity of y')
    return recoverAddress(digest, seal).toLowerCase() // refuses a high s
  })
  must(new Set(signers).size === signers.length, `a validator sealed block ${header.number} twice`)
  must(signers.every((signer) => validators.includes(signer)), `a non-validator sealed block ${header.number}`)
  must(signers.length * 3 >= 2 * count, `only ${signers.length} of ${count} validators sealed block ${header.number}`)
  const turn = (validators.indexOf(header.miner) - (header.number % count) + count) % count
  must(validators.includes(header.miner) && turn <= round, `block ${header.number} was proposed out of turn`)
}

// Check every change of the validators, from block 0 to the receipt's block.
function checkBlock(receipt, { genesisHash, checkpoint }, say) {
  must(receipt.genesisHash === genesisHash, 'the receipt belongs to another network')
  const block = decodeHeader(receipt.block.header)
  const named = [block.hash]
  let validators = []
  let height = -1
  for (const set of receipt.validatorSets) {
    const header = decodeHeader(set.header)
    must(height < header.number && header.number < block.number, 'the sets of validators are out of order')
    must((height < 0) === (set.certificate === null), 'each validator set except the first needs a certificate')
    if (height < 0) must(header.hash === genesisHash, 'the first header is not that of block 0')
    else checkSeals(header, set.certificate, validators, receipt)
    must(keccak256(concat(set.validators)) === header.extraData, `block ${header.number} names other validators`)
    ;({ number: height } = header)
    ;({ validators } = set)
    named.push(header.hash)
  }
  must(validators.length > 0, 'the receipt names no validators')
  checkSeals(block, receipt.block.certificate, validators, receipt)
  must(!checkpoint || named.includes(checkpoint.toLowerCase()), 'the receipt does not contain the checkpoint')
  say(`block ${block.number} is final: ${block.hash}`)
  return block
}

// Return the value of a key in a secure trie, or '0x' if the key is missing.
// Fails if the proof contains nodes that are not on the path to the key.
async function proven(root, key, proof) {
  proof.forEach((node, at) => must((proof[at - 1] ?? root).includes(keccak256(node).slice(2)), 'a proof node is out of order'))
  const get = (nodes) => verifyMerkleProof(getBytes(key), nodes.map((node) => getBytes(node)), { useKeyHashing: true, root: getBytes(root) })
  const value = await get(proof)
  const spare = proof.length > 0 && await get(proof.slice(0, -1)).then(() => true, () => false)
  must(!spare, 'a proof has extra nodes')
  return value === null ? '0x' : hexlify(value)
}

const [ELECTIONS, ANCHORS, TRUSTEES] = [1, 2, 4].map((last) => concat([toUtf8Bytes('psephos'), toBeHex(last, 13)]))
const structAt = (key, mapping) => BigInt(keccak256(concat([word(BigInt(key)), word(mapping)]))) // as in a Solidity mapping

// Check a proof of a contract's storage slots against the block's state, and return their values.
async function readSlots(state, block, contract, slots) {
  const account = encodeRlp([integer(BigInt(state.nonce)), integer(BigInt(state.balance)), state.storageHash, state.codeHash])
  must(state.address === contract, "the state proof is for the wrong contract")
  must(await proven(block.stateRoot, contract, state.accountProof) === account, 'the account does not match its proof')
  must(state.storageProof.map(({ key }) => key).join() === slots.map(word).join(), 'wrong storage slots')
  for (const { key, value, proof } of state.storageProof) {
    const found = await proven(state.storageHash, key, proof)
    must(found === (BigInt(value) ? encodeRlp(integer(BigInt(value))) : '0x'), "a slot's value is not proven")
  }
  return state.storageProof.map(({ value }) => BigInt(value))
}

// Check the log's size and root against the block's state. The log's contract stores them in two slots.
async function checkLog({ log, state }, block, say) {
  const anchors = log.of === 'anchors'
  const base = anchors ? 0n : structAt(log.election, 1)
  const [size, root] = await readSlots(state, block, anchors ? ANCHORS : ELECTIONS, [base, base + 1n])
  must(size === BigInt(log.size) && root === BigInt(log.root), "the log's size or root is not proven")
  say(`the log of ${anchors ? 'anchors' : `election ${log.election}`} has size ${log.size}, root ${log.root}`)
}

// Compute the root from a leaf's inclusion proof (RFC 9162, 2.1.3.2). `join` hashes two nodes into their parent.
function climb(index, size, leafHash, proof, join) {
  let [fn, sn, digest] = [BigInt(index), BigInt(size) - 1n, leafHash]
  must(fn <= sn, 'the index is outside the tree')
  for (const sibling of proof) {
    must(sn > 0n, 'the inclusion proof is too long')
    const right = fn % 2n === 1n || fn === sn
    digest = right ? join(sibling, digest) : join(digest, sibling)
    while (right && fn % 2n === 0n && fn > 0n) [fn, sn] = [fn / 2n, sn / 2n]
    ;[fn, sn] = [fn / 2n, sn / 2n]
  }
  must(sn === 0n, 'the inclusion proof is too short')
  return digest
}
const joinLog = (left, right) => sha256(concat(['0x01', left, right]))

// Check that the entry is in the log, and that the receipt's record matches the entry's leaf hash.
function checkEntry({ chainId, genesisHash, log, record }, say) {
  const root = climb(log.index, log.size, log.leafHash, log.inclusionProof, joinLog)
  must(root === log.root, 'the inclusion proof does not lead to the root')
  say(`the log's entry ${log.index} has the leaf hash ${log.leafHash}`)
  if (record === null) return
  const anchors = log.of === 'anchors'
  const content = anchors ? hexlify(toUtf8Bytes(record.algorithm)) : record.content
  const parts = anchors
    ? ['0x02', record.batchId, record.merkleRoot, toBeHex(BigInt(record.leafCount), 8)]
    : ['0x01', word(BigInt(log.election)), record.nullifier, record.recordId, toBeHex(record.castAt, 6), toBeHex(KINDS.indexOf(record.kind), 1)]
  const leaf = concat(['0x01', toBeHex(chainId, 8), genesisHash, ...parts, toBeHex(dataLength(content), 4), content])
  must(sha256(concat(['0x00', leaf])) === log.leafHash, 'the record does not match the leaf hash')
  if (anchors) say(`the entry is this record: ${JSON.stringify(record)}`)
}

const ORDER = 2n ** 252n + 27742317777372353535851937790883648493n // of Ed25519's group, in which secret ballots are encrypted
const fingerprint = (bytes) => encodeBase64(sha256(bytes)).replace('=', '')

// Restore Belenios' JSON of a packed secret ballot (docs/reference/protocol.md). The validators have checked its proofs.
function beleniosText(definition, key, packed) {
  const questions = definition.questions.map(({ type, options, blank, min, max, title: question }) => {
    const answers = options.map((option) => option.name)
    return type === 'choose' ? { answers, ...(blank ? { blank } : {}), min, max, question } : { type: 'NonHomomorphic', value: { answers, question } }
  })
  const words = (hex) => (hex.slice(2).match(/.{64}/g) ?? []).map((one) => (one.match(/../g) ?? []).reverse().join(''))
  const election = { version: 1, description: definition.description, name: definition.title, group: 'Ed25519',
    public_key: words(key)[0], questions, uuid: definition.uuid }
  const rest = words(packed)
  const take = (count) => rest.splice(0, count)
  const [electionHash, credential] = [fingerprint(toUtf8Bytes(JSON.stringify(election))), ...take(1)]
  const marks = Array.from(questions, (one) => Array.from({ length: one.type ? 1 : one.answers.length + (one.blank ? 1 : 0) }, () => take(2)))
  const totals = questions.map((one) => take(one.type ? 0 : 2))
  const claim = (name, about, count) =>
    ({ prefix: `${name}|${electionHash}|${credential}|${about}|`, commitments: take(2 * count) })
  const claims = marks.map((pairs, at) => {
    if (questions[at].type) return [] // it ranks or scores: its one proof comes after those of the questions that choose
    const [whole, allowed] = [pairs.join(), questions[at].max - questions[at].min + 1]
    const each = pairs.map((pair) => claim('prove', pair.join(), 2))
    if (questions[at].blank) return [...each, claim('bproof1', whole, allowed + 1), claim('bproof0', whole, 2)]
    return [...each, claim('prove', `${whole}|${totals[at].join()}`, allowed)]
  })
  const late = marks.map((pairs, at) =>
    (questions[at].type ? [{ prefix: `raweg|${electionHash}|${credential}|${election.public_key},${pairs.join()}|`, commitments: take(1) }] : []))
  const signature = take(1)
  // A proof's last challenge is left out, since all its challenges add up to a hash.
  const proof = ({ prefix, commitments }) => {
    const given = take(Math.ceil(commitments.length / 2) - 1).map((one) => BigInt(`0x${one}`))
    const last = given.reduce((left, one) => left + ORDER - one, BigInt(sha256(toUtf8Bytes(prefix + commitments.join())))) % ORDER
    return [...given, last].map((one) => ({ challenge: String(one), response: String(BigInt(`0x${take(1)[0]}`)) }))
  }
  const [summed, known] = [claims, late].map((part) => part.map((own) => own.map(proof)))
  const answers = marks.map((pairs, at) => {
    const [proofs, choices] = [summed[at], pairs.map(([alpha, beta]) => ({ alpha, beta }))]
    if (questions[at].type) return { choices: choices[0], proof: known[at][0][0] }
    return { choices, individual_proofs: proofs.slice(0, pairs.length),
      overall_proof: proofs[pairs.length], blank_proof: proofs[pairs.length + 1] }
  })
  const ballot = { election_uuid: definition.uuid, election_hash: electionHash, credential, answers }
  const signed = fingerprint(toUtf8Bytes(JSON.stringify(ballot)))
  return JSON.stringify({ ...ballot, signature: { hash: signed, proof: proof({ prefix: `sig|${signed}|`, commitments: signature })[0] } })
}

// Check the election's definition and key against the block's state. They give the ballot's answers and tracker.
async function checkBallot({ log, record }, block, say) {
  const { kind, content, election: { definition: written, state, trustees } } = record
  const base = structAt(log.election, 1)
  const [digest, secrecy] = await readSlots(state, block, ELECTIONS, [base + 4n, base + 6n])
  must(sha256(toUtf8Bytes(written)) === word(digest), "the election's definition is not proven")
  must((kind === 'secret') === (trustees !== null), "only a secret ballot has, and needs, a trustees' key")
  const definition = JSON.parse(written)
  must((kind === 'secret') === (definition.kinds === 'secret'), 'the election takes no ballot of this kind')
  const marks = [...getBytes(content).slice(kind === 'signed' ? 64 : 0)]
  const answers = !['open', 'signed'].includes(kind) ? null : definition.questions.map(({ type, options, blank }) => {
    const row = [...marks.splice(0, options.length + blank).slice(+blank).entries()].filter(([, mark]) => mark)
    return type === 'choose' ? row.map(([at]) => at) : Object.fromEntries(row.map(([at, mark]) => [options[at].name, mark]))
  })
  const asText = (all) => JSON.stringify(all?.map((one) => [Array.isArray(one), Object.entries(one).sort(([a], [b]) => (a < b ? -1 : 1))]))
  let tracked = kind === 'signed' ? content : concat([record.nullifier, record.recordId, content])
  if (kind === 'secret') { // an election that is older than any key uses the first one, whose number is in slot 2
    const ceremony = secrecy % 2n ** 64n || trustees.storageProof[0].value
    const [, key] = await readSlots(trustees, block, TRUSTEES, [2n, structAt(ceremony, 4) + 2n])
    if (secrecy >> 232n) definition.description += `\n\nDefinition: ${word(digest)}` // since version 2 of the rules
    tracked = toUtf8Bytes(beleniosText(definition, word(key), content))
  }
  must(record.tracker === fingerprint(tracked) && asText(record.answers) === asText(answers), 'wrong tracker or answers')
  say(`the entry is the ${kind} ballot with the tracker ${record.tracker} and the answers ${JSON.stringify(answers)}, in election ${log.election}`)
  if (kind === 'open' || kind === 'sealed') { // the gateway may have copied a signed ballot's bytes, which needs Ed25519 to see
    must(!tracked.startsWith(hexlify(toUtf8Bytes('{"election_uuid":"'))), 'the ballot has borrowed the tracker of a secret ballot')
    say('this kind of tracker proves nothing about a ballot that was cast with a code: use `psephos verify`')
  }
  if (definition.revote) say('voters may vote again in this election: a later ballot may have replaced this one')
}

// TREES has two functions for each tree algorithm: one hashes a leaf, the other joins two nodes.
// All algorithms except rfc6962-sha256 are unsafe: see docs/reference/receipt-format.md.
const twice = (value) => sha256(sha256(value))
const TREES = {
  'rfc6962-sha256': [(leaf) => sha256(concat(['0x00', leaf])), joinLog],
  'sha256-sorted-pairs': [sha256, (left, right) => sha256(concat([left, right].sort()))],
  'sha256-hex-pipe': [sha256, (left, right) => sha256(toUtf8Bytes(`${left.slice(2)}|${right.slice(2)}`))],
  'sha256-doubled-last': [sha256, (left, right) => sha256(concat([left, right]))],
  'sha256-promoted-last': [sha256, (left, right) => sha256(concat([left, right]))],
  'bitcoin-sha256d': [twice, (left, right) => twice(concat([left, right]))],
}

// Check that the product is in the batch.
function checkProduct({ algorithm, leaf, leaf_hash, index, tree_size: size, proof, root }, say) {
  must(Object.hasOwn(TREES, algorithm), `the algorithm ${algorithm} is unknown`)
  const [hashLeaf, join] = TREES[algorithm]
  must(leaf === null || hashLeaf(toUtf8Bytes(leaf)) === `0x${leaf_hash}`, "the leaf does not match its hash")
  const isInterior = algorithm === 'sha256-hex-pipe' && /^[0-9a-f]{64}\|[0-9a-f]{64}$/i.test(leaf ?? '')
  must(!isInterior, 'the leaf is an interior node, not a product')
  const levels = size > 1 ? (size - 1).toString(2).length : 0
  // Some algorithms duplicate the last node of a level if it has no sibling.
  const repeats = !['rfc6962-sha256', 'sha256-sorted-pairs', 'sha256-promoted-last'].includes(algorithm)
  must(!repeats || (index < size && proof.length === levels), 'the proof has the wrong length')
  const found = climb(index, repeats ? 2 ** levels : size, `0x${leaf_hash}`, proof.map((part) => `0x${part}`), join)
  must(found === `0x${root}`, 'the proof does not lead to the root of the batch')
  const product = leaf === null ? 'a product that the file does not name' : `the product ${JSON.stringify(leaf)}`
  say(`${product} is leaf ${index} of a batch of ${size}, ${algorithm}${algorithm === 'rfc6962-sha256' ? '' : ' (unsafe)'}`)
}

async function check(document, trusted, say) {
  if (document.format === 'psephos-tree-proof') {
    checkProduct(document, say)
    throw new NoVerdict("no verdict: the anchor's receipt is missing, and anybody can make up a batch and its proof")
  }
  if (document.format === 'psephos-product-receipt') {
    const { proof, anchor } = document
    must(anchor.format === 'psephos-receipt' && anchor.log.of === 'anchors' && anchor.record, "the anchor's receipt is missing")
    checkProduct(proof, say)
    await check(anchor, trusted, say)
    const { merkleRoot, leafCount, algorithm } = anchor.record
    must(merkleRoot === `0x${proof.root}` && leafCount === String(proof.tree_size), 'the anchor is for another batch')
    return must(!Object.hasOwn(TREES, algorithm) || algorithm === proof.algorithm, 'the anchor has another algorithm')
  }
  const block = checkBlock(document, trusted, say)
  await checkLog(document, block, say)
  if (document.format === 'psephos-receipt') checkEntry(document, say)
  if (document.record && document.log.of === 'ballots') await checkBallot(document, block, say)
}

// Check the bytes of any kind of document, and return it. `say` gets a line for each step.
export async function explain(bytes, genesisHash, checkpoint, say) {
  const document = read(bytes)
  await check(document, { genesisHash: genesisHash.toLowerCase(), checkpoint }, say)
  return document
}

// Check the bytes of a receipt of a ballot, an anchor or a product, and return it. Rejects unless it is valid.
export async function verifyReceipt(bytes, genesisHash, checkpoint) {
  const document = await explain(bytes, genesisHash, checkpoint, () => {})
  must(document.format.endsWith('-receipt'), `a ${document.format} does not show that a record is final`)
  return document
}
