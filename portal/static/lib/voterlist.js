// Reads an organiser's list of voters, exactly as `psephos/commands/election/voterlist.py` does. What is unclear is
// refused.

import { csvLines, delimiterOf } from './csv.js'
import { counted } from './dom.js'

/** @typedef {{ name: string, weight: number, more?: Record<string, string> }} Voter - `more` has further columns. */

export const WEIGHT_MAX = 10 ** 10
/** The columns that the table and the file of links add to a voter's. */
export const OUR_COLUMNS = ['number', 'credential', 'revoked', 'pending', 'code', 'link', 'election', 'network']
const HEADING = new RegExp(
  '^(((full|first|last|member|voter)[ _]|sur)?names?|weight|votes|e-?mail( address)?' +
    '|members?|voters?|shares|nom|nombre|mitglied(er)?)$',
)
const NAME_PARTS = [
  /^((first|given|fore)[-_ ]?names?|first|vorname|prénom|prenom|nombre)$/,
  /^((last|family|sur)[-_ ]?names?|last|(nach|familien)name|nom( de famille)?|apellidos?)$/,
]
const COLUMNS = new Map(OUR_COLUMNS.map((name) => [name, `voter_${name}`]))
  .set('votes', 'weight')
  .set('e-mail', 'email')
const CHECK_THE_WHOLE = 'first check the columns and their format, and that no part of the list is there twice'
const JOIN_COLUMNS = ". If a name is spread over two columns, join them, or head them 'first name' and 'last name'"
const NAME_COLUMNS = 'Name the columns in a first line, like: name, votes, email'
// As spreadsheets show numbers: 900, 1,500.5, 1 500, 12.5 %, $50 or 125/1000. A date or a phone number is none.
const NUMBER = /^[-$€£]? ?(\d{1,3}([ .,'’]\d{3})+|\d+)([.,/]\d+)? ?[%‰$€£]?$/
const NO_VALUE = /^([-–—?]*|n\/?a|#.*[!?]|#n\/a)$/ // as spreadsheets show a zero, a gap, or a formula that has failed
const TOTAL =
  /^((grand|sub)?tota(ls?|le|les|al|ux)|sum|sum(a|me)|somm[ae]|soma|(ins)?gesamt|(gesamt|zwischen)summe|σ|∑)$/
const BETWEEN_WORDS = /[- .,:=()*_]+/
const BETWEEN_ADDRESSES = /[ <>,;"]+/
const DOTTED = '[^ <>@,;:".]+(\\.[^ <>@,;:".]+)*'
const ADDRESS = new RegExp(`^([^<>@]*<)?${DOTTED}@${DOTTED}>?$`) // ann@club.example, or Ann <ann@club.example>

/** @param {number} line @param {string} words */
const atLine = (line, words) => `Line ${line}: ${words}.`
/** @param {number} line @param {string} words */
const errorAt = (line, words) => new Error(atLine(line, words))

/** A text that is equal for names that differ only in case, spaces or encoding. @param {string} name */
export const nameKey = (name) => name.normalize('NFKC').toLowerCase().trim().replace(/\s+/g, ' ')

/** The column `name`, or else the columns of the first and the last name. Empty if these are missing or unclear.
 * @param {string[]} columns */
function nameColumnsOf(columns) {
  if (columns.includes('name')) return ['name']
  const [first, last] = NAME_PARTS.map((part) => columns.filter((column) => part.test(nameKey(column))))
  return first.length === 1 && last.length === 1 ? [...first, ...last] : []
}

/** Whether `head`, the first line of `text`, names columns. @param {string[]} head @param {string} text */
function isHeading(head, text) {
  if (head.some((cell) => HEADING.test(cell.toLowerCase()))) return true
  // "First, Last" could be a voter like "Lee, Ann", so it stays one.
  return nameColumnsOf(head).length > 0 && typedLines(text, 0).next().value?.cells[0] !== head.slice(0, 2).join(', ')
}

/** @param {number} line @param {string[]} head */
function columnsOf(line, head) {
  const columns = head.map((cell) => COLUMNS.get(cell.toLowerCase()) ?? cell.toLowerCase()),
    twice = columns.find((one, at) => one && columns.includes(one, at + 1))
  const labels = columns.filter((column) => column !== 'weight')
  const hasOnlyAddresses = /^e-?mail( address)?$/.test(labels.join())
  if (hasOnlyAddresses) columns[columns.indexOf(labels[0])] = 'name'
  if (!nameColumnsOf(columns).length)
    throw errorAt(line, `this heading has no column 'name', nor one 'first name' and one 'last name'. ${NAME_COLUMNS}`)
  if (twice) throw errorAt(line, `two columns give the ${twice}. Rename one`)
  return columns
}

/** The lines of a list without columns. Each has its own delimiter, and "Lee, Ann" is one name.
 * @param {string} text @param {number} skipped */
function* typedLines(text, skipped) {
  for (const [at, typed] of [...text.split(/\r\n?|\n/).entries()].slice(skipped)) {
    for (const { line, cells } of csvLines(typed, at + 1)) {
      if (delimiterOf(typed) === ',' && !typed.includes('"')) {
        const number = /\d+(,\d{3})+/.exec(typed)
        if (number) throw errorAt(line, `'${number[0]}' is unclear. Write a weight like this: Ann Lee, 1500`)
        if (/^[^,]+, [^,\d@]+(,|$)/.test(typed) && /^(?!\p{Lowercase})\p{L}/u.test(cells[1]))
          cells.splice(0, 2, `${cells[0]}, ${cells[1]}`)
      }
      yield { line, cells }
    }
  }
}

/** The voters of a file or a paste (docs/guides/voter-list.md), and what may be a mistake.
 * Throws an Error that names the line.
 * @param {string} text @returns {{ voters: Voter[], warnings: string[] }} */
export function readVoters(text) {
  const [head] = csvLines(text),
    hasHeading = head && isHeading(head.cells, text),
    named = hasHeading ? columnsOf(head.line, head.cells) : [],
    isTable = named.length > 1,
    columns = isTable ? named : ['name', 'weight'],
    lines = isTable ? [...csvLines(text)].slice(1) : [...typedLines(text, hasHeading ? head.line : 0)],
    hasWeights = isTable ? columns.includes('weight') : lines.some(({ cells }) => cells[1]),
    nameColumns = nameColumnsOf(columns),
    seen = new Map(hasHeading ? [[nameKey(nameColumns.join(' ')), head.line]] : []) // a repeated heading is no voter
  const hasNameColumn = head?.cells.some((cell) => cell.toLowerCase() === 'name')
  const advice = `Give two people different names${hasNameColumn ? JOIN_COLUMNS : ''}`
  /** @type {Map<number, Voter>} */
  const byLine = new Map()
  const faults = []
  for (const { line, cells } of lines) {
    try {
      const voter = voterOf(line, columns, nameColumns, cells, hasWeights && (isTable || cells.length > 1)),
        key = nameKey(voter.name)
      if (seen.has(key)) throw errorAt(line, `'${voter.name}' is in line ${seen.get(key)} too. ${advice}`)
      seen.set(key, line)
      byLine.set(line, voter)
    } catch (error) {
      faults.push(/** @type {Error} */ (error).message)
    }
  }
  if (faults.length > 1)
    throw new Error(`${faults[0]} In all, ${faults.length} of ${lines.length} lines are refused: ${CHECK_THE_WHOLE}.`)
  if (faults.length) throw new Error(faults[0])
  const voters = [...byLine.values()]
  if (isTable && !hasWeights) refuseUnreadNumbers(head, columns, voters)
  return { voters, warnings: [...totals(byLine), ...sharedAddresses(byLine)] }
}

/** @param {number} line @param {string[]} columns @param {string[]} nameColumns @param {string[]} cells
 * @param {boolean} needsWeight @returns {Voter} */
function voterOf(line, columns, nameColumns, cells, needsWeight) {
  const stray = cells.find((cell, at) => cell && !columns[at])
  if (stray) throw errorAt(line, `'${stray}' is in no column. Write weights without commas. ${NAME_COLUMNS}`)
  const row = Object.fromEntries(columns.map((column, at) => [column, cells[at] ?? '']).filter(([column]) => column))
  const { name: _, weight, ...more } = row
  const parts = nameColumns.map((column) => row[column])
  const name = parts.filter(Boolean).join(' ')
  if (!name) throw errorAt(line, 'the name is missing')
  if (needsWeight && !weight)
    throw errorAt(line, `the weight of '${name}' is empty. Write 1 for one vote, or remove the line`)
  if (weight && (!/^[1-9]\d*$/.test(weight) || Number(weight) > WEIGHT_MAX))
    throw errorAt(
      line,
      `the weight of '${name}' is '${weight}', expected plain digits without a leading zero, at ` +
        `most ${WEIGHT_MAX}. If it is no weight, name the columns in a first line, or put the name in quotes`,
    )
  return { name, weight: Number(weight || 1), more }
}

/** In a list without weights, a column of numbers may be meant as the weights. Throws an Error if there is one.
 * @param {{ line: number, cells: string[] }} head @param {string[]} columns @param {Voter[]} voters */
function refuseUnreadNumbers(head, columns, voters) {
  for (const [at, column] of columns.entries()) {
    const cells = voters.map((one) => one.more?.[column] ?? '').filter((cell) => !NO_VALUE.test(nameKey(cell)))
    if (cells.length && cells.every((cell) => NUMBER.test(nameKey(cell))))
      throw errorAt(
        head.line,
        `the column '${head.cells[at]}' holds only numbers, and no column gives weights. If these are ` +
          "the weights, head it 'votes'. If not, add a column 'votes' with a 1 for each voter",
      )
  }
}

/** Warnings of lines that may be a spreadsheet's total. Throws an Error if name and weight both say so.
 * @param {Map<number, Voter>} byLine */
function* totals(byLine) {
  const last = [...byLine.keys()].at(-1),
    all = [...byLine.values()].reduce((sum, one) => sum + one.weight, 0)
  for (const [line, { name, weight }] of byLine) {
    const words = nameKey(name).split(BETWEEN_WORDS).filter(Boolean),
      isSum = line === last && byLine.size > 2 && 2 * weight === all
    if (isSum && words.some((word) => TOTAL.test(word)))
      throw errorAt(line, `'${name}' is the total of the lines above, and no voter. Remove this line`)
    if (isSum) yield atLine(line, `'${name}' has as many votes as all others together. If this is a total, remove it`)
    else if (words.length && words.every((word) => TOTAL.test(word)))
      yield atLine(line, `'${name}' is read as a voter. If this is a total, remove it`)
  }
}

/** @param {Map<number, Voter>} byLine */
function* sharedAddresses(byLine) {
  const seen = new Map()
  for (const [line, voter] of byLine) {
    for (const address of addressesOf(voter)) {
      if (seen.has(address))
        yield atLine(line, `the address '${address}' is in line ${seen.get(address)} too. Its reader can vote for both`)
      else seen.set(address, line)
    }
  }
}

/** The different mail addresses in these cells, in lower case. @param {string[]} cells */
export function addressesIn(cells) {
  const words = cells.flatMap((cell) => nameKey(cell).split(BETWEEN_ADDRESSES))
  return [...new Set(words.filter((word) => word.slice(1, -1).includes('@')))]
}

/** A voter's name and further cells, by column. @param {Voter} voter @returns {Record<string, string>} */
const cellsByColumn = ({ name, more }) => ({ name, ...more })

/** @param {Voter} voter */
export const addressesOf = (voter) => addressesIn(Object.values(cellsByColumn(voter)))

/** The column `email`, or else all columns in which a cell is a mail address. Mail needs exactly one.
 * @param {Voter[]} voters */
export function addressColumns(voters) {
  const rows = voters.map(cellsByColumn)
  const columns = [...new Set(rows.flatMap(Object.keys))]
  if (columns.includes('email')) return ['email']
  return columns.filter((column) => rows.some((row) => ADDRESS.test(row[column] ?? '')))
}

/** Sentences on where these voters' mail would go, and who would get none. None if all have an `email`.
 * @param {Voter[]} voters */
export function* mailNotes(voters) {
  if (!voters.length) return
  const columns = addressColumns(voters)
  if (columns.length !== 1) {
    const found = columns.map((column) => `'${column}'`).join(' and ')
    const reason = found ? `the columns ${found} hold addresses` : 'no column holds addresses'
    yield `This list can be printed, but not mailed: ${reason}. For mail, head the voters' own addresses 'email'.`
    return
  }
  const [column] = columns
  if (column !== 'email')
    yield `Mail goes to the addresses in the column '${column}'. Check that they are the voters' own.`
  const lacking = voters.filter((voter) => !ADDRESS.test(cellsByColumn(voter)[column] ?? ''))
  if (lacking.length)
    yield `No mail can go to ${counted(lacking.length, 'voter')} without a valid address, such as '${lacking[0].name}'.`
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
