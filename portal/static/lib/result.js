// Makes an election's result from its sums, in the form of /api/votes/results. A port of `chain/election/result.py`.

import { bytesOf } from './bytes.js'
import { VOTE, bestOf, schulze, star, stv, sum } from './methods.js'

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

/** The winners and the tied, by name. @param {Question} question @param {number[]} merits */
function winnersBy({ options, seats }, merits) {
  const [winners, tied] = bestOf([...options.keys()], merits, seats).map((found) =>
    found.map((one) => options[one].name),
  )
  return { winners, tied }
}

/**
 * @param {Question} question
 * @param {number[]} row
 * @param {number} weight
 * @param {boolean} hasQuorum
 * @param {boolean} decides
 */
function choiceResult(question, row, weight, hasQuorum, decides) {
  const { title, blank, majority } = question,
    blankCount = blank ? row[0] : 0,
    counts = row.slice(Number(blank)),
    base = weight - blankCount
  const result = {
    title,
    results: optionResults(question, counts, base),
    blank_count: blankCount,
    winners: [],
    tied: [],
    passed: null,
  }
  if (!decides) return result
  return {
    ...result,
    ...(majority ? { passed: hasQuorum && reaches(counts[0], majority, base) } : winnersBy(question, counts)),
  }
}

/**
 * The winners by a question's method, and the fields that show how it found them.
 * @param {Question} question
 * @param {Ballots} ballots
 */
function verdictOf(question, ballots) {
  const { method, seats } = question,
    names = question.options.map((one) => one.name),
    options = [...names.keys()]
  const named = (/** @type {number[]} */ some) => some.map((one) => names[one]),
    weight = sum(ballots.map((one) => one.weight))
  /** @template T @param {T[]} values */
  const byName = (values, keys = names) => Object.fromEntries(values.map((value, at) => [keys[at], value]))
  if (method === 'schulze') {
    const { order, pairs } = schulze(ballots, options, question.unranked === 'ignored')
    const merits = options.map((one) => order.length - order.findIndex((group) => group.includes(one)))
    return { ...winnersBy(question, merits), order: order.map(named), pairs: byName(pairs.map((line) => byName(line))) }
  }
  if (method === 'stv') {
    const { quota, stages } = stv(ballots, options, seats)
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
    return { winners: rounds.flatMap((one) => one.elected), quota, rounds, lot: rounds.some((one) => one.lot) }
  }
  const found = star(ballots, options, weight ? seats : 0, question.max)
  const runoffs = found.runoffs.map(({ finalists, preferred, winner, lot }) => ({
    finalists: named(finalists),
    preferred: byName(preferred, named(finalists)),
    no_preference: weight - sum(preferred),
    winner: names[winner],
    lot,
  }))
  return {
    winners: runoffs.map((one) => one.winner),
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
 */
function methodResult(question, rows, decides) {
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
  return {
    title,
    results: optionResults(question, counts, weight * max),
    blank_count: sum([...rows.values()]) - weight,
    winners: [],
    tied: [],
    passed: null,
    method,
    seats,
    invalid_count: 0,
    lot: false,
    ...(decides && verdictOf(question, ballots)),
    ...(decides && !weight && winnersBy(question, counts)),
  }
}

/** @param {Definition} definition @param {Sums} sums @param {number} rollWeight without revoked entries */
export function resultOf({ questions, quorum, kinds }, sums, rollWeight, isCancelled = false) {
  const met = quorum ? reaches(sums.weight, quorum, rollWeight) : null,
    rest = [...sums.marks]
  const decides = !isCancelled && kinds !== 'sealed'
  return {
    total: sums.voters,
    total_weight: sums.weight,
    quorum_met: met,
    questions: questions.map((one, at) => {
      const row = rest.splice(0, one.options.length + Number(one.blank))
      return one.type === 'choose'
        ? choiceResult(one, row, sums.weight - sums.sealedWeight, met !== false, decides)
        : methodResult(one, sums.rows[at], decides)
    }),
  }
}
