/** A fleet behind one address, whose users get new hashes. Each slow hash takes 100 ms of a simulated clock. */
import { setImmediate as nextTurn } from 'node:timers/promises'
import { beforeEach, expect, test } from 'vitest'
import { unpaddedBase64 } from '../../../src/auth/password-formats.ts'
import { OUTDATED_PER_USER_MAX } from '../../../src/auth/passwords/outdated-passwords.ts'
import { PasswordScene } from './password-scene.ts'

const HASH_MS = 100
let scene: PasswordScene
beforeEach(() => void (scene = new PasswordScene({ verify })))

function verify({ hash }: { hash: Uint8Array }, password: Uint8Array): Promise<boolean> {
  return new Promise((resolve) => scene.clock.after(HASH_MS, () => resolve(Buffer.alloc(32, password).equals(hash))))
}

/** Returns the hash that the import with this number stores. */
const hashOf = (imported: number, password = 'right') =>
  `$scrypt$ln=15,r=8,p=1$${unpaddedBase64(Buffer.alloc(16, imported))}$${unpaddedBase64(Buffer.alloc(32, password))}`
const fleet = (name: string, length: number, hash: string, password: string) =>
  Array.from({ length }, (_, i) => scene.start(`${name}${i}`, hash, password))
const codesOf = (logins: { code: number | null }[]) => [...new Set(logins.map(({ code }) => code))]

async function elapse(ms: number): Promise<void> {
  await nextTurn()
  for (let leftMs = ms; leftMs > 0; leftMs -= HASH_MS) {
    scene.clock.advance(HASH_MS)
    await nextTurn()
  }
}

test.each([
  { good: 'known', before: 'right', hashesMax: 2, aloneMs: 5_000 },
  { good: 'new', before: null, hashesMax: 1, aloneMs: 10_000 },
  // Their users are marked, so their hashes are computed one at a time.
  { good: 'just updated', before: 'old', hashesMax: 2, aloneMs: 10_000 },
  { good: 'just updated', before: 'old', hashesMax: 1, aloneMs: 10_000 },
])('900 outdated devices do not delay 100 $good ones on $hashesMax threads', async ({ before, hashesMax, aloneMs }) => {
  scene = new PasswordScene({ hashesMax, verify })
  fleet('outdated', 900, hashOf(1), 'old')
  if (before !== null) fleet('good', 100, hashOf(1), before)
  await elapse(101_000)
  const [hashes, guesses] = [scene.metric('hashes_total'), scene.metric('guesses_total')]

  for (let retry = 0; retry < 3; retry++) fleet('outdated', 900, hashOf(2), 'old')
  const good = fleet('good', 100, hashOf(2), 'right')
  await elapse(1.08 * aloneMs)
  expect(codesOf(good)).toEqual([0])

  await elapse(95_000)
  const outdated = fleet('outdated', 900, hashOf(2), 'old')
  await elapse(300)
  expect(codesOf(outdated)).toEqual([0x86])
  expect([scene.metric('hashes_total') - hashes, scene.metric('guesses_total') - guesses]).toEqual([1_000, 0])
})

test('a known device does not wait for wrong passwords that are seen for the first time', async () => {
  fleet('good', 1, hashOf(1), 'right')
  await elapse(HASH_MS)
  fleet('outdated', 900, hashOf(2), 'old')
  const good = fleet('good', 1, hashOf(2), 'right')
  await elapse(2 * HASH_MS)
  expect(codesOf(good)).toEqual([0])
})

test('an updated device and a new user do not wait for the queued outdated passwords', async () => {
  fleet('outdated', 100, hashOf(1), 'old')
  scene.start('created', '', 'right')
  await elapse(6_000)
  fleet('outdated', 100, hashOf(2), 'old')
  const good = [scene.start('outdated99', hashOf(2), 'right'), scene.start('created', hashOf(2), 'right')]
  await elapse(2 * HASH_MS)
  expect(codesOf(good)).toEqual([0])
})

test('a refused password that has become right is accepted, even while first logins fill the threads', async () => {
  fleet('device', 10, hashOf(1), 'old')
  await elapse(1_000)
  fleet('new', 1_000, hashOf(1), 'right')
  const devices = fleet('device', 10, hashOf(2, 'old'), 'old')
  scene.checker.passwordSet({ provider: 'file', tenant: 'acme', user: 'device9' }, hashOf(2, 'old'), 'old')
  expect(scene.start('device9', hashOf(2, 'old'), 'old').code).toBe(0)
  await elapse(12_000)
  expect(codesOf(devices)).toEqual([0])
})

test('after a new hash, a guesser repeats only its latest guesses outside the limit', async () => {
  const guess = (hash: string) => Array.from({ length: 100 }, (_, i) => scene.start('a', hash, `guess-${i}`))
  guess(hashOf(1))
  await elapse(21_000)
  const changed = hashOf(2, 'guess-50')
  scene.checker.passwordSet({ provider: 'file', tenant: 'acme', user: 'a' }, changed, 'guess-50')
  const again = guess(changed)
  await elapse(1_000)
  expect(again.filter(({ code }) => code !== null).length).toBeLessThanOrEqual(8 + OUTDATED_PER_USER_MAX)
  expect(again[50]!.code).toBeNull()
})
