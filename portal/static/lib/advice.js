// What an operator can do. That depends on how the network was started: `started_by` in /api/network.

import { copyable, h } from './dom.js'

/** @typedef {import('./api.js').Network} Network */

/** @param {string} sentence @param {string} command */
const step = (sentence, command) => h('div', { class: 'advice' }, h('p', {}, `${sentence}:`), copyable(command))

/** The commands that bring a silent validator back, each under its sentence.
 * @param {Network} network @param {string | null} name */
export function revival({ started_by: how }, name) {
  const [where, first, otherwise, second] = {
    up: [
      'On its host, with its --data-dir if it has one',
      `psephos start ${name}`,
      'If it was paused',
      `psephos resume ${name}`,
    ],
    compose: [
      'In the folder of docker-compose.yml',
      `docker compose start ${name}`,
      'If it was paused',
      `docker compose unpause ${name}`,
    ],
    kubernetes: [
      'Kubernetes restarts it. To see what holds it up',
      `kubectl describe pod ${name}`,
      'To see why it ended',
      `kubectl logs --previous ${name}`,
    ],
    operator: [
      'On its host, read its log, and restart it. With systemd',
      'systemctl restart psephos-validator',
      'By hand, in its folder',
      'psephos node --config node.toml',
    ],
  }[how]
  return [step(where, first), step(otherwise, second)]
}

/** What a gateway needs, so that phones can open its links.
 * @param {Network} network */
export const forPhones = ({ started_by: how }) =>
  `${how === 'up' ? '“psephos up --lan”, or ' : ''}an address that phones reach, named in its setting [pages] url`

/** Whether only this computer can open links to a site. @param {string} site */
export const isLocal = (site) => /^((.+\.)?localhost|127\.[\d.]+|0\.0\.0\.0|\[::1?\])$/.test(new URL(site).hostname)
