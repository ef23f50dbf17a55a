// The network's state in words: the problem, whether anything is lost, and the commands that help.

import { revival } from './advice.js'
import { byId, counted, h, moment, show } from './dom.js'

/** @typedef {import('./api.js').Validator} Validator */
/** @typedef {{ tone: 'good' | 'warn' | 'bad', title: string, text: string, away: Validator[] }} State */

const names = (/** @type {Validator[]} */ validators) => {
  const shown = validators.map((one) => one.name ?? one.address)
  return shown.length < 2 ? shown.join('') : `${shown.slice(0, -1).join(', ')} and ${shown[shown.length - 1]}`
}
const isOrAre = (/** @type {number} */ number) => (number === 1 ? 'is' : 'are')

/** The tone, the title, and what becomes of waiting records, for each cause of waiting although a quorum answers. */
const CAUSES = /** @type {const} */ ({
  undecided: ['bad', 'The network waits. The validators answer, but decide nothing.', 'counted as soon as they go on'],
  lagging: ['warn', 'This gateway lags behind the validators.', 'confirmed as soon as it has caught up'],
  undelivered: ['warn', 'The validators have not taken this gateway’s records yet.', 'sent until they have'],
  too_large: ['bad', 'The validators refuse this gateway’s requests as too large.', 'sent once the limit is raised'],
  history: ['bad', 'The validators may lack the newest blocks of this gateway.', 'not counted yet'],
})

/** Turn the response of /api/network into a readable description of the network's state.
 * @param {import('./api.js').Network} network @returns {State} */
function stateOf(network) {
  const deciding = network.validators.filter((one) => one.decides)
  const silent = deciding.filter((one) => one.status === 'unreachable')
  const away = deciding.filter((one) => one.status === 'unreachable' || one.why)
  const kept = network.waiting
    ? `${counted(network.waiting, 'record')} ${isOrAre(network.waiting)} kept here and`
    : 'What comes now is kept here and'
  if (network.level === 5) {
    return {
      tone: 'bad',
      away,
      title: 'No records are taken: this gateway cannot keep any.',
      text:
        'Nothing that was taken is lost. Its disks are full, fail or do not answer: ' +
        'make room on them or repair them, then start the gateway again.',
    }
  }
  if (network.history) {
    const what = network.history === 'forked' ? 'have another history than' : 'lack the newest blocks of'
    return {
      tone: 'bad',
      away: silent,
      title: `The validators ${what} this gateway.`,
      text: `Confirmed records may be missing. ${kept} not counted yet. Operators: see docs/guides/forks.md.`,
    }
  }
  if (network.level === 4) {
    return {
      tone: 'warn',
      away,
      title: 'The disk of this gateway’s journal fails.',
      text: 'Nothing is lost: records are kept on the other disk. See to the first one soon.',
    }
  }
  if (network.cause === 'no_quorum') {
    const present = deciding.filter((one) => one.status !== 'unreachable' && one.status !== 'unknown').length
    const here = `${present} of ${counted(network.deciding, 'validator')} ${isOrAre(present)} here`
    return {
      tone: 'bad',
      away: silent,
      title: `The network waits. ${here}, and ${network.quorum} ${isOrAre(network.quorum)} needed.`,
      text: `Nothing is lost. ${kept} counted as soon as there are enough again.`,
    }
  }
  if (network.cause) {
    const [tone, title, when] = CAUSES[network.cause]
    return { tone, away, title, text: `${network.cause === 'history' ? '' : 'Nothing is lost. '}${kept} ${when}.` }
  }
  if (away.length) {
    const spare = network.deciding - away.length - network.quorum
    return {
      tone: 'warn',
      away,
      title: `${away.length === 1 ? 'One validator is' : `${away.length} validators are`} away: ${names(away)}.`,
      text:
        'Nothing is lost. ' +
        (spare > 0
          ? `${counted(spare, 'more validator')} may stop before the network waits.`
          : 'If one more stops, the network waits.'),
    }
  }
  return {
    tone: 'good',
    away,
    title: network.deciding === 1 ? 'The only validator takes part.' : `All ${network.deciding} validators take part.`,
    text: network.delays.length
      ? 'A link or a disk is slow, so records may take longer.'
      : 'Records are final within a second.',
  }
}

/** Show the network's state in the element #state. If `commands` is set, also show the recovery commands.
 * @param {import('./api.js').Network} network */
export function showState(network, commands = false) {
  const { tone, title, text, away } = stateOf(network)
  const lines = away.map((one) =>
    h(
      'li',
      {},
      one.why
        ? `${one.name} answers. It ${one.why}.`
        : h(
            'span',
            {},
            `${one.name} `,
            one.silent_since ? ['has not answered since ', moment(one.silent_since)] : 'does not answer',
            '. ',
          ),
      !one.why && revival(network, one.name),
    ),
  )
  const notice = h(
    'div',
    {},
    h('strong', {}, title),
    h('p', {}, text),
    commands && lines.length ? h('ul', { class: 'list' }, lines) : null,
  )
  if (byId('state').textContent === notice.textContent) return // screen readers would repeat an unchanged notice
  show('state', ...notice.childNodes).className = `notice ${tone}`
}

/** Withdraw the verdict, since the gateway sends no news. */
export function showUnreachable() {
  show(
    'state',
    h('strong', {}, 'The network’s state is not known.'),
    h('p', {}, 'What the gateway has confirmed is safe with the validators.'),
  ).className = 'notice'
}
