// The page of one address: its balance, nonce, roles and code.

import { ask } from '../lib/api.js'
import { coins, copyable, count, counted, h, link, pairs, say, show, tell } from '../lib/dom.js'
import { ownLink } from '../lib/links.js'

const ROLES = {
  validator: 'Validator: it proposes and seals blocks.',
  gateway: 'Gateway: it may anchor batches and deliver ballots.',
  trustee: 'Trustee: it has a share of the key of secret elections.',
  client: 'Client: no election waits for its ballots.',
}

async function load() {
  const found = await ask(`/api/addresses/${ownLink().id}`),
    size = found.code.length / 2 - 1
  const title = found.contract
    ? `Built-in contract ${found.contract}`
    : size
      ? 'Contract'
      : found.name
        ? `Account of ${found.name}`
        : 'Account'
  document.title = `${title} · Psephos`
  say('title', title)
  const isUnused = !size && !found.nonce && found.balance === '0' && !found.roles.length
  tell(
    isUnused ? '' : 'good',
    isUnused ? 'This address has no coins, and has sent nothing.' : 'Proven.',
    'This gateway has checked these figures against ',
    found.height ? link(`/blocks/${found.height}`, `block ${found.height}`) : 'the genesis',
    '.',
  )
  show(
    'facts',
    pairs([
      ['Address', copyable(found.address)],
      ['Balance', coins(found.balance)],
      ['Nonce', size ? count(found.nonce) : `${count(found.nonce)} (the number of transactions that it has sent)`],
      ['Roles', found.roles.length ? found.roles.map((role) => h('div', {}, ROLES[role])) : 'none'],
      ['Code', found.contract ? 'built into the validators' : size ? counted(size, 'byte') : 'none'],
    ]),
  )
  if (found.contract)
    show(
      'code',
      h('h2', {}, 'Functions'),
      h(
        'ul',
        { class: 'list' },
        found.functions.map((one) => h('li', {}, h('code', {}, one))),
      ),
    )
  else if (size) show('code', h('h2', {}, 'EVM code'), h('pre', { tabindex: 0 }, found.code))
  show('raw', h('summary', {}, 'Raw data'), h('pre', {}, JSON.stringify(found, null, 2)))
}

load().catch((error) => tell('warn', error.message, link('/', 'Search again')))
