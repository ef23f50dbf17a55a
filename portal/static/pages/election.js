// The public page of one election: its turnout, its result as a sheet for the minutes, and a recount that anybody can
// run.

import { Refusal, ask } from '../lib/api.js'
import { writeCsv } from '../lib/csv.js'
import {
  button,
  byId,
  copyable,
  count,
  counted,
  fullDate,
  h,
  link,
  pairs,
  prose,
  save,
  say,
  show,
  tell,
} from '../lib/dom.js'
import { ownLink } from '../lib/links.js'
import { follow, throttle } from '../lib/live.js'
import { awaitsKey, isShuffled, paperOf, pathOf } from '../lib/paper.js'
import { decidedBy, warningOf } from '../lib/questions.js'
import { BALLOTS_CLOSED, ballotReader, essence, sumsOf } from '../lib/recount.js'
import { percentage, resultOf } from '../lib/result.js'
import { TABLE_KEPT, differences, entriesOf, keptTable, weightsOf } from '../lib/roll.js'
import { networkMark } from '../lib/slips.js'
import { isSettled, stateTag, turnoutOf } from '../lib/turnout.js'
import { ABSTENTIONS, bars, workingOf } from '../lib/working.js'

/** @import { Paper, Question } from '../lib/paper.js' */
/** @typedef {import('../lib/api.js').Got<'/api/elections/1'>} Election */
/** @typedef {import('../lib/api.js').Got<'/api/votes/results'>} Results */
/** @typedef {Results['questions'][number]} QuestionResult */

const DIFFERENCES_SHOWN = 20
const ROLL_DIFFERS = 'THE ROLL DIFFERS FROM IT.'
// These facts are always in sight. The others are folded away, unless they are warnings.
const MAIN_FACTS = ['Turnout', 'On their way', 'Quorum']
// Nobody knows whether the silent gateway held any vote, so this must not say that votes were lost.
const TIMEOUT_WARNING = 'Delivery timed out: votes may be missing.'
const id = decodeURIComponent(ownLink().id),
  path = pathOf(id)
const askResults = () => ask(`/api/votes/results?election_id=${encodeURIComponent(id)}`)
const readBallots = ballotReader(id)
/** @type {Paper} */
let paper
/** @type {{ election: Election, results: Results } | undefined} the gateway's last responses */
let latest
// The details, for which the result does not wait: see `loadDetails`.
/** @type {{ hash: string, revoked_after_opening: number } | undefined} */
let rollSummary
/** @type {import('../lib/roll.js').Entry[] | undefined} */
let entries
/** @type {{ step: number }[] | undefined} */
let uploads
/** @type {(string | number)[][]} */
let csv = []
/** @type {string[]} */
let closedDownloads = [] // a link cannot send an API key
let mark = '',
  drawn = '',
  isAway = false

/** How many voters were struck off after the opening; undefined until that is known. The roll's sums tell, unless some
 * may have been struck off before. @param {Election} election */
function struckOff({ roll, roll_changes: changes, roll_entries: all, roll_hash: hash }) {
  const ever = (all - (roll?.voters ?? 0)) / 2 // each has two entries, and every other voter has one
  if (ever === 0 || changes === all) return ever
  return rollSummary?.hash === hash ? rollSummary?.revoked_after_opening : undefined
}

/** The changes to the roll, in words. An election that opens as it is created has its first slips among them, too.
 * @param {Election} election */
function changesInWords(election) {
  const changes = election.roll_changes,
    voided = struckOff(election)
  if (!changes) return 'None since voting began.'
  if (voided === undefined) return `${count(changes)} since voting began.`
  const what = `${counted(changes - voided, 'voter')} listed, ${voided ? count(voided) : 'none'} struck off`
  return changes < election.roll_entries
    ? `${count(changes)} since voting began: ${what}.`
    : `${what}. This includes the first list, since voting was already open when it was made.`
}

/** How the roll compares with the organiser's table, if this browser has it.
 * @param {Election} election @returns {[string, string][]} */
function comparison(election) {
  const table = keptTable(paper.uuid)
  if (!table) return []
  if (entries?.length !== election.roll_entries) return [['Organiser’s table', 'Not compared with the roll yet.']]
  const found = differences(table, entries),
    more = found.length > DIFFERENCES_SHOWN ? ` And ${count(found.length - DIFFERENCES_SHOWN)} more.` : ''
  return [
    [
      'Organiser’s table',
      found.length
        ? `${ROLL_DIFFERS} ${found.slice(0, DIFFERENCES_SHOWN).join(' ')}${more}`
        : 'The roll agrees with it.',
    ],
  ]
}

/** The planned and the real end, and what came after it. @param {Election} election @param {boolean} isOver */
function endingOf({ state, closes_at: end, closed_by_hand: byHand, delivered_after_end: late }, isOver) {
  const planned = paper.definition.closes_at,
    real = end && (byHand || state !== 'cancelled') ? fullDate(end) : ''
  return [
    ['End as first planned', !isOver && planned === (end ?? 0) ? '' : planned ? fullDate(planned) : 'None'],
    [isOver ? 'Voting ended' : 'Voting ends', byHand ? `${real}, closed by hand` : real],
    ['Delivered after the end', isOver && late !== null ? counted(late, 'ballot') : ''],
  ]
}

/** Why votes may be missing. The list of gateways can be empty or null, and the warning holds nevertheless.
 * @param {Results} results */
function timeoutInWords({ undelivered_gateways: gateways }) {
  const silent = gateways?.length ? ` No word from ${gateways.join(', ')}.` : ''
  return `The election closed before every gateway had confirmed that it had delivered its votes.${silent}`
}

/**
 * What the minutes say of the election as a whole.
 * @param {Election} election
 * @param {Results} results
 * @returns {[string, string][]}
 */
function factsOf(election, results) {
  const { definition, fingerprint, trustees } = paper,
    { roll, state, opens_at: begin } = election,
    isOver = state !== 'open' && state !== 'scheduled'
  const weighted =
    roll && roll.weight !== roll.voters
      ? `, with ${count(results.total_weight)} of ${counted(roll.weight, 'vote')}`
      : ''
  const kind = { secret: 'Secret', open: 'Open', sealed: 'Sealed' }[definition.kinds] ?? 'Open or sealed'
  const facts = [
    [state === 'scheduled' ? 'Voting begins' : 'Voting began', begin ? fullDate(begin) : ''],
    ...endingOf(election, isOver),
    ['Delivery', results.delivery === 'timed-out' ? timeoutInWords(results) : ''],
    [
      'Turnout',
      `${turnoutOf(election, results)}${weighted}` +
        (roll ? ` (${percentage(results.total_weight, roll.weight)} %)` : ''),
    ],
    ['On their way', results.pending ? counted(results.pending, 'ballot') : ''],
    [
      'Quorum',
      definition.quorum
        ? `${definition.quorum} of all votes: ${results.quorum_met ? 'met' : isOver ? 'NOT MET' : 'not met yet'}`
        : '',
    ],
    ['Ballots', `${kind}. Each voter’s ${definition.revote ? 'last' : 'first'} ballot counts.`],
    ['Trustees', trustees ? `${trustees.names.join(', ')}. Any ${trustees.needed} can decrypt together.` : ''],
    ['Changes to the roll', roll ? changesInWords(election) : ''],
    ...comparison(election),
    ['Election', `Number ${id} on the network ${mark}`],
    ['Fingerprint', awaitsKey(paper) ? '' : fingerprint],
  ]
  return /** @type {[string, string][]} */ (facts.filter(([, value]) => value))
}

/**
 * A final result in one sentence.
 * @param {Question} question
 * @param {QuestionResult} result
 * @param {boolean} lacksQuorum
 */
function outcomeOf({ type, seats, majority }, { winners, tied, passed, unfilled, note }, lacksQuorum) {
  if (unfilled === null && !lacksQuorum) return note ?? '' // sealed ballots could change the verdict
  if (majority)
    return passed
      ? 'The motion has passed.'
      : `The motion has not passed${lacksQuorum ? ': the quorum was not met' : ''}.`
  if (lacksQuorum)
    return [
      'The quorum was not met, so no seat is filled.',
      winners.length && `${type === 'choose' ? 'Most votes' : 'Ahead'}: ${winners.join(', ')}.`,
      tied.length && `Tied: ${tied.join(', ')}.`,
    ]
      .filter(Boolean)
      .join(' ')
  const tie = `Tie for ${counted(seats - winners.length, 'seat')}: ${tied.join(', ')}. The count does not decide it.`
  return [
    winners.length && `Elected: ${winners.join(', ')}.`,
    tied.length && tie,
    unfilled === seats && 'Nobody is elected.',
    unfilled && `${counted(unfilled, 'seat')} ${unfilled === 1 ? 'stays' : 'stay'} unfilled.`,
    note,
  ]
    .filter(Boolean)
    .join(' ')
}

/**
 * One question on the sheet, and its rows for the CSV file.
 * @param {Question} question
 * @param {number} at its place on the ballot
 * @param {QuestionResult} result
 * @param {boolean} isHidden
 * @param {import('../lib/working.js').Standing} standing
 * @param {string} caveat a warning that must stand beside the outcome, or ''
 */
function questionPart(question, at, result, isHidden, standing, caveat) {
  const { isFinal, lacksQuorum } = standing,
    warning = warningOf(question)
  const markOf = (/** @type {string} */ name) =>
    !isFinal ? '' : result.tied.includes(name) ? 'tie' : result.winners.includes(name) && !lacksQuorum ? 'elected' : ''
  const names = [...question.options.map((one) => one.name), ...(question.blank ? [ABSTENTIONS] : [])],
    isPlain = question.type !== 'choose' && !isHidden
  const { shown, rows } = isHidden
    ? { shown: [bars(names.map((name) => ({ name, votes: null })))], rows: [] }
    : workingOf(question, result, markOf, standing)
  const outcome = isFinal ? outcomeOf(question, result, lacksQuorum) : '',
    said = outcome && h('p', { class: 'outcome' }, outcome, caveat && h('span', { class: 'warn' }, ` ${caveat}`))
  const file = (/** @type {string} */ format) =>
    h(
      'a',
      { href: `${path}/ballots?question=${at}&format=${format}`, download: `ballots-${id}-${at + 1}.${format}` },
      format.toUpperCase(),
    )
  const files = [
    'The ballots, for any other program to count: ',
    file('csv'),
    ...(question.type === 'rank' ? [' or ', file('blt')] : []),
    standing.hasSealed && '. The sealed ballots are left out, and could change the outcome.',
  ]
  const untitled = isHidden ? 'Options' : 'Result' // instead of the page's title once more
  const element = h(
    'section',
    {},
    h('h2', { dir: 'auto' }, question.title === paper.definition.title ? untitled : question.title),
    said,
    warning && h('p', { class: 'notice warn small' }, h('span', {}, warning)),
    shown.flat(2),
    h('p', { class: 'soft small' }, decidedBy(question)),
    prose(question.description),
    isPlain && h('p', { class: 'small screen' }, closedDownloads.includes('ballots') ? BALLOTS_CLOSED : files),
  )
  const told = [outcome, caveat, warning].filter(Boolean).join(' ')
  return {
    element,
    rows: rows.map((row) => [question.title, row.name, row.votes ?? '', row.share ?? '', row.mark ?? '', told]),
  }
}

/** The reason why no counts are shown, in words. @param {Election} election @param {Results} results */
function whyCountsAreHidden(
  { kinds, state, trustees, trustees_needed: needed, trustees_done: done },
  { total, disputed },
) {
  const least = paper.definition.ballots_min
  if (disputed) return 'There is no result.'
  if (kinds !== 'secret' && kinds !== 'sealed') return 'This gateway has not read the ballots yet.'
  if (kinds === 'sealed') return 'The ballots are sealed: only the organiser’s own service can open and count them.'
  if (state === 'cancelled') return 'The election was cancelled. Its ballots are not counted.'
  if (state === 'open' || state === 'scheduled') {
    return awaitsKey(paper)
      ? 'Voting begins once the trustees have made their key. They do so in three rounds, ' +
          `and ${done} of ${trustees} ${done === 1 ? 'has' : 'have'} finished this one.`
      : 'The ballots are secret: they are counted only after the end.'
  }
  if (state === 'closed' && total < least)
    return (
      `There is no result: it needs at least ${counted(least, 'ballot')}, ` +
      'since fewer would show how their voters chose.'
    )
  if (isShuffled(paper.definition))
    return (
      'Voting is over. The trustees shuffle the ballots, so that nobody can tell whose they are, ' +
      'and then open them.'
    )
  return (
    'Voting is over. The trustees are opening the sum of the ballots: ' +
    `${done} of ${trustees} ${done === 1 ? 'has' : 'have'} finished, and ${counted(needed ?? 0, 'is', 'are')} needed.`
  )
}

/** The steps of a shuffled count, and how far each is. Posted work may be false: only the last step checks it.
 * @param {Election} election @param {{ step: number }[]} uploads @returns {[string, boolean][]} */
function stepsOf({ trustees_needed: threshold, counted: isAttested }, uploads) {
  const needed = threshold ?? 0,
    posted = (/** @type {number} */ step) => uploads.filter((one) => one.step === step).length
  /** @type {(at: number) => [string, boolean]} */
  const shuffle = (at) => [
    `Shuffle ${at + 1} of ${needed}: ${posted(at + 1) ? 'posted' : 'waiting'}`,
    posted(at + 1) > 0,
  ]
  return [
    ...Array.from({ length: needed }, (_, at) => shuffle(at)),
    [`Decryptions: ${posted(needed + 1)} posted, ${needed} needed`, posted(needed + 1) >= needed],
    [`The trustees agree on a result: ${isAttested ? 'yes' : 'not yet'}`, Boolean(isAttested)],
    [`This gateway checks all their proofs: ${isAttested ? 'under way' : 'waiting'}`, false],
  ]
}

/** What the counts on the sheet are worth. @param {Election} election @param {Results} results */
function standingOf({ kinds, state }, { total, stale, verified }) {
  if (kinds === 'secret') {
    const opened = isShuffled(paper.definition)
      ? `shuffled ${counted(total, 'ballot')}, and then opened their rankings and scores`
      : `opened the sum of ${counted(total, 'ballot')}`
    return verified
      ? `Final result. The trustees have ${opened}. This gateway has verified their proofs.`
      : `Not verified yet. The trustees have ${opened}, but this gateway has not checked their proofs.`
  }
  if (state === 'cancelled') return 'The election was cancelled: these ballots do not count.'
  if (state === 'closed') return 'Final result.'
  return (
    `Result so far${stale ? ', from before this gateway lost the network' : ''}. ` +
    'Choices in this election are public, and anybody can read them on the chain.'
  )
}

/** The election's state and turnout.
 * @param {Election} election
 * @param {string} about what the counts are worth, or why there are none
 * @param {[string, boolean][]} steps see `stepsOf`
 * @param {[string, string][]} facts see `factsOf` */
const statusPart = (election, about, steps, facts) =>
  h(
    'section',
    {},
    h('p', {}, stateTag(election), ' ', about),
    steps.length > 0 &&
      h(
        'ol',
        { class: 'steps' },
        steps.map(([words, isDone]) => h('li', { class: !isDone && 'open' }, words)),
      ),
    facts
      .filter(([name]) => MAIN_FACTS.includes(name))
      .map(([name, value]) => h('div', {}, h('span', { class: 'soft' }, `${name}: `), value)),
  )

/** Fill the part of the sheet that is folded away. @param {[string, string][]} facts */
function showDetails(facts) {
  const shown = pairs(facts.map(([name, value]) => [name, name === 'Fingerprint' ? h('code', {}, value) : value]))
  show('facts', prose(paper.definition.description), shown)
  byId('details').hidden = false
}

/** Whether the trustees are shuffling and opening the ballots. @param {Election} election @param {Results} results */
const isShuffling = ({ state }, { preliminary }) => isShuffled(paper.definition) && state === 'closed' && preliminary

function showSheet() {
  if (!latest) return
  const { election, results } = latest
  const steps = uploads && isShuffling(election, results) ? stepsOf(election, uploads) : []
  const isHidden =
    election.kinds === 'sealed' ||
    Boolean(results.disputed) ||
    results.questions.some((one) => one.blank_count === null)
  // the counts may be older than the state
  const state = election.state === 'closed' && results.preliminary && !isHidden ? 'delivering' : election.state
  const about = isHidden ? whyCountsAreHidden(election, results) : standingOf({ ...election, state }, results),
    facts = factsOf(election, results)
  const now = JSON.stringify([about, facts, state, results.questions, steps])
  if (now === drawn) return
  drawn = now
  const standing = {
    isFinal: !isHidden && state === 'closed' && (election.kinds !== 'secret' || results.verified),
    lacksQuorum: results.quorum_met === false,
    weight: results.total_weight,
    hasSealed: election.kinds !== 'secret' && results.sealed_count > 0,
  }
  const caveat = results.delivery === 'timed-out' ? TIMEOUT_WARNING : ''
  const parts = paper.definition.questions.map((question, at) =>
    questionPart(question, at, results.questions[at], isHidden, standing, caveat),
  )
  const status = statusPart(election, about, steps, facts)
  const rollWarning = facts.find(([, value]) => value.startsWith(ROLL_DIFFERS))
  show(
    'answer',
    caveat && h('div', { class: 'notice warn', role: 'alert' }, h('strong', {}, caveat)),
    rollWarning && h('p', { class: 'notice bad' }, h('span', {}, rollWarning.join(': '))),
    results.disputed &&
      h(
        'div',
        { class: 'notice bad', role: 'alert' },
        h('strong', {}, 'The count is disputed.'),
        h(
          'p',
          {},
          'The trustees’ count has failed this gateway’s own check. ' +
            'Use no result of this election until its record has been checked: see below.',
        ),
        results.reason && h('p', { class: 'small' }, results.reason),
      ),
    !standing.isFinal && status, // counts that are not final need this explanation first
    parts.map((part) => part.element),
    standing.isFinal && status,
    !['scheduled', 'open'].includes(election.state) && keptTable(paper.uuid) && tableReminder(),
  )
  showDetails(facts.filter((fact) => fact !== rollWarning && !MAIN_FACTS.includes(fact[0])))
  csv = [
    ['question', 'option', 'votes', 'percent', 'mark', 'outcome'],
    ...parts.flatMap((part) => part.rows),
    [],
    ...[['Title', election.title], ['State', results.disputed ? `The count is disputed. ${about}` : about], ...facts],
    ...(caveat ? [['Warning', caveat]] : []),
  ]
  document.title = `${election.title} · ${turnoutOf(election, results)}`
}

/** For the organiser, once voting has ended. */
function tableReminder() {
  const offer = link(`/elections/${encodeURIComponent(id)}/manage#kept`, 'Delete the table …')
  return h('div', { class: 'screen' }, h('p', { class: 'notice warn' }, h('span', {}, `${TABLE_KEPT} `, offer)))
}

/** A link to a file that holds ballots, or why there is none. @param {string} what @param {string} name */
function download(what, name) {
  if (closedDownloads.includes(what)) return h('span', { class: 'soft' }, `No ${what} to download. ${BALLOTS_CLOSED}`)
  return h('a', { class: 'button quiet', href: `${path}/${what}`, download: name }, `Download the ${what}`)
}

function showTools() {
  const { kinds } = paper.definition,
    name = `election-${id}.record`,
    said = h('p', { role: 'status' })
  show(
    'keep',
    button('Print for the minutes', () => window.print()),
    button('Save the result (CSV)', () => save(`result-${id}.csv`, writeCsv(csv))),
    keptTable(paper.uuid) && link(`/elections/${encodeURIComponent(id)}/manage`, 'Organiser’s page'),
  )
  const again = button('Count all ballots here', () => countAgain(again, said))
  show(
    'recount',
    h('h2', {}, 'Recount it yourself'),
    kinds !== 'secret' &&
      kinds !== 'sealed' && [
        h('p', {}, 'Your browser reads every ballot, counts again, and compares its result with the one above.'),
        h('p', {}, again),
        said,
      ],
    h(
      'p',
      {},
      'The record holds every ballot, and proves each step from the network’s first block to the counts.',
      kinds === 'secret' &&
        ' The archive is the part of it that belenios-tool, a program that others wrote, checks too.',
    ),
    h('p', { class: 'row' }, download('record', name), kinds === 'secret' && download('archive', `${paper.uuid}.bel`)),
    copyable(`psephos election verify ${name}`),
  )
}

/** @param {HTMLButtonElement} pressed @param {HTMLElement} said */
async function countAgain(pressed, said) {
  pressed.disabled = true
  try {
    const ballots = await readBallots((done, all) => {
      said.textContent = `${count(done)} of ${counted(all, 'ballot')} …`
    })
    const weights = weightsOf(paper.definition.roll ? await entriesOf(id) : []),
      reported = await askResults()
    const found = resultOf(
      paper.definition,
      sumsOf(paper.definition, ballots, weights),
      [...weights.values()].reduce((a, b) => a + b, 0),
      reported.state === 'cancelled',
    )
    const words = found.questions
      .map((one) =>
        'method' in one && one.unfilled !== null
          ? `ahead: ${one.winners.join(', ') || 'nobody'}`
          : one.results.map((option) => `${option.name} ${count(option.count)}`).join(', '),
      )
      .join('; ')
    const agrees = essence(found) === essence(reported),
      why = reported.preliminary ? ' Ballots may have come meanwhile: try again.' : ''
    said.className = agrees ? 'good' : 'bad'
    said.textContent = agrees
      ? `✓ Counted here: ${words}. This is the reported result, and the Merkle root of the ` +
        `${counted(ballots.length, 'ballot')} matches the root that this gateway reports.`
      : `Counted here: ${words}. This is NOT the reported result.${why}`
    if (reported.delivery === 'timed-out') said.append(h('span', { class: 'warn' }, ` ${TIMEOUT_WARNING}`))
  } catch (error) {
    const [tone, words] =
      error instanceof Refusal ? ['warn', 'The result could not be checked'] : ['bad', 'The recount failed']
    said.className = tone
    said.textContent = `${words}: ${/** @type {Error} */ (error).message}`
  }
  pressed.disabled = false
}

/** Read what only some lines of the sheet need. Only the organiser's table needs the roll's entries. */
async function loadDetails() {
  if (!latest) return
  const { election, results } = latest
  try {
    if (isShuffling(election, results)) uploads = (await ask(`${path}/board`)).uploads
    if (election.roll_changes && struckOff(election) === undefined)
      rollSummary = await ask(`${path}/voters?from=${election.roll_entries}`)
    if (keptTable(paper.uuid)) entries = await entriesOf(id)
  } catch (error) {
    if (!(error instanceof Refusal)) throw error
    entries = undefined
    if (error.isPassing) detailsAgain()
  }
  showSheet()
}

async function load() {
  try {
    // The results come first. A rate limit refuses them sooner than the election, which voters need, too.
    const results = await askResults(),
      election = await ask(path)
    if (!paper || awaitsKey(paper)) paper = await paperOf(id)
    if (!mark) {
      const network = await ask('/api/network')
      mark = networkMark(network)
      closedDownloads = network.closed_downloads ?? []
    }
    if (isAway) byId('notice').hidden = true
    isAway = false
    say('title', election.title)
    if (!drawn) showTools()
    latest = { election, results }
    showSheet()
    detailsAgain()
    // no block tells when the gateway is done
    const isChecking = election.counted && !results.verified && !results.disputed
    if (results.stale || isChecking || election.state !== results.state) again()
  } catch (error) {
    if (!(error instanceof Refusal)) throw error
    const isUnknown = error.code === 'unknown-election'
    if (isUnknown) say('title', 'There is no such election')
    isAway = true
    tell(isUnknown ? 'bad' : 'warn', error.message)
    if (error.isPassing) again()
  }
}

addEventListener('beforeprint', () => byId('details').setAttribute('open', '')) // the minutes need all facts
const again = throttle(load)
const detailsAgain = throttle(loadDetails)
again()
// Reload when the network's state changes: with each block, but also when the gateway loses the validators.
// All open pages then ask at the same time, so the gateway reads the chain only once.
follow({ network: again, isSettled: () => Boolean(latest && !isAway && isSettled(latest.election, latest.results)) })
