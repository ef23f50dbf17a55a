// The page that checks a receipt. It also works offline, as a saved file.

import { ask } from '../lib/api.js'
import { button, byId, h, say, show } from '../lib/dom.js'
import { BYTES_MAX, readDocument } from '../lib/form.js'
import { allSteps } from '../lib/publication.js'
import { checkTracker } from '../lib/receipt.js'

/** @typedef {{ hash: string, recoveries: import('../lib/receipt.js').RecoveryPoint[] }} Genesis */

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

/** @param {File[]} files - A receipt and, optionally, the publication of its block.
 * @param {ArrayBuffer[]} contents @param {Genesis} genesis */
function judge(files, contents, { hash, recoveries }) {
  /** @type {HTMLLIElement[]} */
  const lines = []
  let errorText = ''
  /** @type {any[]} */
  const documents = []
  try {
    for (const content of contents) documents.push(readDocument(new Uint8Array(content)))
    for (const words of allSteps(documents, hash, recoveries)) lines.push(h('li', {}, words))
    const tracker = trackerBox.value.trim()
    if (tracker) lines.push(h('li', {}, checkTracker(documents, tracker)))
  } catch (error) {
    errorText = /** @type {Error} */ (error).message
    lines.push(h('li', { class: 'bad' }, `${errorText.charAt(0).toUpperCase()}${errorText.slice(1)}.`))
    if (documents.length < files.length)
      lines.push(
        h(
          'li',
          { class: 'bad' },
          'The file is incomplete or damaged, so it cannot be checked. This says nothing about the record itself.',
        ),
      )
  }
  const [tone, verdict] = errorText ? ['bad', 'Not valid'] : ['good', 'Valid']
  show(
    'verdict',
    h(
      'div',
      { class: `notice ${tone}` },
      h('h2', { class: 'verdict' }, verdict),
      h('p', {}, Array.from(files, ({ name }) => name).join(', ')),
      h('ol', { class: 'steps' }, lines),
      !errorText &&
        documents.some((one) => (one.anchor ?? one).log?.of === 'anchors') &&
        h('p', {}, 'This alone does not prove who made the products: whoever may use a gateway can anchor any number.'),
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
