// Checks a Psephos receipt, and prints each step. receipt.mjs says what that proves.
//
//     npm ci && node verify.mjs receipt.json 0xGENESIS_HASH [0xCHECKPOINT_HASH]

import { readFileSync } from 'node:fs'
import { explain } from './receipt.mjs'

const [file, genesisHash, checkpoint] = process.argv.slice(2)
await explain(readFileSync(file), genesisHash, checkpoint, console.log)
console.log('the receipt is valid')
