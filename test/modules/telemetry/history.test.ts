import { expect, test } from 'vitest'
import { SortedMap } from '../../../src/base/collections/sorted-map.ts'
import type { TenantId } from '../../../src/domain/ids.ts'
import { DropCounters } from '../../../src/events/drop-counters.ts'
import { mergeHistories } from '../../../src/features/overview/history.ts'
import { emptyInboxUsage } from '../../../src/inbox/tenants/tenant-usage.ts'
import { TenantTraffic } from '../../../src/mqtt/index.ts'
import { HISTORY_TENANTS_MAX, History, SLOT_MS, SLOTS_KEPT } from '../../../src/telemetry/history.ts'
import { UsageView } from '../../../src/tenant/usage/usage-view.ts'

const ACME = 'acme' as TenantId
const FIRST = 1_001

function viewOf<Usage extends Record<keyof Usage, number>>(total: Usage): UsageView<Usage> {
  return new UsageView([{ total, tenants: new SortedMap<string, Usage>().set(ACME, total) }])
}

function startNode(leads = true) {
  let nowMs = (FIRST - 1) * SLOT_MS
  let timer = () => {}
  const traffic = new TenantTraffic()
  const drops = new DropCounters()
  const history = new History({
    traffic,
    drops,
    storedByTenant: (scope) => {
      if (scope === 'led' && !leads) return { sessions: new UsageView([]), retained: new UsageView([]) }
      const usage = { ...emptyInboxUsage(), sessions: 2, messages: 40, bytes: 400 }
      return { sessions: viewOf(usage), retained: viewOf({ topics: 7, bytes: 70 }) }
    },
    cpuMs: () => nowMs / 4,
    clock: {
      now: () => nowMs,
      monotonic: () => nowMs,
      after: (_delayMs, callback) => {
        timer = callback
        return () => {}
      },
    },
  })
  history.start()
  const tick = (slots = 1) => {
    nowMs += slots * SLOT_MS
    timer()
  }
  return { traffic, drops, history, tick }
}

test('a sample holds gauges and rates, in total and by tenant', () => {
  const { traffic, drops, history, tick } = startNode()
  traffic.of(ACME).connections = 3
  traffic.of(ACME).received[1] = 50
  traffic.of('other' as TenantId).received[0] = 100
  drops.add(ACME, 'queue-full', 10)
  tick()
  tick()
  expect(history.read(null, 0)).toMatchObject([
    { slot: FIRST, connections: 3, retained: 7, received: 30, drops: { 'queue-full': 2 } },
    { slot: FIRST + 1, connections: 3, received: 0 },
  ])
  expect(history.read('other', 0)[0]).toMatchObject({ connections: 0, retained: 0, received: 20 })
  expect(history.read('other', 0)[0]!.drops).toEqual({})
  expect(history.read('unknown', 0)).toEqual([])
  expect(history.cpu).toBe(0.25)
})

test('a stall fills the missed slots with the average, and only an hour is kept', () => {
  const { traffic, history, tick } = startNode()
  tick()
  traffic.of(ACME).sent[0] = 150
  tick(3)
  expect(history.read(null, 0).map(({ sent }) => sent)).toEqual([0, 10, 10, 10])
  for (let i = 0; i < SLOTS_KEPT; i++) tick()
  const samples = history.read(null, 0)
  expect(samples).toHaveLength(SLOTS_KEPT)
  expect(samples[0]).toMatchObject({ slot: FIRST + 4, sent: 0 })
})

test('a tenant beyond the limit gets a history once it is read', () => {
  const { traffic, history, tick } = startNode()
  for (let i = 0; i <= HISTORY_TENANTS_MAX; i++) traffic.of(`t${i}` as TenantId).received[0] = 1_000
  const last = `t${HISTORY_TENANTS_MAX}` as TenantId
  tick()
  expect(history.read('t0', 0)).toHaveLength(1)
  expect(history.read(last, 0)).toEqual([])
  traffic.of(last).received[0]! += 5
  tick()
  expect(history.read(last, 0)).toMatchObject([{ received: 1 }])
  expect(history.read('t0', 0)).toHaveLength(2)
})

test('merging adds up the nodes, takes quantiles over all of them, and waits for a late node', () => {
  const [a, b] = [startNode(), startNode()]
  for (let i = 0; i < 90; i++) a.traffic.of(ACME).publishLatency.observe(0.0009)
  for (let i = 0; i < 10; i++) b.traffic.of(ACME).publishLatency.observe(0.07)
  b.drops.add(ACME, 'expired', 5)
  for (const node of [a, b, a, b, a]) node.tick()
  const merged = mergeHistories([a.history.read(null, 0), b.history.read(null, 0), []], 0, FIRST + 2)
  expect(merged).toMatchObject({
    slots: [FIRST, FIRST + 1],
    retained: [14, 14],
    latencyP50: [0.78, null],
    latencyP99: [95, null],
    drops: [{ reason: 'expired', rates: [1, 0] }],
  })
})

test.each([null, ACME])(
  "the history of stored data survives the loss of the leader's samples (tenant %s)",
  (tenant) => {
    const [leader, ...followers] = [true, false, false].map((leads) => {
      const { history, tick } = startNode(leads)
      tick()
      return history.read(tenant, 0)
    })
    const stored = { sessions: [2], retained: [7], queuedMessages: [40], queuedBytes: [400] }
    expect(mergeHistories([leader!, ...followers], 0, FIRST)).toMatchObject(stored)
    expect(mergeHistories(followers, 0, FIRST)).toMatchObject(stored)
    const ofEarlierRelease = leader!.map((sample) => ({ ...sample, replicas: [] }))
    expect(mergeHistories([ofEarlierRelease], 0, FIRST)).toMatchObject(stored)
  },
)
