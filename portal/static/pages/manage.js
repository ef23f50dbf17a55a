// The organiser's page of one election: move its end, close or cancel it, replace slips, add voters, and see who has
// not voted.

import { Refusal, ask, useApiKey } from '../lib/api.js'
import { textOf } from '../lib/bytes.js'
import { writeCsv } from '../lib/csv.js'
import {
  button,
  byId,
  count,
  counted,
  fact,
  fullDate,
  h,
  localTime,
  save,
  say,
  secondsIn,
  show,
  tell,
} from '../lib/dom.js'
import { ownLink } from '../lib/links.js'
import { follow, throttle } from '../lib/live.js'
import { isShuffled, paperOf, pathOf } from '../lib/paper.js'
import { westernTextOf } from '../lib/products.js'
import { ballotReader } from '../lib/recount.js'
import {
  TABLE_KEPT,
  TABLE_NOT_KEPT,
  canKeepTable,
  differences,
  entriesOf,
  forgetTable,
  isTableUnsaved,
  keepTable,
  keptTable,
  readTable,
  slipName,
  tableCsv,
  weightsOf,
} from '../lib/roll.js'
import { handOut, listSlips, makeSlips, sent } from '../lib/slips.js'
import { UNEQUAL_WEIGHTS, areUnequal } from '../lib/texts.js'
import { deliveryTag, isSettled, stateTag, turnoutOf } from '../lib/turnout.js'
import { addressColumns, addressesIn, addressesOf, nameKey, withColumns } from '../lib/voterlist.js'

/** @import { Entry, Row } from '../lib/roll.js' */

const ROWS_SHOWN = 100
const DAY_S = 24 * 3600
const id = decodeURIComponent(ownLink().id),
  path = pathOf(id),
  readBallots = ballotReader(id)
const box = (/** @type {string} */ name) => /** @type {HTMLInputElement} */ (byId(name))
/** @type {import('../lib/paper.js').Paper} */
let paper
/** @type {Row[] | null} */
let table = null
/** @type {Entry[]} */
let entries = []
/** @type {import('../lib/slips.js').Slip[]} */
let slips = [] // made on this page
/** @type {Set<string> | null} who has voted; null until the organiser has asked for that, and it has been read */
let voted = null
let wantsVoted = false,
  notVoted = 0,
  total = 0,
  end = 0,
  isFinal = false,
  mayChange = false,
  drawn = '',
  isAway = false,
  isChanging = false,
  loading = Promise.resolve()

/**
 * Ask before a change, and make it. If the gateway refuses it, say why, and ask for an API key if that would help.
 * @param {string} question
 * @param {string} consequence
 * @param {string} label
 * @param {() => Promise<unknown>} change
 * @param {[string, HTMLElement][]} [fields]
 */
function confirmed(question, consequence, label, change, fields = []) {
  const dialog = /** @type {HTMLDialogElement} */ (byId('dialog')),
    errorLine = h('p', { class: 'bad', role: 'alert', hidden: true })
  const key = h('input', { type: 'password', autocomplete: 'off' }),
    keyed = h('label', { class: 'field', hidden: true }, h('span', {}, 'API key'), key)
  async function onsubmit(/** @type {Event} */ event) {
    event.preventDefault()
    if (key.value) useApiKey(key.value)
    dialog.close()
    tell('', 'One moment …')
    byId('notice').scrollIntoView()
    isChanging = true
    try {
      await change()
    } catch (error) {
      if (!(error instanceof Refusal)) throw error
      byId('notice').hidden = true
      errorLine.hidden = false
      keyed.hidden = !error.needsKey
      errorLine.textContent =
        error.code === 'no-api-key'
          ? 'Enter the API key that the operator of this gateway gave you.'
          : `That did not work. ${error.message}`
      dialog.showModal()
    }
    isChanging = false
    await load()
  }
  show(
    'dialog',
    h(
      'form',
      { onsubmit },
      h('h2', { id: 'asked' }, question),
      h('p', {}, consequence),
      fields.map(([name, input]) => h('label', { class: 'field' }, h('span', {}, name), input)),
      errorLine,
      keyed,
      h(
        'p',
        { class: 'row' },
        button('Back', () => dialog.close()),
        h('button', {}, label),
      ),
    ),
  )
  dialog.showModal()
}

/** Change the election, and say so. @param {string} what @param {object} body @param {string} done */
const call = (what, body, done) => sent(`${path}/${what}`, body).then(() => tell('good', done))

/** @param {Row[]} rows */
function setTable(rows) {
  table = rows
  keepTable(paper.uuid, rows)
}

/**
 * Void a slip, make a new one, or both in one step. The table is written first, so that it never lacks a voter of the
 * roll.
 * @param {Row | null} lost
 * @param {import('../lib/voterlist.js').Voter | null} voter
 */
async function changeRoll(lost, voter) {
  if (voter && paper.election.own_url === null) {
    const advice = 'This gateway cannot take this election’s votes. Make slips at the own address of one that can.'
    throw new Refusal(advice, 409, 'other-gateway', {})
  }
  const before = keptTable(paper.uuid) ?? table ?? [],
    number = before.reduce((most, row) => Math.max(most, row.number), 0) + 1
  const made = await makeSlips(paper.uuid, voter ? [voter] : [], number)
  const after = [
    ...before.map((row) => (row.credential === lost?.credential ? { ...row, revoked: true } : row)),
    ...made.map((slip) => slip.row),
  ]
  const listed = lost && weightsOf(await entriesOf(id)).get(lost.credential) ? [lost] : []
  setTable(after)
  try {
    if (made.length || listed.length) await listSlips(id, made, listed)
  } catch (error) {
    setTable(before)
    throw error
  }
  slips = [...slips.filter(({ row }) => row.credential !== lost?.credential), ...made]
  byId('done').hidden = byId('slips').hidden = true
  if (slips.length)
    await handOut(`Ready to print: ${slips.map(({ row }) => slipName(row)).join(', ')}`, paper, slips, after)
  if (!voter) tell('good', 'The slip is void.')
}

/** One line of the table. @param {Row} row @param {boolean} isListed */
function line(row, isListed) {
  const name = row.number ? slipName(row) : `the voter ${row.credential.slice(0, 12)}…`,
    hasVoted = voted?.has(row.credential)
  const act = (/** @type {string} */ verb, /** @type {string} */ consequence, /** @type {Row | null} */ voter) =>
    button(
      `${verb} …`,
      () => confirmed(`${verb} ${name}?`, consequence, `Yes, ${verb.toLowerCase()} it`, () => changeRoll(row, voter)),
      { class: 'quiet', 'aria-label': `${verb} ${name}` },
    )
  return h(
    'li',
    {},
    h(
      'span',
      {},
      row.number ? h('b', {}, `${row.number} `) : '',
      h('bdi', {}, row.name),
      row.weight > 1 && ` · ${counted(row.weight, 'vote')}`,
    ),
    h(
      'span',
      { class: 'row' },
      !isListed && h('span', { class: 'tag bad' }, 'void'),
      isListed && voted && h('span', { class: hasVoted ? 'tag good' : 'tag' }, hasVoted ? 'voted' : 'not voted'),
      mayChange &&
        !hasVoted &&
        (isListed || !row.revoked) && [
          row.number > 0 && act('Replace', 'Its code stops working, and you get a new slip for the same voter.', row),
          act('Void', 'Its code stops working, for good. The voter no longer counts for the quorum.', null),
        ],
    ),
  )
}

/** The slips that can still vote; none until it is known who has voted. */
function missing() {
  const weights = weightsOf(entries)
  return (table ?? []).filter((row) => weights.get(row.credential) && voted && !voted.has(row.credential))
}

function showTable() {
  const wanted = box('find').value.trim().toLowerCase(),
    state = JSON.stringify([table, entries, voted && [...voted], notVoted, mayChange, wanted, box('only').checked])
  if (isChanging) return // table and roll differ until the change is final
  if (state === drawn) return // drawing again would take the keyboard's focus away
  drawn = state
  byId('roll').hidden = false
  byId('own').hidden = !table
  byId('add').hidden = byId('freeze').hidden = !mayChange
  if (!table)
    return void show(
      'compared',
      h(
        'p',
        {},
        'This browser does not have your table. Load it to replace a slip, add a voter, or see who has not voted.',
      ),
    )
  const found = differences(table, entries),
    weights = weightsOf(entries),
    own = new Set(table.map((row) => row.credential))
  show(
    'compared',
    mayChange &&
      (table.length ? isTableUnsaved(paper.uuid) : !canKeepTable([])) &&
      h('p', { class: 'notice warn' }, h('span', {}, TABLE_NOT_KEPT)),
    found.length
      ? h(
          'div',
          { class: 'notice bad' },
          h('strong', {}, 'The roll differs from your table.'),
          h(
            'ul',
            {},
            found.slice(0, ROWS_SHOWN).map((one) => h('li', {}, one)),
          ),
        )
      : h('p', {}, `✓ The roll agrees with your table. Not voted: ${count(notVoted)}.`),
    mayChange && areUnequal(weights) && h('p', { class: 'notice warn' }, h('span', {}, UNEQUAL_WEIGHTS)),
  )
  const unlisted = [...weights]
    .filter(([credential, weight]) => weight && !own.has(credential))
    .map(([credential, weight]) => ({
      number: 0,
      name: `Not in your table: ${credential}`,
      weight,
      credential,
      revoked: false,
    }))
  const rows = (box('only').checked ? missing() : [...unlisted, ...table]).filter(
    (row) => String(row.number) === wanted || row.name.toLowerCase().includes(wanted),
  )
  show(
    'rows',
    rows.slice(0, ROWS_SHOWN).map((row) => line(row, Boolean(weights.get(row.credential)))),
    rows.length > ROWS_SHOWN &&
      h('li', { class: 'soft' }, `${count(rows.length - ROWS_SHOWN)} more: find them by name or number.`),
  )
}

async function readVoted() {
  const ballots = await readBallots((done, all) =>
    say('progress', done < all ? `Reading who has voted: ${count(done)} of ${counted(all, 'ballot')} …` : ''),
  )
  voted = new Set(ballots.map((ballot) => ballot.voter))
  say('progress', '')
  showTable()
}

async function read() {
  try {
    const [election, results] = await Promise.all([
      ask(path),
      ask(`/api/votes/results?election_id=${encodeURIComponent(id)}`),
    ])
    paper ??= await paperOf(id)
    const isVoting = election.state === 'open' || election.state === 'scheduled'
    end = election.closes_at ?? 0
    total = results.total
    say('title', election.title)
    const tags = h('span', {}, stateTag(election), ' ', deliveryTag(results))
    show('facts', fact('State', tags), fact('Have voted', turnoutOf(election, results)))
    say('end', end ? `Voting ${isVoting ? 'ends' : 'ended'}: ${fullDate(end)}` : '')
    byId('extend').hidden = !isVoting || !end
    byId('close').hidden = election.state !== 'open'
    byId('cancel').hidden = !isVoting && !(election.state === 'delivering' && election.kinds === 'secret')
    byId('kept').hidden = !keptTable(paper.uuid)
    byId('kept').className = isVoting ? 'soft small' : 'notice warn'
    say('keeps', isVoting ? TABLE_KEPT : `Voting has ended. ${TABLE_KEPT}`)
    if (paper.definition.credentials === 'codes') {
      mayChange = isVoting && !election.roll?.frozen
      notVoted = (results.roll?.voters ?? 0) - results.total
      entries = keptTable(paper.uuid) ? await entriesOf(id) : []
      table = keptTable(paper.uuid) ?? (election.roll_entries === 0 ? [] : null)
      showTable()
      if (wantsVoted) await readVoted()
    }
    isFinal = isSettled(election, results)
    if (isAway) byId('notice').hidden = true
    isAway = false
  } catch (error) {
    isAway = true
    tell('warn', /** @type {Error} */ (error).message)
    if (error instanceof Refusal && error.isPassing) again()
  }
}

const load = () => (loading = loading.then(read))

/** Read who has voted, and keep that up to date from now on. It takes all ballots, so the organiser has to ask. */
async function askWhoVoted() {
  wantsVoted = true
  byId('who').hidden = true
  if (!voted) say('progress', 'Reading who has voted …')
  await load()
}

byId('result').setAttribute('href', `/elections/${encodeURIComponent(id)}`)
byId('extend').onclick = () => {
  const time = h('input', {
    type: 'datetime-local',
    required: true,
    min: localTime(1000 * (end + 60)),
    value: localTime(1000 * (end + DAY_S)),
  })
  confirmed(
    'Move the end?',
    'It can only move later, and the result sheet shows that it did. The slips still name the old end: ' +
      'tell your voters.',
    'Yes, move it',
    () => call('extend', { closes_at: secondsIn(time) }, 'The end has moved.'),
    [['New end', time]],
  )
}
byId('close').onclick = () => {
  const least = paper.definition.ballots_min // only a secret election has a minimum
  const warning =
    total < least
      ? `This secret election has ${counted(total, 'ballot')}, but needs at least ${count(least)}. ` +
        'Unless enough ballots are still on their way, there will be no result. '
      : ''
  confirmed(
    'End voting now?',
    `${warning}Nobody can vote afterwards. This cannot be undone.`,
    'Yes, end it for everybody',
    () => call('close', {}, 'Voting is over.'),
  )
}
byId('cancel').onclick = () =>
  confirmed(
    'Cancel the election?',
    'No ballot counts, and there is no result. This cannot be undone.',
    'Yes, cancel it',
    () => call('cancel', {}, 'The election is cancelled.'),
  )
byId('freeze').onclick = () =>
  confirmed(
    'Close the roll?',
    'Nobody can add a voter or replace a lost slip afterwards, not even you. Voting goes on.',
    'Yes, close it',
    () => call('roll', { freeze: true }, 'The roll is closed.'),
  )
byId('add').onclick = () => {
  const name = h('input', { dir: 'auto', autocomplete: 'off' }),
    weight = h('input', {
      inputmode: 'numeric',
      pattern: '[1-9][0-9]*',
      title: 'Plain digits, like 1500',
      value: 1,
      required: true,
    })
  const isOneEach = isShuffled(paper.definition),
    email = h('input', { type: 'email', autocomplete: 'off' })
  /** @type {[string, HTMLInputElement][]} */
  const boxes = [['Name', name]]
  if (!isOneEach) boxes.push(['Votes', weight])
  const [column, rival] = addressColumns(table ?? [])
  const isMailed = column && column !== 'name' && !rival
  if (isMailed) boxes.push([column === 'email' ? 'Email' : `Email (column “${column}”)`, email])
  name.oninput = () => {
    const twin = table?.find((row) => row.name && !row.revoked && nameKey(row.name) === nameKey(name.value))
    name.setCustomValidity(twin ? `There is ${slipName(twin)} already. Give two people different names.` : '')
  }
  const shared = h('p', { class: 'warn', role: 'status' })
  email.oninput = () => {
    const [address] = addressesIn([email.value]),
      holder = table?.find((row) => !row.revoked && addressesOf(row).includes(address))
    shared.textContent = holder ? `This is the address of ${slipName(holder)}, too. Its reader can vote for both.` : ''
    email.parentElement?.after(shared)
  }
  confirmed(
    'Add a voter?',
    `You get a new slip.${isOneEach ? '' : ` ${UNEQUAL_WEIGHTS}`}`,
    'Yes, make the slip',
    () =>
      changeRoll(null, {
        name: name.value.trim(),
        weight: Number(weight.value),
        more: email.value ? { [column]: email.value } : {},
      }),
    boxes,
  )
}
byId('forget').onclick = () =>
  confirmed(
    'Delete the table from this browser?',
    'Without a saved copy, you cannot replace a lost slip, or see who has not voted. ' +
      'The ballots and the result stay. Delete the files that you have saved yourself.',
    'Yes, delete it',
    async () => {
      forgetTable(paper.uuid)
      location.reload() // so that no name stays in the page
    },
  )
byId('save').onclick = () => save(`table-${id}.csv`, tableCsv(table ?? []))
byId('missing').onclick = async () => {
  await askWhoVoted()
  if (isAway) return byId('notice').scrollIntoView()
  save(`not-voted-${id}.csv`, writeCsv(withColumns(['number', 'name'], missing(), (row) => [row.number, row.name])))
}
byId('who').onclick = byId('only').onchange = askWhoVoted
for (const name of ['find', 'only']) byId(name).oninput = showTable
byId('file').onchange = async () => {
  const [file] = box('file').files ?? []
  if (!file) return
  try {
    const bytes = new Uint8Array(await file.arrayBuffer())
    const rows = readTable(textOf(bytes) ?? westernTextOf(bytes)),
      weights = weightsOf(await entriesOf(id))
    if (!rows.some((row) => weights.has(row.credential)))
      throw new Error('None of its slips is on this roll: it belongs to another election.')
    const own = new Set(rows.map((row) => row.credential))
    if (table?.some((row) => !own.has(row.credential)))
      throw new Error('It is older than the table in this browser, which has further slips.')
    setTable(rows)
    await load()
  } catch (error) {
    tell('bad', 'This table was not loaded.', /** @type {Error} */ (error).message)
    byId('notice').scrollIntoView()
  }
}

const again = throttle(load)
again()
follow({ network: again, isSettled: () => isFinal && !isAway })
