import { createHash } from 'node:crypto'
import { expect, test } from 'vitest'
import { AuthThrottle } from '../../../../src/rpc/access/auth-throttle.ts'
import { ManualClock } from '../../plugin/helpers.ts'

const RANDOM = createHash('sha512').update('seed').digest()
const storedToken = (key: string) =>
  `fmq_${Buffer.concat([RANDOM.subarray(0, 32), Buffer.from(key)]).toString('base64url')}`
const STORED = storedToken('acme/reader')

/** Returns the results of 20 uses of an invalid token, and then that of a valid one from the same address. */
function results(invalid: string, valid: string) {
  const throttle = new AuthThrottle(new ManualClock())
  const check = (token: string, caller: string | null) =>
    throttle.check(
      '192.0.2.1',
      token,
      () => caller,
      () => {},
    )
  return [...Array.from({ length: 20 }, () => check(invalid, null)), check(valid, 'accepted')]
}

test.each([
  ['a stored token', 'accepted', STORED],
  ['a stored token of the cluster', 'accepted', storedToken('/a')],
  ['a stored token with unusual names', 'accepted', storedToken('müller.eu:1/读者@x')],
  ['the token of init', 'accepted', RANDOM.toString('hex', 0, 24)],
  ['the secret of init', 'accepted', RANDOM.toString('hex', 0, 32)],
  ['a secret in base64', 'accepted', RANDOM.toString('base64', 0, 32)],
  ["the Helm chart's token", 'accepted', RANDOM.toString('base64').replace(/\W/g, '').slice(0, 44)],
  ['a word', 'throttled', 'secret'],
  ['a word with the prefix of stored tokens', 'throttled', 'fmq_secret'],
  ['a long phrase with that prefix', 'throttled', 'fmq_the-admin-token-of-our-production-cluster-in-2027'],
  ['filler with that prefix', 'throttled', `fmq_${'x'.repeat(48)}`],
  ['a long phrase', 'throttled', 'correcthorsebatterystapleandsomemorewordstoo'],
  ['hexadecimal filler', 'throttled', '0123456789abcdef'.repeat(3)],
])('after many guesses, %s is %s', (_, expected, token) => {
  expect(results('guess', token).slice(-2)).toEqual(['throttled', expected])
})

test('a deleted stored token does not count as a guess', () => {
  expect(results(STORED, 'chosen')).toEqual([...Array(20).fill(null), 'accepted'])
})
