import { expect, test } from 'vitest'
import { NODE_LEASE, onLeadersClock, Takeovers } from '../../../../src/kv/lease/index.ts'
import { ACTIVE_MS, SILENT_MS } from '../../../../src/kv/lease/takeover.ts'

const NODE = { host: 'n1', incarnation: 7 }

test('a holder has suspended its sessions before it can be fenced, despite clock drift and 500 ms of undetected sleep', () => {
  expect(onLeadersClock(ACTIVE_MS + 500, NODE_LEASE)).toBeLessThan(SILENT_MS)
})

test('a silent node is fenced only if a client waits for it, and only once', () => {
  const takeovers = new Takeovers(0)
  takeovers.requested('n1', 1_000)
  takeovers.requested('n2', 1_000)
  takeovers.wanted('n1', 7, 1_100)
  expect([3_999, 4_000, 9_000].map((nowMs) => takeovers.takeDue(nowMs))).toEqual([[], [NODE], []])
})

test('a lease request cancels the takeover', () => {
  const takeovers = new Takeovers(0)
  takeovers.wanted('n1', 7, 100)
  takeovers.requested('n1', 2_000)
  expect(takeovers.takeDue(9_000)).toEqual([])
})

test('a new leader, or one that was paused, counts the silence from its own start', () => {
  const takeovers = new Takeovers(5_000)
  takeovers.wanted('n1', 7, 5_000)
  expect(takeovers.takeDue(7_999)).toEqual([])
  takeovers.restart(7_999)
  expect([10_998, 10_999].map((nowMs) => takeovers.takeDue(nowMs))).toEqual([[], [NODE]])
})

test('a leader that was cut off itself waits for the next lease request before it fences', () => {
  const takeovers = new Takeovers(0)
  takeovers.wanted('n1', 7, 6_000)
  expect(takeovers.takeDue(6_000 + NODE_LEASE.renewMs)).toEqual([])
  expect(takeovers.takeDue(7_000)).toEqual([NODE])
})
