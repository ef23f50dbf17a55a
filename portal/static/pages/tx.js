// The page of one transaction: its effect in words, its input, its events, and its raw data.

import { ask } from '../lib/api.js'
import { coins, count, counted, h, link, moment, pairs, short, show, tell } from '../lib/dom.js'
import { addressLink } from '../lib/names.js'

/** @typedef {import('../lib/api.js').Got<'/api/transactions/hash'>} Transaction */

const hash = location.pathname.split('/')[2]

/** Named values; those that have the form of an address are links. @param {Record<string, string>} values */
const listed = (values) =>
  pairs(
    Object.entries(values).map(([name, value]) => [
      name,
      /^0x[0-9a-f]{40}$/.test(value) ? addressLink(value) : h('code', { class: 'value' }, value),
    ]),
  )

/** @param {Transaction} found */
function input({ call, input: data, input_bytes: size, contract }) {
  const bytes = data && h('pre', { tabindex: 0 }, data, data.length < 2 * size + 2 && '…')
  show(
    'input',
    h('h2', {}, 'Input'),
    call && h('h3', {}, `${contract}.${call.function}`),
    call?.arguments && listed(call.arguments),
    !bytes
      ? h(
          'p',
          { class: 'soft' },
          `Its ${counted(size, 'byte')} may hold ballots, so this gateway shows them only to callers with an API key.`,
        )
      : call?.arguments
        ? h('details', {}, h('summary', {}, `All ${counted(size, 'byte')}`), bytes)
        : bytes,
  )
}

/** @param {Transaction} found */
function events({ events: shown, event_count: all, to }) {
  show(
    'events',
    h('h2', {}, 'Events'),
    shown.map(({ event, address, arguments: values }) => [
      h('h3', {}, event ?? 'Event', (!event || address !== to) && [' of ', addressLink(address)]),
      listed(values),
    ]),
    all > shown.length && h('p', { class: 'soft' }, `These are the first ${shown.length} of ${count(all)}.`),
  )
}

async function load() {
  const found = await ask(`/api/transactions/${hash}`)
  show('title', found.says)
  tell(
    found.succeeded ? 'good' : 'warn',
    found.succeeded ? 'Final.' : 'Final, and refused: it changed nothing.',
    'The transaction is in ',
    link(`/blocks/${found.block.height}`, `block ${found.block.height}`),
    ', which can never change. This gateway has checked it.',
  )
  /** @type {[string, import('../lib/dom.js').Children][]} */
  const facts = [
    [
      'Revert reason',
      found.revert_reason && [
        h('strong', {}, found.revert_reason),
        h('div', { class: 'soft small' }, 'The validators report this; no hash proves it.'),
      ],
    ],
    ['Time', moment(found.block.time)],
    ['Sent by', addressLink(found.sender)],
    ['To', found.to && addressLink(found.to, found.contract)],
    ['Created contract', found.created_contract && addressLink(found.created_contract)],
    ['Value', found.value === '0' ? null : coins(found.value)],
    ['Hash', short(found.hash, 32)],
    ['Nonce', found.nonce],
    ['Gas', count(found.gas_used)],
    ['Bytes', count(found.bytes)],
  ]
  show('facts', pairs(facts.filter(([, value]) => value !== null)))
  if (found.input_bytes) input(found)
  if (found.event_count) events(found)
  show('raw', h('summary', {}, 'Raw data, to check it yourself'), h('pre', {}, JSON.stringify(found, null, 2)))
}

load().catch((error) =>
  tell('warn', error.message, 'A transaction that was sent a moment ago may still come. ', link('/', 'Search again')),
)
