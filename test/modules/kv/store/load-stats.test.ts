import { expect, test } from 'vitest'
import { CUT_BYTES_MAX } from '../../../../src/kv/range/boundary.ts'
import { LoadStats } from '../../../../src/kv/store/replica/load-stats.ts'
import { bytes, text } from '../toy.ts'

/** Returns the statistics after `count` commands that cycle through `keys`. */
function after(count: number, keys: readonly string[]): LoadStats {
  const traffic = new LoadStats()
  for (let i = 0; i < count; i++) traffic.noteCommands(1, [bytes(keys[Math.floor(i / 32) % keys.length]!)])
  return traffic
}

test('the split key has half of the commands before it', () => {
  const letters = [...'abcdefghij']
  const middle = after(6_400, letters).middle({})
  expect(text(middle!)).toMatch(/^[ef]$/)
  expect(text(after(6_400, letters).middle({ start: bytes('f') })!)).toMatch(/^[hi]$/)
})

test('a large batch is sampled throughout', () => {
  const traffic = new LoadStats()
  const keys = Array.from({ length: 1_000 }, (_, i) => bytes(String(i).padStart(3, '0')))
  for (let i = 0; i < 8; i++) traffic.noteCommands(keys.length, keys)
  expect(text(traffic.middle({})!)).toMatch(/^(49|50)/)
})

test('there is no split key for few commands or a single key', () => {
  expect(after(100, ['a', 'b']).middle({})).toBeNull()
  expect(after(6_400, ['a']).middle({})).toBeNull()
  // Splitting off a small part of the load would relieve nothing.
  expect(after(6_400, [...'aaaaaaaaab']).middle({})).toBeNull()
  expect(after(6_400, [...'abbbbbbbbb']).middle({})).toBeNull()
})

test('a few keys are divided as evenly as possible', () => {
  const middleOf = (keys: string, start?: Uint8Array) => text(after(6_400, [...keys]).middle({ start })!)
  expect(['aab', 'abb', 'abcdef', 'fedcba'].map((keys) => middleOf(keys))).toEqual(['b', 'b', 'd', 'd'])
  expect(middleOf('ab', bytes('a'))).toBe('b')
})

test('the start key of the range is not a valid split key', () => {
  expect(after(6_400, ['a', 'b']).middle({ start: bytes('b') })).toBeNull()
})

test('scheduled commands are counted but not sampled', () => {
  const traffic = new LoadStats()
  traffic.noteCommands(5_000, [])
  expect(traffic.commands).toBe(5_000)
  expect(traffic.middle({})).toBeNull()
})

test('a long key is truncated to a short split key', () => {
  const long = 'x'.repeat(65_000)
  const middle = after(6_400, [`a${long}`, `b${long}`, `c${long}`, `d${long}`]).middle({})!
  expect(middle).toHaveLength(CUT_BYTES_MAX)
  expect(text(middle)).toMatch(/^[bc]x+$/)
  // Keys that differ only after the truncation point cannot be separated.
  expect(after(6_400, [`${long}a`, `${long}b`]).middle({})).toBeNull()
})
