// The operators' page: problems, commands that solve them, the last five minutes, and what each validator did.

import { ask } from '../lib/api.js'
import { byId, copyable, count, fact, h, moment, s, show } from '../lib/dom.js'
import { follow } from '../lib/live.js'
import { addressLink } from '../lib/names.js'
import { plots, runsOf, WINDOW_S } from '../lib/plots.js'
import { showUnreachable, showState } from '../lib/state.js'
import { showTrace } from '../lib/trace.js'

const CELL = 14 // the width of one block in a validator's row of recent blocks, in pixels
const PLOT_WIDTH_MIN = 200 // pixels
const BLOCKS_MAX = 120 // fewer than the 256 heights of which validators keep traces
const BLOCKS_POLLED = 60 // the most that one request gets
const STANDS_AFTER_MS = 2000 // if records have waited for so long without a block, the chain is stalled
const LOOK_EVERY_MS = 1000
let movedAt = 0 // when the last block came, or records began to wait
/** @type {import('../lib/live.js').LiveBlock[]} */
let blocks = []
/** @type {import('../lib/api.js').Network | null} */
let network = null
/** @type {import('../lib/plots.js').Sample[]} */
let samples = []
/** @type {import('responses').LastProbe[]} */
let probes = []
let hasNews = false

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
  if (!hasNews) return h('span', { class: 'tag' }, 'not known')
  if (one.status === 'unreachable') return h('span', { class: 'tag bad' }, 'away')
  if (one.status === 'unknown') return h('span', { class: 'tag' }, 'not asked by this gateway')
  if (one.why) return h('span', { class: 'tag warn' }, one.why)
  if (!one.decides) return h('span', { class: 'tag' }, 'observes')
  return h('span', { class: 'tag good' }, one.status === 'degraded' ? 'takes part, slowly' : 'takes part')
}

/** @param {import('../lib/api.js').Validator} one */
const nameOf = (one) => h('strong', {}, one.address ? addressLink(one.address, one.name) : one.name)

/** Replace an element's content, and keep the keyboard's focus on the link that had it.
 * @param {string} id @param {HTMLElement[]} rows */
function showRows(id, rows) {
  const links = () => [...byId(id).querySelectorAll('a')]
  const focused = links().findIndex((one) => one.matches(':focus'))
  show(id, rows)
  links()[focused]?.focus({ preventScroll: true })
}

/** @param {import('../lib/api.js').Validator} one */
function probeRow(one) {
  const probe = probes.find(({ name }) => name === one.name)
  const figures = [probe?.height, probe?.peers].map((value) => (value == null ? '–' : count(value)))
  const heard = probe?.heard_at ? moment(probe.heard_at) : '–'
  const look = { class: one.status === 'unreachable' ? 'number bad' : 'number' }
  const cells = [...figures, heard].map((value) => h('td', look, value))
  return h('tr', {}, h('td', {}, nameOf(one), statusTag(one)), cells)
}

/** The latest block with a round change, if a validator still has its trace. A restart deletes a validator's traces,
 * so one of them must have been seen without a break since that block. */
function tracedRoundChange() {
  const newest = blocks.at(-1)?.height ?? 0
  const block = blocks.findLast((one) => one.round && one.height > newest - BLOCKS_MAX)
  const watched = runsOf(samples).at(-1)
  if (!hasNews || !block || !watched || block.time < watched[0].time) return null
  const absent = new Set(watched.flatMap((sample) => (sample.time >= block.time ? sample.away : [])))
  return probes.some(({ name }) => !absent.has(name)) ? block : null
}

function draw() {
  if (!network) return
  showRows('probes', network.validators.map(probeRow))
  const roundChanges = samples.reduce((sum, sample) => sum + sample.round_changes, 0)
  show(
    'facts',
    fact('last final block', count(Math.max(network.height, blocks.at(-1)?.height ?? 0))),
    fact('validators needed', `${network.quorum} of ${network.deciding}`),
    fact('round changes in the last five minutes', count(roundChanges)),
  )
  const room = Math.max(Math.floor(byId('validators').clientWidth / CELL), 10)
  const shown = blocks.slice(-room)
  showRows(
    'validators',
    network.validators.flatMap((one) =>
      one.address && one.decides ? [h('li', {}, nameOf(one), strip(one.address, shown))] : [],
    ),
  )
  const changed = tracedRoundChange()
  byId('changed').hidden = !changed
  if (changed) byId('diagram').setAttribute('href', `/blocks/${changed.height}`)
}

function drawPlots() {
  if (!samples.length) return
  const { figures, moves } = plots(samples, Math.max(byId('plots').clientWidth, PLOT_WIDTH_MIN))
  show('plots', figures)
  show('moves', moves).hidden = !moves.length
}

/** @param {import('../lib/live.js').DashboardUpdate} update */
function onDashboard(update) {
  // Earlier samples stay, so that the plots outlast a restart of the gateway.
  const earlier = samples.filter((sample) => sample.time < update.samples[0].time)
  const all = [...earlier, ...update.samples]
  samples = all.filter((sample) => sample.time > all[all.length - 1].time - WINDOW_S)
  probes = update.validators
  draw()
  drawPlots()
}

/** @param {import('../lib/live.js').LiveBlock[]} news oldest first */
function onBlocks(news) {
  blocks = [...blocks.filter((one) => one.height < news[0]?.height), ...news].slice(-BLOCKS_MAX)
  draw()
}

/** @param {import('../lib/api.js').Network} news @param {boolean} isPolled */
function onNetwork(news, isPolled) {
  hasNews = true
  byId('polled').hidden = !isPolled
  if (isPolled) {
    probes = []
    ask(`/api/blocks?limit=${BLOCKS_POLLED}`).then(
      (page) => onBlocks(page.blocks.reverse()),
      () => {}, // the next poll asks again
    )
  }
  if (network?.genesis_hash !== news.genesis_hash) {
    blocks = []
    samples = []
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
  if (!hasNews || !network || ['lagging', 'undelivered', 'too_large'].includes(network.cause ?? '')) return false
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
  dashboard: onDashboard,
  blocks: onBlocks,
  away() {
    hasNews = false
    showUnreachable()
    byId('slow').hidden = true
    byId('standing').hidden = true
    draw()
  },
})
addEventListener('resize', () => {
  draw()
  drawPlots()
})
