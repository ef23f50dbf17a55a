// The page on which an organiser enters a whole meeting, reviews it, creates it, and prints the voters' slips.
// The browser makes the codes, and sends only their public keys to the gateway.

import { Refusal, apiKey, ask, useApiKey } from '../lib/api.js'
import {
  button,
  byId,
  count,
  counted,
  fullDate,
  h,
  localTime,
  onPress,
  pairs,
  prose,
  say,
  secondsIn,
  show,
  tell,
} from '../lib/dom.js'
import { questionEditor } from '../lib/editor.js'
import { isShuffled, paperOf, pathOf } from '../lib/paper.js'
import { decidedBy, questionBox } from '../lib/questions.js'
import { TABLE_NOT_KEPT, canKeepTable, keepTable } from '../lib/roll.js'
import { handOut, listSlips, makeSlips, patiently, reachWarning, sent } from '../lib/slips.js'
import { browserStore, tabStore } from '../lib/storage.js'
import { ENGLISH, UNEQUAL_WEIGHTS, reader, whoCanRead } from '../lib/texts.js'
import { listWarnings, voterBox } from '../lib/voterbox.js'
import { WEIGHT_MAX } from '../lib/voterlist.js'

const QUESTIONS_MAX = 32
const SLIPS_MAX = 10_000
const SHUFFLED_MAX = 10_000 // voters times the questions that rank or score, in a secret election
const MADE_PUBLIC =
  'After the count, every ranking and every list of scores is public, without its voter. ' +
  'A rare one can identify a voter, ' +
  'for example one who was told to cast it. The ballot says so.'
const NO_AUDIT = 'Nobody outside this project has audited the cryptography of secret ballots.'
const NO_TRUSTEES =
  'This network has no trustees, so nobody could vote in a secret election. Ask its operators to appoint some, and ' +
  'then load this page again. Untick “Secret” only if everybody may read the votes.'
const TRIES = 30
const WEEK_MS = 7 * 24 * 3600 * 1000
const DRAFT = 'psephos-election-draft'
const ATTEMPT = 'psephos-election-attempt' // the request that this tab has sent, until it is final
/** The boxes that a draft keeps. The voters' names are not among them. */
const DRAFTED = [
  ...'title description secret sealed revote opens closes least codes quorum contact'.split(' '),
  ...Object.keys(ENGLISH).map((name) => `text-${name}`),
]

/** @import { Question } from '../lib/paper.js' */
/** @typedef {{ boxes: Record<string, string | boolean>, questions: Question[] }} Draft */

const form = /** @type {HTMLFormElement} */ (byId('form'))
/** @param {string} name @returns {HTMLInputElement} */
const field = (name) => /** @type {HTMLInputElement} */ (form.elements.namedItem(name))
const listed = voterBox(field('names'))
/** @type {ReturnType<typeof questionEditor>[]} */
const editors = []
/** @type {import('../lib/paper.js').Trustees | null} */
let trustees = null
/** @type {import('../lib/api.js').Network | null} */
let network = null
// What exists already, so that a second try after a refusal makes neither a second election nor other codes.
let madeId = 0
/** @type {import('../lib/slips.js').Slip[] | null} */
let slips = null

/** The organiser's own texts for the voters, by name. @returns {Record<string, string>} */
const texts = () =>
  Object.fromEntries(
    Object.keys(ENGLISH)
      .map((name) => [name, field(`text-${name}`).value.trim()])
      .filter(([, text]) => text),
  )

/** The named voters, and then as many without a name as there are further codes. */
function voters() {
  const named = listed().voters
  return field('sealed').checked
    ? []
    : Array.from({ length: field('codes').valueAsNumber }, (_, at) => named[at] ?? { name: '', weight: 1 })
}

/** The election as the API takes it. */
function wanted() {
  const questions = editors.map((one) => one.read()),
    isSecret = field('secret').checked,
    isSealed = field('sealed').checked
  return {
    title: field('title').value.trim() || questions[0].title,
    description: field('description').value.trim(),
    questions,
    kinds: isSecret ? 'secret' : isSealed ? 'sealed' : 'open',
    revote: field('revote').checked,
    texts: texts(),
    closes_at: secondsIn(field('closes')),
    ...(field('opens').value ? { opens_at: secondsIn(field('opens')) } : {}),
    ...(isSecret ? { ballots_min: field('least').valueAsNumber } : {}),
    ...(isSealed ? {} : { credentials: 'codes', quorum: field('quorum').value || null }),
  }
}

const lacksTrustees = () => field('secret').checked && trustees?.needed === 0

/** Who can read a vote, as slips and ballots will say it. */
function readers() {
  if (field('sealed').checked) return 'Only your own service can read a vote.'
  if (field('secret').checked && !trustees?.needed) return 'The network’s trustees together could read a vote.'
  return reader()(...whoCanRead(field('secret').checked ? trustees : null))
}

/** Show the boxes that apply, and mark those that do not fit the rest. */
function update() {
  const one = wanted(),
    { closes_at: end, opens_at: begin = 0 } = one,
    named = listed().voters,
    isSealed = field('sealed').checked
  const [above, below] = field('quorum').value.split('/').map(Number)
  editors.forEach((editor, at) => editor.place(at + 1, editors.length === 1))
  for (const id of ['add-question', 'add-motion']) byId(id).hidden = editors.length === QUESTIONS_MAX
  for (const part of form.querySelectorAll('.with-codes')) part.toggleAttribute('hidden', isSealed)
  for (const name of ['names', 'codes', 'quorum']) field(name).disabled = isSealed
  byId('secrecy').hidden = field('least').disabled = !field('secret').checked
  byId('unaudited').hidden = !field('secret').checked
  say('readers', `Voters are told: “${readers()}”`)
  byId('no-trustees').hidden = !lacksTrustees()
  field('secret').setCustomValidity(lacksTrustees() ? NO_TRUSTEES : '')
  field('codes').min = String(Math.max(named.length, 1))
  field('closes').setCustomValidity(
    end <= Math.max(begin, Date.now() / 1000) ? 'The end must be in the future, and after the beginning.' : '',
  )
  field('quorum').setCustomValidity(above > below ? 'A quorum is at most 1/1.' : '')
  const shuffled = isShuffled(one) ? one.questions.filter((question) => question.method).length : 0
  byId('shuffled').hidden = !shuffled
  field('codes').setCustomValidity(sizeError(Math.max(field('codes').valueAsNumber || 0, named.length), shuffled))
  field('names').setCustomValidity(listed().error || weightsError(named, shuffled > 0))
}

/** Why there cannot be so many voters, or "". @param {number} size @param {number} shuffled the shuffled questions */
function sizeError(size, shuffled) {
  const most = Math.floor(SHUFFLED_MAX / shuffled)
  if (size > most)
    return (
      `A secret election with ${counted(shuffled, 'question')} to rank or score can have at most ` +
      `${count(most)} voters.`
    )
  if (size <= SLIPS_MAX) return ''
  return (
    `This form makes at most ${count(SLIPS_MAX)} slips, not ${count(size)}. For more, use the commands ` +
    '“psephos election create” and “psephos election codes”.'
  )
}

/**
 * Why these voters cannot have their numbers of votes, or "".
 * @param {{ name: string, weight: number }[]} named
 * @param {boolean} isOneEach
 */
function weightsError(named, isOneEach) {
  const heavy = isOneEach && named.find((one) => one.weight > 1)
  if (heavy)
    return (
      `${heavy.name} has ${counted(heavy.weight, 'vote')}. In a secret election that ranks or scores, ` +
      'each voter has one. Remove the numbers, or make the election open.'
    )
  const isWeighable = named.reduce((sum, one) => sum + one.weight, 0) <= WEIGHT_MAX
  return isWeighable ? '' : `All voters together have at most ${count(WEIGHT_MAX)} votes.`
}

/** @param {boolean} isMotion @param {Question} [given] */
function addQuestion(isMotion, given) {
  const editor = questionEditor(
    isMotion,
    () => {
      editors.splice(editors.indexOf(editor), 1)
      editor.element.remove()
      update()
      keepDraft()
    },
    given,
  )
  editors.push(editor)
  byId('questions').append(editor.element)
  update()
  return editor
}

/** Keep what is in the form in this browser, until the election is created. */
function keepDraft() {
  const boxes = DRAFTED.map(field).map((box) => [box.name, box.type === 'checkbox' ? box.checked : box.value])
  browserStore.set(
    DRAFT,
    JSON.stringify({ boxes: Object.fromEntries(boxes), questions: editors.map((one) => one.read()) }),
  )
}

/** Open the folded part of the form that has this box, if there is one. @param {Element} box */
const unfold = (box) => box.closest('details')?.setAttribute('open', '')

/** Replace the form's questions, and set those boxes that the draft has. @param {Draft} draft */
function fill({ boxes, questions }) {
  for (const name of DRAFTED) {
    const value = boxes[name]
    const box = field(name)
    if (typeof value === 'boolean') box.checked = value
    else box.value = value ?? box.value
    const isUsual = box.type === 'checkbox' ? box.checked === box.defaultChecked : box.value === box.defaultValue
    if (!isUsual) unfold(box)
  }
  for (const { element } of editors.splice(0)) element.remove()
  for (const question of questions) addQuestion(Boolean(question.majority), question)
}

function restoreDraft() {
  const kept = browserStore.get(DRAFT)
  if (!kept) return
  const discard = button('Discard the draft', () => {
    browserStore.remove(DRAFT)
    location.assign(location.pathname)
  })
  tell('', 'Your draft is back.', 'It keeps no voters’ names or weights: please enter those again. ', discard)
  fill(JSON.parse(kept))
}

/** Fill the form with an election, except for its times and voters. @param {string} id */
async function copy(id) {
  try {
    const { title, description, questions, kinds, revote, quorum, ballots_min, texts } = (await paperOf(id)).definition
    /** @type {Draft['boxes']} */
    const boxes = { title, description, revote, secret: kinds === 'secret', sealed: kinds === 'sealed' }
    boxes.quorum = quorum ?? ''
    if (boxes.secret) boxes.least = String(ballots_min)
    for (const name of Object.keys(ENGLISH)) boxes[`text-${name}`] = ''
    for (const [name, words] of Object.entries(texts)) boxes[`text-${name}`] = words
    fill({ boxes, questions })
    keepDraft()
    tell('good', `Election ${id} is copied.`, 'Please set the times, and enter the voters.')
  } catch (error) {
    if (!(error instanceof Refusal)) throw error
    tell('bad', 'Nothing was copied.', error.message)
  }
}

function review() {
  const one = wanted(),
    all = voters(),
    weight = all.reduce((sum, voter) => sum + voter.weight, 0),
    least = one.ballots_min ?? 0
  const warnings = [
    all.length > 0 && !canKeepTable(all) && TABLE_NOT_KEPT,
    all.length > 0 && network && reachWarning(network)?.join(' '),
    new Set(all.map((voter) => voter.weight)).size > 1 && UNEQUAL_WEIGHTS,
    one.kinds === 'secret' && NO_AUDIT,
    isShuffled(one) && MADE_PUBLIC,
    all.length < least &&
      `You have only ${counted(all.length, 'voter')}. With fewer than ${least} ballots there is no result.`,
  ]
  show(
    'summary',
    pairs([
      ['Title', one.title],
      ['Voting begins', one.opens_at ? fullDate(one.opens_at) : 'at once'],
      ['Voting ends', fullDate(one.closes_at)],
      [
        'Voters',
        all.length
          ? `${count(all.length)}${weight > all.length ? `, with ${counted(weight, 'vote')}` : ''}`
          : 'those whom your service names',
      ],
      ['Quorum', one.quorum ? `${one.quorum} of all votes` : 'none'],
      ['Voting again', one.revote ? 'yes: the last ballot counts' : 'no: the first ballot counts'],
      ['Who can read a vote', readers()],
    ]),
    all.length > 0 && listWarnings(listed().warnings),
    warnings.map((words) => words && h('p', { class: 'notice warn' }, h('span', {}, words))),
    h('h3', {}, 'This is what voters see'),
    prose(one.description),
    one.questions.map((question, at) =>
      h(
        'div',
        { class: 'shown' },
        questionBox(reader(one.texts), question, at, true).element,
        h('p', { class: 'help' }, decidedBy(question)),
      ),
    ),
  )
  form.hidden = byId('notice').hidden = true
  byId('review').hidden = false
  byId('review').querySelector('h2')?.focus()
}

/**
 * Whether the gateway knows an election with this id. Throws Refusal.
 * Without a quorum, a gateway calls no id free, but it still accepts an election. The chain refuses a duplicate later.
 * @param {number} id
 */
async function isKnown(id) {
  try {
    await ask(pathOf(id))
    return true
  } catch (error) {
    if (error instanceof Refusal && (error.status === 404 || error.code === 'no-validator')) return false
    throw error
  }
}

/**
 * Send a request for the first time. Returns false if its id belongs to an earlier request. Throws Refusal.
 * Only this first response can tell: to a retry, the gateway says "repeated" also of this tab's own election.
 * @param {{ election_id: number }} body
 */
async function begin(body) {
  if (await patiently(() => isKnown(body.election_id))) return false
  tabStore.set(ATTEMPT, JSON.stringify(body))
  try {
    if (!(await ask('/api/elections', { body, wait: 0 })).repeated) return true
  } catch (error) {
    if (error instanceof Refusal && error.isPassing) return true // it may have arrived
    tabStore.remove(ATTEMPT)
    throw error
  }
  tabStore.remove(ATTEMPT)
  return false
}

/** Create the election, and return its id, which is the next free number. It is never that of an equal election. */
async function create() {
  const election = wanted(),
    attempt = tabStore.get(ATTEMPT),
    bodyOf = (/** @type {number} */ id) => ({ election_id: id, ...election }),
    isRetry = (/** @type {number} */ id) => attempt === JSON.stringify(bodyOf(id))
  const tried = JSON.parse(attempt ?? '{}').election_id,
    first = isRetry(tried) ? tried : (await ask('/api/elections?limit=1')).total + 1
  for (let id = first; id < first + TRIES; id++) {
    try {
      if (!isRetry(id) && !(await begin(bodyOf(id)))) continue
      const made = await sent('/api/elections', bodyOf(id))
      tabStore.remove(ATTEMPT)
      if (!made.roll?.voters) return id // else the first response was lost, and somebody else was faster
    } catch (error) {
      if (!(error instanceof Refusal) || error.code !== 'election-exists') throw error
    }
  }
  throw new Refusal('No free number was found for this election. Please try again.', 409, 'no-number', {})
}

/** Throw Refusal if the election is known to be of no use: nobody could vote in it, or list its voters. */
async function requireUsable() {
  if (field('secret').checked) trustees ??= await ask('/api/trustees').catch(() => null)
  if (lacksTrustees()) throw new Refusal(NO_TRUSTEES, 409, 'no-trustees', {})
  if (field('sealed').checked || !apiKey()) return
  if ((await ask('/api/network').catch(() => null))?.may_organise === false)
    throw new Refusal('This API key is unknown, or lacks the scope “organise”.', 403, 'scope-missing', {})
}

async function createAndHandOut() {
  tell('', 'The network is creating the election …')
  byId('notice').scrollIntoView()
  await requireUsable()
  madeId ||= await create()
  say('stage', `Election ${madeId} is created, but has no slips yet.`)
  say('create', 'Create the slips')
  browserStore.remove(DRAFT)
  const id = madeId,
    manage = `/elections/${id}/manage`
  if (field('sealed').checked) return location.assign(manage)
  const paper = await patiently(() => paperOf(id))
  slips ??= await makeSlips(paper.uuid, voters(), 1)
  const table = slips.map((slip) => slip.row)
  browserStore.set(`contact ${paper.uuid}`, field('contact').value.trim())
  keepTable(paper.uuid, table)
  await listSlips(id, slips)
  await handOut(`Election ${id} is ready: ${paper.definition.title}`, paper, slips, table)
  show(
    'next',
    h('a', { class: 'button quiet', href: manage, target: '_blank', rel: 'noopener' }, 'Open the organiser’s page'),
  )
}

onPress('create', async () => {
  const key = byId('key').querySelector('input')?.value
  if (key) useApiKey(key)
  byId('review').hidden = true
  try {
    await createAndHandOut()
  } catch (error) {
    if (!(error instanceof Refusal)) throw error
    byId('review').hidden = false
    byId('back').hidden = Boolean(madeId)
    if (!error.needsKey) return tell('bad', 'The election is not ready.', error.message)
    byId('key').hidden = false
    tell(
      'bad',
      error.code === 'no-api-key' ? 'This gateway lets only organisers create elections.' : error.message,
      'Enter the API key that its operator gave you, at the end of this page, and press Create again.',
    )
  }
})
byId('key').addEventListener('submit', (event) => event.preventDefault()) // Enter never creates
byId('back').addEventListener('click', () => {
  byId('review').hidden = true
  form.hidden = false
  field('title').focus()
})
form.addEventListener('submit', (event) => {
  event.preventDefault()
  review()
})
for (const [one, other] of [
  ['secret', 'sealed'],
  ['sealed', 'secret'],
]) {
  field(one).addEventListener('input', () => {
    field(other).checked &&= !field(one).checked
  })
}
field('names').addEventListener('input', () => {
  field('codes').value = String(listed().voters.length || field('codes').value)
})
form.addEventListener('input', update)
// A browser cannot point to an error in a box that is folded away.
form.addEventListener('invalid', (event) => unfold(/** @type {Element} */ (event.target)), { capture: true })
byId('add-question').addEventListener('click', () => addQuestion(false).title.focus())
byId('add-motion').addEventListener('click', () => addQuestion(true).title.focus())
form.addEventListener('input', keepDraft)
byId('copy').addEventListener('submit', (event) => {
  event.preventDefault()
  copy(/** @type {HTMLInputElement} */ (byId('like')).value.trim())
})

byId('texts').append(
  ...Object.entries(ENGLISH).map(([name, english]) =>
    h(
      'label',
      { class: 'field' },
      h('span', {}, name === 'lang' ? 'The language, as a code: de, pt-BR' : english),
      h('input', { name: `text-${name}`, maxlength: 300, dir: 'auto', autocomplete: 'off' }),
    ),
  ),
)
byId('no-trustees').append(h('span', {}, NO_TRUSTEES))
say('no-audit', NO_AUDIT)
say('made-public', MADE_PUBLIC)
field('closes').value = localTime(Date.now() + WEEK_MS)
addQuestion(false)
restoreDraft()
trustees = await ask('/api/trustees').catch(() => null)
update()
network = await ask('/api/network').catch(() => null)
