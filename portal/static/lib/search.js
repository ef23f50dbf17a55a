// The search box in the header, which finds records, blocks and accounts by any kind of id. Results appear in #found.

import { ask } from './api.js'
import { byId, h, link, show } from './dom.js'

const TRACKER = /^[A-Za-z0-9+/]{43}=?$/

/** The two ways to check a tracker, by which the network keeps no index. */
const trackerAdvice = () =>
  h(
    'p',
    { class: 'notice' },
    h(
      'span',
      {},
      'This looks like a ballot’s tracker. Open the link on your slip: at any time, it shows the tracker that counts. ',
      'Or download the election’s record, and run ',
      h('code', {}, 'psephos election verify FILE --code'),
      '.',
    ),
  )

/** Search for the entered id. Open a single match directly, or list several matches. @param {Event} event */
async function find(event) {
  event.preventDefault()
  const wanted = /** @type {HTMLInputElement} */ (byId('wanted')).value.trim()
  if (!wanted) return
  try {
    const { found, note } = await ask(`/api/search?q=${encodeURIComponent(wanted)}`)
    if (found.length === 1) location.assign(found[0].path)
    else if (found.length)
      show(
        'found',
        h(
          'ul',
          { class: 'card list' },
          found.map((one) => h('li', {}, link(one.path, one.text))),
        ),
      )
    else if (TRACKER.test(wanted.replace(/\s/g, ''))) show('found', trackerAdvice())
    else
      show(
        'found',
        h(
          'p',
          { class: 'notice warn' },
          'Nothing stands under this id. Is it complete, and of this network? Finding a ballot may need an API key.',
        ),
        note && h('p', { class: 'notice' }, h('span', {}, note)),
      )
  } catch (error) {
    show('found', h('p', { class: 'notice bad' }, /** @type {Error} */ (error).message))
  }
}

byId('search').addEventListener('submit', find)
