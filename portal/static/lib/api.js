// Calls the gateway's HTTP API, and turns failures into readable errors.

import { tabStore } from './storage.js'

/**
 * @template {string} P
 * @typedef {import('responses').Response<'get', P>} Got - The type of the response to a GET request for the path P.
 *   tests/clients/responses.py generates these types.
 */
/** @typedef {Got<'/api/network'>} Network */
/** @typedef {Network['validators'][number]} Validator */
/** @typedef {Got<'/api/blocks'>['blocks'][number]} BlockLine */
/** @typedef {Got<'/api/blocks/1'>} Block */
/** @typedef {Got<'/v1/anchor/id'>} Anchor */

const KEY = 'psephos-api-key'
const KEY_REFUSALS = [401, 403] // beside a proxy's password, a missing key gets 403

/** The gateway refused a request, or did not answer. `code` and `status` are those of the problem document. */
export class Refusal extends Error {
  /** @param {string} message @param {number} status the HTTP status, or 0 if there was no response
   * @param {string} code @param {any} problem */
  constructor(message, status, code, problem) {
    super(message)
    this.status = status
    this.code = code
    this.problem = problem
  }

  /** Whether the same request may well succeed a little later. */
  get isPassing() {
    return !this.status || this.status >= 500 || this.status === 429
  }

  /** Whether the gateway had no time for this attempt, and has kept nothing of it. */
  get isOverloaded() {
    return this.code === 'overloaded'
  }

  /** Whether the request lacks an API key that permits it. */
  get needsKey() {
    return KEY_REFUSALS.includes(this.status)
  }
}

/** This tab's API key. The browser forgets the key when the tab is closed. */
export const apiKey = () => tabStore.get(KEY)

/** Set this tab's API key. An empty string removes the key. @param {string} key */
export const useApiKey = (key) => (key ? tabStore.set(KEY, key) : tabStore.remove(KEY))

/**
 * The gateway's response to a GET, or to a POST if there is a `body`. Throws Refusal.
 * @template {string} P
 * @template {object | undefined} [B=undefined]
 * @param {P} path
 * @param {{ body?: B, wait?: number, age?: string }} [options] `wait`: how long the gateway may wait for a final
 *   result, in seconds. `age`: the header Ballot-Age
 * @returns {Promise<import('responses').Response<[B] extends [object] ? 'post' : 'get', P>>}
 */
export async function ask(path, { body, wait, age } = {}) {
  /** @type {Record<string, string>} */
  const headers = {}
  const key = apiKey()
  if (key) headers['X-API-Key'] = key // `Authorization` may be needed for a proxy's password
  if (body) headers['Content-Type'] = 'application/json'
  if (wait !== undefined) headers.Prefer = `wait=${wait}`
  if (age) headers['Ballot-Age'] = age
  const url = location.origin + path // fetch refuses a relative URL if the page's own has a password
  let response, document
  try {
    response = await fetch(url, body ? { method: 'POST', headers, body: JSON.stringify(body) } : { headers })
    if (key && !body && KEY_REFUSALS.includes(response.status)) {
      // what is public needs no key, but refuses one that the gateway does not know
      const plain = await fetch(url)
      if (!KEY_REFUSALS.includes(plain.status)) response = plain
    }
    document = await response.json()
  } catch {
    const redirect = response?.redirected ? `, after a redirect to ${response.url}` : ''
    if (response && (redirect || !response.ok))
      // a proxy's page
      throw new Refusal(`The gateway does not answer (status ${response.status}${redirect}).`, 0, 'no-answer', {})
    throw new Refusal('The gateway does not answer. Is this device still in the network?', 0, 'no-answer', {})
  }
  if (response.ok) return document
  throw new Refusal(
    document.detail ?? `The gateway answers with status ${response.status}.`,
    response.status,
    document.code ?? '',
    document,
  )
}

/** @param {number} ms */
export const pause = (ms) => new Promise((resolve) => setTimeout(resolve, ms))
