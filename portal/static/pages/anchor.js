// The page of one batch: shows its anchor's status, and generates product labels in the browser.

import { Refusal, ask, useApiKey } from '../lib/api.js'
import { treeOf } from '../lib/batch.js'
import { byId, counted, h, link, moment, pairs, say, copyable, show, tell } from '../lib/dom.js'
import { showLabels } from '../lib/labels.js'
import { ownLink } from '../lib/links.js'
import { POLL_S, POLL_S_MAX, jittered, polled } from '../lib/live.js'
import { addressLink } from '../lib/names.js'
import { listsIn } from '../lib/products.js'

const SAFE = /^(rfc6962-sha256|unspecified)$/
const batch = ownLink().id
/** @type {import('../lib/batch.js').Tree | null} */
let tree = null
/** @type {import('../lib/api.js').Anchor | null} the gateway's response about the batch */
let anchor = null
let timer = 0

/** @type {Record<string, ['good' | 'warn' | 'bad', string, string]>} */
const WORDS = {
  pending: [
    'warn',
    'Waiting.',
    'It is kept safely. It is final once the validators have agreed on it: mostly within a second.',
  ],
  processing: [
    'warn',
    'On its way.',
    'It is kept safely. It is final once the validators have agreed on it: mostly within a second.',
  ],
  completed: ['good', 'Final.', 'These products are fixed for ever: none can be added, left out or changed.'],
  failed: ['bad', 'Failed.', 'It is not on the chain. It is tried again by itself; you can do so now.'],
}

/** A button that retries a failed anchor, and asks for an API key if the gateway needs one. */
function again() {
  const key = h('input', {
    type: 'password',
    autocomplete: 'off',
    'aria-label': 'API key',
    placeholder: 'API key',
    hidden: true,
  })
  const said = h('p', { role: 'alert' })
  const form = h('form', { class: 'row' }, key, h('button', {}, 'Try again'))
  form.addEventListener('submit', async (event) => {
    event.preventDefault()
    if (key.value) useApiKey(key.value)
    try {
      await ask(`/v1/anchor/${batch}/retry`, { body: {} })
      await watch()
    } catch (error) {
      const isKeyWanted = error instanceof Refusal && error.needsKey
      key.hidden = !isKeyWanted
      said.textContent = isKeyWanted
        ? 'Enter the API key that the operator of this gateway gave you.'
        : /** @type {Error} */ (error).message
    }
  })
  return [form, said]
}

/** The chain's anchor may take the place of one that waited here. @param {import('../lib/api.js').Anchor} shown */
const stateOf = (shown) => `${shown.status} ${shown.merkle_root} ${shown.product_count}`

async function load() {
  const known = anchor && stateOf(anchor)
  anchor = await ask(`/v1/anchor/${batch}`)
  if (stateOf(anchor) === known) return
  say('title', `Batch of ${counted(anchor.product_count, 'product')}`)
  const [tone, title, text] = WORDS[anchor.status]
  tell(tone, title, text)
  if (anchor.error) byId('notice').append(h('p', {}, anchor.error))
  if (anchor.refused) {
    const other = copyable(anchor.refused.merkle_root)
    byId('notice').append(h('p', {}, 'Another anchor of this batch was sent here and refused. Its root: ', other))
  }
  if (anchor.status === 'failed') byId('notice').append(...again())
  /** @type {[string, any][]} */
  const facts = [
    ['Batch', anchor.batch_id],
    ['Merkle root', copyable(anchor.merkle_root)],
    ['Tree', anchor.algorithm],
  ]
  if (anchor.anchored_at) {
    facts.push(
      ['Recorded', moment(Date.parse(anchor.anchored_at) / 1000)],
      [
        'Block',
        anchor.network.startsWith('psephos-')
          ? link(`/blocks/${anchor.block_number}`, anchor.block_number)
          : `${anchor.block_number} of ${anchor.network}`,
      ],
      [
        'Receipt',
        h(
          'a',
          { href: `/v1/anchor/${batch}/receipt`, download: `anchor-${batch}.json` },
          'Save it, to check it anywhere',
        ),
      ],
    )
  }
  if (anchor.anchored_by) facts.push(['Gateway’s account', addressLink(anchor.anchored_by)])
  show('facts', pairs(facts))
  byId('make').hidden = anchor.status !== 'completed' || !SAFE.test(anchor.algorithm)
}

/** Poll the anchor until it is final. */
async function watch(pauseS = POLL_S) {
  clearTimeout(timer)
  try {
    await polled(load())
  } catch (error) {
    anchor = null
    tell('warn', /** @type {Error} */ (error).message, link('/anchors', 'All anchors'))
    if (error instanceof Refusal && error.status === 404) return
  }
  if (anchor?.status === 'completed') return
  timer = setTimeout(watch, 1000 * jittered(pauseS), Math.min(2 * pauseS, POLL_S_MAX))
}

/** Find the batch's products in a file, in whichever way it was read when they were anchored. @param {File} file */
async function read(file) {
  if (!anchor) throw new Error('The list could not be checked: the gateway does not show the batch just now.')
  say('read', 'Reading the list …')
  tree = null
  for (const products of listsIn(new Uint8Array(await file.arrayBuffer()))) {
    const built = products.length === anchor?.product_count ? treeOf(products) : null
    tree = built?.root === anchor?.merkle_root ? built : null
    if (tree) break
  }
  await labels()
  say(
    'read',
    tree
      ? 'The list is that of this batch.'
      : 'This list is not that of the batch: another product, another order, or one letter more or less.',
  )
}

async function labels() {
  if (tree && anchor)
    return showLabels(anchor.batch_id, tree, /** @type {HTMLInputElement} */ (byId('name')).value.trim())
  byId('made').hidden = byId('labels').hidden = true
}

const showError = (/** @type {Error} */ error) => say('read', error.message)
byId('name').addEventListener('change', () => labels().catch(showError))
byId('file').addEventListener('change', (event) => {
  const [file] = /** @type {HTMLInputElement} */ (event.target).files ?? []
  if (file) read(file).catch(showError)
})
watch()
