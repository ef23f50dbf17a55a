// The page that checks a receipt. It also works offline, as a saved file.

import { ask } from '../lib/api.js'
import { button, byId, h, say, show } from '../lib/dom.js'
import { BYTES_MAX, readDocument } from '../lib/form.js'
import { allSteps } from '../lib/publication.js'
import { NoVerdict, checkTracker, subjectOf } from '../lib/receipt.js'

/** @typedef {{ hash: string, recoveries: import('../lib/receipt.js').RecoveryPoint[] }} Genesis */

const VALID = { tone: 'good', title: 'Valid' }
const NOT_VALID = { tone: 'bad', title: 'Not valid' }
const NO_VERDICT = { tone: 'warn', title: 'No verdict' }
const UNREADABLE =
  'The file is incomplete or damaged, so it cannot be checked. This says nothing about the record itself.'
const RECORD_START = 'PSEPHOS\0' // an election's record is a tar file, which begins with the name of its first entry
const RECORD_ADVICE = 'The file looks like an election’s record. Check it with the command “psephos election verify”.'
const MAKER_CAVEAT = 'This alone does not prove who made the products: whoever may use a gateway can anchor any number.'
const COLLUSION_CAVEAT =
  'One risk remains: enough former validators together could forge a receipt. ' +
  'To rule that out, choose the file of its block’s publication with it.'

const input = /** @type {HTMLInputElement} */ (byId('file'))
const trackerBox = /** @type {HTMLInputElement} */ (byId('tracker'))

/** A fact that the saved file holds. @param {string} name */
function written(name) {
  return document.querySelector(`meta[name=${name}]`)?.getAttribute('content')
}

/** The trusted hash of block 0, and the recovery points: from the saved file, or else from this gateway.
 * @returns {Promise<Genesis>} */
async function trusted() {
  const hash = written('genesis')
  if (hash) {
    const pairs = (written('recoveries')?.split(' ') ?? []).map((pair) => pair.split(':').map(Number))
    return { hash, recoveries: pairs.map(([height, timestamp]) => ({ height, timestamp })) }
  }
  const network = await ask('/api/network')
  if (!network?.genesis_hash || !network.recoveries) throw new Error('The gateway’s answer names no network.')
  return { hash: network.genesis_hash, recoveries: network.recoveries }
}

/** Say that something other than the receipt has failed. @param {string} title @param {unknown} error */
function showNoVerdict(title, error) {
  show(
    'verdict',
    h(
      'div',
      { class: 'notice warn' },
      h('h2', {}, title),
      h('p', {}, /** @type {Error} */ (error).message),
      h('p', {}, 'This says nothing about your receipt. Try again later, or use a saved checker.'),
      button('Try again', update),
    ),
  )
}

/** @type {Genesis | null} */
let genesis = null

/** Check what the boxes hold. Only `judge` gives a verdict, once the network is known and the files are read. */
async function update() {
  try {
    genesis ??= await trusted()
    say('genesis', genesis.hash)
    const files = [...(input.files ?? [])]
    if (!files.length) return askForReceipt(trackerBox.value)
    judge(files, await Promise.all(files.map((file) => file.slice(0, BYTES_MAX + 1).arrayBuffer())), genesis)
  } catch (error) {
    showNoVerdict(input.files?.length ? 'The receipt could not be checked' : 'Receipts cannot be checked now', error)
  }
}

/** What a valid receipt is about, and what it does not prove. @param {any[]} documents */
function notesOn(documents) {
  const receipt = documents.find(({ format }) => format !== 'psephos-publication')
  return [
    h('p', {}, h('strong', {}, subjectOf(receipt))),
    (receipt.anchor ?? receipt).log.of === 'anchors' && h('p', {}, MAKER_CAVEAT),
    documents.length === 1 && h('p', {}, COLLUSION_CAVEAT),
  ]
}

/** What to say about a file that is no document. @param {ArrayBuffer} content */
function adviceOn(content) {
  const start = String.fromCharCode(...new Uint8Array(content.slice(0, RECORD_START.length)))
  return start === RECORD_START ? RECORD_ADVICE : UNREADABLE
}

/** @param {File[]} files - A receipt and, optionally, the publication of its block.
 * @param {ArrayBuffer[]} contents @param {Genesis} genesis */
function judge(files, contents, { hash, recoveries }) {
  /** @type {HTMLLIElement[]} */
  const lines = []
  /** @type {any[]} */
  const documents = []
  let verdict = VALID
  try {
    for (const content of contents) documents.push(readDocument(new Uint8Array(content)))
    for (const words of allSteps(documents, hash, recoveries)) lines.push(h('li', {}, words))
    const tracker = trackerBox.value.trim()
    if (tracker) lines.push(h('li', {}, checkTracker(documents, tracker)))
  } catch (error) {
    verdict = error instanceof NoVerdict ? NO_VERDICT : NOT_VALID
    const { message } = /** @type {Error} */ (error)
    lines.push(h('li', { class: verdict.tone }, `${message.charAt(0).toUpperCase()}${message.slice(1)}.`))
    if (documents.length < files.length) lines.push(h('li', { class: 'bad' }, adviceOn(contents[documents.length])))
  }
  show(
    'verdict',
    h(
      'div',
      { class: `notice ${verdict.tone}` },
      h('h2', { class: 'verdict' }, verdict.title),
      h('p', {}, Array.from(files, ({ name }) => name).join(', ')),
      verdict === VALID && notesOn(documents),
      h('ol', { class: 'steps' }, lines),
    ),
  )
}

/** Say that a tracker alone cannot be checked, or take that back if the box is empty again. @param {string} tracker */
function askForReceipt(tracker) {
  show(
    'verdict',
    tracker.trim() &&
      h(
        'div',
        { class: 'notice' },
        h('strong', {}, 'A tracker alone cannot be checked here: choose your receipt, too.'),
        h(
          'p',
          {},
          'That is the file that you saved with “Keep the receipt”. If you have none, open the link on your slip: ' +
            'it shows the tracker that counts. Or download the record from the election’s page, and run ',
          h('code', {}, 'psephos election verify FILE --tracker TRACKER'),
        ),
      ),
  )
}

function start() {
  for (const field of [input, trackerBox]) field.addEventListener('change', update)
  trackerBox.addEventListener('input', () => input.files?.length || askForReceipt(trackerBox.value))
  update() // the boxes may have been filled before this script had loaded
  addEventListener('dragover', (event) => event.preventDefault())
  addEventListener('drop', (event) => {
    event.preventDefault()
    if (!event.dataTransfer?.files.length) return
    input.files = event.dataTransfer.files
    update()
  })
}

start()
