// The page of one transaction: its effect in words, its ballots, its input, its events, and its raw data.

import { ask } from '../lib/api.js'
import { byId, coins, copyable, count, counted, h, link, moment, onPress, pairs, show, tell } from '../lib/dom.js'
import { ownLink } from '../lib/links.js'
import { addressLink } from '../lib/names.js'

/** @typedef {import('../lib/api.js').Got<'/api/transactions/hash'>} Transaction */

const hash = ownLink().id

/** Named values; those that have the form of an address are links. @param {Record<string, string>} values */
const listed = (values) =>
  pairs(
    Object.entries(values).map(([name, value]) => [
      name,
      /^0x[0-9a-f]{40}$/.test(value) ? addressLink(value) : h('code', { class: 'value' }, value),
    ]),
  )

/** Why a ballot's choice is not shown. @param {Transaction['ballots'][number]} ballot @param {Transaction} found */
function whyNoChoice({ kind }, { input }) {
  if (kind === 'secret' || kind === 'sealed') return 'encrypted'
  return input === null ? 'needs an API key' : 'cannot be read'
}

/** Add a page of ballots to the table. @param {Transaction} found */
function addBallots(found) {
  const rows = found.ballots.map((ballot) =>
    h(
      'tr',
      {},
      h('td', { class: 'unbroken' }, ballot.index === null ? '–' : count(ballot.index + 1)),
      h('td', {}, ballot.kind),
      h('td', { class: ballot.outcome === 'accepted' ? 'good' : 'warn' }, ballot.says),
      ballot.choices
        ? h(
            'td',
            {},
            ballot.choices.map((choice) => h('div', {}, h('bdi', {}, choice || 'no option'))),
          )
        : h('td', { class: 'soft' }, whyNoChoice(ballot, found)),
    ),
  )
  byId('rows').append(...rows)
  byId('more').hidden = byId('rows').childElementCount === found.ballot_count
  byId('ballots').hidden = false
}

async function moreBallots() {
  addBallots(await ask(`/api/transactions/${hash}?first=${byId('rows').childElementCount}`))
}

/** @param {Transaction} found */
function input({ call, input: data, input_bytes: size, contract, ballot_count: ballots }) {
  const values = call?.arguments && listed(call.arguments)
  const bytes = data && h('pre', { tabindex: 0 }, data, data.length < 2 * size + 2 && '…')
  show(
    'input',
    h('h2', {}, 'Input'),
    call && h('h3', {}, `${contract}.${call.function}`),
    !ballots && values, // the table above shows the ballots better than their bytes
    !bytes
      ? h(
          'p',
          { class: 'soft' },
          `Its ${counted(size, 'byte')} may hold ballots, so this gateway shows them only to callers with an API key.`,
        )
      : call?.arguments
        ? h('details', {}, h('summary', {}, `All ${counted(size, 'byte')}`), ballots > 0 && values, bytes)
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
    ['Hash', copyable(found.hash)],
    ['Nonce', found.nonce],
    ['Gas', count(found.gas_used)],
    ['Bytes', count(found.bytes)],
  ]
  show('facts', pairs(facts.filter(([, value]) => value !== null)))
  if (found.ballot_count) addBallots(found)
  if (found.input_bytes) input(found)
  if (found.event_count) events(found)
  show('raw', h('summary', {}, 'Raw data, to check it yourself'), h('pre', {}, JSON.stringify(found, null, 2)))
}

onPress('more', () => moreBallots().catch((error) => tell('warn', error.message)))
load().catch((error) =>
  tell('warn', error.message, 'A transaction that was sent a moment ago may still come. ', link('/', 'Search again')),
)
