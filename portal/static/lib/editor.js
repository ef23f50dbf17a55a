// The part of the organiser's form in which one question is entered.

import { button, h } from './dom.js'

/** @import { Question } from './paper.js' */

const OPTIONS_MAX = 128
const RANKED_OPTIONS_MAX = 30
const SCORE_MAX = 255
/** What can decide a question: the most votes, a method, or a motion's majority. */
const DECIDERS = [
  ['', 'The most votes win'],
  ['schulze', 'Ranking: broadest support (Schulze)'],
  ['stv', 'Ranking: proportional (STV)'],
  ['star', 'Scores, then a run-off (STAR)'],
  ['simple', 'A motion: more than half'],
  ['3/5', 'A motion: at least three fifths'],
  ['2/3', 'A motion: at least two thirds'],
  ['3/4', 'A motion: at least three quarters'],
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
/** @param {number} min */
const numberBox = (min) => h('input', { type: 'number', min, value: 1, required: true })
/**
 * Show a box with its label, or hide it and leave it out of the form's checks.
 * @param {HTMLInputElement | HTMLSelectElement} box
 * @param {boolean} applies
 */
function offer(box, applies) {
  box.disabled = /** @type {HTMLElement} */ (box.parentElement).hidden = !applies
}

/** A list of options that grows as it is filled. @param {string[]} first */
function optionsEditor(first) {
  const element = h('fieldset', {}, h('legend', {}, 'What can be chosen'))
  /** @type {{ name: HTMLInputElement, about: HTMLTextAreaElement, more: HTMLElement }[]} */
  const boxes = []
  let isDescribed = false
  function add(value = '') {
    const name = h('input', { value, maxlength: 256, dir: 'auto', autocomplete: 'off', required: !boxes.length })
    const about = h('textarea', { rows: 2, dir: 'auto' }),
      more = field(`About no. ${boxes.length + 1}`, about)
    more.hidden = !isDescribed
    element.append(field(`Option ${boxes.push({ name, about, more })}`, name), more)
  }
  first.forEach((value) => add(value))
  element.addEventListener('input', () => boxes.at(-1)?.name.value && boxes.length < OPTIONS_MAX && add())
  const describe = button('Describe the options', () => {
    describe.hidden = isDescribed = true
    for (const { more } of boxes) more.hidden = false
  })
  const read = () =>
    boxes
      .map(({ name, about }) => ({ name: name.value.trim(), description: about.value.trim() }))
      .filter((one) => one.name)
  return { element, describe, read }
}

/**
 * The editor of a question. `read` returns the question as the API takes it, and marks the boxes that do not fit it.
 * @param {boolean} isMotion @param {() => void} onRemove
 */
export function questionEditor(isMotion, onRemove) {
  const title = h('input', {
    required: true,
    maxlength: 1024,
    dir: 'auto',
    autocomplete: 'off',
    placeholder: isMotion ? 'Shall the fee be raised?' : 'Who shall sit on the board?',
  })
  const description = h('textarea', { rows: 2, dir: 'auto' }),
    options = optionsEditor(isMotion ? ['Yes', 'No'] : ['', ''])
  const help = h('p', { class: 'help', id: `about-decider-${++editors}` })
  const decider = h(
    'select',
    { 'aria-describedby': help.id },
    DECIDERS.map(([value, words]) => h('option', { value, selected: isMotion && value === 'simple' }, words)),
  )
  const [seats, min, max] = [1, 0, 1].map(numberBox),
    blank = h('input', { type: 'checkbox', checked: isMotion }),
    random = h('input', { type: 'checkbox' })
  const highest = h('input', { type: 'number', min: 1, max: SCORE_MAX, value: 5, required: true })
  const unranked = h(
    'select',
    {},
    h('option', { value: 'last' }, 'Come last'),
    h('option', { value: 'ignored' }, 'Count as “no opinion”'),
  )
  const heading = h('h2'),
    remove = button('Remove', onRemove)
  const element = h(
    'section',
    { role: 'group' },
    heading,
    field('Question', title),
    field('Explanation (optional)', description),
    options.element,
    field('What decides', decider),
    help,
    h(
      'div',
      { class: 'fields' },
      field('Seats', seats),
      field('Voters choose at least', min),
      field('Voters choose at most', max),
      field('Options without a rank', unranked),
      field('Highest score', highest),
    ),
    tick('Show the options in a random order', random),
    tick('Voters may abstain', blank),
    h('p', { class: 'row' }, options.describe, remove),
  )
  seats.addEventListener('input', () => {
    max.value = seats.value
  })
  /** @returns {Question} */
  function read() {
    const given = options.read(),
      names = given.map((one) => one.name),
      method = METHODS[decider.value] ? decider.value : null
    const majority = (!method && decider.value) || null
    const twice = names.find((name, at) => names.indexOf(name) < at),
      tooMany = `There are only ${given.length} options.`
    help.textContent =
      METHODS[decider.value] ??
      (majority
        ? 'The first option is the one that needs the majority.'
        : 'Voters tick options. They can also rank or score them: see this list.')
    for (const box of [seats, random]) offer(box, !majority)
    for (const box of [min, max]) offer(box, !decider.value)
    offer(unranked, method === 'schulze')
    offer(highest, method === 'star')
    offer(blank, !method) // a ranking can always be left blank
    title.setCustomValidity(twice ? `Two options are named “${twice}”.` : '')
    decider.setCustomValidity(
      method && given.length > RANKED_OPTIONS_MAX
        ? `At most ${RANKED_OPTIONS_MAX} options can be ranked or scored, and there are ${given.length}.`
        : '',
    )
    for (const box of [seats, max]) box.setCustomValidity(box.valueAsNumber > given.length ? tooMany : '')
    min.setCustomValidity(min.valueAsNumber > max.valueAsNumber ? 'This is more than voters may choose at most.' : '')
    const number = (/** @type {HTMLInputElement} */ box) => (box.disabled ? 1 : box.valueAsNumber)
    return {
      title: title.value.trim(),
      description: description.value.trim(),
      options: given,
      type: !method ? 'choose' : method === 'star' ? 'score' : 'rank',
      method,
      unranked: unranked.disabled ? null : unranked.value,
      min: number(min),
      max: number(highest.disabled ? max : highest),
      seats: number(seats),
      blank: !method && blank.checked,
      majority,
      random_order: !majority && random.checked,
    }
  }
  /** @param {number} number its place on the ballot, from 1 @param {boolean} isAlone */
  function place(number, isAlone) {
    element.ariaLabel = heading.textContent = `Item ${number}`
    remove.hidden = isAlone
  }
  return { element, title, read, place }
}
