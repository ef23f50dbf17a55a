// Follows the network, by WebSocket or by polling, and says so when the page gets no news.

import { Refusal, ask, pause } from './api.js'
import { byId, h, moment } from './dom.js'

const AGAIN_MS = 1000
const AGAIN_MS_MAX = 8000
// The gateway sends a message each second, even if nothing has changed. So silence means that it is frozen or cut off.
const SILENT_S = 10
const SILENT_S_MAX = 40 // each new connection gets twice as long, since its first message is the largest
const WAIT_S = 6 // how long the gateway may hold a POST back. The rest of SILENT_S is left for a slow link
const RETRY_MS = 2000
const THROTTLE_MS = 4000 // minimum time between reloads, so that many open pages do not overload the gateway

/** @typedef {import('./api.js').Got<'/api/transactions/hash'>['block']} LiveBlock */
/** @typedef {import('responses').DashboardUpdate} DashboardUpdate */

let heardAtMs = Date.now() // at first, the page itself is the latest news

/** @type {(since: Date) => HTMLElement[]} */
let noNewsWords = (since) => [
  h('strong', {}, 'No news since ', moment(since.getTime() / 1000), '.'),
  h('p', {}, 'The gateway sends no updates, so this page may be out of date. It tries again by itself.'),
]

/** Replace the words of the notice, as on a page that is not in English. @param {typeof noNewsWords} words */
export function useNoNewsWords(words) {
  noNewsWords = words
}

/** Say above the page's content that it is old, and take its colours away. */
function showNoNews() {
  if (document.getElementById('no-news')) return
  const words = noNewsWords(new Date(heardAtMs))
  byId('main').prepend(h('div', { id: 'no-news', class: 'notice bad screen', role: 'alert' }, words))
}

/** Take that notice away, since the gateway has responded. */
function noteNews() {
  heardAtMs = Date.now()
  document.getElementById('no-news')?.remove()
}

/**
 * Await one request of a page that polls. If its response is lost or late, mark the page
 * as out of date until one comes.
 * @template T @param {Promise<T>} request
 * @param {{ late?: () => void }} [options] `late` is called if the response takes longer than SILENT_S.
 *   The request still goes on, since the link may only be slow
 */
export async function polled(request, { late } = {}) {
  const timer = setTimeout(() => {
    showNoNews()
    late?.()
  }, 1000 * SILENT_S)
  try {
    const response = await request
    noteNews()
    return response
  } catch (error) {
    if (error instanceof Refusal && !error.status) showNoNews()
    else noteNews()
    throw error
  } finally {
    clearTimeout(timer)
  }
}

/** POST a request, and let the gateway wait for its final result. Throws Refusal.
 * @param {string} path @param {object} body @param {string} [age] see `ask` @returns {Promise<any>} */
export const posted = (path, body, age) => polled(ask(path, { body, wait: WAIT_S, age }))

/**
 * Repeat an idempotent POST until its result is final, and return the response. Throws Refusal if it is refused.
 * @param {string} path @param {object} body
 * @param {(error: Refusal | null) => void} waits - A callback that runs before each retry. It receives the error,
 *   or null if the gateway has stored the request and the result is still pending.
 * @param {(attempt: number) => string | undefined} [ageAt] - Makes the header Ballot-Age for attempt 0, 1, …
 * @returns {Promise<any>}
 */
export async function settle(path, body, waits, ageAt) {
  for (let attempt = 0, mayBeKept = false; ; attempt++) {
    try {
      const response = await posted(path, body, ageAt?.(attempt))
      if (response.status !== 'pending') return response
      mayBeKept = true
      waits(null)
    } catch (error) {
      if (!(error instanceof Refusal)) throw error
      // Behind a load balancer, another gateway may hold the first copy of a ballot until the election is closed.
      const mayBeHeld = mayBeKept && path.endsWith('/ballot') && error.problem?.state === 'delivering'
      if (error.isPassing) waits(error)
      else if (!mayBeHeld) throw error
      if (!error.isOverloaded) mayBeKept = true
    }
    await pause(RETRY_MS * (0.5 + Math.random())) // so that those who were refused together do not return together
  }
}

/**
 * Subscribe to live updates for as long as the page is visible, with these handlers:
 * - `blocks` receives new final blocks.
 * - `network` receives the response of /api/network whenever it changes.
 * - `dashboard` receives the gateway's new samples, and what it has last heard from each validator.
 * - `away` is called when the news stop. The page has then been marked as out of date.
 *
 * Each new connection begins with the network's state, the last 120 blocks and the last five minutes of samples.
 * @param {{ blocks?: (news: LiveBlock[]) => void, network?: (network: import('./api.js').Network) => void,
 *   dashboard?: (update: DashboardUpdate) => void, away?: () => void }} handlers
 */
export function follow({ blocks, network, dashboard, away }) {
  const url = `${location.origin.replace('http', 'ws')}/api/live${dashboard ? '?dashboard=true' : ''}`
  /** @type {WebSocket | null} */
  let socket = null
  let pauseMs = AGAIN_MS
  let silentS = 0 // counted in ticks, so that a page that was busy does not blame the gateway
  let patienceS = SILENT_S

  /** @param {MessageEvent} event */
  function onMessage({ data }) {
    noteNews()
    silentS = 0
    patienceS = SILENT_S
    pauseMs = AGAIN_MS
    /** @type {import('responses').LiveMessage} */
    const message = JSON.parse(data)
    if (message.network) network?.(message.network)
    if (message.blocks) blocks?.(message.blocks)
    if (message.dashboard) dashboard?.(message.dashboard)
  }

  function disconnect() {
    socket?.removeEventListener('message', onMessage)
    socket?.removeEventListener('close', onLost)
    socket?.close()
    socket = null
  }

  function onLost() {
    disconnect()
    showNoNews()
    away?.()
    setTimeout(connectIfVisible, pauseMs)
    pauseMs = Math.min(2 * pauseMs, AGAIN_MS_MAX)
  }

  function connectIfVisible() {
    if (document.hidden) return disconnect()
    if (socket) return
    silentS = 0
    socket = new WebSocket(url)
    socket.addEventListener('message', onMessage)
    socket.addEventListener('close', onLost)
  }

  setInterval(() => {
    silentS += 1
    if (!socket || silentS < patienceS) return
    patienceS = Math.min(2 * patienceS, SILENT_S_MAX)
    onLost()
  }, 1000)
  document.addEventListener('visibilitychange', connectIfVisible)
  connectIfVisible()
}

/** Throttles a function that loads something: it runs at once, and then at most every four seconds.
 * @param {() => Promise<void>} load must not reject */
export function throttle(load) {
  let isResting = false,
    isDue = false
  return async function run() {
    isDue = isResting
    if (isResting) return
    isResting = true
    await load()
    setTimeout(() => {
      isResting = false
      if (isDue) run()
    }, THROTTLE_MS)
  }
}
