// The part of the organiser's form in which one question is entered.

import { button, counted, h } from './dom.js'

/** @import { Option, Question } from './paper.js' */

const OPTIONS_MAX = 128
const RANKED_OPTIONS_MAX = 30
const SCORE_MAX = 255
const MAJORITIES = [
  ['simple', 'more than half'],
  ['3/5', 'at least three fifths'],
  ['2/3', 'at least two thirds'],
  ['3/4', 'at least three quarters'],
]
/** What can decide a question that is no motion. */
const DECIDERS = [
  ['', 'The most votes win'],
  ['schulze', 'Ranking: broadest support (Schulze)'],
  ['stv', 'Ranking: proportional (STV)'],
  ['star', 'Scores, then a run-off (STAR)'],
]
/** @type {Record<string, string | undefined>} */
const METHODS = {
  schulze:
    'Voters rank the options; ties are allowed. The options are compared in pairs, ' +
    'so similar ones do not split their votes. ' +
    'Choose this for one winner, or for a whole order. With several seats, a majority can fill them all.',
  stv:
    'Voters number the options 1, 2, 3 …. A vote that its first choice does not need, or cannot use, ' +
    'moves on to the next. ' +
    'Choose this for a board on which minorities get their share of the seats. With one seat it is an instant run-off.',
  star:
    'Voters give each option a score. Of the two with the highest sums, the one that more voters prefer wins. ' +
    'Choose this if voters shall say how much they like each. With several seats, a majority can fill them all.',
}
let editors = 0

/** @param {string} label @param {HTMLElement} box */
const field = (label, box) => h('label', { class: 'field' }, h('span', {}, label), box)
/** @param {string} label @param {HTMLElement} box */
const tick = (label, box) => h('label', { class: 'tick' }, box, h('span', {}, label))
/** @param {number} min @param {number} value */
const numberBox = (min, value = 1) => h('input', { type: 'number', min, value, required: true })
/** @param {string[][]} choices each a value and its words @param {string | null} [chosen] */
const listBox = (choices, chosen) =>
  h(
    'select',
    {},
    choices.map(([value, words]) => h('option', { value, selected: value === chosen }, words)),
  )
/** The usual majorities, and the given one. @param {string} prefix @param {string | null} [given] */
function majorities(prefix, given) {
  const other = given && !MAJORITIES.some(([value]) => value === given) ? [[given, `at least ${given}`]] : []
  return [...MAJORITIES, ...other].map(([value, words]) => [value, `${prefix}: ${words}`])
}
/**
 * Show a box with its label, or hide it and leave it out of the form's checks.
 * @param {HTMLInputElement | HTMLSelectElement} box
 * @param {boolean} applies
 */
function offer(box, applies) {
  box.disabled = /** @type {HTMLElement} */ (box.parentElement).hidden = !applies
}

/** A list of options that grows as it is filled, and the choice of "none of the above" among them.
 * @param {Option[]} first @param {number} [firstNobody] */
function optionsEditor(first, firstNobody) {
  const element = h('fieldset', {}, h('legend', {}, 'What can be chosen')),
    nobody = listBox([['', 'Not offered']])
  /** @type {{ name: HTMLInputElement, about: HTMLTextAreaElement, more: HTMLElement, ratio: HTMLInputElement }[]} */
  const boxes = []
  let isDescribed = first.some((one) => one.description)
  function add(/** @type {Partial<Option>} */ { name: value = '', description = '', ratio: needed = '' } = {}) {
    const at = boxes.length
    const name = h('input', { value, maxlength: 256, dir: 'auto', autocomplete: 'off', required: !at })
    const about = h('textarea', { rows: 2, dir: 'auto' }, description),
      more = field(`About no. ${at + 1}`, about)
    const ratio = h('input', { value: needed, pattern: '[1-9][0-9]{0,5}/[1-9][0-9]{0,5}', placeholder: '1/1' })
    more.hidden = !isDescribed
    boxes.push({ name, about, more, ratio })
    element.append(field(`Option ${at + 1}`, name), more, field(`Ratio that no. ${at + 1} needs, like 3/1`, ratio))
    nobody.append(h('option', { value: String(at), selected: at === firstNobody }, `No. ${at + 1}`))
    offer(ratio, false)
  }
  for (const one of first) add(one)
  element.addEventListener('input', () => boxes.at(-1)?.name.value && boxes.length < OPTIONS_MAX && add())
  const describe = button('Describe the options', () => {
    describe.hidden = isDescribed = true
    for (const { more } of boxes) more.hidden = false
  })
  describe.hidden = isDescribed
  /** @param {boolean} hasRatios @returns {Pick<Question, 'options' | 'none_of_the_above'>} */
  function read(hasRatios) {
    const filled = boxes.filter(({ name }) => name.value.trim()),
      chosen = nobody.disabled || !nobody.value ? null : boxes[Number(nobody.value)],
      at = chosen ? filled.indexOf(chosen) : -1
    nobody.setCustomValidity(chosen && at < 0 ? 'This option has no name yet.' : '')
    for (const one of boxes) offer(one.ratio, hasRatios && at >= 0 && one !== chosen && filled.includes(one))
    const options = filled.map(({ name, about, ratio }) => ({
      name: name.value.trim(),
      description: about.value.trim(),
      ...(!ratio.disabled && ratio.value && { ratio: ratio.value }),
    }))
    return { options, ...(at >= 0 && { none_of_the_above: at }) }
  }
  return { element, describe, nobody, read }
}

/** The boxes of a question, with their first values. @param {Partial<Question>} given */
function boxesOf(given) {
  const { majority, majority_to_win: toWin } = given,
    isScored = given.type === 'score'
  const help = h('p', { class: 'help', id: `about-decider-${++editors}` })
  const decider = listBox([...DECIDERS, ...majorities('A motion', majority)], given.method ?? majority)
  decider.setAttribute('aria-describedby', help.id)
  const options = [...(given.options ?? [])]
  while (options.length < 2) options.push({ name: '', description: '' })
  return {
    title: h('input', {
      value: given.title ?? '',
      required: true,
      maxlength: 1024,
      dir: 'auto',
      autocomplete: 'off',
      placeholder: majority ? 'Shall the fee be raised?' : 'Who shall sit on the board?',
    }),
    description: h('textarea', { rows: 2, dir: 'auto' }, given.description ?? ''),
    options: optionsEditor(options, given.none_of_the_above),
    help,
    decider,
    seats: numberBox(1, given.seats),
    min: numberBox(0, given.min),
    max: numberBox(1, isScored ? 1 : given.max),
    highest: Object.assign(numberBox(1, isScored ? given.max : 5), { max: String(SCORE_MAX) }),
    toWin: listBox([['', 'No majority'], ...majorities('A majority', toWin)], toWin),
    unranked: listBox(
      [
        ['last', 'Come last'],
        ['ignored', 'Count as “no opinion”'],
      ],
      given.unranked,
    ),
    blank: h('input', { type: 'checkbox', checked: Boolean(given.blank) }),
    random: h('input', { type: 'checkbox', checked: Boolean(given.random_order) }),
  }
}

/** @param {ReturnType<typeof boxesOf>} boxes @returns {Question} */
function readQuestion(boxes) {
  const { title, description, options, help, decider, seats, min, max, highest, toWin, unranked, blank, random } = boxes
  const method = METHODS[decider.value] ? decider.value : null,
    majority = (!method && decider.value) || null
  help.textContent =
    METHODS[decider.value] ??
    (majority
      ? 'The first option is the one that needs the majority.'
      : 'Voters tick options. They can also rank or score them: see this list.')
  for (const box of [seats, random]) offer(box, !majority)
  for (const box of [min, max, toWin]) offer(box, !decider.value)
  offer(options.nobody, !decider.value || method === 'schulze')
  offer(unranked, method === 'schulze')
  offer(highest, method === 'star')
  offer(blank, !method) // a ranking can always be left blank
  const given = options.read(method === 'schulze'),
    names = given.options.map((one) => one.name)
  const twice = names.find((name, at) => names.indexOf(name) < at),
    tooMany = `The question has only ${counted(names.length, 'option')}.`
  title.setCustomValidity(twice ? `Two options are named “${twice}”.` : '')
  decider.setCustomValidity(
    method && names.length > RANKED_OPTIONS_MAX
      ? `At most ${RANKED_OPTIONS_MAX} options can be ranked or scored, and there are ${names.length}.`
      : '',
  )
  for (const box of [seats, max]) box.setCustomValidity(box.valueAsNumber > names.length ? tooMany : '')
  min.setCustomValidity(min.valueAsNumber > max.valueAsNumber ? 'This is more than voters may choose at most.' : '')
  unranked.setCustomValidity(
    unranked.value === 'ignored' && given.none_of_the_above !== undefined
      ? 'With “none of the above”, options without a rank must come last. Otherwise ballots that leave it out do ' +
          'not count against it, and a single ballot could drop the option that all others rank first.'
      : '',
  )
  const number = (/** @type {HTMLInputElement} */ box) => (box.disabled ? 1 : box.valueAsNumber)
  return {
    title: title.value.trim(),
    description: description.value.trim(),
    ...given,
    type: !method ? 'choose' : method === 'star' ? 'score' : 'rank',
    method,
    unranked: unranked.disabled ? null : unranked.value,
    min: number(min),
    max: number(highest.disabled ? max : highest),
    seats: number(seats),
    blank: !method && blank.checked,
    majority,
    random_order: !majority && random.checked,
    ...(!toWin.disabled && toWin.value && { majority_to_win: toWin.value }),
  }
}

const MOTION = { majority: 'simple', blank: true, options: ['Yes', 'No'].map((name) => ({ name, description: '' })) }

/** Whether a question from a draft or a copy sets something in the editor's folded part. @param {Question} question */
function hasUnusualSettings(question) {
  const { description, seats, min, max, blank, majority, unranked } = question
  const hasHurdle = question.majority_to_win || question.none_of_the_above !== undefined
  const hasOtherNumbers = seats !== 1 || min !== 1 || max !== 1
  const hasOtherRules = blank !== Boolean(majority) || question.random_order || unranked === 'ignored'
  return description || hasHurdle || hasOtherNumbers || hasOtherRules
}

/**
 * The editor of a question. `read` returns the question as the API takes it, and marks the boxes that do not fit it.
 * @param {boolean} isMotion @param {() => void} onRemove @param {Question} [given] what it starts with
 */
export function questionEditor(isMotion, onRemove, given) {
  const boxes = boxesOf(given ?? (isMotion ? MOTION : {})),
    { title, options, seats, max } = boxes
  const heading = h('h2'),
    remove = button('Remove', onRemove)
  const more = h(
    'details',
    { open: Boolean(given && hasUnusualSettings(given)) },
    h('summary', {}, 'Seats, abstention and other settings'),
    h(
      'div',
      { class: 'fields' },
      field('Seats', seats),
      field('Voters choose at least', boxes.min),
      field('Voters choose at most', max),
      field('Options without a rank', boxes.unranked),
      field('Highest score', boxes.highest),
      field('A winner needs', boxes.toWin),
      field('“None of the above” is', options.nobody),
    ),
    tick('Show the options in a random order', boxes.random),
    tick('Voters may abstain', boxes.blank),
    field('Explanation (optional)', boxes.description),
    options.describe,
  )
  const element = h(
    'section',
    { role: 'group' },
    heading,
    field('Question', title),
    options.element,
    field('What decides', boxes.decider),
    boxes.help,
    more,
    remove,
  )
  if (given) options.element.dispatchEvent(new Event('input')) // adds an empty box for a further option
  seats.addEventListener('input', () => {
    max.value = seats.value
  })
  /** @param {number} number its place on the ballot, from 1 @param {boolean} isAlone */
  function place(number, isAlone) {
    element.ariaLabel = heading.textContent = `Item ${number}`
    remove.hidden = isAlone
  }
  return { element, title, read: () => readQuestion(boxes), place }
}
