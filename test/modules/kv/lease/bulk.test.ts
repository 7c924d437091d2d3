import { expect, test } from 'vitest'
import { BulkLeader, grantMaxMs, type LeaseRequest, NODE_LEASE, NodeHolder } from '../../../../src/kv/lease/index.ts'
import { ACTIVE_MS } from '../../../../src/kv/lease/takeover.ts'

const FOR_MS = grantMaxMs(NODE_LEASE)

/** Returns a holder of the ranges "a" and "b", both of which the leader "l" has granted at time 0 as quiesced. */
function setUp() {
  const holder = new NodeHolder('h', 1)
  const leader = new BulkLeader()
  let revisions = 0
  /** Grants the individual requests that are due, and returns the bulk request. */
  const tick = (nowMs: number) => {
    const { requests, bulkRequests } = holder.tick(nowMs)
    for (const { range, request } of requests) {
      const index = leader.revision(() => ++revisions)
      holder.handleResponse(range, { ...request, type: 'granted', index, forMs: FOR_MS }, nowMs, 'l')
    }
    return { ranges: requests.map(({ range }) => range), bulk: bulkRequests[0]?.request as LeaseRequest }
  }
  const respond = (request: LeaseRequest, nowMs: number) => {
    leader.confirmed(nowMs)
    return leader.handleRequest(request, nowMs, nowMs)
  }
  const renew = (nowMs: number) => {
    const { ranges, bulk } = tick(nowMs)
    holder.handleBulkResponse('l', respond(bulk, nowMs), nowMs)
    return ranges
  }
  const renewedMs = (range: string) => Math.round(holder.activeUntilMs(range) - ACTIVE_MS)
  for (const range of ['a', 'b']) holder.enter(range, 1)
  tick(0)
  expect(renew(500)).toEqual(['a', 'b'])
  return { holder, leader, tick, respond, renew, renewedMs }
}

test('one request renews all leases, and the leader counts each for at least as long as the holder', () => {
  const { holder, leader, renew, renewedMs } = setUp()
  expect([renew(1_000), renew(1_500)]).toEqual([[], []])
  expect(['a', 'b'].map(renewedMs)).toEqual([1_500, 1_500])
  expect(Math.round(holder.allActiveUntilMs())).toBe(1_500 + ACTIVE_MS)
  expect(leader.renewals(1_500)).toMatchObject([{ host: 'h', incarnation: 1, requestedMs: 1_500 }])
  expect(leader.renewals(1_500)[0]!.endMs).toBeCloseTo(1_500 + NODE_LEASE.leaseMs)
  expect(leader.renewals(12_000)).toEqual([])
})

test('the wait for a quorum does not shorten a renewal, and a request that has outwaited the lease is refused', () => {
  const { holder, leader, tick, renewedMs } = setUp()
  const { bulk } = tick(1_000)
  leader.confirmed(1_000)
  holder.handleBulkResponse('l', leader.handleRequest(bulk, 1_000, 1_300), 1_300)
  expect(renewedMs('a')).toBe(1_000)
  leader.confirmed(12_000)
  expect(leader.handleRequest(bulk, 1_000, 12_000)).toMatchObject({ type: 'refused', reason: 'not-ready' })
})

test('after a range has woken, the renewal is refused and each range is asked', () => {
  const { leader, tick, renew, renewedMs } = setUp()
  leader.rangeWoke()
  renew(1_000)
  expect(renewedMs('a')).toBe(500)
  expect(tick(1_000).ranges).toEqual(['a', 'b'])
})

test('each range is asked when a renewal has no response, and a late response renews nothing', () => {
  const { holder, tick, respond, renewedMs } = setUp()
  const late = respond(tick(1_000).bulk, 1_000)
  expect(holder.tick(1_500).requests.map(({ range }) => range)).toEqual(['a', 'b'])
  holder.handleBulkResponse('l', late, 1_500)
  expect(renewedMs('a')).toBe(500)
})

test('a lease is not renewed by a request that was sent before it was granted', () => {
  const { holder, tick, respond, renewedMs } = setUp()
  const response = respond(tick(1_000).bulk, 1_000)
  holder.enter('c', 1)
  const { request } = holder.tick(1_100).requests[0]!
  holder.handleResponse('c', { ...request, type: 'granted', index: 1, forMs: FOR_MS - 600 }, 1_100, 'l')
  holder.handleBulkResponse('l', response, 1_200)
  expect(['a', 'c'].map(renewedMs)).toEqual([1_000, 500])
})

test('a range with new boundaries leaves the bulk, and its child inherits the renewed lease', () => {
  const { holder, renew, renewedMs } = setUp()
  renew(1_000)
  holder.enter('a', 2)
  holder.enter('child', 2, 'b')
  expect(['a', 'child'].map(renewedMs)).toEqual([1_000, 1_000])
  expect(renew(1_500)).toEqual(['a', 'child'])
})

test('a clock stall ends the leases of a bulk', () => {
  const { holder, tick, respond } = setUp()
  const response = respond(tick(1_000).bulk, 1_000)
  holder.clockStalled()
  holder.handleBulkResponse('l', response, 1_001)
  expect(holder.holds('a', 1_001)).toBe(false)
})

test('a replaced incarnation is refused', () => {
  const { tick, respond } = setUp()
  const { bulk } = tick(1_000)
  expect(respond({ ...bulk, incarnation: 2 }, 1_000).type).toBe('granted')
  expect(respond(bulk, 1_000).type).toBe('refused')
})
