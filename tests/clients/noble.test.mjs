// The pages' own hashes and curves give the same results as noble's. The inputs are fixed, and no network is needed.
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { ED25519_TORSION_SUBGROUP, ed25519 } from '@noble/curves/ed25519.js'
import { secp256k1 } from '@noble/curves/secp256k1.js'
import { bytesToHex, bytesToNumberBE, hexToBytes, numberToBytesBE } from '@noble/curves/utils.js'
import { sha256 as nobleSha256 } from '@noble/hashes/sha2.js'
import { keccak_256, shake256 } from '@noble/hashes/sha3.js'
import * as group from '../../portal/static/lib/group.js'
import { sha256 } from '../../portal/static/lib/hashes.js'
import { keccak256 } from '../../portal/static/lib/keccak.js'
import { signer } from '../../portal/static/lib/secp256k1.js'

const { Point } = ed25519
const range = (length) => Array.from({ length }, (_, i) => i)
const drawn = (seed, dkLen = 32) => shake256(new TextEncoder().encode(`${seed}`), { dkLen })
const scalar = (seed) => bytesToNumberBE(drawn(seed)) % Point.Fn.ORDER
// Belenios writes the bytes of RFC 8032 in reverse.
const theirText = (point) => bytesToHex(point.toBytes().reverse())
const theirPoint = (text) => Point.fromBytes(hexToBytes(text).reverse())
const ourText = (point) => group.pointTexts([point])[0]
const ourPoint = (point) => group.readPoint(theirText(point))

function orNull(compute) {
  try {
    return compute()
  } catch {
    return null
  }
}

test('SHA-256 and keccak-256, at every length of several blocks', () => {
  for (const length of [...range(420), 100_000]) {
    const data = drawn(length, length + 1).subarray(1)
    assert.deepEqual(sha256(data), nobleSha256(data), `${length} bytes`)
    assert.deepEqual(keccak256(data), keccak_256(data), `${length} bytes`)
  }
})

test('Ed25519: products and sums', () => {
  const other = Point.BASE.multiply(scalar('other'))
  const table = group.precomputeTable(ourPoint(other))
  for (const factor of [0n, 1n, 15n, 16n, Point.Fn.ORDER - 1n, ...range(60).map(scalar)]) {
    const ours = group.multiply(group.BASE, factor)
    const theirs = Point.BASE.multiplyUnsafe(factor)
    assert.equal(ourText(ours), theirText(theirs))
    assert.equal(ourText(group.multiply(table, -factor)), theirText(other.multiplyUnsafe(factor).negate()))
    for (const term of [other, theirs, theirs.negate()])
      assert.equal(ourText(group.add(ours, ourPoint(term))), theirText(theirs.add(term)))
  }
})

test('Ed25519: the same texts are points, and the same points are in the group', () => {
  const small = ED25519_TORSION_SUBGROUP.map((text) => Point.fromHex(text))
  const notCanonical = [Point.Fp.ORDER, Point.Fp.ORDER + 1n, 2n ** 255n + 1n].map((y) => y.toString(16))
  const special = [...small, ...small.map((point) => point.add(Point.BASE))].map(theirText)
  for (const text of [...special, ...notCanonical, ...range(100).map((seed) => bytesToHex(drawn(seed)))]) {
    const ours = orNull(() => group.readPoint(text))
    const theirs = orNull(() => theirPoint(text))
    assert.equal(ours && ourText(ours), theirs && theirText(theirs), text)
    if (ours) assert.equal(group.isValid(group.precomputeTable(ours)), theirs.isTorsionFree() && !theirs.is0(), text)
  }
})

test('Ed25519: a ranking is the first point of the group that begins with its marks', () => {
  for (const length of [1, 2, 5, 30]) {
    const marks = drawn('marks', length)
    const texts = range(999).map((i) => bytesToHex(numberToBytesBE((bytesToNumberBE(marks) << 14n) + BigInt(i), 32)))
    const first = texts.find((text) => orNull(() => theirPoint(text).isTorsionFree()))
    assert.equal(ourText(group.pointOfMarks([...marks])), first)
  }
})

test('secp256k1: real and random seals have the same signer, or none', () => {
  const addressOf = (key) => keccak_256(key.subarray(1)).slice(12)
  for (const seed of range(60)) {
    const digest = drawn(`digest ${seed}`)
    const [parity, ...signature] = secp256k1.sign(digest, drawn(seed), { prehash: false, format: 'recovered' })
    const address = addressOf(secp256k1.getPublicKey(drawn(seed), false))
    assert.deepEqual(signer(digest, Uint8Array.of(...signature, parity)), address)

    const random = secp256k1.Signature.fromBytes(drawn(seed, 64)).addRecoveryBit(parity)
    const theirs = random.hasHighS() ? null : orNull(() => addressOf(random.recoverPublicKey(digest).toBytes(false)))
    const ours = orNull(() => signer(digest, Uint8Array.of(...drawn(seed, 64), parity)))
    assert.deepEqual(ours, theirs, `seed ${seed}`)
  }
})
