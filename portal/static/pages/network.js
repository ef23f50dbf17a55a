// The operators' page: problems, commands that solve them, and what each validator did in the last blocks.

import { byId, copyable, count, fact, h, link, moment, s, show } from '../lib/dom.js'
import { follow } from '../lib/live.js'
import { addressLink } from '../lib/names.js'
import { showUnreachable, showState } from '../lib/state.js'
import { showTrace } from '../lib/trace.js'

const CELL = 14 // the width of one block in a validator's row of recent blocks, in pixels
const BLOCKS_MAX = 120
const STANDS_AFTER_MS = 2000 // if records have waited for so long without a block, the chain is stalled
const LOOK_EVERY_MS = 1000
let movedAt = 0 // when the last block came, or records began to wait
/** @type {import('../lib/live.js').LiveBlock[]} */
let blocks = []
/** @type {import('../lib/api.js').Network | null} */
let network = null

const WORDS = {
  proposed: 'proposed',
  took: 'took another one’s turn',
  sealed: 'sealed',
  missed: 'missed its turn',
  none: 'no seal',
}

/**
 * Return the validator's role in a block, as a key of WORDS.
 * @param {import('../lib/live.js').LiveBlock} block
 * @param {string} address
 * @returns {keyof WORDS}
 */
function part(block, address) {
  if (block.proposer === address) return block.turn === address ? 'proposed' : 'took'
  if (block.turn === address) return 'missed'
  return block.sealed.includes(address) ? 'sealed' : 'none'
}

/** @param {string} address @param {import('../lib/live.js').LiveBlock[]} shown */
function strip(address, shown) {
  const parts = shown.map((block) => part(block, address))
  const total = (/** @type {string} */ kind) => parts.filter((one) => one === kind).length
  const totals = /** @type {const} */ (['proposed', 'took', 'missed']).map((kind) => `${WORDS[kind]} ${total(kind)}`)
  const label = `Of ${shown.length} blocks: ${totals.join(', ')}`
  const cells = parts.map((kind, i) =>
    s(
      'rect',
      { class: kind, x: i * CELL, y: 0, width: CELL - 3, height: 20, rx: 3 },
      s('title', {}, `Block ${shown[i].height}: ${WORDS[kind]}`),
    ),
  )
  return s('svg', { class: 'strip', width: shown.length * CELL, height: 20, role: 'img', 'aria-label': label }, cells)
}

/** @param {import('../lib/api.js').Validator} one */
function statusTag(one) {
  if (one.status === 'unreachable')
    return h('span', { class: 'tag bad' }, 'away', one.silent_since && [' since ', moment(one.silent_since)])
  if (one.status === 'unknown') return h('span', { class: 'tag' }, 'not asked by this gateway')
  if (one.why) return h('span', { class: 'tag warn' }, one.why)
  if (!one.decides) return h('span', { class: 'tag' }, 'observes')
  return h('span', { class: 'tag good' }, one.status === 'degraded' ? 'takes part, slowly' : 'takes part')
}

function draw() {
  if (!network) return
  const room = Math.max(Math.floor(byId('validators').clientWidth / CELL), 10)
  const shown = blocks.slice(-Math.min(room, BLOCKS_MAX))
  show(
    'validators',
    network.validators.map((one) =>
      h(
        'li',
        {},
        h('strong', {}, one.address ? addressLink(one.address, one.name) : one.name),
        statusTag(one),
        one.address && one.decides && strip(one.address, shown),
      ),
    ),
  )
  const last = blocks.at(-1)
  const late = shown.filter((one) => one.round).length
  show(
    'facts',
    fact('last final block', count(Math.max(network.height, last?.height ?? 0))),
    fact('validators needed', `${network.quorum} of ${network.deciding}`),
    fact('records waiting', count(network.waiting)),
    fact('turns missed above', count(late)),
  )
}

/** @param {import('../lib/api.js').Network} news */
function onNetwork(news) {
  if (!network) {
    show(
      'identity',
      h('dt', {}, 'Chain'),
      h('dd', {}, news.chain_id),
      h('dt', {}, 'Genesis'),
      h('dd', {}, copyable(news.genesis_hash)),
    )
  }
  if (!network?.waiting || network.height !== news.height) movedAt = performance.now()
  network = news
  showState(news, true)
  byId('slow').hidden = !news.delays.length
  show(
    'delays',
    news.delays.map((sentence) => h('li', {}, `${sentence.replace(/^th/, 'Th')}.`)),
  )
  draw()
}

function isStalled() {
  if (!network || ['lagging', 'undelivered', 'too_large'].includes(network.cause ?? '')) return false
  return network.level === 3 || (network.waiting > 0 && performance.now() - movedAt > STANDS_AFTER_MS)
}

/** Show the height in progress for as long as the chain is stalled. */
async function watchStanding() {
  if (isStalled() && !document.hidden) await showTrace('pending')
  byId('standing').hidden = !isStalled()
  setTimeout(watchStanding, LOOK_EVERY_MS)
}

watchStanding()
follow({
  network: onNetwork,
  away: showUnreachable,
  blocks(news) {
    blocks = [...blocks, ...news].slice(-BLOCKS_MAX)
    const changed = news.filter((one) => one.round).at(-1)?.height
    if (changed) show('changed', link(`/blocks/${changed}`, `See the round change of block ${changed}`))
    draw()
  },
})
addEventListener('resize', draw)
