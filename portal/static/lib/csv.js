// Reads and writes tables as CSV (RFC 4180), for spreadsheets.

import { rowsOf } from './products.js'

// Where a spreadsheet could see a formula begin, a text gets an apostrophe.
// `serving/text/csv_escaping.py` does the same.
const FORMULA = /(^|[;\t\r\n])(['" ]*[=+\-@])/g
const INERT = /(^|[;\t\r\n])'(['" ]*[=+\-@])/g
const inert = (/** @type {string} */ text) => text.replace(FORMULA, "$1'$2").replace(/^'*[\t\r]/, "'$&")
const withoutGuards = (/** @type {string} */ text) => text.replace(/^'('*[\t\r])/, '$1').replace(INERT, '$1$2')

/** @param {string | number} value */
function cell(value) {
  const text = typeof value === 'string' ? inert(value) : String(value)
  return /[",;\r\n]/.test(text) ? `"${text.replaceAll('"', '""')}"` : text
}

/** @param {(string | number)[][]} rows */
export const writeCsv = (rows) => rows.map((row) => `${row.map(cell).join()}\r\n`).join('')

/** The tab, semicolon or comma between the cells of a text's first line. @param {string} text */
export function delimiterOf(text) {
  const first = text
    .replace(/"[^"]*"/g, 'x')
    .split(/[\r\n]/)
    .find((line) => line.trim())
  return ['\t', ';'].find((one) => first?.includes(one)) ?? ','
}

/** @param {string} value */
const plain = (value) => withoutGuards(value).trim()

/** The rows that are not empty, each with its line. Throws an Error that names the line.
 * @param {string} text @param {number} [first] the number of the text's first line */
export function* csvLines(text, first = 1) {
  for (const { cells, line } of rowsOf(text.replace(/^\ufeff/, ''), delimiterOf(text), first))
    if (cells.some(plain)) yield { cells: cells.map(plain), line }
}

/** The cells of `csvLines`. @param {string} text */
export const readCsv = (text) => Array.from(csvLines(text), (row) => row.cells)
