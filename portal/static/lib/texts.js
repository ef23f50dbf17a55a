// All texts that voters read: on the slip with their code, on the voting page and on the receipt. Organisers may
// translate them.

import { ENGLISH } from './english.js'

export { ENGLISH }

/** @typedef {Record<keyof typeof ENGLISH, string>} Texts */
/** @typedef {ReturnType<typeof reader>} Reader */

/**
 * Returns a function that looks up a text by name and fills in its {placeholders}.
 * @param {Partial<Texts>} [own] the organiser's texts; missing ones stay English
 */
export const reader =
  (own = {}) =>
  (/** @type {keyof Texts} */ name, /** @type {Record<string, string | number>} */ values = {}) =>
    (own[name] ?? ENGLISH[name]).replace(/\{(\w+)\}/g, (whole, key) => String(values[key] ?? whole))
