// The page of one transaction: its effect in words, its events, and its raw data.

import { ask } from './api.js'
import { h, link, moment, short, show } from './dom.js'

const hash = location.pathname.split('/')[2]

async function load() {
  const found = await ask(`/api/transactions/${hash}`)
  const tone = found.succeeded ? 'good' : 'warn'
  show('title', found.says)
  show('notice', h('strong', {}, found.succeeded ? 'Final.' : 'Final, and refused: it changed nothing.'),
    h('p', {}, 'The transaction is in ', link(`/blocks/${found.block.height}`, `block ${found.block.height}`), ', which can never change. This gateway has checked it.')).className = `notice ${tone}`
  const events = found.events.map((one) => [h('h3', {}, one.event),
    h('dl', { class: 'pairs' }, Object.entries(one.arguments).map(([name, value]) => [h('dt', {}, name), h('dd', {}, h('code', {}, value))]))])
  if (events.length) show('events', h('h2', {}, 'Events'), ...events)
  /** @type {[string, any][]} */
  const facts = [['Time', moment(found.block.time)], ['Sent by', short(found.sender, 20)], ['To', found.contract ?? (found.to && short(found.to, 20)) ?? 'nobody'],
    ['Hash', short(found.hash, 32)], ['Gas', found.gas_used], ['Bytes', found.bytes]]
  show('facts', h('dl', { class: 'pairs' }, facts.map(([name, value]) => [h('dt', {}, name), h('dd', {}, value)])))
  show('raw', h('summary', {}, 'Raw data, to check it yourself'), h('pre', {}, JSON.stringify(found, null, 2)))
}

load().catch((error) => {
  show('notice', h('strong', {}, error.message), h('p', {}, 'A transaction that was sent a moment ago may still come. ', link('/', 'Search again'))).className = 'notice warn'
})
