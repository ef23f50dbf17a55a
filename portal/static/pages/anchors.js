// The page that lists all product batches with the status of their anchors. Waiting and failed anchors come first.

import { ask } from '../lib/api.js'
import { byId, count, fact, h, link, moment, onPress, say, show } from '../lib/dom.js'
import { follow, throttle } from '../lib/live.js'

/** How an anchor's status is shown: the colour and the word. @type {Record<string, [string, string]>} */
const STATES = {
  pending: ['warn', 'waiting'],
  processing: ['warn', 'on its way'],
  completed: ['good', 'final'],
  failed: ['bad', 'failed'],
}
/** @type {string | null} the cursor of the next page */
let cursor = null
let isPaged = false

/** @param {import('../lib/api.js').Anchor} one */
function row(one) {
  const [tone, word] = STATES[one.status]
  const time = one.anchored_at ?? one.created_at
  const hasPage = !one.batch_id.startsWith('0x') // a direct transaction can anchor an id that is no UUID
  return h(
    'tr',
    {},
    h('td', {}, hasPage ? link(`/anchors/${one.batch_id}`, one.batch_id) : h('code', {}, one.batch_id)),
    h('td', { class: 'number' }, count(one.product_count), h('span', { class: 'narrow' }, ' products')),
    h('td', {}, h('span', { class: `tag ${tone}` }, word)),
    h('td', { class: 'number' }, time && moment(Date.parse(time) / 1000)),
  )
}

async function load(from = '') {
  const page = await ask(`/v1/anchors?limit=25${from && `&cursor=${from}`}`)
  const body = byId('anchors')
  if (from) body.append(...page.anchors.map(row))
  else body.replaceChildren(...page.anchors.map(row))
  cursor = page.next_cursor
  byId('older').hidden = !cursor
  say('notice', body.childElementCount ? '' : 'There is none yet.')
}

async function facts() {
  const found = await ask('/v1/anchors/stats')
  show(
    'facts',
    fact('final', found.completed === null ? '–' : count(found.completed)),
    fact('on their way', count(found.pending + found.processing)),
    fact('failed', count(found.failed)),
  )
}

const showError = (/** @type {Error} */ error) => say('notice', error.message)
const renew = throttle(async () => {
  await facts().catch(() => {
    byId('facts').hidden = true
  })
  // Do not reload the list while the user is reading it, since its rows would move.
  const isRead = isPaged || byId('anchors').contains(document.activeElement)
  if (!isRead) await load().catch(showError)
})
onPress('older', () => {
  isPaged = true
  return load(cursor ?? '').catch(showError)
})
renew()
follow({ network: renew })
