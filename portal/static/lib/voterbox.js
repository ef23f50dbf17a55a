// The form's box for the voters: takes a paste or a file, and shows the roll as it was understood.

import { byId, count, counted, h, show } from './dom.js'
import { textOf } from './bytes.js'
import { mailNotes, readVoters, withColumns } from './voterlist.js'

/** @import { Voter } from './voterlist.js' */

const SHOWN_MAX = 500
const WARNINGS_MAX = 10

/** A notice with the first warnings about a list, or false if there are none. @param {string[]} warnings */
export const listWarnings = (warnings) =>
  warnings.length > 0 &&
  h(
    'div',
    { class: 'notice warn', role: 'status' },
    h('strong', {}, 'Please check the list of voters.'),
    warnings.slice(0, WARNINGS_MAX).map((words) => h('p', {}, words)),
    warnings.length > WARNINGS_MAX && h('p', {}, `And ${count(warnings.length - WARNINGS_MAX)} more.`),
  )

/** @param {Voter[]} voters */
function understood(voters) {
  const [head, ...rows] = withColumns(['name', 'votes'], voters.slice(0, SHOWN_MAX), (one) => [one.name, one.weight]),
    weight = voters.reduce((sum, one) => sum + one.weight, 0),
    rest = voters.length > SHOWN_MAX ? ` These are the first ${count(SHOWN_MAX)}.` : ''
  /** @param {'th' | 'td'} tag @param {(string | number)[]} cells */
  const line = (tag, cells) => h('tr', {}, ...cells.map((cell) => h(tag, { dir: 'auto' }, String(cell))))
  return [
    h('p', { role: 'status' }, `Read ${counted(voters.length, 'voter')} with ${counted(weight, 'vote')}.${rest}`),
    ...Array.from(mailNotes(voters), (note) => h('p', { class: 'soft small' }, note)),
    h(
      'div',
      { class: 'roll', tabindex: 0, role: 'region', 'aria-label': 'The roll, as it was read' },
      h('table', {}, line('th', head), ...rows.map((row) => line('td', row))),
    ),
  ]
}

/** @param {string} words */
const refuse = (words) => show('understood', h('p', { class: 'notice bad', role: 'status' }, h('span', {}, words)))

/**
 * Connect the box with #roll-file and #understood. The function that it returns gives the list as it was read.
 * @param {HTMLInputElement} box
 */
export function voterBox(box) {
  const file = /** @type {HTMLInputElement} */ (byId('roll-file'))
  /** @type {{ text: string, voters: Voter[], warnings: string[], error: string }} */
  let read = { text: '', voters: [], warnings: [], error: '' }
  async function loadFile() {
    if (!file.files?.length) return
    const text = textOf(new Uint8Array(await file.files[0].arrayBuffer()))
    file.value = '' // so that the same file can be chosen again, once it is fixed
    if (text === null) return void refuse('This file was not loaded. Save the table as “CSV UTF-8”, or paste it.')
    box.value = text
    box.dispatchEvent(new Event('input', { bubbles: true }))
  }
  file.addEventListener('change', loadFile)
  loadFile() // a file may have been chosen before this script had loaded
  return () => {
    if (box.value === read.text) return read
    read = { text: box.value, voters: [], warnings: [], error: '' }
    try {
      read = { ...read, ...readVoters(read.text) }
      show('understood', listWarnings(read.warnings), ...understood(read.voters)).hidden = !read.voters.length
    } catch (error) {
      read.error = /** @type {Error} */ (error).message
      refuse(read.error)
    }
    return read
  }
}
