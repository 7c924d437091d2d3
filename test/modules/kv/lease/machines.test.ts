import { describe, expect, test } from 'vitest'
import {
  grantMaxMs,
  type LeaseOptions,
  type LeaseRequest,
  type LeaseResponse,
  leasesCover,
  MATCH_LEASE,
  MatchHolder,
  MatchLeader,
  NODE_LEASE,
  NodeHolder,
  NodeLeader,
  onLeadersClock,
} from '../../../../src/kv/lease/index.ts'

const EXACT: LeaseOptions = { ...MATCH_LEASE, renewMs: 300, driftPercent: 0 }
const NODE: LeaseOptions = { ...NODE_LEASE, renewMs: 2_000, closeMs: 2_000, driftPercent: 0 }

describe('clocks that drift by up to 1 %', () => {
  const rates = [0.99, 1, 1.01]
  // Part of a lease elapses on the leader's clock before it is granted, and the rest on the holder's.
  for (const options of [MATCH_LEASE, NODE_LEASE]) {
    test.each(rates.flatMap((leader) => rates.map((holder) => [options.leaseMs, leader, holder])))(
      'a lease of %d ms expires before a new leader assumes so: leader x%d, holder x%d',
      (leaseMs, leaderRate, holderRate) => {
        for (const passedMs of [0, 100, leaseMs! / 2, leaseMs! * 0.7]) {
          const leader = new MatchLeader(-20_000, options)
          leader.ready()
          leader.confirmed(1_000)
          const answer = leader.handleRequest(leaseRequest(1), 5, 1_000 + passedMs)
          if (answer.type !== 'granted') throw new Error('the lease was refused')
          const endsMs = passedMs / leaderRate! + answer.forMs / holderRate!
          expect(endsMs).toBeLessThanOrEqual(leaseMs! / 1.01 + 1e-6)
          // The granting leader also waits long enough by its own clock.
          const waits = leader.nextMs(1_000 + passedMs)! - (1_000 + passedMs)
          expect(waits / leaderRate!).toBeGreaterThanOrEqual(answer.forMs / holderRate! - 1e-6)
        }
      },
    )
  }

  test.each(rates.flatMap((leader) => rates.map((holder) => [leader, holder])))(
    'a node lease whose request waited for a quorum expires before any leader assumes so: leader x%d, holder x%d',
    (leaderRate, holderRate) => {
      // The confirmation begins at 100,000, which is before, at or after the arrival of the request.
      for (const requestedMs of [100_090, 100_000, 99_000]) {
        const leader = new NodeLeader(0, NODE_LEASE)
        leader.ready([{ host: 'n1', incarnation: 1 }], [], 1)
        leader.confirmed(100_000)
        const answer = leader.handleRequest(leaseRequest(1, 'n1'), 102_000, requestedMs)
        if (answer.type !== 'granted') throw new Error('the lease was refused')
        const endsMs = (requestedMs - 100_000) / leaderRate! + answer.forMs / holderRate!
        expect(endsMs).toBeLessThanOrEqual(NODE_LEASE.leaseMs / 1.01 + 1e-6)
        expect((leader.nextMs(102_000)! - 100_000) / leaderRate!).toBeGreaterThanOrEqual(endsMs - 1e-6)
      }
    },
  )

  test('figures', () => {
    expect(grantMaxMs(MATCH_LEASE)).toBeCloseTo(1_470.3, 1)
    expect(onLeadersClock(grantMaxMs(MATCH_LEASE), MATCH_LEASE)).toBeCloseTo(1_500, 6)
    expect(grantMaxMs(EXACT)).toBe(1_500)
  })

  test('options with too short a lease are refused', () => {
    expect(() => new MatchLeader(0, { ...EXACT, renewMs: 800 })).toThrow('too short to renew twice')
    expect(() => new MatchHolder('n1', 1, 0, { ...EXACT, driftPercent: 10 })).toThrow('is implausible')
    expect(() => new NodeHolder('n1', 1, { ...NODE, renewMs: 0 }).enter('r', 1)).toThrow('renewMs')
  })
})

describe('the match lease leader', () => {
  test('a new leader acknowledges nothing for 1.5 s, and grants nothing until it knows the commit index', () => {
    const leader = new MatchLeader(1_000, EXACT)
    expect(leader.releasable(2_499)).toBe(-1)
    expect(leader.nextMs(1_200)).toBe(2_500)
    expect(leader.releasable(2_500)).toBe(Number.POSITIVE_INFINITY)
    expect(leader.nextMs(2_500)).toBeNull()
    leader.confirmed(1_100)
    expect(leader.handleRequest(leaseRequest(1), 5, 1_100)).toMatchObject({ type: 'refused', reason: 'not-ready' })
    leader.ready()
    expect(leader.handleRequest(leaseRequest(2), 5, 1_100)).toMatchObject({ type: 'granted', index: 5, forMs: 1_500 })
  })

  test('does not wait if no earlier lease can exist', () => {
    expect(new MatchLeader(Number.NEGATIVE_INFINITY, EXACT).releasable(0)).toBe(Number.POSITIVE_INFINITY)
  })

  test('an acknowledgement waits until each holder has applied the mutation or its lease has expired', () => {
    const leader = readyLeader()
    leader.handleRequest(leaseRequest(1, 'a', 5), 5, 10_000)
    leader.handleRequest(leaseRequest(1, 'b', 5), 5, 10_200)
    expect(leader.releasable(10_200)).toBe(5)
    leader.applied({ holder: 'a', incarnation: 1, applied: 9 })
    expect(leader.releasable(10_300)).toBe(5)
    leader.applied({ holder: 'b', incarnation: 1, applied: 7 })
    expect(leader.releasable(10_300)).toBe(7)
    expect(leader.nextMs(10_300)).toBe(11_500)
    // Like a's lease, b's is limited by the last heartbeat.
    expect(leader.releasable(11_500)).toBe(Number.POSITIVE_INFINITY)
  })

  test('a lagging holder that keeps renewing does not delay acknowledgements for long', () => {
    const leader = readyLeader()
    leader.handleRequest(leaseRequest(1, 'a', 5), 5, 10_000)
    for (let i = 1; i <= 10; i++) {
      leader.confirmed(10_000 + i * 300)
      leader.handleRequest(leaseRequest(i + 1, 'a', 5), 5 + i, 10_000 + i * 300)
    }
    expect(leader.releasable(13_000)).toBe(11)
  })

  test('no lease extends more than 1.5 s past the last heartbeat that a quorum acknowledged', () => {
    const leader = readyLeader()
    expect(leader.handleRequest(leaseRequest(1), 5, 10_400)).toMatchObject({ type: 'granted', forMs: 1_100 })
    expect(leader.handleRequest(leaseRequest(2), 5, 11_300)).toMatchObject({ type: 'refused', reason: 'not-ready' })
    leader.confirmed(11_300)
    expect(leader.handleRequest(leaseRequest(3), 5, 11_300)).toMatchObject({ forMs: 1_500 })
    leader.confirmed(10_500)
    expect(leader.handleRequest(leaseRequest(4), 5, 11_300)).toMatchObject({ forMs: 1_500 })
    leader.clockStalled(11_301)
    expect(leader.handleRequest(leaseRequest(5), 5, 11_301)).toMatchObject({ type: 'refused' })
    // This heartbeat was sent before the suspend and acknowledged after it.
    leader.confirmed(11_301)
    expect(leader.handleRequest(leaseRequest(5), 5, 11_302)).toMatchObject({ type: 'refused' })
    leader.confirmed(11_302)
    expect(leader.handleRequest(leaseRequest(5), 5, 11_302)).toMatchObject({ type: 'granted' })
    expect(() => {
      leader.confirmed(11_500)
      leader.handleRequest(leaseRequest(6), 5, 11_400)
    }).toThrow('after it was sent')
  })

  test('the number of holders and of grants per holder is bounded', () => {
    const leader = readyLeader({ ...EXACT, holdersMax: 2 })
    expect(leader.handleRequest(leaseRequest(1, 'a'), 5, 10_000).type).toBe('granted')
    expect(leader.handleRequest(leaseRequest(1, 'b'), 5, 10_000).type).toBe('granted')
    expect(leader.handleRequest(leaseRequest(1, 'c'), 5, 10_000).type).toBe('refused')
    expect(leader.handleRequest(leaseRequest(2, 'a'), 5, 10_000).type).toBe('granted')
    // After a flood of requests with rising indexes, the oldest lease still counts.
    const flooded = readyLeader()
    for (let i = 0; i < 1_000; i++) flooded.handleRequest(leaseRequest(i + 1, 'a'), 5 + i, 10_001)
    expect(flooded.releasable(10_002)).toBe(5)
    expect(flooded.releasable(11_500)).toBe(Number.POSITIVE_INFINITY)
  })

  test('ignores an applied report from a node without a lease', () => {
    const leader = readyLeader()
    leader.applied({ holder: 'x', incarnation: 1, applied: 1 })
    expect(leader.releasable(10_000)).toBe(Number.POSITIVE_INFINITY)
  })
})

describe('a match lease holder', () => {
  test('renews at multiples of the renewal interval, and counts a lease from when it sent the request', () => {
    const holder = new MatchHolder('a', 1, 5, EXACT)
    const first = holder.tick(1_000)!
    expect(first).toEqual({ holder: 'a', incarnation: 1, sequence: 1, applied: 5, version: 0 })
    expect(holder.tick(1_199)).toBeNull()
    expect(holder.nextMs()).toBe(1_200)
    expect(holder.tick(1_200)).not.toBeNull()
    holder.handleResponse(granted(first, 5, 1_500), 1_400)
    expect(holder.holds(2_499)).toBe(true)
    expect(holder.untilMs).toBe(2_500)
    expect(holder.holds(2_500)).toBe(false)
  })

  test('requests a lease from a new leader immediately', () => {
    const holder = new MatchHolder('a', 1, 5, EXACT)
    holder.tick(1_000)
    holder.requestNow()
    expect(holder.tick(1_001)).toMatchObject({ sequence: 2 })
    const node = new NodeHolder('n1', 1, NODE)
    node.enter('r1', 1)
    node.tick(1_000)
    node.requestNow('r1')
    node.requestNow('r2')
    expect(node.tick(1_001).requests).toHaveLength(1)
  })

  test('a lease becomes valid once its index is applied', () => {
    const holder = new MatchHolder('a', 1, 5, EXACT)
    holder.handleResponse(granted(holder.tick(0)!, 7, 1_500), 10)
    expect(holder.holds(20)).toBe(false)
    expect(holder.applied(6, 30)).toEqual({ holder: 'a', incarnation: 1, applied: 6 })
    expect(holder.holds(30)).toBe(false)
    holder.applied(7, 40)
    expect(holder.holds(40)).toBe(true)
    // A lease that expires before its index is applied is never valid, and needs no report.
    holder.handleResponse(granted(holder.tick(400)!, 9, 1_500), 410)
    expect(holder.applied(9, 1_900)).toBeNull()
    expect(holder.holds(1_900)).toBe(false)
  })

  test('a refusal does not end the current lease', () => {
    const holder = new MatchHolder('a', 1, 5, EXACT)
    holder.handleResponse(granted(holder.tick(0)!, 5, 1_500), 10)
    const { sequence: number } = holder.tick(300)!
    const refused = { type: 'refused', holder: 'a', incarnation: 1, sequence: number, reason: 'not-ready' } as const
    holder.handleResponse(refused, 310)
    expect(holder.holds(1_499)).toBe(true)
  })

  test('ignores responses for other holders, earlier incarnations and expired requests, and duplicates', () => {
    const holder = new MatchHolder('a', 2, 5, EXACT)
    const first = holder.tick(0)!
    holder.handleResponse(granted({ ...first, incarnation: 1 }, 5, 1_500), 1)
    holder.handleResponse(granted({ ...first, holder: 'b' }, 5, 1_500), 1)
    holder.handleResponse(granted({ ...first, sequence: 2 }, 5, 1_500), 1)
    expect(holder.holds(2)).toBe(false)
    holder.handleResponse(granted(first, 5, 100), 2)
    holder.handleResponse(granted(first, 5, 1_500), 3)
    expect(holder.untilMs).toBe(100)
    const late = holder.tick(300)!
    holder.tick(1_801)
    holder.handleResponse(granted(late, 5, 1_500), 1_802)
    expect(holder.untilMs).toBe(100)
  })

  test('a shorter lease does not cut a longer one short', () => {
    const holder = new MatchHolder('a', 1, 5, EXACT)
    const first = holder.tick(0)!
    const second = holder.tick(300)!
    holder.handleResponse(granted(second, 5, 1_500), 310)
    holder.handleResponse(granted(first, 5, 1_500), 320)
    expect(holder.untilMs).toBe(1_800)
  })

  test('drops its leases and requests a new one after a clock stall', () => {
    const holder = new MatchHolder('a', 1, 5, EXACT)
    const first = holder.tick(0)!
    const second = holder.tick(300)!
    holder.handleResponse(granted(first, 5, 1_500), 310)
    holder.clockStalled()
    expect(holder.holds(320)).toBe(false)
    holder.handleResponse(granted(second, 5, 1_500), 320)
    expect(holder.holds(321)).toBe(false)
    holder.handleResponse(granted(holder.tick(321)!, 5, 1_500), 322)
    expect(holder.holds(323)).toBe(true)
  })
})

describe('the node lease leader', () => {
  test('fences a node when its lease expires, and does not reverse that', () => {
    const leader = readyNodes()
    const first = leader.handleRequest(leaseRequest(1, 'n1'), 100_000)
    expect(first).toMatchObject({ type: 'granted', forMs: 10_000 })
    leader.attached('n1', 1)
    expect(leader.toFence(109_999)).toEqual([])
    expect(leader.nextMs(109_999)).toBe(110_000)
    expect(leader.toFence(110_000)).toEqual([{ host: 'n1', incarnation: 1 }])
    leader.confirmed(110_000)
    expect(leader.handleRequest(leaseRequest(2, 'n1'), 110_000)).toMatchObject({ type: 'refused', reason: 'fenced' })
    expect(leader.toFence(110_500)).toEqual([{ host: 'n1', incarnation: 1 }])
    leader.detached('n1', 1)
    expect(leader.toFence(110_500)).toHaveLength(1)
    leader.fenced('n1', 1)
    expect(leader.toFence(110_500)).toEqual([])
    expect(leader.handleRequest(leaseRequest(3, 'n1'), 110_500)).toMatchObject({ type: 'refused', reason: 'fenced' })
    expect(leader.handleRequest(leaseRequest(1, 'n1', 0, 2), 110_500)).toMatchObject({ type: 'granted' })
  })

  test('deducts the age that a confirmation had when the request arrived, but not the wait for the quorum', () => {
    const leader = readyNodes()
    expect(leader.handleRequest(leaseRequest(1, 'n1'), 101_000, 100_000)).toMatchObject({ forMs: 10_000 })
    expect(leader.handleRequest(leaseRequest(2, 'n1'), 101_000, 100_090)).toMatchObject({ forMs: 9_910 })
    leader.attached('n1', 1)
    expect(leader.nextMs(101_000)).toBe(110_000)
  })

  test('refuses a request that has waited for most of the lease', () => {
    const leader = readyNodes()
    expect(leader.handleRequest(leaseRequest(1, 'n1'), 107_500, 100_000)).toMatchObject({ type: 'granted' })
    expect(leader.handleRequest(leaseRequest(2, 'n1'), 107_501, 100_000)).toMatchObject({ reason: 'not-ready' })
  })

  test('fences a node that attaches a session without a lease', () => {
    const leader = readyNodes()
    leader.attached('n1', 1)
    expect(leader.toFence(100_000)).toEqual([{ host: 'n1', incarnation: 1 }])
  })

  test('a new incarnation of a node fences the old one immediately', () => {
    const leader = readyNodes()
    leader.handleRequest(leaseRequest(1, 'n1'), 100_000)
    leader.attached('n1', 1)
    expect(leader.handleRequest(leaseRequest(1, 'n1', 0, 2), 100_100)).toMatchObject({ type: 'granted' })
    expect(leader.toFence(100_100)).toEqual([{ host: 'n1', incarnation: 1 }])
    expect(leader.handleRequest(leaseRequest(2, 'n1'), 100_200)).toMatchObject({ type: 'refused', reason: 'fenced' })
    leader.fenced('n1', 1)
    expect(leader.toFence(100_300)).toEqual([])
    expect(leader.handleRequest(leaseRequest(2, 'n1', 0, 2), 100_300)).toMatchObject({ type: 'granted' })
    // An attach of the old incarnation was in flight, and its entry has no effect now.
    leader.attached('n1', 1)
    expect(leader.toFence(100_300)).toEqual([])
  })

  test('an attach of the old incarnation that is applied after the new one appeared is fenced too', () => {
    const leader = readyNodes()
    leader.handleRequest(leaseRequest(1, 'n1', 0, 2), 100_000)
    leader.attached('n1', 1)
    leader.attached('n1', 1)
    expect(leader.toFence(100_000)).toEqual([{ host: 'n1', incarnation: 1 }])
    leader.detached('n1', 1)
    expect(leader.toFence(100_000)).toEqual([])
  })

  test('a new leader waits 10 s before it fences the nodes in its state', () => {
    const leader = new NodeLeader(50_000, NODE)
    expect(leader.toFence(70_000)).toEqual([])
    leader.ready(
      [
        { host: 'n1', incarnation: 3 },
        { host: 'n2', incarnation: 1 },
      ],
      [{ host: 'n2', incarnation: 1 }],
      1,
    )
    expect(leader.toFence(59_999)).toEqual([])
    expect(leader.toFence(60_000)).toEqual([{ host: 'n1', incarnation: 3 }])
  })

  test('a node without sessions is forgotten, not fenced', () => {
    const leader = readyNodes()
    leader.handleRequest(leaseRequest(1, 'n1'), 100_000)
    leader.attached('n1', 1)
    leader.detached('n1', 1)
    expect(leader.toFence(110_000)).toEqual([])
    leader.confirmed(110_000)
    expect(leader.handleRequest(leaseRequest(2, 'n1'), 110_000)).toMatchObject({ type: 'granted' })
  })

  test('a leader that stalled restarts its timeouts', () => {
    const leader = readyNodes()
    leader.handleRequest(leaseRequest(1, 'n1'), 100_000)
    leader.attached('n1', 1)
    leader.clockStalled(120_000)
    expect(leader.toFence(129_999)).toEqual([])
    expect(leader.handleRequest(leaseRequest(2, 'n1'), 120_000)).toMatchObject({ type: 'refused', reason: 'not-ready' })
    expect(leader.toFence(130_000)).toHaveLength(1)
  })

  test('refuses requests with old boundaries, and waits out the leases of a merged neighbour', () => {
    const leader = readyNodes()
    leader.bounded(2)
    expect(leader.handleRequest(leaseRequest(1, 'n1'), 100_000)).toMatchObject({ type: 'refused', reason: 'version' })
    expect(leader.handleRequest({ ...leaseRequest(2, 'n1'), version: 2 }, 100_000)).toMatchObject({ type: 'granted' })
    leader.adopt([{ host: 'n2', incarnation: 4 }], 3, 105_000)
    expect(leader.toFence(114_999)).toEqual([])
    expect(leader.nextMs(105_000)).toBe(115_000)
    expect(leader.toFence(115_000)).toEqual([{ host: 'n2', incarnation: 4 }])
  })
})

describe('a node lease holder', () => {
  test('stops before its lease expires, and closes the connections that depend on it', () => {
    const node = new NodeHolder('n1', 1, NODE)
    expect(node.nextMs()).toBeNull()
    node.enter('r1', 1)
    const first = node.tick(0).requests[0]!.request
    expect(first).toMatchObject({ holder: 'n1', incarnation: 1, version: 1 })
    expect(node.holds('r1', 0)).toBe(false)
    node.handleResponse('r1', granted(first, 0, 10_000), 100)
    expect(node.holds('r1', 7_999)).toBe(true)
    expect(node.nextMs()).toBe(2_000)
    expect(node.tick(7_999).close).toEqual([])
    expect(node.nextMs()).toBe(8_000)
    expect(node.holds('r1', 8_000)).toBe(false)
    expect(node.tick(8_000).close).toEqual(['r1'])
    expect(node.tick(8_001).close).toEqual([])
    // A new lease makes the range usable again, but the closed connections stay closed.
    const next = node.tick(10_000).requests[0]!.request
    node.handleResponse('r1', granted(next, 0, 10_000), 10_100)
    expect(node.holds('r1', 10_100)).toBe(true)
  })

  test('a grant that arrives too late to use is ignored', () => {
    const node = new NodeHolder('n1', 1, NODE)
    node.enter('r1', 1)
    const first = node.tick(0).requests[0]!.request
    node.handleResponse('r1', granted(first, 0, 10_000), 8_500)
    expect(node.holds('r1', 8_500)).toBe(false)
    expect(node.tick(8_500).close).toEqual([])
  })

  test('when one range fences it, closes everything and registers again under a new incarnation', () => {
    const node = new NodeHolder('n1', 1, NODE)
    node.enter('r1', 1)
    node.enter('r2', 1)
    const { requests } = node.tick(0)
    for (const { range, request: each } of requests) node.handleResponse(range, granted(each, 0, 10_000), 10)
    const again = node.tick(2_000).requests
    const refused = {
      type: 'refused',
      holder: 'n1',
      incarnation: 1,
      sequence: again[0]!.request.sequence,
      reason: 'fenced',
    } as const
    expect(node.handleResponse('r1', refused, 2_010)).toEqual(['r1', 'r2'])
    expect([node.state, node.mayAcknowledge, node.holds('r2', 2_010)]).toEqual(['fenced', false, false])
    expect(node.tick(4_000)).toEqual({ requests: [], bulkRequests: [], close: [] })
    node.handleResponse('r2', granted(again[1]!.request, 0, 10_000), 4_000)
    expect(node.holds('r2', 4_000)).toBe(false)
    expect(() => node.reincarnate(1)).toThrow('not after')
    node.reincarnate(2)
    expect([node.state, node.incarnation, node.mayAcknowledge]).toEqual(['registering', 2, false])
    for (const { range, request: each } of node.tick(4_000).requests)
      node.handleResponse(range, granted(each, 0, 10_000), 4_010)
    expect(node.holds('r1', 4_010)).toBe(true)
    expect(node.mayAcknowledge).toBe(false)
    node.registered(1)
    expect(node.mayAcknowledge).toBe(false)
    node.registered(2)
    expect(node.mayAcknowledge).toBe(true)
    expect(() => node.reincarnate(3)).toThrow('Only a fenced node')
    // A fence of an earlier incarnation is ignored.
    expect(node.fence(1)).toEqual([])
    expect(node.state).toBe('serving')
  })

  test('keeps its current lease after any other refusal', () => {
    const node = new NodeHolder('n1', 1, NODE)
    node.enter('r1', 1)
    node.handleResponse('r1', granted(node.tick(0).requests[0]!.request, 0, 10_000), 10)
    const { sequence: number } = node.tick(2_000).requests[0]!.request
    const refused = { type: 'refused', holder: 'n1', incarnation: 1, sequence: number, reason: 'version' } as const
    expect(node.handleResponse('r1', refused, 2_010)).toEqual([])
    expect(node.holds('r1', 7_999)).toBe(true)
    node.enter('r1', 2)
    expect(node.tick(4_000).requests[0]!.request.version).toBe(2)
  })

  test('a split inherits the lease, and leaving a range or a clock stall drops it', () => {
    const node = new NodeHolder('n1', 1, NODE)
    node.enter('r1', 1)
    node.handleResponse('r1', granted(node.tick(0).requests[0]!.request, 0, 10_000), 10)
    node.enter('r2', 2, 'r1')
    expect(node.holds('r2', 7_999)).toBe(true)
    expect(node.tick(8_000).close).toEqual(['r1', 'r2'])
    node.enter('r3', 1)
    node.handleResponse('r3', granted(node.tick(8_000).requests[0]!.request, 0, 10_000), 8_010)
    expect(node.holds('r3', 8_010)).toBe(true)
    expect(node.clockStalled()).toEqual(['r3'])
    expect(node.holds('r3', 8_010)).toBe(false)
    node.leave('r3')
    expect(node.holds('r3', 8_010)).toBe(false)
    expect(node.handleResponse('r3', granted(leaseRequest(1, 'n1'), 0, 10_000), 8_011)).toEqual([])
  })
})

describe('lease coverage of the keys of a tenant', () => {
  const key = (text: string) => Buffer.from(text)
  const span = (start: string, end: string, held = true) => ({
    start: start === '' ? undefined : key(start),
    end: end === '' ? undefined : key(end),
    held,
  })
  const cases: [string, ReturnType<typeof span>[], boolean][] = [
    ['one unbounded range', [span('', '')], true],
    ['one exactly matching range', [span('c', 'g')], true],
    ['three, in any order', [span('f', 'z'), span('a', 'd'), span('d', 'f')], true],
    ['a gap', [span('a', 'd'), span('e', 'z')], false],
    ['one without a lease', [span('a', 'd'), span('d', 'f', false), span('f', '')], false],
    ['too short at the end', [span('a', 'f')], false],
    ['too short at the beginning', [span('d', 'z')], false],
    ['to the last key', [span('', 'd'), span('d', '')], true],
    ['none', [], false],
  ]
  test.each(cases)('%s', (_, spans, expected) => {
    expect(leasesCover(spans, key('c'), key('g'))).toBe(expected)
  })
})

function leaseRequest(number: number, holder = 'a', applied = 0, incarnation = 1): LeaseRequest {
  return { holder, incarnation, sequence: number, applied, version: 1 }
}

function granted({ holder, incarnation, sequence: number }: LeaseRequest, index: number, forMs: number): LeaseResponse {
  return { type: 'granted', holder, incarnation, sequence: number, index, forMs }
}

function readyLeader(options = EXACT): MatchLeader {
  const leader = new MatchLeader(0, options)
  leader.ready()
  leader.confirmed(10_000)
  return leader
}

function readyNodes(): NodeLeader {
  const leader = new NodeLeader(0, NODE)
  leader.ready([], [], 1)
  leader.confirmed(100_000)
  return leader
}
