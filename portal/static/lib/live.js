// Follows the network by WebSocket while the page is visible.

const AGAIN_MS = 1000
const AGAIN_MS_MAX = 15000
const THROTTLE_MS = 4000 // minimum time between reloads, so that many open pages do not overload the gateway

/** @typedef {import('./api.js').Got<'/api/transactions/hash'>['block']} LiveBlock */

/**
 * Subscribe to live updates, with these handlers:
 * - `blocks` receives new final blocks. The first call gets the last 120.
 * - `network` receives the response of /api/network whenever it changes.
 * - `away` is called while the gateway is unreachable.
 * @param {{ blocks?: (news: LiveBlock[]) => void, network?: (network: import('./api.js').Network) => void, away?: () =>
 * void }} handlers
 */
export function follow({ blocks, network, away }) {
  /** @type {WebSocket | null} */
  let socket = null
  let pause = AGAIN_MS
  let last = -1

  function open() {
    const mine = new WebSocket(`${location.protocol === 'https:' ? 'wss:' : 'ws:'}//${location.host}/api/live`)
    socket = mine
    mine.addEventListener('message', ({ data }) => {
      pause = AGAIN_MS
      /** @type {{ network?: import('./api.js').Network, blocks?: LiveBlock[] }} */
      const message = JSON.parse(data)
      if (message.network) network?.(message.network)
      const news = (message.blocks ?? []).filter((one) => one.height > last)
      if (!news.length) return
      last = news[news.length - 1].height
      blocks?.(news)
    })
    mine.addEventListener('close', () => {
      if (socket !== mine) return
      socket = null
      away?.()
      setTimeout(turn, pause)
      pause = Math.min(2 * pause, AGAIN_MS_MAX)
    })
  }

  function turn() {
    if (document.hidden) {
      const old = socket
      socket = null
      old?.close()
    } else if (!socket) open()
  }

  document.addEventListener('visibilitychange', turn)
  turn()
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
