// The factory's page: reads a list of products, anchors the root of its Merkle tree, and shows the labels.

import { Refusal, ask, pause, useApiKey } from '../lib/api.js'
import { batchIdOf, treeOf } from '../lib/batch.js'
import { textOf } from '../lib/bytes.js'
import { byId, counted, h, link, moment, show, tell } from '../lib/dom.js'
import { showLabels } from '../lib/labels.js'
import { polled } from '../lib/live.js'
import { addressLink } from '../lib/names.js'
import { doubtAbout, guessColumn, guessDelimiter, productsOf, rowsOf, westernTextOf } from '../lib/products.js'
import { SAFE } from '../lib/tree.js'

const BYTES_MAX = 32 * 2 ** 20
const AGAIN_MS = 500
const field = (/** @type {string} */ id) => /** @type {HTMLInputElement} */ (byId(id))
/** @type {{ text: string, isWestern: boolean, rows: import('../lib/products.js').Row[], products: string[] | null }} */
const list = { text: '', isWestern: false, rows: [], products: null }

/**
 * Run a step of reading the file, and show its error instead of the products.
 * @param {() => void | Promise<void>} step
 */
async function trying(step) {
  list.products = null
  byId('preview').replaceChildren()
  byId('notice').hidden = byId('help').hidden = true
  try {
    await step()
  } catch (error) {
    show(
      'preview',
      h('strong', {}, 'This list cannot be read.'),
      h('p', {}, /** @type {Error} */ (error).message),
    ).className = 'notice bad'
  }
}

async function readFile() {
  const [file] = field('file').files ?? []
  byId('reading').hidden = byId('preview').hidden = true
  if (!file) return
  if (file.size > BYTES_MAX || /\.(nd)?jsonl?$/i.test(file.name))
    throw new Error('For JSON, and for more than 32 MiB, use the command psephos anchor.')
  const bytes = new Uint8Array(await file.arrayBuffer()),
    text = textOf(bytes)
  Object.assign(list, { text: text ?? westernTextOf(bytes), isWestern: text === null })
  field('delimiter').value = guessDelimiter(file.name, list.text)
  byId('reading').hidden = false
  split()
}

/** Split the text by the chosen delimiter, and guess the rest. */
function split() {
  const delimiter = field('delimiter').value
  byId('table').hidden = byId('heading').hidden = true
  list.rows = [...rowsOf(list.text, delimiter)]
  byId('table').hidden = byId('heading').hidden = !delimiter
  const { header, column } = guessColumn(list.rows, delimiter),
    first = list.rows[0]?.cells ?? []
  show(
    'column',
    first.map((cell, at) => h('option', { value: at }, `${at + 1}: ${cell.slice(0, 40)}`)),
    h('option', { value: '' }, 'all: the whole row is the product'),
  )
  field('column').value = String(column ?? '')
  field('header').value = String(header ?? '')
  preview()
}

/** Show what will be anchored. */
function preview() {
  if (list.rows.length && !field('header').value) {
    const first = list.rows[0].cells.join(field('delimiter').value).slice(0, 80)
    show('preview', h('p', {}, `Is “${first}” a heading, or the first product? Choose above.`)).className =
      'notice warn'
    return
  }
  const column = field('column').value ? Number(field('column').value) : null
  const reading = { delimiter: field('delimiter').value, header: field('header').value === 'true', column }
  const products = productsOf(list.rows, reading),
    shown = (/** @type {string} */ text) => h('code', {}, text.slice(0, 80))
  const doubts = [
    doubtAbout(products, list.rows, reading),
    list.isWestern && 'The file is not in UTF-8, so it was read as Windows-1252. Check letters with accents.',
  ].filter(Boolean)
  show(
    'preview',
    h('strong', {}, counted(products.length, 'product')),
    h(
      'p',
      {},
      'First: ',
      shown(products[0]),
      h('br'),
      'Last: ',
      shown(products[products.length - 1]),
      reading.header && [
        h('br'),
        'Left out as the heading: ',
        shown(list.rows[0].cells.join(field('delimiter').value)),
      ],
    ),
    doubts.map((words) => h('p', {}, words)),
    doubts.length > 0 &&
      h(
        'label',
        { class: 'choice' },
        h('input', { type: 'checkbox', required: true }),
        h('span', {}, 'The list is right as it is: anchor it anyway'),
      ),
  ).className = `notice ${doubts.length ? 'warn' : 'good'}`
  list.products = products
}

/**
 * Send the anchor, and return it once it is final. Throws Refusal.
 * @param {string} batch
 * @param {import('../lib/batch.js').Tree} tree
 */
async function anchored(batch, { root, products }) {
  for (let isSent = false; ; await pause(AGAIN_MS)) {
    try {
      if (!isSent)
        await ask('/v1/anchor', {
          body: { batch_id: batch, merkle_root: root, product_count: products.length, algorithm: SAFE },
        })
      isSent = true
      const found = await polled(ask(`/v1/anchor/${batch}`))
      if (found.merkle_root !== root || found.product_count !== products.length)
        throw new Refusal('', 409, 'anchor-exists', {})
      if (found.status === 'completed') return found
      tell(
        'warn',
        found.error ?? 'The anchor is kept safely, and is not final yet.',
        'Please keep this page open: it goes on by itself.',
      )
    } catch (error) {
      // Behind a load balancer, another gateway knows the anchor only once it is final.
      if (!(error instanceof Refusal) || !(error.isPassing || error.code === 'unknown-anchor')) throw error
      tell('warn', error.message, 'Please keep this page open: it goes on trying.')
    }
  }
}

/** @param {string[]} products */
async function register(products) {
  const name = field('name').value.trim()
  tell('', 'Building the batch’s tree …')
  await pause(50) // let the browser render the notice before hashing blocks the main thread
  const tree = treeOf(products),
    batch = batchIdOf(tree.root, name),
    { anchored_at: at, anchored_by: by } = await anchored(batch, tree)
  await showLabels(batch, tree, name)
  tell(
    'good',
    `Anchored, and final: ${counted(products.length, 'product')}.`,
    'Batch ',
    link(`/anchors/${batch}`, batch),
    ' was anchored ',
    at && ['(', moment(Date.parse(at) / 1000), ') '],
    'by the gateway’s account ',
    by && addressLink(by),
    '. Keep the list: with it, the batch’s page prints these labels again. ',
    link('/anchors/new', 'Register another batch'),
  )
}

byId('form').addEventListener('submit', async (event) => {
  event.preventDefault()
  if (!list.products) return byId('preview').scrollIntoView({ block: 'center' })
  if (field('key').value) useApiKey(field('key').value.trim())
  byId('form').hidden = true
  try {
    await register(list.products)
  } catch (error) {
    byId('form').hidden = false
    if (error instanceof Refusal && ['no-api-key', 'scope-missing'].includes(error.code)) {
      byId('keyed').hidden = false
      tell(
        'bad',
        'This gateway needs an API key with the scope “anchor”.',
        'Enter the key that its operator gave you, and press the button again. ',
        field('key').value && error.message,
      )
      field('key').focus()
    } else if (error instanceof Refusal && error.status === 409)
      tell(
        'bad',
        'Other products were anchored under this batch’s id.',
        'Give the batch another name, which gives it another id.',
      )
    else tell('bad', 'That did not work.', /** @type {Error} */ (error).message)
    byId('notice').scrollIntoView({ block: 'nearest' })
  }
})
byId('file').addEventListener('change', () => trying(readFile))
byId('delimiter').addEventListener('change', () => trying(split))
for (const id of ['column', 'header']) byId(id).addEventListener('change', () => trying(preview))
if (field('file').files?.length) trying(readFile) // it was chosen before this script had loaded
