// The voter's page: checks the code, asks the questions, lets the voter review the ballot, casts it, and shows its
// tracker.
// The ballot is signed or encrypted in the browser. The code stays in this script's memory: the next voter may use this
// device.

import { Refusal, ask, pause } from '../lib/api.js'
import { makeBallot, publicCredentials, readElection, signAge, signBallot } from '../lib/ballot.js'
import { codeIn } from '../lib/codes.js'
import {
  askBeforeLeaving,
  button,
  byId,
  count,
  fullDate,
  h,
  pairs,
  prose,
  s,
  save,
  say,
  show,
  tell,
} from '../lib/dom.js'
import { ownLink } from '../lib/links.js'
import { pauseForOpening, polled, posted, settle, useNoNewsWords } from '../lib/live.js'
import { awaitsKey, paperOf, pathOf } from '../lib/paper.js'
import { qr } from '../lib/qr.js'
import { answerLines, questionBox } from '../lib/questions.js'
import { entriesOf, weightsOf } from '../lib/roll.js'
import { networkMark } from '../lib/slips.js'
import { tabStore } from '../lib/storage.js'
import { areUnequal, reader, secrecy } from '../lib/texts.js'

/** @import { Paper } from '../lib/paper.js' */
/**
 * @typedef {{ body: object, tracker: string, isCounted?: boolean, clickedAtMs?: number }} Ballot - `body` is the
 * request, which retries send again. `clickedAtMs` is when the voter cast it; release 2.2 did not keep that.
 */

const WAIT_S = 10
const id = decodeURIComponent(ownLink().id),
  path = pathOf(id)
let text = reader() // the voter's texts, in the organiser's language once the election is known

/** @type {typeof text.statement} */
const said = (name, values) => text.statement(name, values)

/** Take the code out of the address bar, and out of this tab's history. */
function takeCode() {
  const link = ownLink()
  history.replaceState(null, '', `/v/${link.id}`)
  return link.fragment && `#${link.fragment}`
}

/** Leave nothing of this voter on the screen, and load the page again. */
function startAnew() {
  byId('main').hidden = true
  askBeforeLeaving(false)
  location.reload()
}

/** Poll the election until voting has begun. Meanwhile, tell the voter why voting is not possible.
 * @param {boolean} hasCode */
async function begun(hasCode) {
  const tellNoAnswer = () => tell('warn', said('no_answer'), hasCode && said('cannot_tell'), said('keep_open'))
  for (;;) {
    let opensInS = 0
    try {
      const paper = await polled(paperOf(id), { late: tellNoAnswer }),
        { election } = paper,
        { title, texts } = paper.definition
      text = reader(texts)
      document.documentElement.lang = text.lang ?? 'en'
      say('title', title)
      document.title = title
      const isPlanned = election.state === 'scheduled'
      if (!isPlanned && !(election.state === 'open' && awaitsKey(paper))) return paper
      opensInS = election.opens_in_s
      tell(
        '',
        said('not_begun'),
        isPlanned && election.opens_at ? said('begins', { time: fullDate(election.opens_at, text.lang) }) : '',
        said('opens'),
      )
    } catch (error) {
      if (!(error instanceof Refusal)) throw error
      if (error.code === 'unknown-election' || error.status === 422) {
        say('title', 'There is no such election')
        return tell('bad', 'This address leads nowhere.', 'Compare it with the one on your slip of paper.')
      }
      tellNoAnswer()
    }
    await pauseForOpening(opensInS)
  }
}

/** Ask the voter to type the code. @returns {Promise<string>} */
function typedCode() {
  const box = h('input', {
    name: 'code',
    required: true,
    autocomplete: 'off',
    autocapitalize: 'characters',
    spellcheck: 'false',
    dir: 'ltr',
    'aria-describedby': 'help',
  })
  const form = byId('form')
  if (!form.querySelector('[name=code]')) {
    // after a typing error, the voter fixes what is there
    show(
      'form',
      h('label', { class: 'field' }, h('span', {}, text('code')), box),
      h('p', { id: 'help', class: 'soft' }, text('code_help')),
      h('button', { class: 'wide' }, text('go_on')),
    )
  }
  const shown = form.querySelector('input') ?? box
  shown.focus()
  return new Promise((resolve) => {
    form.onsubmit = (event) => {
      event.preventDefault()
      resolve(shown.value)
    }
  })
}

/**
 * Get a code that is on the roll. `standing` is the tracker of its ballot that counts, null if there is none, and
 * undefined if that cannot be read just now. Then the voter goes on: the gateway takes ballots in an outage.
 * @param {Paper} paper
 * @param {string} given in the link
 */
async function admitted({ uuid }, given) {
  for (let typed = given || (await typedCode()); ; typed = await typedCode()) {
    const code = codeIn(typed)
    if (!code) {
      tell('bad', said('code_wrong'), said('compare'))
      continue
    }
    const voter = await optional(ask(`${path}/voters/${publicCredentials(uuid, [code])[0]}`))
    if (!voter || voter.weight) return { code, standing: voter?.tracker, weight: voter?.weight ?? 1 }
    if (voter.revoked) tell('bad', said('code_void'))
    else tell('bad', said('code_unknown'), said('compare'))
  }
}

/** The result of a read that voting can do without; null if it fails, or is slow, as behind a flood of other reads.
 * @template T @param {Promise<T>} read @returns {Promise<T | null>} */
function optional(read) {
  return Promise.race([read.catch(() => null), pause(1000 * WAIT_S).then(() => null)])
}

/** Whether to warn that weights can reveal secret votes. Reads the roll only if its sums do not tell; in doubt, warns.
 * @param {Paper} paper @param {number} weight this voter's */
async function weightsDiffer({ definition, election: { roll } }, weight) {
  if (definition.kinds !== 'secret' || !roll || roll.weight === roll.voters) return false
  if (roll.weight !== weight * roll.voters) return true
  const all = await optional(entriesOf(id))
  return !all || areUnequal(weightsOf(all))
}

/** Ask the questions, and let the voter review the answers. Returns each question's answer, as `makeBallot` takes it.
 * @param {Paper} paper @param {number} weight @returns {Promise<number[][]>} */
async function answersFrom(paper, weight) {
  const { definition } = paper,
    end = paper.election.closes_at,
    isUnequal = await weightsDiffer(paper, weight)
  const { questions, title, revote } = definition,
    isTitled = questions.length > 1 || questions[0].title !== title
  const boxes = questions.map((question, at) => questionBox(text, question, at, isTitled))
  const about = [
    weight > 1 && h('bdi', {}, `${text('weight', { weight: count(weight) })}. `),
    end ? said('deadline', { time: fullDate(end, text.lang) }) : null,
  ]
  const form = show(
    'form',
    secrecy(text, paper, isUnequal),
    prose(definition.description),
    h('p', { class: 'soft small' }, about),
    boxes.map((box) => box.element),
    h('button', { class: 'wide' }, text('review')),
  )
  form.onchange = () => askBeforeLeaving(true)
  const turnTo = (/** @type {HTMLElement} */ part) => {
    for (const one of [form, byId('review')]) one.hidden = one !== part
    /** @type {HTMLElement | null} */
    const first = part.querySelector('h2, input, select')
    first?.focus()
  }
  return new Promise((resolve) => {
    form.onsubmit = (event) => {
      event.preventDefault()
      const read = boxes.map((box) => box.read()),
        answers = read.filter((one) => one !== null)
      if (answers.length < read.length)
        return boxes[read.indexOf(null)].element.querySelector('[role=alert]')?.scrollIntoView({ block: 'center' })
      turnTo(
        show(
          'review',
          h('h2', { tabindex: -1 }, said('review_title')),
          pairs(
            questions.map((question, at) => [
              question.title,
              answerLines(text, question, answers[at]).map((line) => h('div', { dir: 'auto' }, line)),
            ]),
          ),
          h('p', {}, said(revote ? 'changeable' : 'final')),
          secrecy(text, paper, isUnequal),
          button(text('cast'), () => resolve(answers), { class: 'wide' }),
          button(text('back'), () => turnTo(form), { class: 'wide quiet' }),
        ),
      )
    }
  })
}

/**
 * Sign the answers, and encrypt them if the election is secret.
 * @param {Paper} paper
 * @param {string} code
 * @param {number[][]} answers
 * @returns {Promise<Ballot>}
 */
async function ballotOf(paper, code, answers) {
  const clickedAtMs = Date.now()
  for (const part of ['form', 'review']) show(part).hidden = true // emptied, since the next voter may use this device
  byId('form').onsubmit = null
  if (paper.definition.kinds !== 'secret') {
    const { signed, tracker } = signBallot(paper, code, answers)
    return { body: { signed_vote: signed }, tracker, clickedAtMs }
  }
  tell('', said('encrypting'))
  await pause(50) // let the browser render the notice before encryption blocks the main thread
  const { packed, tracker } = makeBallot(readElection(paper.encryption), code, answers)
  return { body: { encrypted_vote: packed }, tracker, clickedAtMs }
}

/**
 * Tell the voter that the ballot counts, and offer its receipt.
 * @param {Ballot} ballot
 * @param {any} found the gateway's response
 * @param {() => string | undefined} age see `signAge`: asking for the receipt sends the ballot again
 */
async function showCounted({ body, tracker }, found, age) {
  const keep = button(
    text('keep'),
    async () => {
      const { receipt } = await posted(`${path}/ballot`, { ...body, receipt: true }, age()).catch(() => ({}))
      if (!receipt) return tell('warn', said('no_receipt'))
      if (receipt.record?.tracker !== tracker) return tell('bad', said('other_ballot'))
      save(`receipt-${id}-${found.ballot_index + 1}.json`, JSON.stringify(receipt, null, 1), 'application/json')
    },
    { class: 'wide' },
  )
  const other = button(text('show'), () =>
    other.replaceWith(
      h(
        'figure',
        { class: 'other' },
        qr(`${location.origin}/tx/${found.transaction_hash}`),
        h('figcaption', { class: 'soft small' }, said('show_help')),
      ),
    ),
  )
  const tick = s(
    'svg',
    { class: 'mark', viewBox: '0 0 24 24', 'aria-hidden': 'true' },
    s('circle', { cx: 12, cy: 12, r: 12 }),
    s('path', { d: 'M6.5 12.5l3.8 3.8 7.2-8' }),
  )
  const network = await optional(ask('/api/network'))
  byId('notice').hidden = true
  show(
    'counted',
    tick,
    h('h2', { tabindex: -1 }, said('counted')),
    keep,
    h('p', { class: 'screen small' }, said('done')),
    h(
      'div',
      { class: 'lesser soft' },
      h('p', { class: 'small' }, said('tracker'), h('code', { class: 'tracker', dir: 'ltr' }, tracker)),
      h('p', { class: 'small' }, said('tracker_help')),
      h(
        'p',
        { class: 'small' },
        said('place', { block: count(found.block_number), ballot: count(found.ballot_index + 1) }),
      ),
      network && h('p', { class: 'paper' }, text('network'), ' ', h('code', {}, networkMark(network))),
    ),
    h(
      'div',
      { class: 'links screen' },
      button(text('print'), () => window.print()),
      other,
      h('a', { href: '/check' }, text('check')),
      h('a', { href: `/elections/${id}` }, text('result')),
      button(text('next'), startAnew),
    ),
  )
  byId('counted').querySelector('h2')?.focus()
}

/**
 * The name under which this tab keeps a voter's ballot. Only the code leads to it.
 * @param {Paper} paper
 * @param {string} code
 */
const keptAs = ({ uuid }, code) => `ballot ${publicCredentials(uuid, [code])[0]}`

/** The encrypted ballot that this tab has sent for a code. @param {string} name @returns {Ballot | null} */
const keptBallot = (name) => JSON.parse(tabStore.get(name) ?? 'null')

/** Keep a ballot in this tab, unless it is open and so shows its marks. @param {string} name @param {Ballot} ballot */
function keepBallot(name, ballot) {
  if ('encrypted_vote' in ballot.body) tabStore.set(name, JSON.stringify(ballot))
}

/**
 * Send a ballot until it is final or refused, and say which.
 * @param {Paper} paper @param {string} code @param {Ballot} ballot
 * @param {{ isResent?: boolean, voteAgain?: () => Promise<void> }} [options] `isResent`: this tab has sent it before a
 *   reload. `voteAgain` runs if another ballot counts, since a clock that jumps can make even the newest one lose
 */
async function cast(paper, code, ballot, { isResent, voteAgain } = {}) {
  const name = keptAs(paper, code)
  byId('form').hidden = true
  tell('', said('sending'), said('keep_open'))
  keepBallot(name, ballot)
  /** @type {'busy' | 'not_sent' | 'kept' | undefined} */
  let state
  const waits = (/** @type {Refusal | null} */ error) => {
    // `overloaded` says nothing of earlier attempts
    state = error?.isOverloaded ? state || 'busy' : error ? 'not_sent' : 'kept'
    tell('warn', said(state), said('keep_open'))
  }
  const age = () => (paper.definition.revote ? signAge(paper.uuid, code, ballot) : undefined)
  const ageAt = (/** @type {number} */ attempt) => (attempt || isResent ? age() : undefined)
  let isReplaced = false
  try {
    askBeforeLeaving(true)
    const found = await settle(`${path}/ballot`, ballot.body, waits, ageAt).finally(() => askBeforeLeaving(false))
    if (found.status === 'confirmed' && found.tracker === ballot.tracker && !found.superseded) {
      keepBallot(name, { ...ballot, isCounted: true })
      return await showCounted(ballot, found, age)
    }
    isReplaced = found.tracker === ballot.tracker && found.superseded
    if (isReplaced) tell('warn', said('replaced'), said('used_other'), voteAgain && said('replaces'))
    else if (found.tracker !== ballot.tracker) tell('bad', said('other_ballot'))
    else tell('bad', said('not_taken'))
  } catch (error) {
    if (!(error instanceof Refusal)) throw error
    if (error.code === 'already-cast') tell('warn', said('used'), said('used_help'))
    else if (error.code === 'election-not-open')
      tell('warn', said('over'), said(state === 'busy' ? 'ended_first' : 'late'))
    else if (error.code === 'unlisted-code' || error.code === 'not-on-roll')
      tell('bad', said('not_taken'), said('code_unknown'))
    else tell('bad', said('not_taken'), h('span', { lang: 'en' }, error.message))
  }
  tabStore.remove(name)
  if (isReplaced) await voteAgain?.()
}

/**
 * What has become of a code: the tracker that counts, that there is no ballot, or that we cannot tell.
 * @param {Paper} paper @param {string | null | undefined} standing see `admitted`
 */
function fate({ election }, standing) {
  if (standing === undefined) return [said('cannot_tell')]
  if (!standing && election.state === 'open' && election.voter_key !== 'elsewhere') return [said('no_ballot_yet')]
  if (!standing) return [said(election.state === 'delivering' ? 'not_arrived' : 'no_ballot')]
  return [said('counts'), said('used_other'), h('code', { class: 'tracker', dir: 'ltr' }, standing)]
}

/** Say that voting has ended, and what has become of the voter's code. @param {Paper} paper @param {string} given */
async function lookBack(paper, given) {
  const result = h('a', { href: `/elections/${id}` }, text('result'))
  if (paper.election.state === 'cancelled') return tell('', said('cancelled'), said('none_counts'), result)
  if (paper.definition.credentials !== 'codes') return tell('', said('over'), result)
  tell('', said('over'), !given && said('look_up'), result)
  const { code, standing } = await admitted(paper, given),
    kept = keptBallot(keptAs(paper, code))
  if (kept && !kept.isCounted) return cast(paper, code, kept, { isResent: true }) // it may have come in time
  show('form').hidden = true
  tell('', said('over'), fate(paper, standing), result)
}

async function main() {
  const given = takeCode(),
    paper = await begun(Boolean(given))
  if (!paper) return
  const { revote, credentials } = paper.definition
  if (paper.election.state !== 'open') return lookBack(paper, given)
  if (credentials !== 'codes') return tell('', said('no_codes'))
  byId('notice').hidden = true
  const { code, standing, weight } = await admitted(paper, given),
    kept = keptBallot(keptAs(paper, code))
  show('form').hidden = true
  /** @type {() => Promise<void>} */
  const vote = async () => {
    const ballot = await ballotOf(paper, code, await answersFrom(paper, weight))
    await cast(paper, code, ballot, { voteAgain: vote })
  }
  if (kept && !(revote && kept.isCounted)) return cast(paper, code, kept, { isResent: true, voteAgain: vote })
  if (standing) tell('warn', said(revote ? 'replaces' : 'used'), fate(paper, standing))
  else show('notice', fate(paper, standing)).className = 'notice'
  if (revote || !standing) await vote()
}

useNoNewsWords((since) => [h('strong', {}, said('no_news', { time: since.toLocaleTimeString(text.lang) }))])
addEventListener('hashchange', () => location.hash && startAnew()) // a second link to this page loads nothing by itself
main().catch((error) => {
  tell('bad', said('cannot_tell')) // in the voter's language, and in place of "it goes on by itself"
  throw error
})
