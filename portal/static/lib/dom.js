// Makes page elements without a framework. Text never becomes markup, so an election's title cannot run a script.

const SVG = 'http://www.w3.org/2000/svg'

/** @typedef {Node | string | number | null | undefined | false} Child */
/** @typedef {Child | Child[] | Child[][]} Children */
/** @typedef {Record<string, any> | null} Attributes - Maps each attribute name to a string, or to true for a boolean
 * attribute. If the name begins with "on", the value is an event handler. */

/**
 * @template {Element} E
 * @param {E} element @param {Attributes} attributes @param {Children[]} children
 */
function filled(element, attributes, children) {
  for (const [name, value] of Object.entries(attributes ?? {})) {
    if (name.startsWith('on')) element.addEventListener(name.slice(2), value)
    else if (value !== false && value != null) element.setAttribute(name, value === true ? '' : String(value))
  }
  element.append(...given(children))
  return element
}

/** @param {Children[]} children */
const given = (children) =>
  /** @type {(Node | string)[]} */ (children.flat(3).filter((one) => one != null && one !== false && one !== ''))

/**
 * Create an HTML element. Example: h('a', { href: '/' }, 'Home').
 * @template {keyof HTMLElementTagNameMap} T
 * @param {T} tag @param {Attributes} [attributes] @param {Children[]} children
 */
export const h = (tag, attributes = null, ...children) => filled(document.createElement(tag), attributes, children)

/**
 * Create an SVG element.
 * @template {keyof SVGElementTagNameMap} T
 * @param {T} tag @param {Attributes} [attributes] @param {Children[]} children
 */
export const s = (tag, attributes = null, ...children) =>
  filled(document.createElementNS(SVG, tag), attributes, children)

/** Find an element by id. Throws an Error if it is missing. @param {string} id */
export function byId(id) {
  const found = document.getElementById(id)
  if (!found) throw new Error(`the page has no element #${id}`)
  return found
}

/** Replace an element's content, and unhide the element. @param {string} id @param {Children[]} children */
export function show(id, ...children) {
  const element = byId(id)
  element.hidden = false
  element.replaceChildren(...given(children))
  return element
}

/** Set an element's text. If the text is unchanged, do nothing, so that screen readers do not repeat it.
 * @param {string} id @param {string} text */
export function say(id, text) {
  const element = byId(id)
  if (element.textContent !== text) element.textContent = text
}

/** Show a notice in the element #notice. Keeps its class `screen`, which hides it in print.
 * @param {'good' | 'warn' | 'bad' | ''} tone @param {Child} title @param {Children[]} text */
export function tell(tone, title, ...text) {
  const notice = show('notice', h('strong', {}, title), text.length ? h('p', {}, ...text) : null)
  notice.className = notice.classList.contains('screen') ? `notice screen ${tone}` : `notice ${tone}`
}

/** A list of names, each with its value beside it. @param {[string, Children][]} facts */
export const pairs = (facts) =>
  h(
    'dl',
    { class: 'pairs' },
    facts.map(([name, value]) => [h('dt', {}, name), h('dd', {}, value)]),
  )

/** A large figure with its name, for a list of the class "facts". @param {string} name @param {Children} value */
export const fact = (name, value) => h('div', {}, h('dt', {}, name), h('dd', {}, value))

/** Run `work` when a button is pressed, and ignore further presses until it has finished.
 * The promise that `work` returns must not reject.
 * @param {string} id @param {() => Promise<void>} work */
export function onPress(id, work) {
  let isBusy = false
  byId(id).addEventListener('click', async () => {
    if (isBusy) return
    isBusy = true
    await work()
    isBusy = false
  })
}

/** A link. @param {string} href @param {Children[]} children */
export const link = (href, ...children) => h('a', { href }, ...children)

/** A whole number in the format of the page's language. @param {number} value */
export const count = (value) => new Intl.NumberFormat(document.documentElement.lang).format(value)

/**
 * Format a number with a singular or plural noun: "1 ballot", "2 ballots".
 * @param {number} number
 * @param {string} noun
 * @param {string} [plural] if it is not the noun with an "s": counted(2, 'entry is', 'entries are')
 */
export const counted = (number, noun, plural = `${noun}s`) =>
  `${number.toLocaleString('en')} ${number === 1 ? noun : plural}`

/** An amount in coins, without rounding. @param {string} wei decimal digits; 10^18 are one coin */
export function coins(wei) {
  const fraction = wei.padStart(18, '0').slice(-18).replace(/0+$/, '')
  return (
    `${BigInt(wei.slice(0, -18)).toLocaleString('en')}${fraction && `.${fraction}`} ` +
    `${wei === String(10n ** 18n) ? 'coin' : 'coins'}`
  )
}

/** A short local time, with the exact time as its tooltip. @param {number} seconds since 1970 */
export function moment(seconds) {
  const date = new Date(seconds * 1000)
  if (Number.isNaN(date.getTime())) return h('time', {}, 'a time outside the calendar')
  const today = date.toDateString() === new Date().toDateString()
  const text = today ? date.toLocaleTimeString() : date.toLocaleString([], { dateStyle: 'medium', timeStyle: 'short' })
  return h('time', { datetime: date.toISOString(), title: date.toLocaleString() }, text)
}

/**
 * A time with its full date and its time zone, for paper.
 * @param {number} seconds since 1970
 * @param {string} [language]
 */
export const fullDate = (seconds, language) =>
  new Date(seconds * 1000).toLocaleString(language, {
    year: 'numeric',
    month: 'long',
    day: 'numeric',
    hour: '2-digit',
    minute: '2-digit',
    timeZoneName: 'short',
  })

/** A plain text as a paragraph, in which https addresses are links; null if it is empty. @param {string} text */
export const prose = (text) =>
  text
    ? h(
        'p',
        { class: 'prose', dir: 'auto' },
        text
          .split(/(https:\/\/[^\s<>"]*[^\s<>".,;:!?)])/)
          .map((part, at) =>
            at % 2 ? h('a', { href: part, target: '_blank', rel: 'noopener noreferrer' }, part) : part,
          ),
      )
    : null

/**
 * A button that submits no form.
 * @param {string} label
 * @param {() => unknown} onclick
 * @param {Attributes} [attributes]
 */
export const button = (label, onclick, attributes = { class: 'quiet' }) =>
  h('button', { type: 'button', onclick, ...attributes }, label)

/** Let the browser save a text as a file. @param {string} name @param {string} text @param {string} [type] */
export function save(name, text, type = 'text/csv') {
  const mark = type === 'text/csv' && /[^\0-\x7f]/.test(text) ? '\ufeff' : '' // without it, Excel does not read UTF-8
  const url = URL.createObjectURL(new Blob([mark, text], { type }))
  h('a', { href: url, download: name }).click()
  setTimeout(() => URL.revokeObjectURL(url), 60_000)
}

/** An element that shows a text, such as a command or a hash, with a copy button. @param {string} text */
export function copyable(text) {
  const code = h('code', { class: 'command' }, text)
  const copy = h('button', { type: 'button', class: 'quiet' }, 'Copy')
  copy.addEventListener('click', async () => {
    try {
      await navigator.clipboard.writeText(text)
      copy.textContent = 'Copied'
    } catch {
      // plain HTTP has no clipboard API, so select the text for the user to copy
      getSelection()?.selectAllChildren(code)
      copy.textContent = 'Marked: now copy'
    }
    setTimeout(() => {
      copy.textContent = 'Copy'
    }, 2000)
  })
  return h('span', { class: 'copyable' }, code, copy)
}

/** The local time as the value of a `datetime-local` field. @param {number} ms */
export const localTime = (ms) => new Date(ms - new Date(ms).getTimezoneOffset() * 60_000).toISOString().slice(0, 16)

/** The time in a `datetime-local` field, in seconds since 1970. @param {HTMLInputElement} box */
export const secondsIn = (box) => Math.floor(new Date(box.value).getTime() / 1000)

/** @param {Event} event */
const askFirst = (event) => event.preventDefault()

/** Set whether the browser asks before it reloads or leaves this page. @param {boolean} asks */
export const askBeforeLeaving = (asks) =>
  asks ? addEventListener('beforeunload', askFirst) : removeEventListener('beforeunload', askFirst)
