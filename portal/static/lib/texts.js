// All texts that voters read: on the slip with their code, on the voting page and on the receipt.
// An organiser may replace labels. Every other text is a statement on secrecy or on a ballot's fate, and stays ours.

import { h, s } from './dom.js'
import { ENGLISH, TRANSLATIONS } from './languages.js'
import { isShuffled } from './paper.js'

export { ENGLISH }

/** @import { Paper, Trustees } from './paper.js' */
/** @typedef {Record<keyof typeof ENGLISH, string>} Texts */
/** @typedef {Record<string, string | number>} Values */
/** @typedef {ReturnType<typeof reader>} Reader */

const LABELS = new Set(
  `scan type slip weight contact network code code_help go_on choose choose_some choose_most chosen rank rank_once
    rank_ties unranked_last unranked_ignored rank_of rank_twice not_ranked score none_chosen blank blank_alone review
    nothing back cast keep print show check result next`.split(/\s+/),
)

/** @param {string} words @param {Values} values */
const filled = (words, values) => words.replace(/\{(\w+)\}/g, (whole, key) => String(values[key] ?? whole))

/** The locale of a BCP 47 tag, or English: the chain takes any text as `lang`. @param {string} [tag] */
function localeOf(tag = 'en') {
  try {
    return new Intl.Locale(tag)
  } catch {
    return new Intl.Locale('en')
  }
}

/**
 * Returns a function that looks up a text by name and fills in its {placeholders}. Its `lang` is the election's
 * language, if one is named. Its `statement` makes an element of our text, with the organiser's version below.
 * @param {Partial<Texts>} [own] the organiser's texts
 */
export function reader(own = {}) {
  const { language, baseName } = localeOf(own.lang),
    ours = TRANSLATIONS[language] ?? ENGLISH
  /** @param {keyof Texts} name @param {Values} [values] */
  const text = (name, values = {}) => filled((LABELS.has(name) && own[name]) || ours[name], values)
  /** @param {keyof Texts} name @param {Values} [values] */
  function statement(name, values = {}) {
    const theirs = own[name] !== ours[name] && own[name]
    return h(
      'span',
      { lang: ours.lang, dir: 'ltr' },
      h('span', { class: 'ours' }, filled(ours[name], values)),
      ' ',
      theirs &&
        h(
          'span',
          { class: 'theirs' },
          `${ours.organisers_words} `,
          h('q', { lang: baseName, dir: 'auto' }, filled(theirs, values)),
        ),
    )
  }
  return Object.assign(text, { statement, lang: own.lang && baseName })
}

/**
 * The name and the values of the text that says who can read a vote.
 * @param {Trustees | null} trustees null if the election is open
 * @returns {[keyof Texts, Values?]}
 */
export function whoCanRead(trustees) {
  if (!trustees) return ['read_by_all']
  if (!trustees.needed) return ['no_trustees']
  if (trustees.on_this_computer) return ['read_by_computer']
  return ['read_by_trustees', { needed: trustees.needed, trustees: trustees.names.join(', ') }]
}

/** Whether voters' weights differ. @param {Map<string, number>} weights by credential; 0 if revoked */
export const areUnequal = (weights) => new Set([...weights.values()].filter(Boolean)).size > 1

/** The organiser's version of the voters' text `unequal_weights`. */
export const UNEQUAL_WEIGHTS =
  'If voters have unequal weights, the result alone can reveal how a voter chose, even if the ballots are encrypted.'

const PADLOCK = 'M5 11h14v10H5zM8 11V7a4 4 0 0 1 8 0v4M12 15v2'
const EYE = 'M2 12c5-9 15-9 20 0c-5 9-15 9-20 0zM9.5 12a2.5 2.5 0 1 0 5 0a2.5 2.5 0 1 0-5 0'

/** @param {string} outline the data of an SVG path */
const sign = (outline) => s('svg', { viewBox: '0 0 24 24', 'aria-hidden': 'true' }, s('path', { d: outline }))

/**
 * What ballot and slip say on secrecy: the sign for open or secret, who can read a vote, and what can reveal it.
 * @param {Reader} text @param {Paper} paper @param {boolean} isUnequal whether the voters' weights differ
 */
export function secrecy({ statement }, { definition, trustees }, isUnequal) {
  const isSecret = definition.kinds === 'secret'
  return h(
    'div',
    { class: `secrecy ${isSecret ? 'secret' : 'open'}` },
    h('b', {}, sign(isSecret ? PADLOCK : EYE), statement(isSecret ? 'sign_secret' : 'sign_open')),
    h('p', {}, statement(...whoCanRead(trustees))),
    isSecret && isUnequal && h('p', { class: 'risk' }, statement('unequal_weights')),
    isShuffled(definition) && h('p', { class: 'risk' }, statement('made_public')),
  )
}
