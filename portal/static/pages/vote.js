// The voter's page: checks the code, asks the questions, lets the voter review the ballot, casts it, and shows its
// tracker.
// The ballot is signed or encrypted in the browser. The code stays in this script's memory: the next voter may use this
// device.

import { Refusal, ask, pause, settle } from '../lib/api.js'
import { makeBallot, publicCredentials, readElection, signBallot } from '../lib/ballot.js'
import { readCode } from '../lib/codes.js'
import { button, byId, count, fullDate, h, pairs, prose, s, save, say, show, tell } from '../lib/dom.js'
import { awaitsKey, isShuffled, paperOf, pathOf, whoCanRead } from '../lib/paper.js'
import { qr } from '../lib/qr.js'
import { answerLines, questionBox } from '../lib/questions.js'
import { networkMark } from '../lib/slips.js'
import { reader } from '../lib/texts.js'

/** @import { Paper } from '../lib/paper.js' */
/**
 * @typedef {{ body: object, tracker: string, isCounted?: boolean }} Ballot - `body` is the request, which retries send
 * again.
 */

const AGAIN_MS = 2000
const WAIT_S = 10
const id = decodeURIComponent(location.pathname.split('/')[2]),
  path = pathOf(id)
let text = reader() // the voter's texts, in the organiser's language once the election is known

/** Take the code out of the address bar, and out of this tab's history. */
function takeCode() {
  const given = location.hash.slice(1).replaceAll('%20', ' ')
  history.replaceState(null, '', location.pathname)
  return given
}

/** Leave nothing of this voter on the screen, and load the page again. */
function startAnew() {
  byId('main').hidden = true
  location.reload()
}

/** Poll the election until voting has begun. Meanwhile, tell the voter why voting is not possible. */
async function begun() {
  for (;;) {
    try {
      const paper = await paperOf(id),
        { election } = paper,
        { title, texts } = paper.definition
      text = reader(texts)
      document.documentElement.lang = text('lang')
      say('title', title)
      document.title = title
      const isPlanned = election.state === 'scheduled'
      if (!isPlanned && !(election.state === 'open' && awaitsKey(paper))) return paper
      tell(
        '',
        text('not_begun'),
        isPlanned && election.opens_at ? `${text('begins', { time: fullDate(election.opens_at, texts.lang) })} ` : '',
        text('opens'),
      )
    } catch (error) {
      if (!(error instanceof Refusal)) throw error
      if (error.status === 404 || error.status === 422) {
        say('title', 'There is no such election')
        return tell('bad', 'This address leads nowhere.', 'Compare it with the one on your slip of paper.')
      }
      tell('warn', text('no_answer'), text('keep_open'))
    }
    await pause(AGAIN_MS)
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
    // after a typing error, the voter mends what is there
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
 * Get a code that is on the roll, and the tracker of the ballot that was cast with it, if any. If the roll cannot be
 * read just now, the voter goes on: the gateway takes ballots in an outage.
 * @param {Paper} paper
 * @param {string} given in the link
 */
async function admitted({ uuid }, given) {
  for (let typed = given || (await typedCode()); ; typed = await typedCode()) {
    const code = readCode(typed)
    if (!code) {
      tell('bad', text('code_wrong'), text('compare'))
      continue
    }
    const voter = await ask(`${path}/voters/${publicCredentials(uuid, [code])[0]}`).catch(() => null)
    if (!voter || voter.weight) return { code, standing: voter?.tracker, weight: voter?.weight ?? 1 }
    if (voter.revoked) tell('bad', text('code_void'))
    else tell('bad', text('code_unknown'), text('compare'))
  }
}

/** Ask the questions, and let the voter review the answers. Returns each question's answer, as `makeBallot` takes it.
 * @param {Paper} paper @param {number | null} end @param {number} weight @returns {Promise<number[][]>} */
function answersFrom({ definition, trustees }, end, weight) {
  const { questions, title, revote } = definition,
    isTitled = questions.length > 1 || questions[0].title !== title
  const boxes = questions.map((question, at) => questionBox(text, question, at, isTitled))
  const about = [
    weight > 1 && `${text('weight', { weight: count(weight) })}.`,
    end && text('deadline', { time: fullDate(end, definition.texts.lang) }),
  ]
  const readers = () => [
    h('p', { class: 'soft small' }, whoCanRead(text, trustees)),
    isShuffled(definition) && h('p', { class: 'notice warn small' }, h('span', {}, text('made_public'))),
  ]
  const form = show(
    'form',
    prose(definition.description),
    h('p', { class: 'soft small' }, about.filter(Boolean).join(' ')),
    readers(),
    boxes.map((box) => box.element),
    h('button', { class: 'wide' }, text('review')),
  )
  const turnTo = (/** @type {HTMLElement} */ part) => {
    for (const one of [form, byId('review')]) one.hidden = one !== part
    /** @type {HTMLElement | null} */
    part.querySelector('h2, input, select')?.focus()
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
          h('h2', { tabindex: -1 }, text('review_title')),
          pairs(
            questions.map((question, at) => [
              question.title,
              answerLines(text, question, answers[at]).map((line) => h('div', { dir: 'auto' }, line)),
            ]),
          ),
          h('p', {}, text(revote ? 'changeable' : 'final')),
          readers(),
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
  byId('review').hidden = true
  if (paper.definition.kinds !== 'secret') {
    const { signed, tracker } = signBallot(paper, code, answers)
    return { body: { signed_vote: signed }, tracker }
  }
  tell('', text('encrypting'))
  await pause(50) // let the browser render the notice before encryption blocks the main thread
  const { packed, tracker } = makeBallot(readElection(paper.encryption), code, answers)
  return { body: { encrypted_vote: packed }, tracker }
}

/**
 * Tell the voter that the ballot counts, and offer its receipt.
 * @param {Ballot} ballot
 * @param {any} found the gateway's answer
 */
async function showCounted({ body, tracker }, found) {
  const keep = button(
    text('keep'),
    async () => {
      const { receipt } = /** @type {any} */ (
        await ask(`${path}/ballot`, { body: { ...body, receipt: true }, wait: WAIT_S }).catch(() => ({}))
      )
      if (!receipt) return tell('warn', text('no_receipt'))
      if (receipt.record?.tracker !== tracker) return tell('bad', text('other_ballot'))
      save(`receipt-${id}-${found.ballot_index + 1}.json`, JSON.stringify(receipt, null, 1), 'application/json')
    },
    {},
  )
  const other = button(text('show'), () =>
    other.replaceWith(
      h(
        'figure',
        { class: 'other' },
        qr(`${location.origin}/tx/${found.transaction_hash}`),
        h('figcaption', { class: 'soft small' }, text('show_help')),
      ),
    ),
  )
  const tick = s(
    'svg',
    { class: 'mark', viewBox: '0 0 24 24', 'aria-hidden': 'true' },
    s('circle', { cx: 12, cy: 12, r: 12 }),
    s('path', { d: 'M6.5 12.5l3.8 3.8 7.2-8' }),
  )
  const network = await ask('/api/network').catch(() => null)
  byId('notice').hidden = true
  show(
    'counted',
    tick,
    h('h2', { tabindex: -1 }, text('counted')),
    h('p', {}, text('tracker'), h('code', { class: 'tracker', dir: 'ltr' }, tracker)),
    h('p', { class: 'soft small' }, text('tracker_help')),
    h(
      'p',
      { class: 'soft small' },
      text('place', { block: count(found.block_number), ballot: count(found.ballot_index + 1) }),
    ),
    network && h('p', { class: 'paper' }, text('network'), ' ', h('code', {}, networkMark(network))),
    h(
      'div',
      { class: 'buttons screen' },
      keep,
      button(text('print'), () => window.print()),
      other,
      button(text('next'), startAnew),
    ),
    h('p', { class: 'screen soft small' }, text('done')),
    h(
      'p',
      { class: 'screen small' },
      h('a', { href: '/check' }, text('check')),
      ' · ',
      h('a', { href: `/elections/${id}` }, text('result')),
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

/** The ballot that this tab has sent for a code. @param {string} name @returns {Ballot | null} */
const keptBallot = (name) => JSON.parse(sessionStorage.getItem(name) ?? 'null')

/**
 * Send a ballot until it is final or refused, and say which.
 * @param {Ballot} ballot
 * @param {string} name see `keptAs`
 */
async function cast(ballot, name) {
  byId('form').hidden = true
  tell('', text('sending'))
  sessionStorage.setItem(name, JSON.stringify(ballot))
  try {
    const found = await settle(`${path}/ballot`, ballot.body, (fault) =>
      tell('warn', text(fault ? 'not_sent' : 'kept'), text('keep_open')),
    )
    if (found.status === 'confirmed' && found.tracker === ballot.tracker && !found.superseded) {
      sessionStorage.setItem(name, JSON.stringify({ ...ballot, isCounted: true }))
      return await showCounted(ballot, found)
    }
    if (found.tracker !== ballot.tracker) tell('bad', text('other_ballot'))
    else if (found.superseded) tell('warn', text('replaced'), text('used_other'))
    else tell('bad', text('not_taken'))
  } catch (error) {
    if (!(error instanceof Refusal)) throw error
    if (error.code === 'already-cast') tell('warn', text('used'), text('used_help'))
    else if (error.code === 'election-not-open') tell('warn', text('over'), text('late'))
    else if (error.code === 'unlisted-code' || error.code === 'not-on-roll')
      tell('bad', text('not_taken'), text('code_unknown'))
    else tell('bad', text('not_taken'), h('span', { lang: 'en' }, error.message))
  }
  sessionStorage.removeItem(name)
}

async function main() {
  const given = takeCode(),
    paper = await begun()
  if (!paper) return
  const { election } = paper,
    { revote, credentials } = paper.definition
  if (election.state !== 'open') {
    const code = readCode(given),
      name = code ? keptAs(paper, code) : '',
      kept = keptBallot(name)
    if (kept && !kept.isCounted && election.state !== 'cancelled') return cast(kept, name) // it may have come in time
    return tell(
      '',
      text(election.state === 'cancelled' ? 'cancelled' : 'over'),
      h('a', { href: `/elections/${id}` }, text('result')),
    )
  }
  if (credentials !== 'codes') return tell('', text('no_codes'))
  byId('notice').hidden = true
  const { code, standing, weight } = await admitted(paper, given),
    name = keptAs(paper, code),
    kept = keptBallot(name)
  if (kept && !(revote && kept.isCounted)) return cast(kept, name)
  if (standing && !revote) {
    byId('form').hidden = true
    return tell('warn', text('used'), text('used_other'), h('code', { class: 'tracker', dir: 'ltr' }, standing))
  }
  if (standing) tell('warn', text('replaces'), standing === kept?.tracker ? '' : text('used_other'))
  else byId('notice').hidden = true
  await cast(await ballotOf(paper, code, await answersFrom(paper, election.closes_at, weight)), name)
}

addEventListener('hashchange', () => location.hash && startAnew()) // a second link to this page loads nothing by itself
main()
