// Reads the products of a batch from a text or CSV file, exactly as `psephos/helpers/leaffile.py` does.

import { textOf } from './bytes.js'
import { counted } from './dom.js'

/**
 * @typedef {{ delimiter: string, header: boolean, column: number | null }} Reading - How to read a file. Without a
 *   `delimiter`, each line is a product. `column` counts from 0; null makes the whole row a product.
 * @typedef {{ cells: string[], line: number }} Row
 */

export const DELIMITERS = [',', ';', '\t', '|']
// biome-ignore lint/suspicious/noControlCharactersInRegex: Python counts them as white space
const BLANK = /^[\t-\r\x1c- \x85\xa0\u1680\u2000-\u200a\u2028\u2029\u202f\u205f\u3000]*$/ // Python's white space
const CELL_CHARS_MAX = 131_072 // the limit of Python's `csv`
const SEPARATOR_LINE = /^sep=([,;\t|])(?:\r\n?|\n)/ // tells Excel the delimiter of the lines below
const ROUNDED = /^-?\d([.,]\d+E\+?|E\+)\d+$/i // like 4.00638E+12 or 4E+12; 12E4567 is a serial
// A formula's error, in any language, or a column that was too narrow.
const FAILED = /^(#(N\/[ABD]|NV|[^a-z1-9 !?]+[!?]|##+)|Err:\d{3})$/
const MONTH = '(Jan|Feb|Mar|Apr|May|Jun|Jul|Aug|Sep|Oct|Nov|Dec)'
// Excel makes 12-Mar of 3-12. pandas appends .0 to all numbers of a column that has a gap.
const CONVERTED = new RegExp(`^(\\d\\d?-${MONTH}|${MONTH}-\\d\\d|\\d{5,}[.,]00?)$`)
const AS_TEXT = 'Format the column as text, enter or import the true numbers again, and save the file'
const NAMES = /serial|seri[ea]|^sn$|^id$|[_ ]id$|product/i
const HEADING = /^(serial([_ ]?(number|no\.?))?|sn|id)$/i // no product is called so

/** Decode a file that older spreadsheets in western countries write (`--encoding cp1252`). @param {Uint8Array} bytes */
export const westernTextOf = (bytes) => new TextDecoder('windows-1252').decode(bytes)

/** Split a text into rows (RFC 4180); an empty line has no cells. Throws an Error that names the line.
 * @param {string} text @param {string} delimiter @param {number} [first] its first line @returns {Generator<Row>} */
export function* rowsOf(text, delimiter, first = 1) {
  if (text.includes('\0')) throw new Error('This is not a text in UTF-8. Save the table as “CSV UTF-8”.')
  const cell = delimiter ? new RegExp(`"([^"]*(?:""[^"]*)*)"(?!")|(?!")[^${delimiter}\\r\\n]*`, 'y') : /[^\r\n]*/y
  const hint = (delimiter && text.match(SEPARATOR_LINE)?.[0]) || ''
  for (let at = hint.length, line = hint ? first + 1 : first; at < text.length; line++) {
    const cells = [],
      begin = at
    do {
      cell.lastIndex = at
      const [whole, quoted] = cell.exec(text) ?? []
      if (whole === undefined) throw new Error(`Line ${line}: a quotation mark is never closed.`)
      const value = quoted?.replaceAll('""', '"') ?? whole
      if (delimiter && value.length > CELL_CHARS_MAX && [...value].length > CELL_CHARS_MAX)
        throw new Error(`Line ${line}: a cell is too long.`)
      cells.push(value)
      line += quoted?.match(/\r\n?|\n/g)?.length ?? 0
      at = cell.lastIndex + 1
    } while (text[at - 1] === delimiter)
    if (!/^[\r\n]?$/.test(text.charAt(at - 1)))
      throw new Error(`Line ${line}: a cell goes on after its closing quotation mark.`)
    yield { cells: at - 1 === begin ? [] : cells, line }
    if (text[at - 1] === '\r' && text[at] === '\n') at++
  }
}

/** The function that turns a row into a product's text. A whole row becomes canonical JSON (RFC 8785).
 * @param {string[]} first the first row @param {Reading} reading @returns {(cells: string[]) => string} */
function productMaker(first, { header, column }) {
  if (header && new Set(first).size < first.length) throw new Error('Line 1: the heading has the same name twice.')
  if (column !== null) return (cells) => cells[column]
  if (!header) return (cells) => (cells.length === 1 ? cells[0] : JSON.stringify(cells))
  const names = [...first].sort().map((name) => ({ key: JSON.stringify(name), at: first.indexOf(name) }))
  return (cells) => `{${names.map(({ key, at }) => `${key}:${JSON.stringify(cells[at])}`).join()}}`
}

/** The products of a file, in order. Nothing is skipped but the heading, and empty lines at the end.
 * Throws an Error that says which line is wrong. @param {Row[]} rows @param {Reading} reading */
export function productsOf(rows, reading) {
  const first = rows[0]?.cells ?? [],
    make = productMaker(first, reading),
    products = []
  let blank = 0
  for (const { cells, line } of reading.header ? rows.slice(1) : rows) {
    if (BLANK.test(cells.join(''))) blank ||= line
    else if (blank) throw new Error(`Line ${blank} is empty. Is a product missing there? If not, delete the line.`)
    else if (cells.length !== first.length)
      throw new Error(`Line ${line} has ${counted(cells.length, 'cell')}, but the first line has ${first.length}.`)
    else products.push(make(cells))
  }
  if (!products.length) throw new Error('The file holds no products.')
  return products
}

/** What is wrong with a product's cells, and the cure; else null. `psephos/helpers/damage.py` says the same.
 * @param {string[]} cells */
export function damageOf(cells) {
  if (BLANK.test(cells.join(''))) return "the product's cell is empty. Fill it in, or delete the line"
  for (const text of cells.map((cell) => cell.trim())) {
    if (ROUNDED.test(text))
      return `'${text.slice(0, 80)}' looks like a number that a spreadsheet has rounded. ${AS_TEXT}`
    // A whole row may well have a date or a price.
    if (cells.length === 1 && CONVERTED.test(text))
      return `'${text.slice(0, 80)}' looks like a number that a spreadsheet has made a date or a decimal. ${AS_TEXT}`
    if (FAILED.test(text))
      return `'${text.slice(0, 80)}' looks like a spreadsheet's error. Correct the cell, and save the file`
  }
  return null
}

/** Why a list should not be anchored as it is, with the first such line; else null.
 * @param {string[]} products as `productsOf` gives them @param {Row[]} rows @param {Reading} reading */
export function doubtAbout(products, rows, { header, column }) {
  const damaged = [],
    repeated = [],
    seen = new Set()
  for (const [at, product] of products.entries()) {
    const { cells, line } = rows[at + Number(header)],
      damage = damageOf(column === null ? cells : [product])
    if (damage) damaged.push(`Line ${line}: ${damage}.`)
    if (seen.has(product)) repeated.push(`Line ${line}: '${product.slice(0, 80)}' is the same as an earlier product`)
    seen.add(product)
  }
  if (damaged.length > 1)
    return `${damaged[0]} ${counted(damaged.length - 1, 'more product looks', 'more products look')} damaged.`
  if (damaged.length) return damaged[0]
  if (!repeated.length) return null
  return (
    `${repeated[0]} (${counted(repeated.length, 'repeat')} in all). ` +
    'Check the column, and that no spreadsheet has rounded long numbers.'
  )
}

/**
 * The rows of a text for each delimiter that splits it without an error; at last, its whole lines.
 * @param {string} text
 */
function* tablesIn(text) {
  for (const delimiter of [...DELIMITERS, '']) {
    try {
      yield { delimiter, rows: [...rowsOf(text, delimiter)] }
    } catch {
      /* the text is no table with this delimiter */
    }
  }
}

/** Guess which column of a table names the products. `header` is null if the user must say whether there is a heading:
 * `ean13` may be one, or a product.
 * @param {Row[]} rows @param {string} delimiter */
export function guessColumn(rows, delimiter) {
  if (!delimiter) return { delimiter, header: false, column: null }
  const first = rows[0]?.cells ?? [],
    filled = rows.filter(({ cells }) => cells.length)
  const header = first.some((name) => HEADING.test(name)) || null
  const rank = (/** @type {number} */ at) =>
    2 * +/serial/i.test(first[at]) +
    +NAMES.test(first[at]) +
    (2 * new Set(filled.map(({ cells }) => cells[at])).size) / filled.length
  const ranks = first.map((_, at) => rank(at))
  return { delimiter, header, column: Math.max(ranks.indexOf(Math.max(...ranks)), 0) }
}

/** Guess the delimiter: none unless the file is named as a table, and otherwise the one that gives the most columns.
 * @param {string} name @param {string} text */
export function guessDelimiter(name, text) {
  if (!/\.[ct]sv$/i.test(name)) return ''
  const widths = DELIMITERS.map((delimiter) => {
    try {
      return rowsOf(text, delimiter).next().value?.cells.length ?? 0
    } catch {
      return 0
    }
  })
  return text.match(SEPARATOR_LINE)?.[1] ?? DELIMITERS[widths.indexOf(Math.max(...widths))]
}

/** Yield the products for each way to read a file. @param {Uint8Array} bytes @returns {Generator<string[]>} */
export function* listsIn(bytes) {
  for (const { delimiter, rows } of tablesIn(textOf(bytes) ?? westernTextOf(bytes))) {
    for (const header of [true, false]) {
      for (const column of [...(rows[0]?.cells.keys() ?? []), null]) {
        try {
          yield productsOf(rows, { delimiter, header, column })
        } catch {
          /* the file cannot be read in this way */
        }
      }
    }
  }
}
