import { expect, test } from 'vitest'
import { type Published, violations } from './ledger.ts'

const OUTCOMES = ['acknowledged', 'acknowledged', 'refused', 'forbidden'] as const

test.each([
  ['all in order', 2, [1, 2], []],
  ['a refused message that arrives', 2, [1, 3, 2], []],
  ['a QoS 1 retransmission', 1, [1, 2, 1], []],
  ['a QoS 2 duplicate', 2, [1, 2, 1], ['r: duplicated t #1']],
  ['a loss', 1, [2], ['r: lost t #1']],
  ['a swap', 1, [2, 1], ['r: reordered t #1, after #2']],
  ['a forbidden and an unknown message', 1, [1, 2, 4, 5], ['r: unexpected t #4', 'r: unexpected t #5']],
] as const)('the upgrade check judges %s', (_, qos, sequences, expected) => {
  const published = OUTCOMES.map((outcome, i): Published => ({ topic: 't', sequence: i + 1, qos, outcome }))
  const arrivals = sequences.map((sequence) => ({ topic: 't', sequence, dup: true }))
  expect(violations(published, { name: 'r', ordered: true, arrivals })).toEqual(expected)
})

test.each([
  [true, []],
  [false, ['r: duplicated t #1']],
])('a session may get a QoS 1 message twice without DUP only if it was resent: %s', (wasResent, expected) => {
  const message: Published = { topic: 't', sequence: 1, qos: 1, outcome: 'acknowledged', wasResent }
  const arrival = { topic: 't', sequence: 1, dup: false }
  expect(violations([message], { name: 'r', ordered: true, arrivals: [arrival, arrival] })).toEqual(expected)
})
