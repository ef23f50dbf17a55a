// Runs the pages' own scripts on test vectors, for `checkers.py`. Its arguments are the folder of the scripts, and that
// of the vectors. Each line of input is a job, and each line of output its outcome.
//
// The scripts get the few parts of a browser that they use. `fetch` answers from the vector's responses.json.

import { existsSync, readFileSync } from 'node:fs'
import { createInterface } from 'node:readline'
import { setImmediate } from 'node:timers/promises'
import { pathToFileURL } from 'node:url'

const [scripts, vectors] = process.argv.slice(2)
const VERDICTS = { good: 'valid', bad: 'not valid', warn: 'no verdict', unsure: 'no verdict' }

class Element {
  children = []
  value = ''
  className = ''
  addEventListener() {}
  setAttribute(name, value) {
    if (name === 'class') this.className = value
  }
  append(...children) {
    this.children.push(...children)
  }
  replaceChildren(...children) {
    this.children = children
  }
  toString() {
    return this.children.join(' ')
  }
}

let elements
let loads = 0
const byId = (id) => (elements[id] ??= new Element())
globalThis.document = { getElementById: byId, createElement: () => new Element(), querySelector: () => null }
globalThis.addEventListener = () => {}

/** Load a script anew: Node.js runs a module only once for each URL. */
const load = (path) => import(`${pathToFileURL(`${scripts}/${path}`)}?${loads++}`)

function serve({ name, named }) {
  globalThis.location = new URL(named.link ?? '/', 'http://gateway')
  const file = `${vectors}/${name}/responses.json`
  const responses = existsSync(file) ? JSON.parse(readFileSync(file)) : {}
  responses['/api/network'] = { genesis_hash: named.genesis_hash, recoveries: named.recoveries ?? [] }
  globalThis.fetch = async (url) => {
    const { pathname, searchParams } = new URL(url, location)
    const body = { ...responses[pathname] }
    for (const list of ['leaves', 'entries']) body[list] &&= body[list].slice(Number(searchParams.get('from')))
    const status = typeof body.status === 'number' ? body.status : 200
    return { ok: status === 200, status, headers: new Map(), json: async () => body }
  }
}

/** The page's verdict, once it shows one. Its colour is a class of #verdict, or of the notice in it. */
async function shown() {
  const verdict = byId('verdict')
  for (let turn = 0; turn < 1000 && !verdict.children.length; turn++) await setImmediate()
  const tone = (verdict.className || verdict.children[0]?.className || '').split(' ')[1]
  return { verdict: VERDICTS[tone] ?? 'nothing', said: String(verdict) }
}

const pages = {
  async check({ name, named, files }) {
    byId('file').files = files.map((file) => new File([readFileSync(`${vectors}/${name}/${file}`)], file))
    for (const file of byId('file').files) {
      const content = await file.arrayBuffer()
      file.slice = (begin, end) => ({ arrayBuffer: async () => content.slice(begin, end) }) // no thread to wait for
    }
    byId('tracker').value = named.tracker ?? ''
    await load('pages/check.js')
    return shown()
  },

  async label() {
    await load('pages/product.js')
    return shown()
  },

  /** The steps of the result page's button “Count all ballots here”. */
  async recount({ named: { election } }) {
    const modules = await Promise.all(['api', 'paper', 'recount', 'result', 'roll'].map((name) => load(`lib/${name}.js`)))
    const { ask, paperOf, ballotReader, essence, sumsOf, resultOf, entriesOf, weightsOf } = Object.assign({}, ...modules)
    const { definition } = await paperOf(election)
    const weights = weightsOf(await entriesOf(election))
    const reported = await ask('/api/votes/results')
    try {
      const sums = sumsOf(definition, await ballotReader(election)(() => {}), weights)
      const found = resultOf(definition, sums, [...weights.values()].reduce((a, b) => a + b, 0), false)
      return { verdict: essence(found) === essence(reported) ? 'valid' : 'not valid', said: '' }
    } catch (error) {
      return { verdict: 'not valid', said: error.message }
    }
  },
}

// The scripts that `refusals.py` has rewritten call `refuses` at each refusal, and `watched` for each check.
let disabled
let fired
let patience // how often the disabled refusal may still fire: more would be a loop without its end
globalThis.refuses = (name, condition) => {
  if (!condition) return false
  fired.add(name)
  if (name === disabled && --patience < 0) throw new RangeError('endless')
  return name !== disabled
}
globalThis.watched =
  (name, check) =>
  (...inputs) => {
    try {
      return check(...inputs)
    } catch (error) {
      if (refuses(name, true)) throw error
    }
  }

for await (const line of createInterface({ input: process.stdin })) {
  const job = JSON.parse(line)
  elements = {}
  disabled = job.disabled
  fired = new Set()
  patience = 10_000
  serve(job)
  const outcome = await pages[job.page](job)
  console.log(JSON.stringify({ ...outcome, verdict: patience < 0 ? 'endless' : outcome.verdict, fired: [...fired] }))
}
