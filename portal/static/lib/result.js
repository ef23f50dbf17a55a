// Makes an election's result from its sums, in the form of /api/votes/results.
// A port of `result.py` and `verdicts.py` in `chain/election`.

import { bytesOf } from './bytes.js'
import { VOTE, bestOf, pairsOfRanks, schulze, star, stv, sum } from './methods.js'

/** @import { Ballots } from './methods.js' */
/** @import { Definition, Question } from './paper.js' */
/**
 * @typedef {{ marks: number[], voters: number, weight: number, sealedWeight: number, rows: Map<string, number>[] }}
 * Sums - `rows` has, for each question that ranks or scores, the weight of each row of marks in hex; for other
 * questions it is empty.
 */

/** Whether `part` is more than half ("simple"), or at least this fraction, of `whole`. Never if `whole` is 0.
 * @param {number} part @param {string} needed @param {number} whole */
function reaches(part, needed, whole) {
  if (!whole || needed === 'simple') return whole > 0 && 2 * part > whole
  const [above, below] = needed.split('/').map(BigInt)
  return BigInt(part) * below >= above * BigInt(whole)
}

/**
 * Percent with two decimals. As in Python, an exact half goes to the even digit.
 * @param {number} count
 * @param {number} base
 */
export function percentage(count, base) {
  const exact = base ? (100 * count) / base : 0
  return (8 * exact) % 2 === 1 ? (2 * Math.round(50 * exact)) / 100 : Number(exact.toFixed(2))
}

/** @param {Question} question @param {number[]} counts @param {number} base */
const optionResults = ({ options }, counts, base) =>
  options.map(({ name }, option) => ({
    option,
    name,
    count: counts[option],
    percentage: percentage(counts[option], base),
  }))

/** @typedef {{ winners: string[], tied: string[], unfilled: number }} Seated */

/** @param {Question} question @param {number[][]} found the winners and the tied @returns {Seated} */
function seated({ options, seats }, found) {
  const [winners, tied = []] = found.map((some) => some.map((one) => options[one].name))
  return { winners, tied, unfilled: Math.max(0, seats - winners.length - tied.length) }
}

/** @param {Question} question @param {number[]} merits */
const winnersBy = (question, merits, among = [...merits.keys()]) =>
  seated(question, bestOf(among, merits, question.seats))

/** A verdict of version 1, with a note if today's count differs. @param {Seated} kept @param {Seated} today */
function noted(kept, today) {
  const [then, now] = [kept, today].map(({ winners, tied }) => JSON.stringify([[...winners].sort(), [...tied].sort()]))
  const tie = today.tied.length ? `, with a tie of ${today.tied.join(', ')}` : ''
  const other = `Version 2 would elect ${today.winners.join(', ') || 'nobody'}${tie}.`
  return { ...kept, note: then === now ? null : `This election keeps the count of version 1 of the rules. ${other}` }
}

const OLD_COUNT =
  'This election keeps the count of version 1 of the rules. Whom version 2 would elect depends on the sealed ballots.'
const UNDECIDED = { winners: [], tied: [], passed: null, unfilled: null, note: null }

/**
 * @param {Question} question
 * @param {number[]} row
 * @param {number} weight
 * @param {boolean} hasQuorum
 * @param {boolean} decides
 * @param {number} version
 */
function choiceResult(question, row, weight, hasQuorum, decides, version) {
  const { title, blank, majority, majority_to_win: needed, none_of_the_above: nobody } = question,
    blankCount = blank ? row[0] : 0,
    counts = row.slice(Number(blank)),
    base = weight - blankCount
  const result = {
    title,
    results: optionResults(question, counts, base),
    blank_count: blankCount,
    ...UNDECIDED,
  }
  if (!decides) return result
  if (majority) return { ...result, passed: hasQuorum && reaches(counts[0], majority, base), unfilled: 0 }
  const toBeat = nobody === undefined ? 0 : counts[nobody]
  const among = [...counts.keys()].filter(
    (one) => counts[one] > toBeat && (!needed || reaches(counts[one], needed, base)),
  )
  const today = winnersBy(question, counts, among)
  return { ...result, ...(version > 1 ? today : noted(winnersBy(question, counts), today)) }
}

/** Whether an option beats "none of the above" by its ratio, if the question has that.
 * @param {Question} question @param {number[][]} pairs @param {number} one */
function isAcceptable({ options, none_of_the_above: nobody }, pairs, one) {
  if (nobody === undefined) return true
  const [won, lost] = [pairs[one][nobody], pairs[nobody][one]]
  return won > lost && (!lost || reaches(won, options[one].ratio ?? '1/1', lost))
}

/**
 * The winners by a question's method, and the fields that show how it found them.
 * @param {Question} question
 * @param {Ballots} ballots
 * @param {number[]} [among] the options that take part; missing under version 1 of the rules, where all do
 */
function verdictOf(question, ballots, among) {
  const { method, seats } = question,
    names = question.options.map((one) => one.name),
    options = [...names.keys()]
  const named = (/** @type {number[]} */ some) => some.map((one) => names[one]),
    weight = sum(ballots.map((one) => one.weight))
  /** @template T @param {T[]} values */
  const byName = (values, keys = names) => Object.fromEntries(values.map((value, at) => [keys[at], value]))
  if (method === 'schulze') {
    const pairs = pairsOfRanks(ballots, options, question.unranked === 'ignored')
    const { order, sure, tied } = schulze(
      pairs,
      among?.filter((one) => isAcceptable(question, pairs, one)) ?? options,
      seats,
    )
    const merits = options.map((one) => order.length - order.findIndex((group) => group.includes(one)))
    return {
      ...(among ? seated(question, [sure, tied]) : winnersBy(question, merits)),
      order: order.map(named),
      pairs: byName(pairs.map((line) => byName(line))),
    }
  }
  if (method === 'stv') {
    const { quota, stages } = stv(ballots, options, seats, among)
    const rounds = (weight ? stages : []).map(({ totals, elected, surplusOf = -1, excluded = -1, lot }, at) => ({
      surplus_of: names[surplusOf] ?? null,
      excluded: names[excluded] ?? null,
      transfers: Object.fromEntries(
        totals
          .map((total, one) => [names[one], (total - stages[Math.max(at - 1, 0)].totals[one]) / VOTE])
          .filter(([, moved]) => moved),
      ),
      totals: byName(totals.map((total) => total / VOTE)),
      exhausted: (weight * VOTE - sum(totals)) / VOTE,
      elected: named(elected),
      lot,
    }))
    return {
      ...seated(question, [stages.flatMap((one) => one.elected)]),
      quota,
      rounds,
      lot: rounds.some((one) => one.lot),
    }
  }
  const found = star(ballots, options, weight ? seats : 0, question.max, among)
  const runoffs = found.runoffs.map(({ finalists, preferred, winner, lot }) => ({
    finalists: named(finalists),
    preferred: byName(preferred, named(finalists)),
    no_preference: weight - sum(preferred),
    winner: names[winner],
    lot,
  }))
  return {
    ...seated(question, [found.runoffs.map((one) => one.winner)]),
    scores: byName(found.scores),
    runoffs,
    lot: runoffs.some((one) => one.lot),
  }
}

/**
 * The result of a question that ranks or scores. Validators take no open ballot that breaks its rule, so none is
 * invalid.
 * @param {Question} question
 * @param {Map<string, number>} rows
 * @param {boolean} decides
 * @param {number} version
 */
function methodResult(question, rows, decides, version) {
  const { title, type, options, method, seats, max } = question
  const ballots = [...rows]
    .sort(([a], [b]) => (a < b ? -1 : 1))
    .map(([row, weight]) => ({ row: [...bytesOf(row)], weight }))
    .filter(({ row }) => row.some(Boolean))
  const weight = sum(ballots.map((one) => one.weight))
  const counts = options.map((_, at) =>
    sum(
      ballots.map(
        ({ row, weight: times }) =>
          times * (type === 'score' ? row[at] : Number(row[at] === Math.min(...row.filter(Boolean)))),
      ),
    ),
  )
  const result = {
    title,
    results: optionResults(question, counts, weight * max),
    blank_count: sum([...rows.values()]) - weight,
    ...UNDECIDED,
    method,
    seats,
    invalid_count: 0,
    lot: false,
  }
  if (!decides) return result
  const supported = [...options.keys()].filter((one) => ballots.some(({ row }) => row[one]))
  const today = verdictOf(question, ballots, supported)
  if (version > 1) return { ...result, ...today }
  return {
    ...result,
    ...noted({ ...verdictOf(question, ballots), ...(!weight && winnersBy(question, counts)) }, today),
  }
}

/**
 * Whether the verdict of a question that chooses stays the same, whatever the sealed ballots say. It is counted again
 * with all their weight on each option in turn, and then on none.
 * @param {Question} question
 * @param {number[]} row
 * @param {Sums} sums
 * @param {boolean} hasQuorum
 * @param {number} version
 */
function isCertain(question, row, { weight, sealedWeight }, hasQuorum, version) {
  const verdict = (/** @type {number[]} */ marks, /** @type {number} */ unsealed) => {
    const { winners, tied, passed } = choiceResult(question, marks, unsealed, hasQuorum, true, version)
    return JSON.stringify([[...winners].sort(), [...tied].sort(), passed])
  }
  const counted = verdict(row, weight - sealedWeight)
  const places = [...question.options.keys()].map((option) => option + Number(question.blank))
  return [...places, null].every((chosen) => {
    const opened = row.map((count, place) => (place === chosen ? count + sealedWeight : count))
    return verdict(opened, weight) === counted
  })
}

/** @param {Definition} definition @param {Sums} sums @param {number} rollWeight without revoked entries */
export function resultOf({ questions, quorum, kinds, version }, sums, rollWeight, isCancelled = false) {
  const met = quorum ? reaches(sums.weight, quorum, rollWeight) : null,
    rest = [...sums.marks]
  const hasQuorum = met !== false,
    hasSealed = !isCancelled && sums.sealedWeight > 0
  const note =
    `No verdict: sealed ballots with a weight of ${sums.sealedWeight} are not counted, ` +
    'and could change the outcome.'
  return {
    total: sums.voters,
    total_weight: sums.weight,
    quorum_met: met,
    questions: questions.map((one, at) => {
      const row = rest.splice(0, one.options.length + Number(one.blank)),
        isSummed = one.type === 'choose'
      const isWithheld = hasSealed && !(isSummed && kinds !== 'sealed' && isCertain(one, row, sums, hasQuorum, version))
      const decides = !isCancelled && kinds !== 'sealed' && !isWithheld
      const result = isSummed
        ? choiceResult(one, row, sums.weight - sums.sealedWeight, hasQuorum, decides, version)
        : methodResult(one, sums.rows[at], decides, version)
      if (isWithheld) return { ...result, note }
      return hasSealed && result.note ? { ...result, note: OLD_COUNT } : result
    }),
  }
}
