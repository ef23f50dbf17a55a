// Follows the network, by WebSocket or by polling, and says so when the page gets no news.

import { Refusal, ask, pause } from './api.js'
import { byId, h, moment } from './dom.js'

export const POLL_S = 1 // the first pause of a page without a connection. It doubles with each poll
export const POLL_S_MAX = 8
const RARELY_S = 180 // the pause of a page that expects no change
const QUIET_S = 3 // a page also polls while its connection has been silent for this long
// The gateway sends a message each second, even if nothing has changed. So silence means that it is frozen or cut off.
const SILENT_S = 10
const SILENT_S_MAX = 40 // each new connection gets twice as long, since its first message is the largest
const WAIT_S = 6 // how long the gateway may hold a POST back. The rest of SILENT_S is left for a slow link
const RETRY_MS = 2000
const THROTTLE_MS = 4000 // mean time between reloads, so that many open pages do not overload the gateway

/** @typedef {import('./api.js').Got<'/api/transactions/hash'>['block']} LiveBlock */
/** @typedef {import('./api.js').Network} Network */
/** @typedef {import('responses').DashboardUpdate} DashboardUpdate */

/** A random time from half to one and a half times `mean`, so that many pages do not all ask in the same instant.
 * @param {number} mean */
export const jittered = (mean) => mean * (0.5 + Math.random())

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
    await pause(jittered(RETRY_MS))
  }
}

/**
 * Wait before asking again whether voting has begun: for minutes while the opening is far, and else until a few seconds
 * after it. The device's clock may be wrong, so it only measures the wait. Timers stop while a phone sleeps, and the
 * clock does not.
 * @param {number} [opensInS] by the gateway's clock
 */
export async function pauseForOpening(opensInS = 0) {
  const waitMs = 1000 * Math.min(opensInS, jittered(RARELY_S)) + jittered(THROTTLE_MS)
  const clockMs = Date.now()
  const timerMs = performance.now()
  while (Math.max(Date.now() - clockMs, performance.now() - timerMs) < waitMs) await pause(1000)
}

/**
 * A WebSocket that is given up when it has been silent for too long. Call its `tick` each second.
 * @param {string} url @param {(message: import('responses').LiveMessage) => void} onMessage
 */
function connectionTo(url, onMessage) {
  /** @type {WebSocket | null} */
  let socket = null
  let silentS = 0 // counted in ticks, so that a page that was busy does not blame the gateway
  let patienceS = SILENT_S

  function close() {
    if (socket) socket.onmessage = socket.onclose = null
    socket?.close()
    socket = null
  }

  function open() {
    if (socket) return
    silentS = 0
    socket = new WebSocket(url)
    socket.onclose = close
    socket.onmessage = ({ data }) => {
      silentS = 0
      patienceS = SILENT_S
      onMessage(JSON.parse(data))
    }
  }

  function tick() {
    silentS += 1
    if (!socket || silentS < patienceS) return
    patienceS = Math.min(2 * patienceS, SILENT_S_MAX)
    close()
  }

  return { open, close, tick, isQuiet: () => !socket || silentS >= QUIET_S }
}

/**
 * Follow the network for as long as the page is visible. A page that gets no WebSocket, for example because the gateway
 * has too many viewers, polls /api/network instead, and tries to connect again. The handlers are:
 * - `network` receives the response of /api/network whenever it changes, and whether it was polled.
 * - `blocks` receives new final blocks, but only by WebSocket.
 * - `dashboard` receives the gateway's new samples, and what it has last heard from each validator; also only so.
 * - `away` is called when polling fails, too. The page has then been marked as out of date.
 * - `isSettled` says whether the page expects no more changes. It then has no connection, and polls rarely.
 *
 * Each new connection begins with the network's state, the last 120 blocks and the last five minutes of samples.
 * @param {{ network: (network: Network, isPolled: boolean) => void, blocks?: (news: LiveBlock[]) => void,
 *   dashboard?: (update: DashboardUpdate) => void, away?: () => void, isSettled?: () => boolean }} handlers
 */
export function follow({ network, blocks, dashboard, away, isSettled }) {
  const url = `${location.origin.replace('http', 'ws')}/api/live${dashboard ? '?dashboard=true' : ''}`
  /** @type {Network} */
  let pushed // the last state that came by WebSocket
  let told = '' // the last arguments of `network`, as JSON; empty while the page is out of date
  let pauseS = POLL_S
  let waitedS = 0
  let jitter = jittered(1)
  let isPolling = false
  const isWanted = () => !document.hidden && !isSettled?.()
  const connection = connectionTo(url, (message) => {
    pauseS = POLL_S
    waitedS = 0
    pushed = message.network ?? pushed
    onState(pushed, false)
    if (message.blocks) blocks?.(message.blocks)
    if (message.dashboard) dashboard?.(message.dashboard)
  })

  /** @param {Network} state @param {boolean} isPolled */
  function onState(state, isPolled) {
    noteNews()
    const before = told
    told = JSON.stringify([state, isPolled])
    if (told !== before) network(state, isPolled)
  }

  function onAway() {
    told = ''
    showNoNews()
    away?.()
  }

  async function poll() {
    isPolling = true
    const late = setTimeout(onAway, 1000 * SILENT_S)
    const state = await ask('/api/network').catch(onAway)
    clearTimeout(late)
    isPolling = false
    if (state) onState(state, true)
  }

  setInterval(() => {
    connection.tick()
    waitedS += 1
    if (!isWanted()) connection.close()
    if (document.hidden || !connection.isQuiet()) return
    if (waitedS < jitter * (isSettled?.() && told ? RARELY_S : pauseS)) return
    waitedS = 0
    jitter = jittered(1)
    pauseS = Math.min(2 * pauseS, POLL_S_MAX)
    if (!isPolling) poll()
    if (isWanted()) connection.open()
  }, 1000)
  const connectIfWanted = () => (isWanted() ? connection.open() : connection.close())
  document.addEventListener('visibilitychange', connectIfWanted)
  connectIfWanted()
}

/** Throttles a function that loads something: it runs at once, and then about every four seconds at most.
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
    }, jittered(THROTTLE_MS))
  }
}
