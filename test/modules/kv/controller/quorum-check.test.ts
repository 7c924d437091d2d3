import { expect, test } from 'vitest'
import { hasMajority } from '../../../../src/kv/controller/availability.ts'

const voter = (store: string) => ({ store, replica: 1, role: 'voter' }) as const
const rangeOn = (...stores: string[]) => ({
  replicas: [...stores.map(voter), { ...voter('z'), role: 'learner' as const }],
})

test.each([
  ['two of three', ['a', 'b'], true],
  ['one of three, and a learner', ['a', 'z'], false],
])('%s', (_, near, expected) => {
  expect(hasMajority(rangeOn('a', 'b', 'c'), new Set(near))).toBe(expected)
})
