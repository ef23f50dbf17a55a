// Runs the web pages' code for `tests/support/pages/scripts.py`. Reads one job per input line, and prints each job's result.
import { createInterface } from 'node:readline'
import { makeBallot, publicCredentials, readElection, signBallot } from '../../portal/static/lib/ballot.js'
import { batchIdOf, fragmentOf, proofLength, readFragment, treeOf } from '../../portal/static/lib/batch.js'
import { textOf } from '../../portal/static/lib/bytes.js'
import { newCode, readCode } from '../../portal/static/lib/codes.js'
import { readCsv, writeCsv } from '../../portal/static/lib/csv.js'
import { sha256 } from '../../portal/static/lib/hashes.js'
import { readPaper } from '../../portal/static/lib/paper.js'
import { damageOf, guessColumn, guessDelimiter, listsIn, productsOf, rowsOf } from '../../portal/static/lib/products.js'
import { modulesOf } from '../../portal/static/lib/qr.js'
import { readLeaf, sumsOf } from '../../portal/static/lib/recount.js'
import { percentage, resultOf } from '../../portal/static/lib/result.js'
import { differences, readTable, tableCsv, weightsOf } from '../../portal/static/lib/roll.js'
import { mailNotes, readVoters } from '../../portal/static/lib/voterlist.js'
import { rowsBesideOptions } from '../../portal/static/lib/working.js'

/** Make a fake random source that returns the given numbers in order. @param {string[]} numbers */
function from(numbers) {
  const rest = numbers.map(BigInt)
  return { rest, draw: () => rest.shift() }
}

const jobs = {
  ballot({ election, code, answers, randomness }) {
    if (!randomness) return makeBallot(readElection(election), code, answers)
    const { rest, draw } = from(randomness), ballot = makeBallot(readElection(election), code, answers, draw)
    return rest.length ? `it left ${rest.length} numbers` : ballot
  },
  paper({ definition, key, version, code, answers, randomness }) {
    const paper = readPaper(definition, key, version), { draw } = from(randomness)
    const ballot = key ? makeBallot(readElection(paper.encryption), code, answers, draw) : signBallot(paper, code, answers, draw)
    return [paper.fingerprint, ballot.packed ?? ballot.signed, ballot.tracker]
  },
  recount({ definition, leaves, entries, version = 2, cancelled }) {
    const read = { ...JSON.parse(definition), version }, weights = weightsOf(entries), ballots = leaves.map((leaf) => readLeaf(Uint8Array.from(Buffer.from(leaf, 'hex'))))
    return resultOf(read, sumsOf(read, ballots, weights), [...weights.values()].reduce((a, b) => a + b, 0), cancelled)
  },
  products: ({ file, reading }) => productsOf([...rowsOf(textOf(Buffer.from(file, 'hex')), reading.delimiter)], reading),
  damage: ({ cells }) => damageOf(cells),
  lists: ({ file }) => [...listsIn(Buffer.from(file, 'hex'))],
  guess: ({ name, text }) => guessColumn([...rowsOf(text, guessDelimiter(name, text))], guessDelimiter(name, text)),
  labels({ products, name }) {
    const tree = treeOf(products)
    return { id: batchIdOf(tree.root, name), fragments: products.map((_, i) => fragmentOf(tree, i)), lengths: products.map((_, i) => proofLength(i, products.length)) }
  },
  fragments: ({ fragments }) => fragments.map((one) => readFragment(one)?.product ?? null),
  percentages: ({ pairs }) => pairs.map(([count, base]) => percentage(count, base)),
  differences: ({ table, entries }) => differences(readTable(tableCsv(readTable(table))), entries),
  csv: ({ rows }) => [writeCsv(rows), readCsv(writeCsv(rows))],
  table: ({ text }) => tableCsv(readTable(text)),
  voters: ({ text }) => readVoters(text),
  mail: ({ text }) => [...mailNotes(readVoters(text).voters)],
  beside: ({ asked, result, standing }) => rowsBesideOptions(asked, result, standing).map((row) => row.votes),
  credentials: ({ uuid, codes }) => publicCredentials(uuid, codes),
  read: ({ typed }) => readCode(typed),
  codes: ({ count }) => Array.from({ length: count }, newCode),
  qr: ({ text, mask }) => modulesOf(text, mask).map((row) => row.map(Number)),
  digest: ({ size }) => Buffer.from(sha256(new Uint8Array(size).fill(size))).toString('hex'),
}

for await (const line of createInterface({ input: process.stdin })) {
  const { job, ...details } = JSON.parse(line)
  let outcome
  try {
    outcome = { made: jobs[job](details) }
  } catch (error) {
    outcome = { refused: error.message }
  }
  console.log(JSON.stringify(outcome))
}
