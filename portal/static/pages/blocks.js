// The page of all blocks, newest first. Consecutive empty blocks share one line, and are never fetched.

import { ask } from '../lib/api.js'
import { byId, counted, h, link, moment, onPress, say } from '../lib/dom.js'
import { follow, throttle } from '../lib/live.js'
import { validatorNames } from '../lib/names.js'

/** @import { BlockLine } from '../lib/api.js' */

const PAGE = 25

const linkTo = await validatorNames(),
  nameOf = (/** @type {string} */ address) => linkTo(address).textContent // a row has one link
/** @type {BlockLine[]} the loaded blocks that have transactions, newest first */
let blocks = []
/** @type {number | null} */
let before = null
/** @type {Map<string, HTMLTableRowElement>} the rows that are shown, by their heights */
let rows = new Map()
let head = 0

/** @param {BlockLine} block */
function full(block) {
  const late = block.turn !== block.proposer && h('span', { class: 'warn' }, ' for ', nameOf(block.turn))
  return h(
    'tr',
    {},
    h('td', { class: 'unbroken' }, link(`/blocks/${block.height}`, String(block.height))),
    h(
      'td',
      {},
      block.says.map((/** @type {string} */ one) => h('div', {}, one)),
    ),
    h('td', { class: 'unbroken' }, nameOf(block.proposer), late),
    h('td', { class: 'number' }, moment(block.time)),
  )
}

/** @param {number} first @param {number} last */
const empty = (first, last) =>
  h(
    'tr',
    { class: 'soft' },
    h('td', { class: 'unbroken' }, first < last && `${first}–`, link(`/blocks/${last}`, String(last))),
    h('td', {}, counted(last - first + 1, 'empty block')),
    h('td'),
    h('td'),
  )

/** Show the loaded blocks. Rows that are there already stay, so that they keep the keyboard's focus. */
function draw() {
  const body = byId('blocks'),
    old = rows
  const keep = (/** @type {string} */ key, /** @type {() => HTMLTableRowElement} */ make) =>
    rows.set(key, old.get(key) ?? make())
  rows = new Map()
  let last = head
  for (const block of before ? blocks : [...blocks, null]) {
    const first = (block?.height ?? 0) + 1
    if (first <= last) keep(`${first}-${last}`, () => empty(first, last))
    if (block) keep(String(block.height), () => full(block))
    last = first - 2
  }
  for (const [key, row] of old) if (!rows.has(key)) row.remove()
  for (const [at, row] of [...rows.values()].entries())
    if (body.children[at] !== row) body.insertBefore(row, body.children[at] ?? null)
  say('notice', before ? '' : 'Before block 1 there is only the network’s genesis.')
  byId('older').hidden = !before
}

async function older() {
  const from = before,
    page = await ask(`/api/blocks?empty=skip&limit=${PAGE}&before=${from}`)
  if (from !== before) return // the list began anew meanwhile
  blocks.push(...page.blocks)
  before = page.next_before
  draw()
}

async function newer() {
  const page = await ask(`/api/blocks?empty=skip&limit=${PAGE}`),
    newest = blocks[0]?.height ?? 0
  // If blocks were missed, for example while the tab was hidden, the list begins anew.
  if (page.blocks.some((one) => one.height === newest))
    blocks.unshift(...page.blocks.filter((one) => one.height > newest))
  else [blocks, before] = [page.blocks, page.next_before]
  head = page.height
  draw()
}

const showError = (/** @type {Error} */ error) => say('notice', error.message)
onPress('older', () => older().catch(showError))
await newer().catch(showError)
follow({ network: throttle(() => newer().catch(showError)) })
