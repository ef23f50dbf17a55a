// The page that checks a receipt. It also works offline, as a saved file.

import { byId, h, say, show } from '../lib/dom.js'
import { BYTES_MAX, readDocument } from '../lib/form.js'
import { allSteps } from '../lib/publication.js'
import { checkTracker } from '../lib/receipt.js'

/** @typedef {{ hash: string, recoveries: import('../lib/receipt.js').RecoveryPoint[] }} Genesis */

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
  const network = await (await fetch('/api/network')).json()
  return { hash: network.genesis_hash, recoveries: network.recoveries }
}

/** @param {FileList} files - A receipt and, optionally, the publication of its block.
 * @param {Promise<Genesis>} genesis */
async function check(files, genesis) {
  /** @type {HTMLLIElement[]} */
  const lines = []
  let errorText = ''
  /** @type {any[]} */
  const documents = []
  try {
    for (const file of files) {
      if (file.size > BYTES_MAX) throw new Error('the file is too large: a receipt has at most 16 MiB')
      documents.push(readDocument(new Uint8Array(await file.arrayBuffer())))
    }
    const { hash, recoveries } = await genesis
    for (const words of allSteps(documents, hash, recoveries)) lines.push(h('li', {}, words))
    const tracker = /** @type {HTMLInputElement} */ (byId('tracker')).value.trim()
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
  const genesis = trusted()
  genesis.then(
    ({ hash }) => say('genesis', hash),
    () =>
      show(
        'verdict',
        h(
          'p',
          { class: 'notice bad' },
          'This gateway does not say which network it serves. Load the page again later, or use a saved checker.',
        ),
      ),
  )
  const input = /** @type {HTMLInputElement} */ (byId('file'))
  const tracker = /** @type {HTMLInputElement} */ (byId('tracker'))
  const update = () => (input.files?.length ? check(input.files, genesis) : askForReceipt(tracker.value))
  for (const field of [input, tracker]) field.addEventListener('change', update)
  tracker.addEventListener('input', () => input.files?.length || askForReceipt(tracker.value))
  update() // the boxes may have been filled before this script had loaded
  addEventListener('dragover', (event) => event.preventDefault())
  addEventListener('drop', (event) => {
    event.preventDefault()
    if (!event.dataTransfer?.files.length) return
    input.files = event.dataTransfer.files
    check(input.files, genesis)
  })
}

start()
