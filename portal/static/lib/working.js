// Shows how the result of one question came about: its counts as bars, Schulze's pairs, the rounds of STV, the run-offs
// of STAR.

import { count, counted, h, s } from './dom.js'

/** @import { Children } from './dom.js' */
/** @import { Question } from './paper.js' */
/** @typedef {import('./api.js').Got<'/api/votes/results'>['questions'][number]} QuestionResult */
/** @typedef {(name: string) => string} MarkOf - Returns "elected", "tie" or "" for an option. */
/**
 * @typedef {{ isFinal: boolean, lacksQuorum: boolean, weight: number, hasSealed: boolean }} Standing - What holds for
 * all questions of an election. `weight` has voted, and `hasSealed` says whether some of it is in sealed ballots.
 */
/**
 * @typedef {{ name: string, votes: number | null, share?: number | null, fill?: number | null, mark?: string,
 * needs?: number }} Row - A line of the sheet, or of its CSV file. `needs` is the majority that it needs, in percent.
 * `fill` is the percentage that its bar shows, if no `share` is written beside it.
 */
/** @typedef {{ shown: Children[], rows: Row[] }} Working - `rows` has the same figures as `shown`, for the CSV file. */

export const ABSTENTIONS = 'Abstentions (blank)'
const LABELLED_MIN = 4 // percent of a bar's width: a narrower part has no room for its round's number
const PRINTED_COLUMNS = 5

/** Votes with up to five decimals. @param {number} votes */
const exact = (votes) => votes.toLocaleString('en', { maximumFractionDigits: 5 })

/** An option's name, and its mark. @param {string} name @param {string} [mark] */
const named = (name, mark) =>
  h('span', {}, h('bdi', {}, name), ' ', mark && h('span', { class: `tag ${mark === 'tie' ? 'warn' : 'good'}` }, mark))

/** @param {Children[]} words */
const note = (...words) => h('p', { class: 'soft small' }, ...words)

/** A list of rows. Each one that has a share gets a bar, on which a line marks the majority that it needs.
 * @param {Row[]} rows */
export function bars(rows) {
  return h(
    'ul',
    { class: 'bars' },
    rows.map(({ name, votes, share = null, fill = share, mark, needs }) =>
      h(
        'li',
        {},
        h(
          'p',
          {},
          named(name, mark),
          votes !== null && h('strong', {}, count(votes), share === null ? '' : ` (${share} %)`),
        ),
        fill !== null &&
          s(
            'svg',
            { viewBox: '0 0 100 1', preserveAspectRatio: 'none', 'aria-hidden': 'true' },
            s('rect', { width: fill, height: 1 }),
            needs !== undefined && s('line', { x1: needs, x2: needs, y2: 1, class: 'majority' }),
          ),
      ),
    ),
  )
}

/** A table of figures. If it is wider than the screen, it scrolls, by the keyboard too. On paper, it is split.
 * @param {string} label
 * @param {string} corner
 * @param {string[]} columns
 * @param {[string, HTMLElement[]][]} lines each with its name and cells */
function figures(label, corner, columns, lines, kind = '') {
  /** @param {number} from @param {number} to */
  const table = (from, to) =>
    h(
      'table',
      { class: kind },
      h(
        'thead',
        {},
        h(
          'tr',
          {},
          h('th', { scope: 'col' }, corner),
          columns.slice(from, to).map((name) => h('th', { scope: 'col' }, h('bdi', {}, name))),
        ),
      ),
      h(
        'tbody',
        {},
        lines.map(([name, cells]) =>
          h(
            'tr',
            {},
            h('th', { scope: 'row' }, h('bdi', {}, name)),
            cells.slice(from, to).map((cell) => cell.cloneNode(true)),
          ),
        ),
      ),
    )
  const starts = [...columns.keys()].filter((at) => at % PRINTED_COLUMNS === 0)
  return [
    h('div', { class: 'figures screen', role: 'group', 'aria-label': label, tabindex: 0 }, table(0, columns.length)),
    ...starts.map((at) => h('div', { class: 'figures paper' }, table(at, at + PRINTED_COLUMNS))),
  ]
}

/** Each option's own count, the highest first once the result is final.
 * @param {QuestionResult} result @param {MarkOf} markOf @param {boolean} isSorted @returns {Row[]} */
function countsOf({ results }, markOf, isSorted) {
  const rows = results.map(({ name, count: votes, percentage: share }) => ({
    name,
    votes: votes ?? 0,
    share,
    mark: markOf(name),
  }))
  return isSorted ? rows.sort((a, b) => b.votes - a.votes) : rows
}

/** @param {QuestionResult} result @param {MarkOf} markOf @returns {Working} */
function schulzeWorking({ title, results, order = [], pairs = {} }, markOf) {
  const placed = order.flat(),
    leftOut = results.map((one) => one.name).filter((name) => !placed.includes(name))
  const names = [...placed, ...leftOut],
    placeOf = (/** @type {string[]} */ group) => names.indexOf(group[0]) + 1
  const cell = (/** @type {string} */ a, /** @type {string} */ b) =>
    a === b
      ? h('td', { class: 'soft' }, '–')
      : pairs[a][b] > pairs[b][a]
        ? h('td', { class: 'won' }, count(pairs[a][b]), h('span', { class: 'unseen' }, ', wins'))
        : h('td', {}, count(pairs[a][b]))
  const hasCircle = placed.some((a, at) => names.slice(0, at).some((b) => pairs[a][b] > pairs[b][a]))
  return {
    shown: [
      h(
        'ol',
        { class: 'places' },
        order.flatMap((group) => group.map((name) => h('li', { value: placeOf(group) }, named(name, markOf(name))))),
      ),
      leftOut.length > 0 && note(`Left out before the count: ${leftOut.join(', ')}.`),
      h('h3', {}, 'The options in pairs'),
      note(
        'Each figure is the votes that prefer the option of its row to that of its column. ' +
          'Bold figures win their pair.',
        hasCircle &&
          ' Some options beat each other in a circle. The strongest chain of wins from one to the other then decides.',
      ),
      figures(
        `Pairs: ${title}`,
        'Prefer … to',
        names,
        names.map((a) => [a, names.map((b) => cell(a, b))]),
        'matches',
      ),
    ],
    rows: [
      ...order.flatMap((group) =>
        group.map((name) => ({ name: `Place ${placeOf(group)}: ${name}`, votes: null, mark: markOf(name) })),
      ),
      ...leftOut.map((name) => ({ name: `Left out: ${name}`, votes: null })),
      ...names.flatMap((a) =>
        names.filter((b) => b !== a).map((b) => ({ name: `Prefer ${a} to ${b}`, votes: pairs[a][b] })),
      ),
    ],
  }
}

/** One option's votes as a bar with a part for each round that added to them, and the quota as a line.
 * @param {number[]} totals by round
 * @param {number} quota
 * @param {number} all the votes of all options, which would fill the bar
 * @param {boolean} isOut */
function growingBar(totals, quota, all, isOut) {
  const percent = (/** @type {number} */ votes) => `${(100 * votes) / all}%`
  const parts = totals
    .map((total, at) => ({ at, from: totals[at - 1] ?? 0, gain: total - (totals[at - 1] ?? 0) }))
    .filter(({ gain }) => gain > 0)
  return s(
    'svg',
    { class: isOut && 'out', 'aria-hidden': 'true' },
    parts.map(({ at, from, gain }) => [
      s('rect', { x: percent(from), width: percent(gain), height: '100%', class: at > 0 && 'gained' }),
      100 * gain >= LABELLED_MIN * all &&
        s('text', { x: percent(from + gain / 2), y: '50%', class: at > 0 && 'gained' }, at + 1),
    ]),
    s('line', { x1: percent(quota), x2: percent(quota), y2: '100%' }),
  )
}

/** What is said of an option that a count puts first. @param {boolean} lacksQuorum */
const success = (lacksQuorum) => (lacksQuorum ? 'is ahead' : 'gets a seat')

/** One round of STV in words.
 * @param {NonNullable<QuestionResult['rounds']>[number]} round @param {number} quota @param {boolean} lacksQuorum */
function roundInWords({ surplus_of: surplus, excluded, totals, elected, lot }, quota, lacksQuorum) {
  const step =
    surplus !== null
      ? `The votes that ${surplus} has above the quota move on.`
      : excluded !== null
        ? `${excluded} has the fewest votes and is out; these move on.`
        : 'The first choices are counted.'
  return [
    step,
    lot && 'A lot chose this option among those that tied.',
    ...elected.map((name) =>
      totals[name] >= quota
        ? `${name} reaches the quota.`
        : `${name} ${success(lacksQuorum)}, since no more options than seats are left.`,
    ),
  ]
    .filter(Boolean)
    .join(' ')
}

/** How each option fared under STV, the best first. @param {QuestionResult} result @param {boolean} lacksQuorum */
function fatesOf({ results, winners, rounds = [] }, lacksQuorum) {
  return results
    .map(({ name }) => {
      const totals = rounds.map((round) => round.totals[name]),
        out = rounds.findIndex((round) => round.excluded === name)
      const won = rounds.findIndex((round) => round.elected.includes(name))
      const fate =
        won >= 0
          ? `${lacksQuorum ? 'ahead' : 'seat'} in round ${won + 1}`
          : out >= 0
            ? `out in round ${out + 1}`
            : totals.some(Boolean)
              ? 'no seat left'
              : 'no seat'
      return {
        name,
        totals,
        out,
        won,
        fate,
        peak: Math.max(...totals),
        merit:
          won >= 0
            ? 2 * results.length - winners.indexOf(name) + 1
            : out >= 0
              ? out
              : totals.some(Boolean)
                ? rounds.length
                : 0,
      }
    })
    .sort((a, b) => b.merit - a.merit || b.peak - a.peak)
}

/** @param {QuestionResult} result @param {MarkOf} markOf @param {boolean} lacksQuorum @returns {Working} */
function stvWorking(result, markOf, lacksQuorum) {
  const { title, quota = 0, rounds = [] } = result
  const options = fatesOf(result, lacksQuorum)
  const all = options.reduce((sum, one) => sum + one.totals[0], 0),
    lost = 'No further choice, or rounded off'
  /** @type {[string, HTMLElement[]][]} */
  const lines = options.map(({ name, totals, out, won }) => [
    name,
    totals.map((total, at) =>
      out >= 0 && at >= out
        ? h('td', { class: 'soft' }, at === out ? 'out' : '–')
        : at === won
          ? h('td', { class: 'won' }, exact(total), h('span', { class: 'unseen' }, `, ${success(lacksQuorum)}`))
          : h('td', {}, exact(total)),
    ),
  ])
  return {
    shown: [
      h(
        'ul',
        { class: 'bars rounds' },
        options.map(({ name, totals, out, fate, peak }) =>
          h(
            'li',
            {},
            h(
              'p',
              {},
              named(name, markOf(name)),
              h(
                'span',
                { class: 'fate' },
                h('span', { class: 'soft small' }, `${fate}, with`),
                ' ',
                h('strong', {}, exact(peak)),
              ),
            ),
            growingBar(totals, quota, all, out >= 0),
          ),
        ),
      ),
      note(
        `The dashed line is the quota: a seat needs ${counted(quota, 'vote')}. Each ` +
          'bar begins with the first choices, and grows by the votes that move to it. ' +
          'Its parts are numbered by round.',
      ),
      h('h3', {}, 'The rounds'),
      h(
        'ol',
        {},
        rounds.map((round) => h('li', {}, roundInWords(round, quota, lacksQuorum))),
      ),
      figures(
        `Rounds: ${title}`,
        'Votes after',
        rounds.map((_, at) => `Round ${at + 1}`),
        [...lines, [lost, rounds.map((round) => h('td', {}, exact(round.exhausted)))]],
      ),
    ],
    rows: [
      ...options.map(({ name, peak }) => ({ name, votes: peak, mark: markOf(name) })),
      { name: 'Quota', votes: quota },
      ...rounds.flatMap((round, at) => [
        ...options.map(({ name, totals }) => ({ name: `Round ${at + 1}: ${name}`, votes: totals[at] })),
        { name: `Round ${at + 1}: ${lost}`, votes: round.exhausted },
      ]),
    ],
  }
}

/** @param {QuestionResult} result @param {MarkOf} markOf @param {boolean} lacksQuorum @returns {Working} */
function starWorking(result, markOf, lacksQuorum) {
  const scores = countsOf(result, markOf, true).map((row) => ({ ...row, share: null, fill: row.share })),
    { runoffs = [] } = result
  const parts = runoffs.map(({ finalists, preferred, no_preference: neither, winner, lot }, at) => {
    const heading = runoffs.length > 1 ? `Run-off for seat ${at + 1}` : 'Run-off',
      [a, b] = finalists
    if (finalists.length < 2)
      return { heading, rows: [], words: `Only ${winner} is left, and ${success(lacksQuorum)}.` }
    const why =
      preferred[a] === preferred[b]
        ? 'The run-off is tied. Then the higher sum decides, then the number of top scores, then a lot: it goes to'
        : 'More votes prefer'
    const rows = [
      ...finalists.map((name) => ({ name, votes: preferred[name] })),
      { name: 'Both scored alike', votes: neither },
    ]
    const all = preferred[a] + preferred[b] + neither
    return {
      heading,
      rows: rows.map((row) => ({ ...row, fill: (100 * row.votes) / all })),
      words: `${why} ${winner}.${lot ? ' A lot was drawn for this seat.' : ''}`,
    }
  })
  return {
    shown: [
      h('h3', {}, 'Sums of the scores'),
      bars(scores),
      note('A full bar would be the highest score from everybody.'),
      ...parts.map(({ heading, rows, words }) => [h('h3', {}, heading), rows.length > 0 && bars(rows), note(words)]),
    ],
    rows: [
      ...scores,
      ...parts.flatMap(({ heading, rows }) => rows.map((row) => ({ ...row, name: `${heading}: ${row.name}` }))),
    ],
  }
}

/** The rows of a question that chooses, for the ballots that count for no option. Where each voter ticks at most one
 * option, these rows and the options' add up to the weight that has voted.
 * @param {Question} question @param {QuestionResult} result @param {Standing} standing @returns {Row[]} */
export function rowsBesideOptions({ blank, min, max }, result, { weight, hasSealed }) {
  const blanks = result.blank_count ?? 0,
    rows = blank ? [{ name: ABSTENTIONS, votes: blanks }] : [],
    rest = result.results.reduce((left, one) => left - (one.count ?? 0), weight - blanks)
  if (max > 1 || !rest) return rows
  const sealed = min ? 'Sealed ballots' : 'Empty or sealed ballots'
  return [...rows, { name: hasSealed ? sealed : 'Empty ballots', votes: rest }]
}

/** The counts of a question, and the steps from them to its winners.
 * @param {Question} question
 * @param {QuestionResult} result
 * @param {MarkOf} markOf
 * @param {Standing} standing
 * @returns {Working} */
export function workingOf(question, result, markOf, standing) {
  const { type, majority, majority_to_win: toWin, none_of_the_above: nobody } = question,
    { isFinal, lacksQuorum } = standing
  if (type === 'choose') {
    const needed = majority ?? toWin,
      rows = countsOf(result, markOf, isFinal && !majority)
    if (needed) {
      const [above, below] = needed === 'simple' ? [1, 2] : needed.split('/').map(Number)
      const running = majority ? [rows[0]] : rows.filter((row) => row.name !== result.results[nobody ?? -1]?.name)
      for (const row of running) row.needs = (100 * above) / below
    }
    rows.push(...rowsBesideOptions(question, result, standing))
    return {
      shown: [
        bars(rows),
        needed && h('p', { class: 'soft small screen' }, 'The line marks the majority that is needed.'),
      ],
      rows,
    }
  }
  const own = countsOf(result, markOf, false),
    left = [
      { name: ABSTENTIONS, votes: result.blank_count ?? 0 },
      { name: 'Invalid', votes: result.invalid_count ?? 0 },
    ]
  const method = result.order
    ? schulzeWorking
    : result.rounds?.length
      ? stvWorking
      : result.runoffs?.length
        ? starWorking
        : null
  const { shown, rows } = method?.(result, markOf, lacksQuorum) ?? {
    shown: [note(type === 'rank' ? 'First choices:' : 'Sums of the scores:'), bars(own)],
    rows: own,
  }
  return {
    shown: [
      method && !isFinal && note('This is not final. The ballots so far give:'),
      ...shown,
      result.lot &&
        h(
          'p',
          { class: 'notice warn small' },
          h(
            'span',
            {},
            'A tie was broken by lot, as this method’s rules demand. ' +
              'The lot comes from the hash of all ballots, so every recount draws the same.',
          ),
        ),
      note(
        left.map(({ name, votes }) => `${name}: ${count(votes)}.`).join(' '),
        left[1].votes > 0 && ' An encrypted answer is invalid if, once opened, it breaks the question’s rule.',
      ),
    ],
    rows: [...rows, ...left],
  }
}
