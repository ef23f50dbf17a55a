// Draws many slips or labels: the first on the screen, and all on paper.

import { pause } from './api.js'
import { count, h, show } from './dom.js'

// A browser lays out all visible items again for each one that is added, so showing all would take quadratic time.
const SHOWN_MAX = 100
const AT_ONCE = 20 // small batches keep the page responsive

/**
 * Fill an element with items. `print` is disabled until all are drawn, and a line after its row says how far that is.
 * A later call for the same element ends this one.
 * @template T
 * @param {string} id @param {T[]} items @param {(item: T) => HTMLElement} draw @param {HTMLButtonElement} print
 */
export async function drawForPrint(id, items, draw, print) {
  const onPaper = h('div', { class: 'paper' })
  const note = h('p', { class: 'soft small' })
  const left = items.slice(SHOWN_MAX)
  show(id, items.slice(0, SHOWN_MAX).map(draw), left.length > 0 && onPaper)
  window.onbeforeprint = () => onPaper.append(...left.splice(0).map(draw)) // the browser's own menu does not wait
  if (!left.length) return
  print.parentElement?.after(note)
  print.disabled = true
  while (left.length && onPaper.isConnected) {
    note.textContent = `Getting ready to print: ${count(items.length - left.length)} of ${count(items.length)} …`
    await pause(0)
    onPaper.append(...left.splice(0, AT_ONCE).map(draw))
  }
  note.textContent = `The first ${SHOWN_MAX} are shown below. All ${count(items.length)} are printed.`
  print.disabled = false
}
