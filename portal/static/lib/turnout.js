// An election's state and turnout in words.

import { count, counted, h } from './dom.js'

/** @type {Record<string, [string, string]>} */
const STATES = {
  scheduled: ['not open yet', ''],
  open: ['open', 'good'],
  delivering: ['closed, last ballots arrive', 'warn'],
  closed: ['closed', ''],
  cancelled: ['cancelled', 'bad'],
}

/** @param {{ state: string, takes_ballots?: boolean | null }} election */
export function stateTag({ state, takes_ballots: isReady }) {
  const [words, tone] = state === 'open' && isReady === false ? STATES.scheduled : (STATES[state] ?? [state, ''])
  return h('span', { class: `tag ${tone}` }, words)
}

/** A warning if delivery has timed out; else nothing. @param {{ delivery: string | null }} results */
export const deliveryTag = ({ delivery }) =>
  delivery === 'timed-out' ? h('span', { class: 'tag warn' }, 'votes may be missing') : ''

/**
 * "12 of 50 voters", or "12 ballots".
 * @param {{ roll?: { voters: number } | null }} election
 * @param {{ total: number }} results
 */
export const turnoutOf = ({ roll }, { total }) =>
  roll ? `${count(total)} of ${counted(roll.voters, 'voter')}` : counted(total, 'ballot')

/**
 * Whether nothing but a recovery can change an election's result any more. A secret election with too few ballots is
 * never counted, and has a `reason`. A busy gateway may give an election that is some seconds older than its results.
 * @param {{ state: string }} election
 * @param {import('./api.js').Got<'/api/votes/results'>} results
 */
export function isSettled(election, { state, preliminary, stale, verified, disputed, reason }) {
  if (election.state !== state) return false
  return state === 'cancelled' || (!preliminary && !stale && Boolean(verified || disputed || reason))
}
