// The page that a product's label links to. It checks in the browser whether the product is in an anchored batch.
// Only a complete link and a proven anchor give a verdict. Any other error says nothing about the product.

import { Refusal, ask } from '../lib/api.js'
import { proofLength, provenProduct, readFragment } from '../lib/batch.js'
import { fullDate, h, link, show } from '../lib/dom.js'
import { checkForm } from '../lib/form.js'
import { ownLink } from '../lib/links.js'
import { steps } from '../lib/receipt.js'
import { SAFE } from '../lib/tree.js'

const batch = ownLink().id

/** @param {'good' | 'bad' | 'unsure'} tone @param {string} title @param {import('../lib/dom.js').Child[]} lines */
function say(tone, title, ...lines) {
  show(
    'verdict',
    h('h1', {}, title),
    lines.map((line) => h('p', {}, line)),
  ).className = `whole ${tone}`
}

const NO_VERDICT = 'This says nothing about the product.'
const again = () => h('button', { type: 'button', onclick: start }, 'Try again')
const damaged = () =>
  say(
    'unsure',
    'Cannot be checked',
    'The link is incomplete or damaged. Scan the label again, or open the whole link.',
    NO_VERDICT,
  )

/** @param {string} product @param {import('../lib/api.js').Anchor} anchor */
function genuine(product, { anchored_at: published, updated_at: final, anchored_by: account }) {
  say(
    'good',
    'GENUINE',
    h('strong', { class: 'serial', dir: 'auto' }, product),
    'Compare this with the number on the product: a label can be copied.',
    h(
      'span',
      { class: 'origin' },
      'It is in ',
      link(`/anchors/${batch}`, 'a batch'),
      ` that was anchored on ${fullDate(Date.parse(published ?? final ?? '') / 1000)} by the gateway’s account `,
      link(`/address/${account}`, h('code', {}, account)),
    ),
    h(
      'span',
      { class: 'small' },
      'This alone does not prove who made the product: whoever may use a gateway can anchor any number. ' +
        'Ask the maker whether this account is theirs.',
    ),
  )
}

async function judge() {
  const label = readFragment(ownLink().fragment),
    digits = batch.replaceAll('-', '').toLowerCase()
  if (!label || !/^[0-9a-f]{32}$/.test(digits)) return damaged()
  const { index, proof } = label,
    network = await ask('/api/network')
  /** @type {any} */
  const receipt = await ask(`/v1/anchor/${batch}/receipt`)
  if (receipt.format !== 'psephos-receipt')
    return say(
      'unsure',
      'Cannot be checked yet',
      'The batch of this product was handed in a moment ago, and is not final.',
      again(),
    )
  checkForm(receipt)
  for (const _ of steps(receipt, network.genesis_hash, network.recoveries)); // throws if the receipt is invalid
  const { batchId, merkleRoot, leafCount, algorithm } = receipt.record,
    size = Number(leafCount)
  if (batchId !== `0x${digits.padEnd(64, '0')}`) throw new Error('it shows another batch than the label names')
  if (algorithm !== SAFE && algorithm !== 'unspecified')
    return say('unsure', 'Cannot be checked', 'This batch was built in a way that labels do not support.', NO_VERDICT)
  if (index < size && proof.length < proofLength(index, size)) return damaged()
  const proven = provenProduct(label, size, merkleRoot)
  if (!proven) return say('bad', 'NOT GENUINE', 'No product with this number is in the batch that the label names.')
  return proven.isDamaged ? damaged() : genuine(proven.product, await ask(`/v1/anchor/${batch}`))
}

async function start() {
  try {
    await judge()
  } catch (error) {
    const { message } = /** @type {Error} */ (error)
    if (error instanceof Refusal && error.code === 'unknown-anchor')
      say('bad', 'NOT GENUINE', 'This network knows no such batch.')
    else
      say(
        'unsure',
        'Cannot be checked now',
        error instanceof Refusal ? message : `The gateway’s answer is not valid: ${message}.`,
        NO_VERDICT,
        again(),
      )
  }
}

addEventListener('hashchange', start)
start()
