// Shows a batch's labels in #labels, and in #made the buttons that print them and save their links.

import { forPhones, isLocal } from './advice.js'
import { ask } from './api.js'
import { LINK_CHARS_MAX, fragmentOf } from './batch.js'
import { writeCsv } from './csv.js'
import { button, count, h, save, show } from './dom.js'
import { drawForPrint } from './printing.js'
import { qr } from './qr.js'

const MODULE_CM = 0.04 // size of a QR module: the smallest that a phone's camera reads from about 10 cm
const AT_ONCE = 1000 // the most labels that are printed at once: a batch may have too many for a browser

/** Show the first labels. Throws Refusal.
 * @param {string} batch its id @param {import('./batch.js').Tree} tree @param {string} name printed on each label */
export async function showLabels(batch, tree, name) {
  const network = await ask('/api/network')
  const site = network.pages_url ?? location.origin,
    { products } = tree
  const linkOf = (/** @type {number} */ index) => `${site}/p/${batch}#${fragmentOf(tree, index)}`
  /** @param {Event} event */
  function saveLinks(event) {
    event.preventDefault()
    save(
      'labels.csv',
      writeCsv([['number', 'product', 'link'], ...products.map((product, i) => [i + 1, product, linkOf(i)])]),
    )
  }
  /** @param {{ product: string, link: string }} one */
  const label = ({ product, link }) =>
    h(
      'article',
      { class: 'label' },
      link.length > LINK_CHARS_MAX ? h('em', {}, 'Too long for a QR code') : qr(link),
      h('strong', { dir: 'auto' }, product),
      name && h('span', { dir: 'auto' }, name),
      h('span', {}, 'Genuine? Scan it.'),
    )
  /** @param {number} first */
  function draw(first) {
    const shown = products.slice(first, first + AT_ONCE).map((product, i) => ({ product, link: linkOf(first + i) })),
      last = first + shown.length
    const longest = Math.max(0, ...shown.map(({ link }) => link.length).filter((length) => length <= LINK_CHARS_MAX))
    const width = (qr('x'.repeat(longest)).viewBox.baseVal.width * MODULE_CM).toFixed(1)
    const printButton = button('Print these labels', () => print(), {})
    show(
      'made',
      h(
        'p',
        {},
        `Labels ${count(first + 1)} to ${count(last)} of ${count(products.length)}. ` +
          `Print each code at least ${width} cm wide.`,
      ),
      isLocal(site) &&
        h(
          'p',
          { class: 'warn' },
          `These links lead to ${site}, so only this computer can open them. The gateway needs ${forPhones(network)}.`,
        ),
      h(
        'div',
        { class: 'row' },
        printButton,
        first > 0 && button('Earlier labels', () => draw(first - AT_ONCE)),
        last < products.length && button('Next labels', () => draw(last)),
        h('a', { class: 'button quiet', href: '#', onclick: saveLinks }, 'Save all links'),
        h(
          'a',
          { class: 'button quiet', href: linkOf(first), target: '_blank', rel: 'noopener' },
          'Try the first label',
        ),
      ),
    )
    drawForPrint('labels', shown, label, printButton)
  }
  draw(0)
}
