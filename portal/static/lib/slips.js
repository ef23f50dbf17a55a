// Makes voters' codes in the organiser's browser, lists them on the roll, and shows them as slips of paper.

import { Refusal, ask, pause } from './api.js'
import { publicCredentials } from './ballot.js'
import { newCode } from './codes.js'
import { askBeforeLeaving, button, byId, count, counted, fullDate, h, save, show, tell } from './dom.js'
import { settle } from './live.js'
import { pathOf } from './paper.js'
import { forPhones, isLocal } from './advice.js'
import { drawForPrint } from './printing.js'
import { qr } from './qr.js'
import { TABLE_NOT_KEPT, entriesOf, isTableUnsaved, linksCsv, tableCsv, weightsOf } from './roll.js'
import { browserStore } from './storage.js'
import { areUnequal, reader, secrecy } from './texts.js'
import { mailNotes } from './voterlist.js'

/** @import { Paper } from './paper.js' */
/** @import { Row } from './roll.js' */
/** @typedef {{ row: Row, code: string }} Slip */

const AT_ONCE = 20 // codes are made in small batches to keep the page responsive
const LISTED_AT_ONCE = 1000

/** A short fingerprint of the network. Voters can check that their slip and the page show the same value.
 * @param {{ genesis_hash: string }} network */
export const networkMark = ({ genesis_hash: hash }) => hash.slice(0, 18)

/** Repeat an organiser's request until its result is final. @param {string} path @param {object} body */
export const sent = (path, body) =>
  settle(path, body, (error) =>
    tell(
      'warn',
      error?.message ?? 'The network has not confirmed this yet.',
      'Nothing is lost. Please keep this page open: it goes on by itself.',
    ),
  )

/**
 * Make a code for each voter.
 * @param {string} uuid
 * @param {import('./voterlist.js').Voter[]} voters
 * @param {number} first the first slip's number
 */
export async function makeSlips(uuid, voters, first) {
  /** @type {Slip[]} */
  const slips = []
  for (let at = 0; at < voters.length; at += AT_ONCE) {
    const codes = voters.slice(at, at + AT_ONCE).map(newCode)
    slips.push(
      ...publicCredentials(uuid, codes).map((credential, i) => ({
        code: codes[i],
        row: { ...voters[at + i], number: first + at + i, credential, revoked: false },
      })),
    )
    tell('', `Making the codes: ${count(slips.length)} of ${count(voters.length)} …`)
    await pause(0)
  }
  return slips
}

/**
 * Put slips on the roll, and return once that is final. Throws Refusal. A repeat changes nothing.
 * The entries are sorted, so that their order on the chain does not tell whose they are.
 * @param {string | number} id
 * @param {Slip[]} slips
 * @param {Row[]} [lost] these are voided in the same step, or nothing changes
 */
export async function listSlips(id, slips, lost = []) {
  const add = slips
    .map(({ row: { credential, weight } }) => ({ credential, weight }))
    .sort((a, b) => (a.credential < b.credential ? -1 : 1))
  for (let at = 0; at < Math.max(add.length, 1); at += LISTED_AT_ONCE) {
    const revoke = at ? [] : lost.map(({ credential }) => ({ credential }))
    await sent(`${pathOf(id)}/roll`, { add: add.slice(at, at + LISTED_AT_ONCE), revoke })
  }
}

/**
 * Wait for the roll, and throw Refusal unless it has all these slips. Returns the weights of all its voters.
 * @param {string | number} id
 * @param {Slip[]} slips
 */
async function requireListed(id, slips) {
  const weights = weightsOf(await patiently(() => entriesOf(id)))
  if (slips.some(({ row }) => weights.get(row.credential) !== row.weight)) {
    throw new Refusal(
      'The roll does not have the voters that were sent, so no slip is printed. Ask who runs the gateway.',
      409,
      'other-voters',
      {},
    )
  }
  return weights
}

/** Read until the gateway answers: codes that are on the roll must not be lost in an outage.
 * @template T @param {() => Promise<T>} read @returns {Promise<T>} */
export async function patiently(read) {
  for (;;) {
    try {
      return await read()
    } catch (error) {
      if (!(error instanceof Refusal) || !error.isPassing) throw error
      tell('warn', error.message, 'Please keep this page open: it goes on by itself.')
    }
    await pause(2000)
  }
}

/**
 * Returns a function that draws one slip.
 * @param {Paper} paper
 * @param {string} site
 * @param {string} mark
 * @param {number | null} end
 * @param {boolean} isUnequal whether the voters' weights differ
 */
function slipDrawer(paper, site, mark, end, isUnequal) {
  const { id, uuid, definition } = paper,
    contact = browserStore.get(`contact ${uuid}`)
  const text = reader(definition.texts),
    line = (/** @type {string} */ words) => h('span', { dir: 'auto' }, words)
  const notes = () => [
    end ? text.statement('deadline', { time: fullDate(end, text.lang) }) : null,
    text.statement(definition.revote ? 'guard_revote' : 'guard'),
    text.statement('look_up'),
    contact && line(`${text('contact', { contact })} `),
    line(text('network')),
    ` ${mark}`,
  ]
  return (/** @type {Slip} */ { row, code }) =>
    h(
      'article',
      { class: 'slip' },
      qr(`${site}/v/${id}#${code}`),
      h(
        'div',
        {},
        h('strong', { dir: 'auto' }, definition.title),
        h(
          'b',
          { dir: 'auto' },
          [
            text('slip', { number: row.number }),
            row.name,
            row.weight > 1 && text('weight', { weight: count(row.weight) }),
          ]
            .filter(Boolean)
            .join(' · '),
        ),
        line(text('scan')),
        h('code', {}, `${site.replace(/^https?:\/\//, '')}/v/${id}`),
        line(text('type')),
      ),
      h('code', { class: 'code' }, code),
      secrecy(text, paper, isUnequal),
      h('small', { dir: 'auto' }, notes()),
    )
}

/** The address to which slips lead. @param {import('./api.js').Network} network */
const siteOf = (network) => network.pages_url || location.origin

/**
 * A warning's title and text if slips lead to this computer alone; else null.
 * @param {import('./api.js').Network} network @returns {[string, string] | null}
 */
export function reachWarning(network) {
  if (!isLocal(siteOf(network))) return null
  return [
    'Phones cannot open these links: the slips lead to this computer alone.',
    `To try it here, save the links. For real voters, the gateway needs ${forPhones(network)}. ` +
      'Then create the election at that address.',
  ]
}

/**
 * Show slips in #slips, and what to do with them in #done, once the roll has them. Throws Refusal.
 * In a link the code comes after the #, a part that no browser sends to a server.
 * @param {string} heading @param {Paper} paper @param {Slip[]} slips @param {Row[]} table all slips of the election
 */
export async function handOut(heading, paper, slips, table) {
  const { id } = paper,
    isUnequal = areUnequal(await requireListed(id, slips))
  const [network, election] = await patiently(() => Promise.all([ask('/api/network'), ask(pathOf(id))])),
    site = paper.election.own_url || siteOf(network)
  const unsaved = new Set(isTableUnsaved(paper.uuid) ? ['codes', 'table'] : ['codes'])
  const taken = (/** @type {string} */ what, /** @type {() => void} */ take) => () => {
    unsaved.delete(what)
    askBeforeLeaving(unsaved.size > 0)
    take()
  }
  const links = () => linksCsv(slips, `${site}/v/${id}`)
  const print = button(
    slips.length > 1 ? 'Print the slips' : 'Print the slip',
    taken('codes', () => window.print()),
    {},
  )
  askBeforeLeaving(true)
  byId('notice').hidden = true
  show(
    'done',
    h('h2', { tabindex: -1 }, heading),
    h(
      'p',
      {},
      `Print ${counted(slips.length, 'slip')}, or save the links for a mail merge. `,
      h('strong', {}, 'The codes are kept nowhere else'),
      ': once you leave this page, they are gone. Whoever has a code can ' +
        `cast${paper.definition.revote ? ' or replace' : ''} its ballot, so delete the links once they are sent.`,
    ),
    h(
      'p',
      { class: 'row' },
      print,
      button(
        'Save the links (CSV)',
        taken('codes', () => save(`links-${id}-from-${slips[0].row.number}.csv`, links())),
      ),
    ),
    Array.from(mailNotes(slips.map(({ row }) => row).filter((row) => row.name)), (note) => h('p', {}, note)),
    h(
      'p',
      {},
      'Your table says who has which slip, and holds no code. ',
      unsaved.has('table')
        ? h('strong', {}, TABLE_NOT_KEPT)
        : 'This browser keeps it, with all names and addresses, until you delete it on the organiser’s page. ' +
            'Save it, too: you need it to void a lost slip, and to see who has not voted.',
    ),
    h(
      'p',
      { class: 'row' },
      button(
        'Save the table (CSV)',
        taken('table', () => save(`table-${id}.csv`, tableCsv(table))),
      ),
    ),
  )
  const warning = reachWarning(network)
  if (warning) tell('warn', ...warning)
  byId('done').querySelector('h2')?.focus()
  await drawForPrint(
    'slips',
    slips,
    slipDrawer(paper, site, networkMark(network), election.closes_at, isUnequal),
    print,
  )
}
