// Checks a Psephos receipt, and prints each step. receipt.mjs says what that proves.
//
//     npm ci && node verify.mjs receipt.json 0xGENESIS_HASH [0xCHECKPOINT_HASH]

import { readFileSync } from 'node:fs'
import { explain } from './receipt.mjs'

const [file, genesisHash, checkpoint] = process.argv.slice(2)
const saved = readFileSync(file) // on Windows, perhaps with a byte order mark, or in UTF-16
const encoding = { fffe: 'utf-16le', feff: 'utf-16be' }[saved.toString('hex', 0, 2)] ?? 'utf-8'
await explain(Buffer.from(new TextDecoder(encoding, { fatal: true }).decode(saved)), genesisHash, checkpoint, console.log)
console.log('the receipt is valid')
