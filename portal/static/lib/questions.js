// Shows an election's questions as a voter sees them, and reads the voter's answers.

import { h, prose } from './dom.js'

/** @import { Question } from './paper.js' */
/** @import { Reader } from './texts.js' */
/**
 * @typedef {object} Controls - The part of a question that depends on its type.
 * @property {string} rule how to answer, in words
 * @property {HTMLElement[]} rows one for each option
 * @property {() => number[]} answer the numbers of the chosen options; or the rank or score of each option
 * @property {(answer: number[]) => string} errorOf why an answer that is not empty breaks the rule, or ""
 * @property {HTMLElement} [status] says what has been entered so far
 */

const SCORE_BUTTONS_MAX = 10 // a longer scale is a list to pick from

/** The numbers from `first` to `last`. @param {number} first @param {number} last */
const range = (first, last) => Array.from({ length: last - first + 1 }, (_, i) => first + i)

/** The items in a random order. @template T @param {T[]} items */
const shuffled = (items) =>
  items
    .map((item) => ({ item, place: Math.random() }))
    .sort((a, b) => a.place - b.place)
    .map(({ item }) => item)

/**
 * The same order with the ranks 1, 2, 3 …. Gaps mean nothing, and would only make a ranking rarer.
 * @param {number[]} ranks
 */
const withoutGaps = (ranks) => ranks.map((rank) => new Set(ranks.filter((other) => other && other <= rank)).size)

/** Whether an answer chooses, ranks or scores nothing. @param {Question} question @param {number[]} answer */
const isEmpty = ({ type }, answer) => (type === 'choose' ? !answer.length : !answer.some(Boolean))

/**
 * A ranking as one line for each rank, the best first.
 * @param {Question} question
 * @param {number[]} ranks without gaps
 */
const rankLines = ({ options }, ranks) =>
  range(1, Math.max(...ranks)).map(
    (rank) =>
      `${rank}. ${options
        .filter((_, i) => ranks[i] === rank)
        .map((one) => one.name)
        .join(' = ')}`,
  )

/**
 * An answer as lines for the voter's review.
 * @param {Reader} text
 * @param {Question} question
 * @param {number[]} answer
 */
export function answerLines(text, question, answer) {
  const { type, options, blank } = question
  if (isEmpty(question, answer)) return [text(blank || type !== 'choose' ? 'blank' : 'nothing')]
  if (type === 'choose') return answer.map((i) => options[i].name)
  if (type === 'score') return options.map(({ name }, i) => `${name}: ${answer[i]}`)
  const rest = options.filter((_, i) => !answer[i]).map((one) => one.name)
  return [...rankLines(question, answer), ...(rest.length ? [text('not_ranked', { options: rest.join(', ') })] : [])]
}

/**
 * @param {Reader} text
 * @param {Question} question
 * @param {string} name
 * @param {string} type of the boxes
 * @returns {Controls}
 */
function chooseControls(text, { options, min, max }, name, type) {
  const boxes = options.map(() => h('input', { type, name }))
  const rule =
    max === 1 && min === 1
      ? text('choose')
      : min === 0
        ? text('choose_most', { count: max })
        : text('choose_some', { count: min === max ? min : `${min}–${max}` })
  return {
    rule,
    rows: options.map((option, i) =>
      h('label', { class: 'choice' }, boxes[i], h('span', { dir: 'auto' }, option.name)),
    ),
    answer: () => boxes.flatMap((box, i) => (box.checked ? [i] : [])),
    errorOf: ({ length }) => (length < min || length > max ? `${rule} ${text('chosen', { count: length })}` : ''),
  }
}

/**
 * The browser's own list of the marks from 0 to `last`. It works by touch, by typing a number, and with a screen
 * reader.
 * @param {string} zero the label of 0
 * @param {number} last
 * @param {string} label
 */
const markList = (zero, last, label) =>
  h(
    'select',
    { 'aria-label': label, autocomplete: 'off' },
    range(0, last).map((mark) => h('option', { value: mark }, mark || zero)),
  )

/** Each option has a list of ranks. A tap on its name gives it the next rank, or takes its rank away.
 * @param {Reader} text @param {Question} question @returns {Controls} */
function rankControls(text, question) {
  const { options, method, unranked } = question,
    lists = options.map(({ name }) => markList('–', options.length, text('rank_of', { option: name })))
  const given = () => lists.map((list) => Number(list.value)),
    answer = () => withoutGaps(given())
  const status = h('p', { class: 'soft order', role: 'status' })
  function errorOf() {
    const twice = method === 'stv' && given().find((rank, i, all) => rank && all.indexOf(rank) < i)
    return twice ? text('rank_twice', { rank: twice }) : ''
  }
  function tap(/** @type {number} */ tapped) {
    withoutGaps(given().map((rank, i) => (i !== tapped ? rank : rank ? 0 : Infinity))).forEach((rank, i) => {
      lists[i].value = String(rank)
    })
    lists[tapped].dispatchEvent(new Event('change', { bubbles: true }))
  }
  function onchange() {
    const lines = rankLines(question, answer())
    status.replaceChildren(
      ...(errorOf() ? [h('span', { class: 'bad' }, errorOf())] : lines.flatMap((line) => [h('bdi', {}, line), ' '])),
    )
  }
  const rule = [
    text('rank'),
    method === 'stv'
      ? text('rank_once')
      : `${text('rank_ties')} ${text(unranked === 'ignored' ? 'unranked_ignored' : 'unranked_last')}`,
  ]
  return {
    rule: rule.join(' '),
    answer,
    errorOf,
    status,
    rows: options.map(({ name }, i) =>
      h('div', { class: 'choice rank', onchange }, lists[i], h('span', { dir: 'auto', onclick: () => tap(i) }, name)),
    ),
  }
}

/** @param {Reader} text @param {Question} question @param {string} name @returns {Controls} */
function scoreControls(text, { options, max }, name) {
  const scale = (/** @type {number} */ i) =>
    h(
      'div',
      { class: 'scale' },
      range(0, max).map((score) =>
        h(
          'label',
          {},
          h('input', { type: 'radio', name: `${name}-${i}`, value: score, checked: !score }),
          h('span', {}, score),
        ),
      ),
    )
  const rows = options.map((option, i) =>
    h(
      'div',
      { class: 'choice score', role: 'group', 'aria-label': option.name },
      h('span', { dir: 'auto' }, option.name),
      max > SCORE_BUTTONS_MAX ? markList('0', max, option.name) : scale(i),
    ),
  )
  return {
    rule: text('score', { max }),
    rows,
    errorOf: () => '',
    answer: () => rows.map((row) => Number(row.querySelector(':checked')?.getAttribute('value'))),
  }
}

/**
 * One question. `read` returns its answer (see Controls), or null after it has shown why the answer breaks the rule.
 * @param {Reader} text @param {Question} question @param {number} at its place on the ballot @param {boolean} isTitled
 */
export function questionBox(text, question, at, isTitled) {
  const { options, min, max } = question,
    isChoice = question.type === 'choose',
    name = `answer-${at}`
  const type = isChoice && max === 1 && min === 1 ? 'radio' : 'checkbox',
    none = h('input', { type, name })
  const { rule, rows, answer, errorOf, status } = isChoice
    ? chooseControls(text, question, name, type)
    : question.type === 'rank'
      ? rankControls(text, question)
      : scoreControls(text, question, name)
  const described = rows.map((row, i) => h('div', {}, row, prose(options[i].description)))
  const errorLine = h('p', { class: 'bad', role: 'alert', hidden: true }),
    isLegend = isChoice && !isTitled
  const element = h(
    'fieldset',
    { class: 'question', 'aria-describedby': !isLegend && `rule-${at}` },
    h('legend', { dir: 'auto', class: !isChoice && !isTitled && 'unseen' }, isLegend ? rule : question.title),
    prose(question.description),
    !isLegend && h('p', { class: 'soft rule', id: `rule-${at}` }, rule),
    question.random_order ? shuffled(described) : described,
    (question.blank || !isChoice) && h('label', { class: 'choice' }, none, h('em', {}, text('blank'))),
    status,
    errorLine,
  )
  element.addEventListener('change', () => {
    errorLine.hidden = true
  })
  function read() {
    const given = answer()
    if (!isEmpty(question, given)) errorLine.textContent = none.checked ? text('blank_alone') : errorOf(given)
    else errorLine.textContent = none.checked || (isChoice && min === 0) ? '' : text('none_chosen')
    errorLine.hidden = !errorLine.textContent
    return errorLine.hidden ? given : null
  }
  return { element, read }
}

/** The share that a question needs, and of what. @param {string} majority @param {Question} question */
function shareInWords(majority, { min, blank }) {
  const base = min === 0 && !blank ? 'all ballots, including the empty ones' : 'the votes that are not blank'
  return `${majority === 'simple' ? 'more than half' : `at least ${majority}`} of ${base}`
}

/** A warning if a question's settings can elect the wrong option, or "". Gateways now refuse these settings.
 * @param {Question} question */
export function warningOf({ options, unranked, none_of_the_above: nobody }) {
  if (unranked !== 'ignored' || nobody === undefined) return ''
  return (
    `Warning: ballots that give “${options[nobody].name}” no rank do not count against it. So a few ballots can drop ` +
    'an option that most voters prefer. Check the pairs before you use this result.'
  )
}

/** What decides a question, in words for the organiser and the minutes. @param {Question} question */
export function decidedBy(question) {
  const { options, majority_to_win: needed, none_of_the_above: nobody } = question
  return [
    methodInWords(question),
    needed && `A winner needs ${shareInWords(needed, question)}.`,
    nobody !== undefined && `A winner must beat “${options[nobody].name}”, which is never elected.`,
    ...options.map(({ name, ratio }) => ratio && `“${name}” must beat it by at least ${ratio.replace('/', ' to ')}.`),
  ]
    .filter(Boolean)
    .join(' ')
}

/** @param {Question} question */
function methodInWords(question) {
  const { method, unranked, majority, seats, options, max } = question
  const filled = seats === 1 ? 'one seat' : `${seats} seats`
  if (method === 'schulze')
    return (
      `Ranked, for ${filled}, by Schulze’s method. ` +
      `An option without a rank ${unranked === 'ignored' ? 'is compared with no other' : 'comes last'}.`
    )
  if (method === 'stv') return `Ranked, for ${filled}, by the single transferable vote (STV, Scottish rules).`
  if (method === 'star')
    return `Scored from 0 to ${max}, for ${filled}, by STAR: for each seat, a run-off between the two highest scores.`
  if (majority) return `“${options[0].name}” needs ${shareInWords(majority, question)}.`
  return `${seats === 1 ? 'The option' : `The ${seats} options`} with the most votes ${seats === 1 ? 'wins' : 'win'}.`
}
