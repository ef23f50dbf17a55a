// Reads an organiser's list of voters, exactly as `psephos/commands/election/voterlist.py` does. What is unclear is
// refused.

import { csvLines, delimiterOf } from './csv.js'

/** @typedef {{ name: string, weight: number, more?: Record<string, string> }} Voter - `more` has further columns. */

export const WEIGHT_MAX = 10 ** 10
/** The columns that the table and the file of links add to a voter's. */
export const OUR_COLUMNS = ['number', 'credential', 'revoked', 'pending', 'code', 'link', 'election', 'network']
const HEADING = new RegExp(
  '^(((full|first|last|member|voter)[ _]|sur)?names?|weight|votes|e-?mail' +
    '|members?|voters?|shares|nom|nombre|mitglied(er)?)$',
)
const COLUMNS = new Map(OUR_COLUMNS.map((name) => [name, `voter_${name}`]))
  .set('votes', 'weight')
  .set('e-mail', 'email')
const NAME_COLUMNS = 'Name the columns in a first line, like: name, votes, email'

/** @param {number} line @param {string} words */
const fault = (line, words) => new Error(`Line ${line}: ${words}.`)

/** A text that is equal for names that differ only in case, spaces or encoding. @param {string} name */
export const nameKey = (name) => name.normalize('NFKC').toLowerCase().trim().replace(/\s+/g, ' ')

/** @param {number} line @param {string[]} head */
function columnsOf(line, head) {
  const columns = head.map((cell) => COLUMNS.get(cell.toLowerCase()) ?? cell.toLowerCase()),
    twice = columns.find((one, at) => one && columns.includes(one, at + 1))
  if (!columns.includes('name')) throw fault(line, `this heading has no column 'name'. ${NAME_COLUMNS}`)
  if (twice) throw fault(line, `two columns give the ${twice}. Rename one`)
  return columns
}

/** The lines of a list without columns. Each has its own delimiter, and "Lee, Ann" is one name.
 * @param {string} text @param {number} skipped */
function* typedLines(text, skipped) {
  for (const [at, typed] of [...text.split(/\r\n?|\n/).entries()].slice(skipped)) {
    for (const { line, cells } of csvLines(typed, at + 1)) {
      if (delimiterOf(typed) === ',' && !typed.includes('"')) {
        const number = /\d+(,\d{3})+/.exec(typed)
        if (number) throw fault(line, `'${number[0]}' is unclear. Write a weight like this: Ann Lee, 1500`)
        if (/^[^,]+, [^,\d@]+(,|$)/.test(typed) && /^(?!\p{Lowercase})\p{L}/u.test(cells[1]))
          cells.splice(0, 2, `${cells[0]}, ${cells[1]}`)
      }
      yield { line, cells }
    }
  }
}

/** The voters of a file or a paste (docs/ELECTIONS.md). Throws an Error that names the line.
 * @param {string} text @returns {Voter[]} */
export function readVoters(text) {
  const [head] = csvLines(text),
    hasHeading = head?.cells.some((cell) => HEADING.test(cell.toLowerCase())),
    named = hasHeading ? columnsOf(head.line, head.cells) : [],
    columns = named.length > 1 ? named : ['name', 'weight'],
    lines = named.length > 1 ? [...csvLines(text)].slice(1) : [...typedLines(text, hasHeading ? head.line : 0)],
    seen = new Map(hasHeading ? [['name', head.line]] : []) // a repeated heading is no voter
  return lines.map(({ line, cells }) => {
    const stray = cells.find((cell, at) => cell && !columns[at])
    if (stray) throw fault(line, `'${stray}' is in no column. Write weights without commas. ${NAME_COLUMNS}`)
    const { name, weight, ...more } = Object.fromEntries(
      columns.map((column, at) => [column, cells[at] ?? '']).filter(([column]) => column),
    )
    if (!name) throw fault(line, 'the name is missing')
    if (weight && (!/^[1-9]\d*$/.test(weight) || Number(weight) > WEIGHT_MAX))
      throw fault(
        line,
        `the weight of '${name}' is '${weight}', expected plain digits without a leading zero, at ` +
          `most ${WEIGHT_MAX}. If it is no weight, name the columns in a first line, or put the name in quotes`,
      )
    const key = nameKey(name)
    if (seen.has(key)) throw fault(line, `'${name}' is in line ${seen.get(key)} too. Give two people different names`)
    seen.set(key, line)
    return { name, weight: Number(weight || 1), more }
  })
}

/** A heading and a row for each voter: first the given cells, then the voters' further columns.
 * @template {Voter} T
 * @param {string[]} head @param {T[]} voters @param {(voter: T) => (string | number)[]} cellsOf */
export function withColumns(head, voters, cellsOf) {
  const further = [...new Set(voters.flatMap((one) => Object.keys(one.more ?? {})))]
  return [
    [...head, ...further],
    ...voters.map((one) => [...cellsOf(one), ...further.map((column) => one.more?.[column] ?? '')]),
  ]
}
