// Shows addresses as links, and validators by their names in this gateway's configuration.

import { ask } from './api.js'
import { h, link } from './dom.js'

/**
 * A link to the page of an address.
 * @param {string} address
 * @param {string | null} [name] shown instead of the address
 */
export const addressLink = (address, name) => link(`/address/${address}`, name ?? h('code', {}, address))

/**
 * Returns a function that links to an address by its name, or by its first and last digits.
 * @returns {Promise<(address: string) => HTMLElement>}
 */
export async function validatorNames() {
  const network = await ask('/api/network').catch(() => ({ validators: [] }))
  const names = new Map(network.validators.map((one) => [one.address, one.name]))
  return (address) => addressLink(address, names.get(address) ?? `${address.slice(0, 8)}…${address.slice(-4)}`)
}
