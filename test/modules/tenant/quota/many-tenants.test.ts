/** The quotas of several nodes with many tenants, connected by links that a test can cut. */
import { afterEach, describe, expect, test, vi } from 'vitest'
import { silentLogger } from '../../../../src/base/logging.ts'
import type { EventBus } from '../../../../src/events/index.ts'
import { Quotas, SettingsSource } from '../../../../src/tenant/index.ts'
import { GaugeQuota } from '../../../../src/tenant/quota/gauge-quota.ts'
import { TenantQuotaUsage } from '../../../../src/tenant/quota/tenant-usage.ts'
import {
  decodeUsageMessage,
  encodeUsageMessage,
  type UsageMessage,
} from '../../../../src/tenant/quota/usage-messages.ts'
import { ManualClock, tenant } from '../../plugin/helpers.ts'

const TENANTS = Array.from({ length: 1_000 }, (_, i) => tenant(`t${i}`))
const FIRST = TENANTS[0]!
const LIMITS = { connectionsMax: 1, persistentSessionsMax: 10, connectsPerSecondMax: 40 }
const STORED = {
  persistentSessions: 1,
  persistentSessionBytes: 0,
  persistentSubscriptions: 0,
  sharedSubscriptions: 0,
  streamBytes: 0,
}
const NOTHING_STORED = { ...STORED, persistentSessions: 0 }

class Cluster {
  readonly clock = new ManualClock()
  settings = new SettingsSource({ configured: { default: LIMITS }, plugin: null, logger: silentLogger })
  readonly nodes = new Map<string, Quotas>()
  sent: UsageMessage[] = []
  loses: (message: UsageMessage) => boolean = () => false
  afterDelivery = () => {}
  #incarnation = 0

  /** Starts or restarts a node. */
  start(name: string, stored = NOTHING_STORED): Quotas {
    const { clock, settings, nodes } = this
    const quotas = new Quotas({ clock, settings, events: { report() {} } as unknown as EventBus })
    const send = (to: string, message: UsageMessage) => {
      this.sent.push(message)
      if (this.loses(message)) return
      clock.after(1, () => {
        nodes.get(to)!.receive(name, decodeUsageMessage(encodeUsageMessage(message))!)
        this.afterDelivery()
      })
    }
    const exchange = { send, incarnation: ++this.#incarnation }
    quotas.connect(exchange, { changes: () => [], of: () => stored })
    nodes.get(name)?.stop()
    nodes.set(name, quotas)
    for (const [own, node] of nodes) node.setOthers([...nodes.keys()].filter((other) => other !== own))
    quotas.start()
    return quotas
  }

  /** Returns how many tenants' entries are sent in the next `ms`. */
  run(ms: number): number {
    this.sent = []
    this.clock.advance(ms)
    return this.sent.reduce((sum, each) => sum + ('report' in each ? Object.keys(each.report).length : 0), 0)
  }
}

/** Each tenant has a stored session and a silent connection on node `a`. */
function settled() {
  const cluster = new Cluster()
  const [a, b] = [cluster.start('a', STORED), cluster.start('b')]
  for (const each of TENANTS) {
    a.of(each).rates.connectsPerSecond.take(1)
    a.of(each).totals.connections.setOwn(1)
  }
  cluster.run(3_000)
  return { cluster, a, b }
}

const admitted = (node: Quotas) => TENANTS.filter((each) => node.of(each).totals.connections.hasCapacity())

afterEach(() => vi.restoreAllMocks())

test('no timer visits or reports an idle tenant, even beside a busy one', () => {
  const { cluster, a } = settled()
  const touched = new Set<string>()
  // Every visit reads one of these fields.
  for (const each of TENANTS) {
    for (const field of ['usedRates', 'usedTotals', 'limitedRates', 'limits', 'isActive'] as const) {
      let value: unknown = a.of(each)[field]
      Object.defineProperty(a.of(each), field, { get: () => touched.add(each) && value, set: (next) => (value = next) })
    }
  }
  expect([cluster.run(60_000), touched.size]).toEqual([0, 0])
  for (let i = 0; i < 20; i++) {
    a.of(FIRST).rates.connectsPerSecond.take(i)
    expect(cluster.run(250)).toBeLessThanOrEqual(1)
  }
  expect([...touched]).toEqual([FIRST])
})

test('a settings plugin is polled only for tenants in use, and its new limits still count idle stored data', () => {
  const cluster = new Cluster()
  const provide = vi.fn((_tenant: string) => ({}))
  const settings = (cluster.settings = new SettingsSource({
    configured: {},
    plugin: { provide },
    logger: silentLogger,
  }))
  const a = cluster.start('a', STORED)
  cluster.settings = new SettingsSource({ configured: {}, plugin: { provide }, logger: silentLogger })
  const b = cluster.start('b')
  for (const each of TENANTS) a.storedChanged(each)
  a.of(FIRST).totals.connections.setOwn(1)
  cluster.run(1_000)
  provide.mockClear().mockReturnValue({ persistentSessionsMax: 1 })
  settings.refreshNext(TENANTS.length, (each) => a.isInUse(each))
  expect([provide.mock.calls, settings.polled]).toEqual([[[FIRST]], 1])
  const idle = TENANTS[1]!
  expect(b.of(idle).totals.persistentSessions.hasCapacity()).toBe(false)
  expect(settings.of(idle).persistentSessionsMax).toBe(1)
  expect(a.of(idle).totals.persistentSessions.hasCapacity()).toBe(false)
})

test('an idle bucket refills when it is used, by the time that has passed', () => {
  const cluster = new Cluster()
  const rate = cluster.start('a', STORED).of(FIRST).rates.connectsPerSecond
  rate.take(60 * 40)
  cluster.run(3_000)
  const fill = vi.spyOn(TenantQuotaUsage.prototype, 'fill')
  cluster.run(50_000)
  expect(fill).not.toHaveBeenCalled()
  expect(rate.take(1)).toBe(false)
  cluster.run(60_000)
  expect(TENANTS.filter(() => rate.take(1))).toHaveLength(10)
})

test('an idle tenant gets new limits, keeps only the quotas that it has used, and is forgotten without any', () => {
  const { cluster, a, b } = settled()
  cluster.settings.set(FIRST, { connectionsMax: 2 })
  expect([admitted(a), admitted(b)]).toEqual([[FIRST], [FIRST]])
  const [held, unused] = [a.of(FIRST), b.of(FIRST)]
  a.usage(FIRST)
  expect(held.usedTotals.length + held.usedRates.length).toBe(3)
  cluster.run(11_000)
  expect([a.of(FIRST) === held, b.of(FIRST) === unused]).toEqual([true, false])
})

test.each(['b', 'c'])('node %s, which restarts or joins, receives and counts each tenant once', (name) => {
  const { cluster } = settled()
  const node = cluster.start(name)
  admitted(node)
  const counted = vi.spyOn(GaugeQuota.prototype, 'setOthers')
  expect(cluster.run(300)).toBe(TENANTS.length)
  expect(admitted(node)).toEqual([])
  expect(cluster.run(5_000)).toBe(0)
  expect(counted).toHaveBeenCalledTimes(TENANTS.length)
})

describe('numbered messages', () => {
  test('a lost change is repaired, and all other quotas hold meanwhile', () => {
    const { cluster, a, b } = settled()
    cluster.loses = () => true
    a.of(FIRST).totals.connections.setOwn(0)
    cluster.run(5_000)
    expect(admitted(b)).toEqual([])
    // The first full report loses a part too.
    let losses = 1
    cluster.loses = (message) => 'sequence' in message && message.sequence === 1 && losses-- > 0
    cluster.afterDelivery = () => expect(admitted(b).length).toBeLessThanOrEqual(1)
    cluster.run(2_000)
    expect(admitted(b)).toEqual([FIRST])
  })

  test('the usage of a restarted node is dropped, even if its first report is lost', () => {
    const { cluster, b } = settled()
    cluster.loses = () => true
    cluster.start('a')
    cluster.run(500)
    cluster.loses = () => false
    cluster.run(2_000)
    expect(admitted(b)).toEqual(TENANTS)
  })

  test('the usage of a node that was wrongly considered dead counts again', () => {
    const { cluster, b } = settled()
    b.setOthers([])
    expect(admitted(b)).toEqual(TENANTS)
    b.setOthers(['a'])
    cluster.run(1_100)
    expect(admitted(b)).toEqual([])
  })
})
