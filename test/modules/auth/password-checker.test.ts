import { expect, test } from 'vitest'
import { generateSecret } from '../../../src/auth/generated-secret.ts'
import { hashPasswordForMosquitto } from '../../../src/auth/password.ts'
import { GuessLimit, MARKS_MAX } from '../../../src/auth/passwords/guess-limit.ts'
import { ManualClock } from '../plugin/helpers.ts'
import { PasswordScene, slowHash } from './password-scene.ts'

const SLOW = await slowHash('right')
const FAST = await hashPasswordForMosquitto('right', 101)
const SECRET = generateSecret()
const times = <Item>(length: number, make: (i: number) => Item) => Array.from({ length }, (_, i) => make(i))
const codesOf = (logins: { code: number | null }[]) => [...new Set(logins.map(({ code }) => code))]

test('all refusals take equally long, and only the first for a user without a verifier costs a hash', async () => {
  const scene = new PasswordScene()
  scene.checker.passwordSet({ provider: 'file', tenant: 'acme', user: 'verified' }, SLOW, 'right')
  const users = { unknown: '', verified: SLOW, unverified: SLOW, fast: FAST, generated: SECRET.passwordHash }
  for (let day = 0; day < 3; day++) {
    const logins = Object.entries(users).map(([user, hash]) => scene.start(user, hash, 'wrong'))
    await scene.elapse(299)
    expect(codesOf(logins)).toEqual([null])
    await scene.elapse(1)
    expect(codesOf(logins)).toEqual([0x86])
    scene.clock.advance(24 * 3_600_000)
  }
  expect([scene.metric('hashes_total'), scene.metric('guesses_total')]).toEqual([1, 5])
  expect(await scene.logIn('unverified', SLOW, 'right')).toBe(0)
})

test('300 outdated devices delay neither their neighbours nor the right password', async () => {
  const scene = new PasswordScene()
  for (let round = 0; round < 3; round++) {
    const failing = times(300, (i) => scene.start(`old${i}`, i % 2 ? FAST : '', `outdated${i}`))
    expect(codesOf([scene.start(`good${round}`, FAST, 'right'), scene.start('old1', FAST, 'right')])).toEqual([0])
    await scene.elapse(300)
    expect(codesOf(failing)).toEqual([0x86])
  }
})

test.each([
  ['a slow hash', SLOW, 0],
  ['a fast hash', FAST, 0],
  ['an unknown user', '', 0x86],
])('%s gets 8 guesses a second from all addresses, and a right guess is not answered early', async (_, hash, code) => {
  const scene = new PasswordScene()
  const guesses = times(20, (i) => scene.start('a', hash, i === 19 ? 'right' : `guess${i}`, { address: `10.0.${i}.1` }))
  await scene.elapse(1_999)
  expect([scene.metric('guesses_total'), guesses[19]!.code]).toEqual([1 + 16, null])
  await scene.elapse(500)
  expect([codesOf(guesses.slice(0, 19)), guesses[19]!.code]).toEqual([[0x86], code])
})

test('the limit covers all users together, and all names of one account', async () => {
  const scene = new PasswordScene()
  times(100, (i) => scene.start(`name${i}`, FAST, `guess${i}`, { account: `account${i % 10}` }))
  await scene.elapse(999)
  expect(scene.metric('guesses_total')).toBe(10 + 8)
})

test('a guesser that fills the queue learns nothing from a verifier, and locks no device out', async () => {
  const scene = new PasswordScene()
  expect(await scene.logIn('a', SLOW, 'right')).toBe(0)
  scene.start('generated', SECRET.passwordHash, 'wrong')
  times(2_100, (i) => scene.start('a', SLOW, `guess${i}`, { clientId: 'guesser' }))
  const lucky = scene.start('a', SLOW, 'right', { clientId: 'guesser' })
  const devices = [
    scene.start('a', SLOW, 'right'),
    scene.start('neighbour', FAST, 'right'),
    scene.start('generated', SECRET.passwordHash, SECRET.password),
  ]
  expect(codesOf(devices)).toEqual([0])
  scene.start('a', SLOW, 'guess', { address: '198.51.100.1', clientId: 'guesser' })
  const moved = scene.start('a', SLOW, 'right', { address: '203.0.113.1', clientId: 'new' })
  await scene.elapse(250)
  expect([moved.code, lucky.code]).toEqual([0, null])
  await scene.elapse(20_000, 5_000)
  expect(lucky.code).toBe(0x89)
})

test('invented names displace no mark, and all users count as marked while no mark fits', () => {
  const clock = new ManualClock()
  const limit = new GuessLimit(clock, 1_000)
  const guess = (account: string, isGuessable = true) => ({ account, isGuessable, address: '', clientDigest: '' })
  const limited = () => ['marked', 'other'].map((account) => limit.appliesTo(guess(account)))
  limit.record(guess('marked'), false)
  for (let i = 0; i <= MARKS_MAX; i++) limit.record(guess(`invented${i}`, false), false)
  expect(limited()).toEqual([true, false])
  for (let i = 0; i < MARKS_MAX; i++) limit.record(guess(`real${i}`), false)
  expect(limited()).toEqual([true, true])
  clock.advance(24 * 3_600_000)
  expect(limited()).toEqual([false, false])
})

test('queued hashes delay no fast login, are bounded, and serve the next attempt of a client that was refused as busy', async () => {
  const scene = new PasswordScene({ hashesMax: 2, hashesWaitingMax: 3 })
  const logins = times(7, (i) => scene.start(`u${i}`, SLOW, 'right'))
  expect(['running', 'waiting', 'refused_total'].map((name) => scene.metric(`hashes_${name}`))).toEqual([2, 3, 2])
  expect(scene.start('fast', FAST, 'right').code).toBe(0)
  scene.clock.advance(20_000)
  await scene.elapse(0)
  expect(codesOf(logins)).toEqual([0x89])
  expect(codesOf(times(5, (i) => scene.start(`u${i}`, SLOW, 'right')))).toEqual([0])
  expect([await scene.logIn('u6', SLOW, 'right'), scene.metric('hashes_total')]).toEqual([0, 6])
})

test('a stop drops the queued hashes', async () => {
  const scene = new PasswordScene({ hashesMax: 1 })
  times(10, (i) => scene.start(`u${i}`, SLOW, 'right'))
  scene.checker.stop()
  await scene.elapse(0)
  expect([scene.metric('hashes_total'), scene.metric('hashes_waiting')]).toEqual([1, 0])
})
