// A backend in TypeScript, with failover between gateways and a verified callback. It needs no package.
//
//   export GATEWAYS=https://vote-1.example,https://vote-2.example API_KEY=$(cat api.key)
//   export CALLBACK_URL=https://factory.example/anchored CALLBACK_SECRET=$(cat callback.secret)
//   node backend.mts     # before Node.js 22.18, compile it with tsc
//   curl --json '{"election_id": 1, "voter_id": "ada", "choice": "yes"}' http://127.0.0.1:9000/votes
//
// Let your proxy pass only /anchored to this server. Whoever reaches /votes and /batches acts with your API key, so
// put your login before them. For elections with `revote`, read docs/guides/failover.md first.
import { createHmac, timingSafeEqual } from 'node:crypto'
import { createServer, type IncomingMessage } from 'node:http'
import { setTimeout as sleep } from 'node:timers/promises'

type Reply = { status: number; body: Record<string, unknown> }

const { GATEWAYS, API_KEY = '', CALLBACK_URL, CALLBACK_SECRET = '', PORT = '9000' } = process.env
const gateways = (GATEWAYS ?? 'http://127.0.0.1:8000').split(',')
const secret = Buffer.from(CALLBACK_SECRET.trim().replace(/^0x/, ''), 'hex') // with its 0x, the key would be empty
if (secret.length !== 32) throw new Error('CALLBACK_SECRET: expected 0x and 64 hex digits, as in callback.secret')
let preferred = 0

/** Send a request until a gateway accepts or refuses it. A repeat counts once, at any gateway. */
async function post(path: string, request: object): Promise<Reply> {
  const deadline = Date.now() + 60_000
  let mayHaveArrived = false
  for (let index = preferred; Date.now() < deadline; index = (index + 1) % gateways.length) {
    let pauseS = 0.2
    try {
      const response = await fetch(gateways[index] + path, {
        method: 'POST',
        headers: { 'Content-Type': 'application/json', 'X-API-Key': API_KEY, Prefer: 'wait=5' },
        body: JSON.stringify(request),
        signal: AbortSignal.timeout(15_000),
      })
      const { status, headers } = response
      const body = (await response.json()) as Reply['body']
      const isProblem = headers.get('Content-Type')?.startsWith('application/problem+json')
      const mayChange = status >= 500 || [408, 429].includes(status) || body.code === 'key-mismatch'
      if (response.ok || (isProblem && !mayChange && body.final !== false)) {
        preferred = index
        if (response.ok || body.final || !mayHaveArrived) return { status, body }
        break // this attempt is refused, but an earlier one may still count
      }
      mayHaveArrived ||= !isProblem || status >= 500
      pauseS = Math.min(Number(headers.get('Retry-After')) || pauseS, 60)
    } catch {
      mayHaveArrived = true // no response, or the error page of a proxy
    }
    await sleep(1000 * pauseS)
  }
  return { status: 503, body: { detail: 'The outcome is unknown. Send the same again.' } }
}

/** Whether a gateway has signed these very bytes, in the last five minutes. */
function isSigned(header: string, body: Buffer): boolean {
  const [, seconds, signature] = /^t=(\d+),v1=([0-9a-f]{64})$/.exec(header) ?? []
  if (!signature || Math.abs(Date.now() / 1000 - Number(seconds)) > 300) return false
  const wanted = createHmac('sha256', secret).update(`${seconds}.`).update(body).digest()
  return timingSafeEqual(wanted, Buffer.from(signature, 'hex'))
}

async function handle(request: IncomingMessage): Promise<Reply> {
  let bytes = Buffer.alloc(0)
  for await (const part of request) {
    bytes = Buffer.concat([bytes, part])
    if (bytes.length > 65_536) return { status: 413, body: { detail: 'Expected at most 64 KiB.' } }
  }
  const sent = JSON.parse(bytes.toString())
  if (request.url === '/votes') return post('/api/votes/submit', sent)
  if (request.url === '/batches') return post('/v1/anchor', { ...sent, callback_url: CALLBACK_URL })
  if (request.url !== '/anchored') return { status: 404, body: {} }
  if (!isSigned(String(request.headers['psephos-signature']), bytes)) return { status: 401, body: {} }
  console.log(sent.event, sent.batch_id, sent.merkle_root) // store this before you respond; it may come twice
  return { status: 200, body: {} }
}

createServer(async (request, response) => {
  const { status, body } = await handle(request).catch(() => ({ status: 400, body: { detail: 'Expected JSON.' } }))
  response.writeHead(status, { 'Content-Type': 'application/json' }).end(JSON.stringify(body))
}).listen(Number(PORT), '127.0.0.1', () => console.log('listening'))
