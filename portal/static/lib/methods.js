// Counts ranked and scored ballots by Schulze, Scottish STV and Bloc STAR. A port of `chain/election/methods.py`, which
// has the rules.

import { joined, numberOf, word } from './bytes.js'
import { sha256 } from './hashes.js'

/**
 * @typedef {{ row: number[], weight: number }[]} Ballots - The different rows of marks in ascending order, without the
 * blank one.
 */
/** @typedef {{ totals: number[], elected: number[], surplusOf?: number, excluded?: number, lot: boolean }} Stage */

export const VOTE = 100_000 // STV counts in units of 0.00001 votes; all totals stay below 2^53

/** @param {number[]} numbers */
export const sum = (numbers) => numbers.reduce((a, b) => a + b, 0)

/** The options in the order in which the lot favours them. @param {Ballots} ballots @param {number[]} options */
function lotOrder(ballots, options) {
  const seed = sha256(Uint8Array.from(ballots.flatMap(({ row, weight }) => [...row, ...word(weight, 8)])))
  const drawn = options.map((option) => numberOf(sha256(joined(seed, Uint8Array.of(option)))))
  return [...options].sort((a, b) => (drawn[a] < drawn[b] ? -1 : 1))
}

/** For each pair of options, the weight whose mark for the first beats its mark for the second.
 * @param {Ballots} ballots @param {number[]} options @param {(first: number, second: number) => boolean} beats */
const pairsOf = (ballots, options, beats) =>
  options.map((a) =>
    options.map((b) => ballots.reduce((all, { row, weight }) => (beats(row[a], row[b]) ? all + weight : all), 0)),
  )

/** The options that are sure of one of so many places, the best first; and those that tie for the other places.
 * @param {number[]} among @param {number[]} merits @param {number} places */
export function bestOf(among, merits, places) {
  const ranked = [...among].sort((a, b) => merits[b] - merits[a]),
    firstOut = places < ranked.length ? merits[ranked[places]] : -1
  const sure = ranked.filter((one) => merits[one] > firstOut)
  return [sure, sure.length < places ? ranked.filter((one) => merits[one] === firstOut) : []]
}

/** For each pair of options, the weight that ranks the first above the second.
 * @param {Ballots} ballots @param {number[]} options the numbers from 0 @param {boolean} ignoresUnranked */
export const pairsOfRanks = (ballots, options, ignoresUnranked) =>
  pairsOf(ballots, options, (a, b) => a > 0 && (b ? a < b : !ignoresUnranked))

/** `order` has groups of options that tie, the best first. `sure` win however ties are broken, and `tied` may win.
 * @param {number[][]} pairs @param {number[]} among the options that take part @param {number} seats */
export function schulze(pairs, among, seats) {
  const options = [...pairs.keys()],
    order = /** @type {number[][]} */ ([])
  const paths = options.map((a) => options.map((b) => (pairs[a][b] > pairs[b][a] ? pairs[a][b] : 0)))
  for (const via of among)
    for (const a of options)
      paths[a] = options.map((b) => Math.max(paths[a][b], Math.min(paths[a][via], paths[via][b])))
  for (let left = among; left.length; ) {
    const best = left.filter((a) => left.every((b) => paths[a][b] >= paths[b][a]))
    order.push(best)
    left = left.filter((one) => !best.includes(one))
  }
  const sure = order.flat().filter((a) => among.filter((b) => paths[a][b] <= paths[b][a]).length <= seats)
  const tied = among.filter((a) => !sure.includes(a) && among.filter((b) => paths[b][a] > paths[a][b]).length < seats)
  return { order, sure, tied }
}

/** The option with the highest, or lowest, total; and whether it took the lot. Earlier stages break a tie.
 * @param {(...totals: number[]) => number} extreme
 * @param {number[]} among in the order of the lot
 * @param {Stage[]} stages */
function extremeOf(extreme, among, stages) {
  const tied = stages.reduceRight(
    (left, { totals }) => left.filter((one) => totals[one] === extreme(...left.map((other) => totals[other]))),
    among,
  )
  return { source: tied[0], lot: tied.length > 1 }
}

/**
 * The quota in whole votes, and the stages of the count.
 * @param {Ballots} ballots
 * @param {number[]} options
 * @param {number} seats
 */
export function stv(ballots, options, seats, among = options) {
  /** @typedef {{ wanted: number[], value: number, papers: number }} Papers */
  const quota = Math.floor(sum(ballots.map((one) => one.weight)) / (seats + 1)) + 1,
    full = quota * VOTE
  const drawn = lotOrder(ballots, options),
    continuing = new Set(among),
    totals = options.map(() => 0)
  const parcels = options.map(() => /** @type {Papers[]} */ ([])),
    stages = /** @type {Stage[]} */ ([])
  seats = Math.min(seats, among.length)
  function transfer(/** @type {Papers[]} */ parcel) {
    for (const one of parcel) {
      const next = one.wanted.find((option) => continuing.has(option))
      if (next === undefined) continue
      totals[next] += one.value * one.papers
      parcels[next].push(one)
    }
  }
  transfer(
    ballots.map(({ row, weight }) => ({
      wanted: options.filter((one) => row[one]).sort((a, b) => row[a] - row[b]),
      value: VOTE,
      papers: weight,
    })),
  )
  for (let stage = /** @type {Omit<Stage, 'totals' | 'elected'>} */ ({ lot: false }); ; ) {
    const elected = [...continuing]
      .filter((one) => continuing.size === seats || totals[one] >= full)
      .sort((a, b) => totals[b] - totals[a])
    stages.push({ ...stage, totals: [...totals], elected })
    for (const one of elected) continuing.delete(one)
    seats -= elected.length
    if (!seats) return { quota, stages }
    const above = drawn.filter((one) => totals[one] > full)
    if (above.length) {
      const { source, lot } = extremeOf(Math.max, above, stages),
        total = BigInt(totals[source])
      totals[source] = full
      transfer(
        parcels[source].map((one) => ({ ...one, value: Number(((total - BigInt(full)) * BigInt(one.value)) / total) })),
      )
      stage = { surplusOf: source, lot }
    } else {
      const { source, lot } = extremeOf(Math.min, drawn.filter((one) => continuing.has(one)).reverse(), stages)
      continuing.delete(source)
      totals[source] = 0
      transfer(parcels[source])
      stage = { excluded: source, lot }
    }
  }
}

/** The two options that advance, the higher total first; and whether it took the lot.
 * @param {number[]} left
 * @param {number[]} scores
 * @param {number[][]} pairs
 * @param {number[]} tops
 * @param {number[]} drawn */
function finalistsOf(left, scores, pairs, tops, drawn) {
  let [through, tied] = bestOf(left, scores, 2)
  while (tied.length) {
    const losses = tied.map((one) => tied.filter((other) => pairs[other][one] > pairs[one][other]).length)
    const kept = tied.filter((_, at) => losses[at] < Math.max(...losses))
    if (!kept.length) break
    if (through.length + kept.length > 2) tied = kept
    else tied = through.push(...kept) < 2 ? tied.filter((one) => !kept.includes(one)) : []
  }
  const [more, still] = bestOf(tied, tops, 2 - through.length)
  return {
    finalists: [...through, ...more, ...drawn.filter((one) => still.includes(one))].slice(0, 2),
    lot: still.length > 0,
  }
}

/** Each option's total score, and a run-off for each seat.
 * @param {Ballots} ballots @param {number[]} options @param {number} seats @param {number} highest the top score */
export function star(ballots, options, seats, highest, among = options) {
  const pairs = pairsOf(ballots, options, (a, b) => a > b),
    drawn = lotOrder(ballots, options),
    left = [...among]
  const scores = options.map((one) => sum(ballots.map(({ row, weight }) => row[one] * weight)))
  const tops = options.map((one) => sum(ballots.map(({ row, weight }) => (row[one] === highest ? weight : 0))))
  const runoffs = Array.from({ length: Math.min(seats, among.length) }, () => {
    const { finalists, lot } = finalistsOf(left, scores, pairs, tops, drawn),
      [a, b = a] = finalists
    const lead = pairs[a][b] - pairs[b][a] || scores[a] - scores[b] || tops[a] - tops[b]
    const winner = (lead || drawn.indexOf(b) - drawn.indexOf(a)) > 0 ? a : b
    left.splice(left.indexOf(winner), 1)
    return {
      finalists,
      preferred: [pairs[a][b], pairs[b][a]].slice(0, finalists.length),
      winner,
      lot: lot || (!lead && a !== b),
    }
  })
  return { scores, runoffs }
}
