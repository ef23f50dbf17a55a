// The front page: the network's state, what to do first, the elections, and the latest records.

import { apiKey, ask } from '../lib/api.js'
import { byId, copyable, h, link, moment, onPress, say, show } from '../lib/dom.js'
import { follow, throttle } from '../lib/live.js'
import { showUnreachable, showState } from '../lib/state.js'

const ELECTIONS_SHOWN = 6
const LINES_SHOWN = 6
const PAGES_MAX = 8 // more blocks than a ceremony of seven trustees can fill

async function elections() {
  const { total } = await ask('/api/elections?limit=1')
  const page = await ask(`/api/elections?limit=${ELECTIONS_SHOWN}&cursor=${Math.max(total - ELECTIONS_SHOWN, 0)}`)
  const rows = page.elections
    .reverse()
    .map((one) =>
      h(
        'li',
        {},
        link(`/elections/${one.election_id}`, one.title),
        h('span', { class: `tag ${one.state === 'open' ? 'good' : ''}` }, one.state),
      ),
    )
  if (!rows.length) rows.push(h('li', { class: 'soft' }, 'There is none yet.'))
  // Drawing the same list again after each block would take the keyboard's focus away.
  const drawn = byId('elections').children
  if (rows.length !== drawn.length || rows.some((row, at) => !row.isEqualNode(drawn[at]))) show('elections', rows)
}

/** The newest blocks that hold more than steps of the trustees' key ceremony. */
async function blocksWithRecords() {
  const found = []
  let before = ''
  for (let pages = 0; pages < PAGES_MAX && found.length < LINES_SHOWN; pages++) {
    const page = await ask(`/api/blocks?empty=skip&limit=${LINES_SHOWN}${before}`)
    found.push(...page.blocks.filter((one) => !one.only_ceremony))
    if (page.next_before === null) break
    before = `&before=${page.next_before}`
  }
  return found.slice(0, LINES_SHOWN)
}

async function latest() {
  const rows = (await blocksWithRecords()).map((one) =>
    h(
      'li',
      {},
      link(`/blocks/${one.height}`, one.says.length > 1 ? `${one.says[0]}, and more` : one.says[0]),
      h('span', { class: 'soft' }, moment(one.time)),
    ),
  )
  show('latest', rows.length ? rows : h('li', { class: 'soft' }, 'There is none yet.'))
}

/** A shell command that casts a ballot in the demonstration election, as a new voter each time. */
function voteCommand() {
  const key = apiKey() ? ' -H "authorization: Bearer $API_KEY"' : ''
  const fresh = "'$(date +%s%N)$RANDOM'"
  const random = "'$(od -An -N8 -tx8 /dev/urandom | xargs)'"
  const ballot = `'{"voter_id": "voter-${fresh}", "transaction_id": "${random}", "election_id": 1, "choice": 0}'`
  return `curl -s ${location.origin}/api/votes/submit${key} -H 'content-type: application/json' -d ${ballot}`
}

/** @param {NonNullable<import('../lib/api.js').Network['developers']>} developers */
function showCommands({ rpc_url: rpcUrl, kill_command: kill }) {
  const pair = (/** @type {string} */ label, /** @type {string} */ text) => [
    h('dt', {}, label),
    h('dd', {}, copyable(text)),
  ]
  show('commands', pair('JSON-RPC', rpcUrl), pair('Cast a vote', voteCommand()), kill && pair('Kill a validator', kill))
  byId('developers').hidden = false
}

async function tryVoting() {
  say('trying', 'Putting you on the list of voters …')
  try {
    const { demoLink } = await import('../lib/demo.js')
    location.assign(
      await demoLink((error) =>
        say('trying', `${error?.message ?? 'The network has not confirmed this yet.'} This page goes on trying.`),
      ),
    )
    say('trying', 'Each time, you vote with a new code.')
  } catch (error) {
    say('trying', `That did not work. ${/** @type {Error} */ (error).message}`)
  }
}

/** @param {string} id @param {() => Promise<void>} load */
const fill = (id, load) =>
  load().catch((error) => {
    show(id, h('li', { class: 'bad' }, error.message))
  })
const newRecords = throttle(() => fill('latest', latest))
const newStates = throttle(() => fill('elections', elections))

onPress('try', tryVoting)
ask('/api/network').then(
  ({ demo, developers }) => {
    byId('demo').hidden = !demo
    if (developers) showCommands(developers)
  },
  () => {},
) // #state says if the gateway is away
newRecords()
newStates()
follow({
  network(state, isPolled) {
    showState(state)
    if (!isPolled) return
    newRecords()
    newStates()
  },
  away: showUnreachable,
  blocks(news) {
    if (news.some((one) => !one.empty) || news.length > 1) newRecords()
    newStates() // an election that opens or ends by time causes only an empty block
  },
})
