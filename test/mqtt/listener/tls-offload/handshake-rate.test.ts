import { expect, test } from 'vitest'
import { HandshakeBurstDetector } from '../../../../src/mqtt/listener/tls-offload/handshake-rate.ts'

/** Returns the detector's results for `count` clients, one every `everyMs`. */
function arrive(rush: HandshakeBurstDetector, fromMs: number, count: number, everyMs = 0): string[] {
  return Array.from({ length: count }, (_, i) => rush.arrive(fromMs + i * everyMs))
}

test('two clients per second are never a burst, but three become one', () => {
  expect(new Set(arrive(new HandshakeBurstDetector(), 0, 10_000, 500))).toEqual(new Set(['calm']))
  expect(arrive(new HandshakeBurstDetector(), 0, 100, 333).at(-1)).toBe('goes-on')
})

test('the twenty-first simultaneous client begins a burst', () => {
  expect(arrive(new HandshakeBurstDetector(), 5_000, 23)).toEqual([
    ...Array(20).fill('calm'),
    'begins',
    'goes-on',
    'goes-on',
  ])
})

test.each([
  [9_000, 'goes-on'],
  [10_000, 'begins'],
  [10_500, 'calm'],
])('%i ms after a million, the next one: %s', (laterMs, answer) => {
  const rush = new HandshakeBurstDetector()
  arrive(rush, 0, 1_000_000)
  expect(rush.arrive(laterMs)).toBe(answer)
})
