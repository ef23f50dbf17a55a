// Shows a height of consensus: the diagram that the gateway has drawn (portal/diagram.py), and the same in words.

import { ask } from './api.js'
import { button, byId, h, s, show } from './dom.js'

/** @typedef {import('./api.js').Got<'/api/traces/1'>['diagram'][number]} Shape */

let shown = '' // an unchanged diagram is left alone, so that its tooltips stay open

/** @param {Shape} shape */
const element = ({ tag, attributes, text }) =>
  s(/** @type {'path'} */ (tag), attributes, tag === 'text' ? text : text && s('title', {}, text))

/** A button for narrow screens, on which the whole diagram has small text. The enlarged diagram scrolls sideways. */
const enlarge = button('Enlarge the diagram', () => {
  const isEnlarged = byId('trace').classList.toggle('enlarged')
  enlarge.textContent = isEnlarged ? 'Show the whole diagram' : 'Enlarge the diagram'
})

/** Fill the element #trace. Never rejects. @param {number | 'pending'} height */
export async function showTrace(height) {
  try {
    const trace = await ask(`/api/traces/${height}`)
    if (shown === JSON.stringify(trace)) return
    shown = JSON.stringify(trace)
    const [root, ...shapes] = trace.diagram
    const frame = { class: 'diagram', tabindex: 0, role: 'group', 'aria-label': 'Diagram' }
    const lines = trace.says.map((line) => h('li', {}, line))
    const command = h('code', {}, 'poa_getTrace')
    show(
      'trace',
      root && h('div', frame, s('svg', root.attributes, shapes.map(element))),
      root && h('p', { class: 'enlarge' }, enlarge),
      h('ul', {}, lines),
      root && h('p', { class: 'small soft' }, trace.note, ' ', command, ' gives each validator’s events.'),
    )
  } catch (error) {
    shown = ''
    show('trace', h('p', { class: 'soft' }, 'There is no diagram now. ', error instanceof Error && error.message))
  }
}
