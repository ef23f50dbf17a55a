// Plots the gateway's samples of the last five minutes, with round changes and absent validators on the same time axis.

import { count, counted, h, moment, s } from './dom.js'

/** @typedef {import('responses').Sample} Sample */
/** @typedef {{ from: number, to: number }} Span - A stretch of time, in seconds since 1970. */
/** @typedef {{ time: number, name: string, kind: 'left' | 'returned' }} Move */
/** @typedef {{ width: number, x: (time: number) => number }} Axis - `x` turns a time into pixels. */

export const WINDOW_S = 300
const GAP_S = 3 // samples come each second. If two are further apart than this, the gateway did not run in between
const HEIGHT = 72 // of a plot, in pixels, like the following
const TOP = 6
const LEFT = 48 // room for the scale
const RIGHT = 4
const LANE = 20
const SPAN_WIDTH_MIN = 3
const SCALE_MIN = 5 // so that one waiting record does not look like a peak
const MOVES_LISTED = 6

const duration = (/** @type {number} */ ms) => (ms < 1000 ? `${count(ms)} ms` : `${count(Math.round(ms / 100) / 10)} s`)
const amount = (/** @type {number} */ value) => count(value < 10 ? value : Math.round(value))

/** @type {{ title: string, read: (sample: Sample) => number | null, format: (value: number) => string }[]} */
const PLOTS = [
  { title: 'Records made final each second', read: (sample) => sample.final_per_s, format: amount },
  { title: 'Records waiting', read: (sample) => sample.waiting, format: amount },
  { title: 'Time until a record is final', read: (sample) => sample.until_final_ms, format: duration },
]

/** Split the samples at each gap, and at each sample that is not wanted.
 * @param {Sample[]} samples @param {(sample: Sample) => boolean} [isWanted] */
export function runsOf(samples, isWanted = () => true) {
  /** @type {Sample[][]} */
  const runs = []
  for (const [at, sample] of samples.entries()) {
    if (!isWanted(sample)) continue
    const previous = samples[at - 1]
    if (previous && isWanted(previous) && sample.time - previous.time <= GAP_S) runs[runs.length - 1].push(sample)
    else runs.push([sample])
  }
  return runs
}

/** A sample stands for the second before its time. @param {Sample[]} run @returns {Span} */
const spanOf = (run) => ({ from: run[0].time - 1, to: run[run.length - 1].time })

/** When validators left or returned, oldest first. @param {Sample[]} samples @returns {Move[]} */
function movesIn(samples) {
  return samples.slice(1).flatMap(({ time, away }, at) => {
    const before = samples[at].away
    const moved = [...new Set([...before, ...away])].filter((name) => before.includes(name) !== away.includes(name))
    return moved.map((name) => ({ time: time - 1, name, kind: away.includes(name) ? 'left' : 'returned' }))
  })
}

/** The lowest of 1, 2, 5, 10, 20, 50 … that is at least `value`. @param {number} value */
function roundUp(value) {
  const power = 10 ** Math.floor(Math.log10(Math.max(value, 1)))
  return power * ([1, 2, 5].find((step) => step * power >= value) ?? 10)
}

/** @param {Axis} axis @param {Span} span @param {string} kind @param {number} y @param {number} height */
function band({ x }, { from, to }, kind, y, height) {
  const width = Math.max(x(to) - x(from), SPAN_WIDTH_MIN)
  return s('rect', { class: kind, x: x(to) - width, y, width, height })
}

/** What lies behind each plot: the times that were measured, those with round changes, and the validators' moves.
 * @param {Axis} axis @param {Sample[]} samples @param {Move[]} moves */
function backdrop(axis, samples, moves) {
  const shade = (/** @type {Sample[][]} */ runs, /** @type {string} */ kind) =>
    runs.map((run) => band(axis, spanOf(run), kind, TOP, HEIGHT - 2 * TOP))
  const withRoundChanges = runsOf(samples, (sample) => sample.round_changes > 0)
  return [
    s('rect', { class: 'unmeasured', x: LEFT, y: TOP, width: axis.width - LEFT - RIGHT, height: HEIGHT - 2 * TOP }),
    ...shade(runsOf(samples), 'measured'),
    ...shade(withRoundChanges, 'round-change'),
    ...moves.map(({ time, kind }) => s('path', { class: kind, d: `M${axis.x(time)} 0V${HEIGHT}` })),
  ]
}

/** @param {Axis} axis @param {Sample[]} samples @param {Move[]} moves @param {(typeof PLOTS)[number]} plot */
function figure(axis, samples, moves, { title, read, format }) {
  const values = samples.map(read).filter((value) => value !== null)
  const highest = Math.max(0, ...values)
  const top = roundUp(Math.max(highest, SCALE_MIN))
  const y = (/** @type {number} */ value) => HEIGHT - TOP - (value / top) * (HEIGHT - 2 * TOP)
  const point = (/** @type {Sample} */ sample) => `${axis.x(sample.time)} ${y(read(sample) ?? 0).toFixed(1)}`
  // "h0" makes a dot of a run that has only one sample.
  const lines = runsOf(samples, (sample) => read(sample) !== null).map((run) => `M${run.map(point).join('L')}h0`)
  const newest = read(samples[samples.length - 1])
  const latest = newest === null ? '–' : format(newest)
  const label = `${title}: ${values.length ? `from ${format(Math.min(...values))} to ${format(highest)}` : 'none'}`
  return h(
    'figure',
    {},
    h('figcaption', {}, title, h('span', { class: 'soft' }, 'latest: ', h('strong', {}, latest))),
    s(
      'svg',
      { width: axis.width, height: HEIGHT, role: 'img', 'aria-label': label },
      backdrop(axis, samples, moves),
      s('path', { class: 'scale', d: `M${LEFT} ${y(top)}H${axis.width - RIGHT}V${y(0)}H${LEFT}Z` }),
      s('text', { x: LEFT - 6, y: y(top) + 6, 'text-anchor': 'end' }, format(top)),
      s('text', { x: LEFT - 6, y: y(0) + 2, 'text-anchor': 'end' }, '0'),
      s('path', { class: 'line', d: lines.join('') }),
    ),
  )
}

/** A row that shows when one validator was away. @param {Axis} axis @param {Sample[]} samples @param {string} name */
function lane(axis, samples, name) {
  const spans = runsOf(samples, (sample) => sample.away.includes(name)).map(spanOf)
  const seconds = Math.round(spans.reduce((sum, { from, to }) => sum + to - from, 0))
  const total = `${count(seconds)} s`
  return h(
    'figure',
    {},
    h('figcaption', { class: 'bad' }, `${name} away`, h('span', { class: 'soft' }, 'in all: ', h('strong', {}, total))),
    s(
      'svg',
      {
        width: axis.width,
        height: LANE,
        role: 'img',
        'aria-label': `${name} was away ${counted(spans.length, 'time')}`,
      },
      s('path', { class: 'scale', d: `M${LEFT} ${LANE / 2}H${axis.width - RIGHT}` }),
      spans.map((span) => band(axis, span, 'away', 3, LANE - 6)),
    ),
  )
}

/** The full minutes, by the gateway's clock. @param {Axis} axis @param {number} end in seconds since 1970 */
function minutes({ width, x }, end) {
  const ticks = []
  for (let time = end - (end % 60); time > end - WINDOW_S; time -= 60) {
    const text = new Date(time * 1000).toLocaleTimeString([], { timeStyle: 'short' }).replace(/\s*[AP]M/i, '')
    const middle = Math.min(x(time), width - 18) // the text must not be cut at the edge
    ticks.push(s('path', { class: 'scale', d: `M${x(time)} 0v5` }))
    ticks.push(s('text', { x: middle, y: LANE - 3, 'text-anchor': 'middle' }, text))
  }
  return s('svg', { width, height: LANE, 'aria-hidden': 'true' }, ticks)
}

/** The plots, and the validators' latest moves in words.
 * @param {Sample[]} samples at least one, oldest first, within WINDOW_S @param {number} width in pixels */
export function plots(samples, width) {
  const end = samples[samples.length - 1].time
  const share = (/** @type {number} */ time) => Math.max(1 - (end - time) / WINDOW_S, 0)
  /** @type {Axis} */
  const axis = { width, x: (time) => Math.round(10 * (LEFT + share(time) * (width - LEFT - RIGHT))) / 10 }
  const moves = movesIn(samples)
  const absent = [...new Set(samples.flatMap((sample) => sample.away))].sort()
  const listed = moves.slice(-MOVES_LISTED).reverse()
  return {
    figures: [
      ...absent.map((name) => lane(axis, samples, name)),
      ...PLOTS.map((plot) => figure(axis, samples, moves, plot)),
      minutes(axis, end),
    ],
    moves: listed.map(({ time, name, kind }) => h('li', {}, `${name} ${kind}`, moment(time))),
  }
}
