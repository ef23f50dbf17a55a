// Gives a visitor a voter's code for a demonstration. It makes only calls that the visitor may make anyway.

import { Refusal, ask } from './api.js'
import { publicCredentials } from './ballot.js'
import { newCode } from './codes.js'
import { settle } from './live.js'
import { pathOf } from './paper.js'

const FIRST_ID = 1001
const TRIES = 20 // an id may belong to another election, or to a demonstration that somebody has ended
const ELECTION = {
  title: 'Demonstration: where shall we have lunch?',
  description:
    'Only a trial: each visitor gets a new code. In a real election, the organiser gives each voter one code.',
  options: ['In the park', 'At the harbour', 'In the old town'],
  kinds: 'open',
  credentials: 'codes',
}

/** Put a new code on the roll of the demonstration, which is created if need be. Returns the voter's link.
 * Throws Refusal. @param {Parameters<typeof settle>[2]} waits */
export async function demoLink(waits) {
  for (let id = FIRST_ID; ; id++) {
    try {
      await settle('/api/elections', { election_id: id, ...ELECTION }, waits) // refused if another election has the id
      const code = newCode(),
        [credential] = publicCredentials((await ask(pathOf(id))).uuid, [code])
      await settle(`${pathOf(id)}/roll`, { add: [{ credential, weight: 1 }] }, waits)
      return `/v/${id}#${code}`
    } catch (error) {
      if (!(error instanceof Refusal) || error.status !== 409 || id === FIRST_ID + TRIES) throw error
    }
  }
}
