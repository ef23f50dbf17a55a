// Checks a Psephos receipt, and prints each step. receipt.mjs says what that proves.
//
//     npm ci && node verify.mjs receipt.json 0xGENESIS_HASH [0xCHECKPOINT_HASH]
//
// The exit code is 0 if the file is valid, and 1 if it is not. A product's proof without its anchor's receipt gets no
// verdict: exit code 3.

import { readFileSync } from 'node:fs'
import { NoVerdict, explain } from './receipt.mjs'

// A line may quote the file, whose control characters could write a false verdict on the terminal.
const printable = (line) => line.replace(/[\p{Cc}\p{Cf}\p{Zl}\p{Zp}]/gu, ' ')

const [file, genesisHash, checkpoint] = process.argv.slice(2)
try {
  const saved = readFileSync(file) // on Windows, perhaps with a byte order mark, or in UTF-16
  const encoding = { fffe: 'utf-16le', feff: 'utf-16be' }[saved.toString('hex', 0, 2)] ?? 'utf-8'
  const bytes = Buffer.from(new TextDecoder(encoding, { fatal: true }).decode(saved))
  await explain(bytes, genesisHash, checkpoint, (line) => console.log(printable(line)))
  console.log('the receipt is valid')
} catch (error) {
  const hasVerdict = !(error instanceof NoVerdict)
  console.error(printable(hasVerdict ? `the receipt is invalid: ${error.message}` : error.message))
  process.exitCode = hasVerdict ? 1 : 3
}
