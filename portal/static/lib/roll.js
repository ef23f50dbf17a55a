// The roll on the chain, and the organiser's own table of it. The table has names and public credentials, and never a
// code.

import { Refusal, ask } from './api.js'
import { bytesOf, hexOf, joined, word } from './bytes.js'
import { readCsv, writeCsv } from './csv.js'
import { sha256 } from './hashes.js'
import { pathOf } from './paper.js'
import { browserStore } from './storage.js'
import { OUR_COLUMNS, withColumns } from './voterlist.js'

/** @import { Voter } from './voterlist.js' */
/** @typedef {Voter & { number: number, credential: string, revoked: boolean }} Row - One slip. */
/** @typedef {{ credential: string, weight: number }} Entry - The weight 0 revokes. */

const COLUMNS = ['number', 'name', 'weight', 'credential', 'revoked']

const NOTHING_READ = { entries: /** @type {Entry[]} */ ([]), hash: word(0) }
let kept = NOTHING_READ // what this page has read of its election's roll
/** @type {Promise<unknown>} */
let reading = Promise.resolve()

/** A roll's hash after one more entry, as in `chain/contracts/elections/roll.py`.
 * @param {Uint8Array} hash @param {Entry} entry */
const nextHash = (hash, { credential, weight }) => sha256(joined(hash, bytesOf(credential).reverse(), word(weight, 8)))

/** @param {string | number} id @returns {Promise<Entry[]>} */
async function readOn(id) {
  const isFromStart = kept === NOTHING_READ
  for (;;) {
    const { entries, total, hash } = await ask(`${pathOf(id)}/voters?from=${kept.entries.length}`)
    kept = { entries: kept.entries.concat(entries), hash: entries.reduce(nextHash, kept.hash) }
    if (entries.length && kept.entries.length < total) continue
    if (!hash || hash === hexOf(kept.hash)) return kept.entries // a gateway of release 2.2 names no hash
    kept = NOTHING_READ
    if (!isFromStart) return readOn(id)
    throw new Refusal('The roll has changed while it was read.', 503, 'other-roll', {})
  }
}

/**
 * All entries of an election's roll, as the gateway has proven them. Throws Refusal.
 * Each call reads only what the page lacks, also after a failure. It begins anew if the roll's hash shows that the kept
 * entries are no longer true, as after a recovery that has lost blocks.
 * @param {string | number} id
 */
export function entriesOf(id) {
  const entries = reading.then(() => readOn(id))
  reading = entries.catch(() => {})
  return entries
}

/** The weight of each credential; 0 if it is revoked. @param {Entry[]} entries */
export const weightsOf = (entries) => new Map(entries.map(({ credential, weight }) => [credential, weight]))

/** "slip 7 (Ann)". @param {Row} row */
export const slipName = ({ number, name }) => `slip ${number}${name ? ` (${name})` : ''}`

/** How the roll differs from the table, in sentences. @param {Row[]} table @param {Entry[]} entries */
export function differences(table, entries) {
  const weights = weightsOf(entries),
    own = new Set(table.map((row) => row.credential))
  const found = table.flatMap((row) => {
    const weight = weights.get(row.credential)
    if (row.revoked) return weight ? [`The void ${slipName(row)} can still vote.`] : []
    if (!weight)
      return [weight === 0 ? `Somebody else has voided ${slipName(row)}.` : `The roll lacks ${slipName(row)}.`]
    return weight === row.weight ? [] : [`The roll gives ${slipName(row)} the weight ${weight}, not ${row.weight}.`]
  })
  const unlisted = [...weights].filter(([credential]) => !own.has(credential))
  return [
    ...unlisted.map(
      ([credential, weight]) =>
        `Somebody else has added the voter ${credential}, ` +
        `${weight ? `with the weight ${weight}` : 'who is void now'}.`,
    ),
    ...found,
  ]
}

/** @param {Row[]} table */
export const tableCsv = (table) =>
  writeCsv(
    withColumns(COLUMNS, table, (row) => [row.number, row.name, row.weight, row.credential, row.revoked ? 'yes' : '']),
  )

/** The file of links, for `psephos election mail` or a mail merge.
 * @param {{ row: Row, code: string }[]} slips @param {string} page the address of the voter's page */
export const linksCsv = (slips, page) =>
  writeCsv(
    withColumns(
      ['number', 'name', 'code', 'link', 'weight'],
      slips.map(({ row, code }) => ({ ...row, code })),
      (one) => [one.number, one.name, one.code, `${page}#${one.code}`, one.weight],
    ),
  )

/** The inverse of `tableCsv`. Throws an Error that names the line. @param {string} text @returns {Row[]} */
export function readTable(text) {
  const [first = [], ...lines] = readCsv(text)
  const head = first.map((column) => column.toLowerCase())
  if (!head.includes('credential')) throw new Error('This is not an organiser’s table: it has no column “credential”.')
  const further = head.filter((column) => column && ![...COLUMNS, ...OUR_COLUMNS].includes(column))
  return lines.map((line, at) => {
    const [number, name, weight, credential, revoked] = COLUMNS.map((column) => line[head.indexOf(column)] ?? '')
    if (!/^[0-9a-f]{64}$/.test(credential) || !/^\d*$/.test(number + weight)) {
      throw new Error(`Line ${at + 2} needs a credential of 64 hex digits, and whole numbers as number and weight.`)
    }
    return {
      number: Number(number || at + 1),
      name,
      weight: Number(weight || 1),
      credential,
      revoked: !/^(|no|false|0)$/i.test(revoked),
      more: Object.fromEntries(further.map((column) => [column, line[head.indexOf(column)] ?? ''])),
    }
  })
}

/** The table that this browser keeps for an election, or null. @param {string} uuid */
export function keptTable(uuid) {
  const text = browserStore.get(`table ${uuid}`)
  return text ? readTable(text) : null
}

/** Keep a table in this browser, or else until the page is left. @param {string} uuid @param {Row[]} table */
export const keepTable = (uuid, table) => browserStore.set(`table ${uuid}`, tableCsv(table))

/** Delete an election's table, and the organiser's contact, from this browser. @param {string} uuid */
export function forgetTable(uuid) {
  browserStore.remove(`table ${uuid}`)
  browserStore.remove(`contact ${uuid}`)
}

/** Whether the table is gone when the page is left. @param {string} uuid */
export const isTableUnsaved = (uuid) => browserStore.isUnsaved(`table ${uuid}`)

/** Whether this browser could keep a table of these voters. @param {Voter[]} voters */
export function canKeepTable(voters) {
  const rows = voters.map((voter, number) => ({ ...voter, number, credential: '0'.repeat(64), revoked: false }))
  const fits = browserStore.set('trial', tableCsv(rows))
  browserStore.remove('trial')
  return fits
}

export const TABLE_KEPT =
  'This browser keeps your table of voters until you delete it: their names, their addresses, and which ballot is ' +
  'whose. It shows who has voted and, unless the ballots are secret, how.'

export const TABLE_NOT_KEPT =
  'This browser cannot keep your table of voters: its storage is blocked or full. Press “Save the table” before you ' +
  'leave this page. Without the table, you cannot replace a lost slip, or see who has not voted.'
