// Strictly parses receipts and related documents. Refuses unknown fields, duplicate fields and non-canonical values.

import { textOf } from './bytes.js'

export const BYTES_MAX = 16 * 2 ** 20
const data = /^0x[0-9a-f]*$/,
  hash = /^0x[0-9a-f]{64}$/,
  address = /^0x[0-9a-f]{40}$/
const quantity = /^0x(0|[1-9a-f][0-9a-f]{0,63})$/,
  decimal = /^(0|[1-9][0-9]{0,77})$/,
  plain = /^[0-9a-f]{64}$/,
  text = /^\P{Cs}*$/u // no lone surrogate, which UTF-8 cannot encode
const whole = Number

/** @param {any} form */
const orNull = (form) => ({ orNull: form })
const answer = { either: [[whole], { each: whole }] } // the chosen options' numbers; or ranks or scores, by name
const certificate = { round: whole, seals: [/^0x[0-9a-f]{130}$/] }
const slot = { key: hash, value: quantity, proof: [data] }
const state = {
  address,
  balance: quantity,
  nonce: quantity,
  codeHash: hash,
  storageHash: hash,
  accountProof: [data],
  storageProof: [slot],
}
const entry = { index: whole, leafHash: hash, inclusionProof: [hash] }
const anchor = { batchId: hash, merkleRoot: hash, leafCount: decimal, algorithm: /^[\0-\x7f]*$/ }
const ballot = {
  nullifier: hash,
  recordId: hash,
  castAt: whole,
  kind: /^(open|sealed|secret|signed)$/,
  content: data,
  tracker: text,
  answers: orNull([answer]),
  election: { definition: text, state, trustees: orNull(state) },
}
const product = {
  format: /^psephos-tree-proof$/,
  version: whole,
  algorithm: text,
  leaf: orNull(text),
  leaf_hash: plain,
  index: whole,
  tree_size: whole,
  proof: [plain],
  root: plain,
}

const publication = {
  format: text,
  version: whole,
  network: whole,
  header: data,
  index: whole,
  proof: [data],
  gas_used: whole,
}

/** Choose a document's schema by its `format` field. @param {any} document @returns {any} */
function formOf(document) {
  if (document?.format === 'psephos-tree-proof') return product
  if (document?.format === 'psephos-publication') return publication
  if (document?.format === 'psephos-product-receipt')
    return { format: text, version: whole, proof: product, anchor: formOf(document.anchor) }
  const anchors = document?.log?.of === 'anchors'
  const log = { of: /^(anchors|ballots)$/, ...(anchors ? {} : { election: decimal }), size: whole, root: hash }
  const head = {
    format: /^psephos-(receipt|log-head)$/,
    version: whole,
    chainId: whole,
    genesisHash: hash,
    log,
    state,
    block: { header: data, certificate },
    validatorSets: [{ header: data, certificate: orNull(certificate), validators: [address] }],
  }
  if (document?.format === 'psephos-log-head') return head
  return { ...head, log: { ...log, ...entry }, record: orNull(anchors ? anchor : ballot) }
}

/** `Object.hasOwn` needs newer browsers than voting does. @param {object} object @param {string} name */
export const hasField = (object, name) => Object.getOwnPropertyDescriptor(object, name) !== undefined

/** @param {boolean} holds @param {string} what */
export function must(holds, what) {
  if (!holds) throw new Error(what)
}

/** @param {any} value @param {any} form @param {string} name @returns {any} */
function fit(value, form, name) {
  if (form.orNull) return value === null || fit(value, form.orNull, name)
  if (form.either) return fit(value, form.either[Array.isArray(value) ? 0 : 1], name)
  if (form === whole) return must(Number.isSafeInteger(value) && value >= 0, `${name} is not a whole number`)
  // A pattern that repeats a group, such as a pair of digits, overflows the stack on a huge field.
  if (form === data && typeof value === 'string') must(value.length % 2 === 0, `${name} has an odd number of digits`)
  if (form instanceof RegExp)
    return must(typeof value === 'string' && form.test(value), `${name} is written in another form`)
  must(
    value !== null && typeof value === 'object' && Array.isArray(value) === Array.isArray(form),
    `${name} has the wrong type`,
  )
  if (Array.isArray(form))
    return value.forEach((/** @type {any} */ item, /** @type {number} */ at) => fit(item, form[0], `${name}[${at}]`))
  if (form.each) return Object.values(value).forEach((item) => fit(item, form.each, name))
  for (const key of new Set([...Object.keys(form), ...Object.keys(value)])) {
    must(hasField(value, key), `${name} lacks “${key}”`)
    must(hasField(form, key), `${name} has the unknown field “${key.slice(0, 60)}”`)
    fit(value[key], form[key], key)
  }
  if (hasField(form, 'version'))
    must(value.version === 1, `${name} is of version ${value.version}, and this page reads version 1`)
}

/** Count the fields of an object and of all objects nested in it. @param {any} value @returns {number} */
function names(value) {
  if (value === null || typeof value !== 'object') return 0
  return Object.values(value).reduce(
    (sum, item) => sum + names(item),
    Array.isArray(value) ? 0 : Object.keys(value).length,
  )
}

/** Throw an Error unless a document has exactly the fields of its format. @param {any} document */
export const checkForm = (document) => fit(document, formOf(document), 'the file')

/** The document in a file. Throws an Error that says what is wrong with it. @param {Uint8Array} bytes */
export function readDocument(bytes) {
  must(bytes.length <= BYTES_MAX, 'the file is too large: a receipt has at most 16 MiB')
  const source = textOf(bytes) ?? ''
  let document
  try {
    document = JSON.parse(source)
  } catch {
    throw new Error('the file is not a receipt: it is not JSON')
  }
  const unescaped = source.replace(/\\./g, '')
  const strings = /"[^"]*"(\s*:)?/g
  let named = 0
  const bare = unescaped.replace(strings, (_, colon) => {
    if (colon) named++
    return ''
  })
  must(named === names(document), 'an object has the same name twice')
  must(!/\d[.eE]/.test(bare), 'a number has a fraction or an exponent')
  checkForm(document)
  return document
}
