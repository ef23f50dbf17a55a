// Generates and parses voters' codes. Codes are generated in the organiser's browser.

const SYMBOLS = '123456789ABCDEFGHJKLMNPQRSTUVWXYZ' // no 0, I and O, which look like other symbols
const FORM = /^(.{5})(.{6})(.{5})(.{6})$/

/** @param {string} symbols */
const grouped = (symbols) => symbols.replace(FORM, '$1-$2-$3-$4')

/** A new random code, one of 2^111. */
export function newCode() {
  let symbols = ''
  while (symbols.length < 22) {
    const [byte] = crypto.getRandomValues(new Uint8Array(1))
    symbols += SYMBOLS[byte >> 2] ?? '' // rejection sampling keeps all 33 symbols equally likely
  }
  return grouped(symbols)
}

/**
 * Normalise a code that a voter entered: upper case, with hyphens, without spaces. Returns null if it is malformed.
 * @param {string} text
 */
export function readCode(text) {
  const symbols = text.toUpperCase().replace(/[-\s]/g, '')
  return symbols.length === 22 && [...symbols].every((symbol) => SYMBOLS.includes(symbol)) ? grouped(symbols) : null
}

/** The code in what a voter typed or pasted, which may be a whole link, even a changed one; else null.
 * `chain/secret/codes.py` does the same. @param {string} text */
export function codeIn(text) {
  const plain = text.replace(/%(?:25)*([0-9a-f]{2})/gi, (_, hex) => String.fromCharCode(parseInt(hex, 16)))
  const parts = plain.slice(plain.indexOf('#') + 1).split(/[^a-z0-9\s-]/i)
  return parts.map(readCode).find(Boolean) ?? null
}
