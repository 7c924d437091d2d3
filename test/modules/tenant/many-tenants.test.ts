/** Timers and single requests do the same work however many tenants there are. */

import { expect, test, vi } from 'vitest'
import { SortedMap } from '../../../src/base/collections/sorted-map.ts'
import { silentLogger } from '../../../src/base/logging.ts'
import { DelayedScheduler } from '../../../src/delayed/delayed-scheduler.ts'
import { DueTenants } from '../../../src/delayed/due-tenants.ts'
import type { TenantId } from '../../../src/domain/ids.ts'
import { DropCounters } from '../../../src/events/drop-counters.ts'
import { positionAt } from '../../../src/features/backup/stage.ts'
import { formatWith } from '../../../src/features/backup/stages/index.ts'
import { storedValues } from '../../../src/features/config/agreed/in-force.ts'
import { DiagnosticsServer } from '../../../src/features/diagnostics/service/server.ts'
import { emptyInboxUsage, InboxUsageTracker } from '../../../src/inbox/tenants/tenant-usage.ts'
import type { FileRecord } from '../../../src/kv/files/decide.ts'
import { encodeFileRecord, sectionOf } from '../../../src/kv/files/records.ts'
import { ReplicaScrub } from '../../../src/kv/store/scrub/replica-scrub.ts'
import { TenantTraffic } from '../../../src/mqtt/index.ts'
import { LocalClients } from '../../../src/mqtt/lifecycle/local-clients.ts'
import { OpenSessions } from '../../../src/mqtt/lifecycle/open-sessions.ts'
import { PresenceRepair } from '../../../src/presence/repair.ts'
import { topicKey } from '../../../src/retain/index.ts'
import { StoredTenantIndex } from '../../../src/runtime/settings/stored-index.ts'
import { TENANTS_KIND } from '../../../src/runtime/settings/tenant-fields.ts'
import { History } from '../../../src/telemetry/history.ts'
import { collectNodeStats } from '../../../src/telemetry/node-stats.ts'
import { SettingsSource, TenantStates } from '../../../src/tenant/index.ts'
import { UsageView } from '../../../src/tenant/usage/usage-view.ts'
import { LocalMeta } from '../kv/meta/harness.ts'
import { LocalRanges, message, NO_LIMITS } from '../retain/harness.ts'

const namesOf = (length: number) => Array.from({ length }, (_, i) => `t${String(i).padStart(4, '0')}` as TenantId)
const newSettings = (configured = {}) => new SettingsSource({ configured, plugin: null, logger: silentLogger })

function store(meta: LocalMeta, section: string, names: readonly string[], value: Uint8Array | null): void {
  const changes = names.map((name) => ({ section, name, value, expected: null }))
  while (changes.length > 0) meta.one({ type: 'set', changes: changes.splice(0, 100) })
}

/** Runs `work` with few and with many tenants. It returns the number of steps that it has counted. */
async function expectSameWork(work: (tenants: TenantId[]) => number | Promise<number>): Promise<void> {
  const steps = await work(namesOf(300))
  expect(steps).toBeGreaterThan(0)
  expect(await work(namesOf(900))).toBe(steps)
}

/** Counts the lookups in all sorted maps, and the entries that their iterators yield. */
async function countVisits(run: () => unknown): Promise<number> {
  let visits = 0
  const maps = SortedMap.prototype as unknown as Record<PropertyKey, (...args: unknown[]) => Iterable<unknown>>
  const iterators = ['keysFrom', 'keys', 'values', 'entries', Symbol.iterator].map((name) => {
    const iterate = maps[name]!
    return vi.spyOn(maps, name as string).mockImplementation(function* (this: unknown, ...args) {
      for (const item of iterate.apply(this, args)) {
        visits++
        yield item
      }
    })
  })
  const lookups = [vi.spyOn(maps, 'get'), vi.spyOn(maps, 'has')]
  try {
    await run()
    return visits + lookups.flatMap(({ mock }) => mock.calls).length
  } finally {
    for (const spy of [...iterators, ...lookups]) spy.mockRestore()
  }
}

/** Gives each tenant settings, a session and a retained message. */
async function populated(tenants: readonly TenantId[]) {
  const [inbox, retain] = [new InboxUsageTracker(), new LocalRanges()]
  const settings = newSettings({ default: {}, [`${tenants[11]}-file`]: {} })
  inbox.open('inbox-1')
  for (const tenant of tenants) {
    settings.set(tenant, { connectionsMax: 1 })
    inbox.add('inbox-1', tenant, { ...emptyInboxUsage(), sessions: 1 })
    await retain.client.set(tenant, message('a', 'b'), NO_LIMITS)
  }
  const storedByTenant = () => ({ sessions: inbox.view(), retained: retain.client.view() })
  return { inbox, retain, settings, storedByTenant, ...stoppedClock() }
}

/** The clock has one timer, which `tick` fires. */
function stoppedClock() {
  let timer = () => {}
  const after = (_ms: number, callback: () => void) => {
    timer = callback
    return () => {}
  }
  const clock = { now: () => 5_000_000, monotonic: () => 0, after }
  return { clock, tick: () => timer() }
}

test('a page of the tenant list', () =>
  expectSameWork(async (tenants) => {
    const server = new DiagnosticsServer((await populated(tenants)) as never)
    const clients = new LocalClients<never>()
    for (const tenant of tenants) void clients.claim(tenant, 'device', {} as never)
    const page = { after: 't0010', limit: 2 }
    return countVisits(async () => {
      expect(await server.listStoredTenants(page)).toEqual({
        tenants: [
          { tenant: 't0011', sessions: 1, retained: 1, configured: true },
          { tenant: 't0011-file', sessions: 0, retained: 0, configured: true },
        ],
        until: 't0011-file',
      })
      expect(new OpenSessions(clients, null!).tenants(page).until).toBe('t0012')
    })
  }))

test("a sample of the traffic history, and the node's totals", () =>
  expectSameWork(async (tenants) => {
    const node = await populated(tenants)
    const history = new History({ ...node, traffic: new TenantTraffic(), drops: new DropCounters(), cpuMs: () => 0 })
    history.start()
    return countVisits(() => {
      node.tick()
      history.read('t0250', 0)
      node.tick()
      expect(history.read('t0250', 0)).toMatchObject([{ sessions: 1, retained: 1 }])
      expect(history.latest()).toMatchObject({ sessions: tenants.length, retained: tenants.length })
      expect([node.inbox.sum().sessions, node.retain.client.stats().topics]).toEqual([tenants.length, tenants.length])
    })
  }))

test.each([0, 1])('the timers of the traffic metrics skip idle tenants with %i connections', (connections) =>
  expectSameWork((tenants) => {
    const [traffic, drops] = [new TenantTraffic(tenants.length), new DropCounters()]
    const { clock, tick } = stoppedClock()
    const storedByTenant = () => ({ sessions: new UsageView([]), retained: new UsageView([]) }) as never
    const history = new History({ traffic, drops, clock, storedByTenant, cpuMs: () => 0 })
    history.start()
    let visits = 0
    const get = () => {
      visits++
      return connections
    }
    for (const tenant of tenants) {
      Object.defineProperty(traffic.of(tenant), 'connections', { get }).read(1)
      drops.add(tenant, 'queue-full', 1)
    }
    const pinging = traffic.of(tenants[200]!)
    traffic.endTick()
    const scans = vi.spyOn(drops, 'forEach')
    visits = 0
    pinging.read(2)
    const sources = { traffic, events: { drops }, stored: () => ({ inbox: {}, retain: {} }) }
    const stats = collectNodeStats(sources as never, 0)
    expect(stats).toMatchObject({ bytesReceived: tenants.length + 2, dropped: tenants.length })
    traffic.endTick()
    tick()
    expect(history.latest()).toMatchObject({ connections: connections * tenants.length })
    expect(scans).not.toHaveBeenCalled()
    return visits
  }),
)

test('after its first check, the repair of presence visits only new tenants', () =>
  expectSameWork(async (tenants) => {
    const { retain, settings, clock, tick } = await populated(tenants)
    const led = () => [retain.locate(topicKey(tenants[0]!, 'a'))]
    new PresenceRepair({ retain: retain.client, settings, clock, led, log: silentLogger })
    tick()
    await retain.client.set('new' as TenantId, message('a', 'b'), NO_LIMITS)
    return countVisits(tick)
  }))

test('the status finds waiting and differing values of a file without reading all its tenants', () =>
  expectSameWork((tenants) => {
    const meta = new LocalMeta().found()
    const index = new StoredTenantIndex(meta.observer)
    const [section, value, lower] = [sectionOf(TENANTS_KIND), { retainTopicsMax: 9 }, { retainTopicsMax: 1 }]
    const put = (names: string[], record: Partial<FileRecord> = {}) => {
      const agreed = { value, origins: {}, files: { a: value, b: value }, waiting: {} }
      store(meta, section, names, encodeFileRecord({ ...agreed, ...record }))
    }
    put([...tenants, 'w', 'x', 'y', 'z', 'default'])
    store(meta, section, ['w'], null)
    put(['x'], { files: { a: value } })
    put(['y'], { files: { a: value, b: lower } })
    put(['z'], { files: { a: value, b: lower }, waiting: { b: { retainTopicsMax: ['a'] } } })
    const { state } = meta.observer
    const reads = vi.spyOn(state, 'setting')
    const { stored, storedCount } = storedValues({ state, settings: newSettings(), nameOf: String }, index)
    expect(storedCount).toBe(tenants.length + 4)
    expect(stored.map(({ key }) => key.split('.')[1])).toEqual(['z', 'x', 'y', 'default', ...tenants.slice(0, 96)])
    return reads.mock.calls.length
  }))

test('a change for all tenants resolves the layers again only for those with limits that groups inherit', () =>
  expectSameWork((tenants) => {
    const settings = newSettings()
    settings.setStored('default', { settings: { queueBytesMax: 9_000 }, forGroups: { queueBytesMax: 8_000 } })
    for (const [i, tenant] of tenants.entries()) {
      settings.set(tenant, [{ queueMessagesMax: 7 }, { groupQueueBytesMax: 5_000 }][i] ?? { connectionsMax: i })
      settings.of(tenant)
    }
    const resolve = vi.spyOn(settings, 'resolve')
    settings.set(null, { queueMessagesMax: 50, connectionsMax: 1 })
    const steps = resolve.mock.calls.length
    for (const tenant of tenants.slice(0, 3))
      expect(settings.of(tenant)).toEqual(settings.resolve(tenant, settings.layers(tenant)))
    return steps
  }))

test('a page of a backup', () =>
  expectSameWork((tenants) => {
    const meta = new LocalMeta().found()
    store(meta, 'tenants', tenants, Buffer.from('{}'))
    const names: string[] = []
    const page = { add: ({ name }: { name: string }) => names.push(name), isFull: () => names.length === 2 }
    const stage = formatWith([]).stages.find(({ name }) => name === 'settings')!
    const position = positionAt('tenants\0t0100')
    const step = { ...page, parts: { meta: meta.observer }, scope: { tenant: null }, position }
    return countVisits(async () => {
      expect(await stage.export!.read(step as never, null!)).toEqual(positionAt('tenants\0t0102'))
      expect(names).toEqual(['t0100', 't0101'])
    })
  }))

test('the scheduler of delayed messages visits only the tenants that are due and not suspended', () =>
  expectSameWork(async (tenants) => {
    const { clock, tick } = stoppedClock()
    const range = new DueTenants()
    const put = (tenant: TenantId, times: object) => range.set(tenant, { tenant, dueMs: 2 ** 52, ...times } as never)
    for (const tenant of tenants) put(tenant, { dueMs: 7 })
    for (const tenant of tenants) put(tenant, { dueMs: 10_000_000, civilDueMs: 10_000_000 })
    put(tenants[200]!, { dueMs: 900 })
    put(tenants[100]!, { civilDueMs: 900 })
    const states = new TenantStates()
    for (const tenant of tenants.slice(250)) {
      put(tenant, { dueMs: 800 })
      states.set(tenant, 'suspended')
    }
    const held = { isHeld: (tenant: string) => !states.isActive(tenant), watchHeld: states.watch.bind(states) }
    const whenReady = vi.fn(() => new Promise(() => {}))
    const observer = { ranges: new Map([['delayed-1', range]]) }
    const outlet = { whenReady, hasRates: () => false }
    new DelayedScheduler({ ...held, clock, observer, outlet, led: () => new Set(['delayed-1']) } as never)
    tick()
    states.set(tenants[260]!, 'active')
    const visits = await countVisits(tick)
    expect(whenReady.mock.calls.flat()).toEqual(['t0200', 't0100', 't0260'])
    return visits
  }))

test('a backup of more tenants does not compare the metadata more often', () =>
  expectSameWork(async ({ length }) => {
    const { clock, tick } = stoppedClock()
    let nowMs = 0
    clock.monotonic = () => nowMs
    const range = { applied: { index: 1 }, latest: { id: 'cluster-1' }, halted: null, dispute: null }
    const send = vi.fn(() => {
      scrub.voter.passed = { beganMs: nowMs, endedMs: (nowMs += 20 * length) }
    })
    const context = { clock, outbox: { send, flush: () => {} } }
    const scrub = new ReplicaScrub({ range, group: { leaderStore: 'n2' } } as never, context as never)
    for (let page = 0; page < length; page++, nowMs += 500) {
      const passes = send.mock.calls.length
      const verified = scrub.verify(page === 0 ? 0 : 30_000)
      if (send.mock.calls.length > passes) tick()
      await verified
    }
    return send.mock.calls.length
  }))
