// Reads and writes tables as CSV (RFC 4180), for spreadsheets.

const FORMULA = /^'*[=+\-@\t\r]/ // a spreadsheet would run such a cell, so it gets an apostrophe in front

/** @param {string | number} value */
function cell(value) {
  const text = typeof value === 'string' && FORMULA.test(value) ? `'${value}` : String(value)
  return /[",;\r\n]/.test(text) ? `"${text.replaceAll('"', '""')}"` : text
}

/** @param {(string | number)[][]} rows */
export const writeCsv = (rows) => rows.map((row) => `${row.map(cell).join()}\r\n`).join('')

/** The rows of a file, without empty ones. Some spreadsheets separate cells by semicolons. @param {string} text */
export function readCsv(text) {
  const between = /^[^,\n]*;/.test(text) ? ';' : ','
  /** @type {string[][]} */
  const rows = [[]]
  for (const [, quoted, plain, end] of text
    .replace(/^\ufeff/, '')
    .matchAll(new RegExp(`(?:"((?:[^"]|"")*)"|([^${between}\r\n]*))(${between}|\r?\n|\r|$)`, 'g'))) {
    const value = quoted?.replaceAll('""', '"') ?? plain
    rows[rows.length - 1].push(value[0] === "'" && FORMULA.test(value) ? value.slice(1) : value)
    if (end !== between) rows.push([])
  }
  return rows.filter((row) => row.some(Boolean))
}
