// The page that lists all elections, newest first, each with its state and turnout.

import { ask } from '../lib/api.js'
import { byId, h, show } from '../lib/dom.js'
import { deliveryTag, stateTag, turnoutOf } from '../lib/turnout.js'

const SHOWN_AT_ONCE = 20
let left = -1 // how many of the oldest elections are not shown yet
/** @type {HTMLElement[]} */
const rows = []

/** @param {any} election */
function row(election) {
  const turnout = h('span', { class: 'soft' }, '…')
  ask(`/api/votes/results?election_id=${election.election_id}`).then(
    (results) => {
      turnout.textContent = turnoutOf(election, results)
      turnout.after(deliveryTag(results))
    },
    () => {
      turnout.textContent = ''
    },
  )
  return h(
    'li',
    {},
    h('a', { href: `/elections/${election.election_id}`, dir: 'auto' }, election.title),
    h('span', { class: 'row' }, turnout, stateTag(election)),
  )
}

async function more() {
  if (left < 0) left = (await ask('/api/elections?limit=1')).total
  const first = Math.max(left - SHOWN_AT_ONCE, 0)
  if (left) {
    const { elections } = await ask(`/api/elections?limit=${left - first}&cursor=${first}`)
    rows.push(...elections.reverse().map(row))
  }
  left = first
  show('elections', rows.length ? rows : h('li', { class: 'soft' }, 'There is none yet.'))
  byId('older').hidden = !left
}

const load = () =>
  more().catch((error) => {
    show('elections', rows, h('li', { class: 'bad' }, error.message))
  })
byId('older').addEventListener('click', load)
load()
