import { expect, test } from 'vitest'
import { FlapGuard } from '../../../src/auth/index.ts'

const OPTIONS = { enabled: true, disconnectsMax: 3, windowSeconds: 10, banSeconds: 60, clientsMax: 100 }

test('too many abnormal disconnects within the window cause a temporary ban', () => {
  const guard = new FlapGuard(OPTIONS)
  expect([guard.disconnected('t', 'c', 0), guard.disconnected('t', 'c', 1), guard.bannedUntilMs('t', 'c', 1)]).toEqual([
    false,
    false,
    0,
  ])
  expect(guard.disconnected('t', 'c', 2)).toBe(true)
  expect(guard.bannedUntilMs('t', 'c', 3)).toBe(60_002)
  expect([guard.bannedUntilMs('t', 'd', 3), guard.bannedUntilMs('u', 'c', 3)]).toEqual([0, 0])
  expect(guard.bannedUntilMs('t', 'c', 60_002)).toBe(0)
})

test('disconnects during a ban do not extend it, and a client can be banned again', () => {
  const guard = new FlapGuard(OPTIONS)
  for (let i = 0; i < 3; i++) guard.disconnected('t', 'c', i)
  for (let i = 0; i < 10; i++) expect(guard.disconnected('t', 'c', 100 + i)).toBe(false)
  expect(guard.bannedUntilMs('t', 'c', 200)).toBe(60_002)
  expect([0, 1, 2].map((i) => guard.disconnected('t', 'c', 70_000 + i))).toEqual([false, false, true])
})

test('a client that loses its connection only occasionally is never banned', () => {
  const guard = new FlapGuard(OPTIONS)
  for (let i = 0; i < 100; i++) expect(guard.disconnected('t', 'c', i * 5_001)).toBe(false)
})

test('memory is bounded, and the most recently flapping clients are kept', () => {
  const guard = new FlapGuard(OPTIONS)
  for (let i = 0; i < 3; i++) guard.disconnected('t', 'bad', i)
  for (let i = 0; i < 99; i++) guard.disconnected('t', `c${i}`, 10)
  guard.disconnected('t', 'bad', 11)
  for (let i = 0; i < 99; i++) guard.disconnected('t', `d${i}`, 12)
  expect(guard.size).toBe(100)
  expect(guard.bannedUntilMs('t', 'bad', 13)).toBeGreaterThan(0)
})

test('tracks nothing when disabled', () => {
  const guard = new FlapGuard({ ...OPTIONS, enabled: false })
  for (let i = 0; i < 10; i++) expect(guard.disconnected('t', 'c', i)).toBe(false)
  expect([guard.size, guard.bannedUntilMs('t', 'c', 10)]).toEqual([0, 0])
})
