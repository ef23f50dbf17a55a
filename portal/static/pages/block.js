// The page of one block: its contents in words, the validators that sealed it, and its raw data.

import { ask } from '../lib/api.js'
import { byId, counted, h, link, moment, pairs, say, copyable, show, tell } from '../lib/dom.js'
import { ownLink } from '../lib/links.js'
import { validatorNames } from '../lib/names.js'
import { showTrace } from '../lib/trace.js'

const id = ownLink().id

/** @param {import('../lib/api.js').Block['contents'][number]} one */
const line = (one) =>
  h(
    'li',
    {},
    link(`/tx/${one.hash}`, one.says),
    h('span', { class: 'soft' }, one.succeeded ? (one.contract ?? '') : 'refused'),
  )

/** @param {import('../lib/api.js').Block} block */
function contents(block) {
  const list = h('ul', { class: 'list' }, block.contents.map(line))
  const more = h('button', { class: 'quiet' }, 'Show more')
  let next = block.next_first
  more.hidden = next === null
  more.addEventListener('click', async () => {
    const part = await ask(`/api/blocks/${block.height}?first=${next}`)
    list.append(...part.contents.map(line))
    next = part.next_first
    more.hidden = next === null
  })
  show('contents', h('h2', {}, counted(block.transactions, 'transaction')), list, more)
}

async function load() {
  const [block, nameOf] = await Promise.all([ask(`/api/blocks/${id}`), validatorNames()])
  document.title = `Block ${block.height} · Psephos`
  say('title', `Block ${block.height}`)
  const names = block.sealed.map((one, at) => [at > 0 && ', ', nameOf(one)])
  tell('good', 'Final.', names, ' sealed it: this block can never change. This gateway has checked it.')
  if (block.transactions) contents(block)
  const turn = block.turn === block.proposer ? [] : [' (it was the turn of ', nameOf(block.turn), ', who missed it)']
  const facts = pairs([
    ['Time', moment(block.time)],
    ['Proposed by', [nameOf(block.proposer), ...turn]],
    ['Agreed in round', block.round],
    ['Hash', copyable(block.hash)],
    ['Parent', block.height > 1 ? link(`/blocks/${block.height - 1}`, `Block ${block.height - 1}`) : 'genesis'],
    ['Bytes', block.bytes],
  ])
  show('facts', facts, h('p', { class: 'row' }, link(`/blocks/${block.height + 1}`, 'Next block')))
  show('raw', h('summary', {}, 'Raw data, to check it yourself'), h('pre', {}, JSON.stringify(block, null, 2)))
  byId('consensus').hidden = false
  await showTrace(block.height)
}

load().catch((error) => {
  tell('warn', error.message, link('/blocks', 'All blocks'))
  byId('contents').hidden = true
})
