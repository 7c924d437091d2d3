import { expect, test } from 'vitest'
import { KINDS, namedPlan, nameOf, seededPlan } from './plan.ts'

test('a seed has every kind of step before it repeats one', () => {
  expect(new Set(seededPlan(3, KINDS.length).map(({ kind }) => kind))).toEqual(new Set(KINDS))
})

test('a seed decides the plan, whatever its length', () => {
  expect(seededPlan(1, 50).slice(0, 7)).toEqual(seededPlan(1, 7))
  expect(seededPlan(2, 7)).not.toEqual(seededPlan(1, 7))
})

test('the printed names give the same steps with another seed', () => {
  const plan = seededPlan(5, 100)
  expect(namedPlan(6, plan.map(nameOf))).toEqual(plan)
})

test('a spare replaces a retired host, which becomes the last spare', () => {
  const plan = namedPlan(1, ['retire:alpha', 'retire:delta', 'retire:beta', 'restart'])
  expect(plan.map(({ spare }) => spare)).toEqual(['delta', 'epsilon', 'alpha', 'delta'])
  expect(new Set(plan[3]!.order)).toEqual(new Set(['alpha', 'epsilon', 'gamma']))
})

test('an unknown step or a host that is no member is refused', () => {
  expect(() => namedPlan(1, ['reboot'])).toThrow('Unknown step "reboot"')
  expect(() => namedPlan(1, ['retire:beta', 'restart:beta'])).toThrow('"beta" is no member')
})
