import { readFileSync } from 'node:fs'
import { describe, expect, test } from 'vitest'
import { OTHER_TENANTS } from '../../../src/events/drop-counters.ts'
import { EventLog } from '../../../src/events/event-log.ts'
import { DROP_REASONS, DropCounters, EVENTS, EventBus, type EventType } from '../../../src/events/index.ts'
import type { BrokerEvent, EventPlugin } from '../../../src/plugin/index.ts'
import { ManualClock, metricsOf, recordingLogger, tenant } from '../plugin/helpers.ts'

const acme = tenant('acme')

function recorder(types: readonly string[] | null, name = 'recorder'): EventPlugin & { events: BrokerEvent[] } {
  const events: BrokerEvent[] = []
  return { name, types, events, report: (event) => events.push(event) }
}

function scene() {
  const clock = new ManualClock()
  const logger = recordingLogger()
  return { clock, logger, bus: new EventBus({ clock, logger }) }
}

describe('the catalogue', () => {
  test('has consistently formatted types, log messages and reasons', () => {
    for (const [type, spec] of Object.entries(EVENTS)) {
      expect(type).toMatch(/^[a-z]+\.[a-z-]+$/)
      expect(spec.sentence).toMatch(/^[A-Z].+[^.]$/)
      const reasons: readonly string[] = 'reasons' in spec ? spec.reasons : []
      for (const reason of reasons) expect(reason).toMatch(/^[a-z]+(-[a-z]+)*$/)
      expect(new Set(reasons).size).toBe(reasons.length)
    }
  })

  test('covers each of the 84 BifroMQ events in the comparison table of docs/reference/other-brokers.md', () => {
    const rows = [
      ...readFileSync('docs/reference/other-brokers.md', 'utf8').matchAll(/^\| `([A-Z0-9_]+)` \| (.+?) \|$/gm),
    ]
    expect(rows).toHaveLength(84)
    expect(new Set(rows.map((row) => row[1])).size).toBe(84)
    for (const [, name, ours] of rows) {
      const named = /^`([a-z.-]+)`(?:, `([a-z-]+)`)?/.exec(ours!)
      if (ours!.startsWith('No equivalent: ')) continue
      const spec = EVENTS[named?.[1] as EventType] as { reasons?: readonly string[] } | undefined
      expect(spec, `${name} -> ${ours}`).toBeDefined()
      if (named![2] !== undefined) expect(spec!.reasons, `${name} -> ${ours}`).toContain(named![2])
    }
  })
})

describe('the bus', () => {
  test('delivers timestamped events to the listeners of their type', () => {
    const { bus, clock } = scene()
    const [some, all] = [recorder(['client.connected']), recorder(null, 'all')]
    const takeAway = bus.add(some)
    bus.add(all)
    bus.report('client.connected', acme, 'c', 0, { user: 'u' })
    bus.report('client.refused', acme, 'c', 0x86, { reason: 'bad-credentials' })
    const expected = {
      type: 'client.connected',
      tenant: 'acme',
      clientId: 'c',
      timeMs: clock.nowMs,
      reasonCode: 0,
      detail: { user: 'u' },
    }
    expect(some.events).toEqual([expected])
    expect(all.events.map((event) => event.type)).toEqual(['client.connected', 'client.refused'])
    takeAway()
    bus.report('client.connected', acme, 'c', 0, {})
    expect([some.events.length, all.events.length]).toEqual([1, 3])
  })

  test('reports which types have a listener', () => {
    const { bus } = scene()
    for (const type of Object.keys(EVENTS) as EventType[]) expect(bus.enabled(type)).toBe(false)
    const takeAway = bus.add(recorder(['client.slow']))
    expect([bus.enabled('client.slow'), bus.enabled('client.connected')]).toEqual([true, false])
    takeAway()
    expect(bus.enabled('client.slow')).toBe(false)
  })

  test('an unknown event type fails startup', () => {
    const { bus } = scene()
    expect(() => bus.add(recorder(['client.exploded'], 'mine'))).toThrow(
      'Cannot use event plugin "mine": unknown event type "client.exploded"',
    )
    expect(() => bus.add(recorder(['toString']))).toThrow('"toString"')
  })

  test('a listener that throws does not affect the others', () => {
    const { bus, logger } = scene()
    const broken: EventPlugin = {
      name: 'broken',
      types: null,
      report: () => {
        throw new Error('disk full')
      },
    }
    const after = recorder(null)
    bus.add(broken)
    bus.add(after)
    for (let i = 0; i < 100; i++) bus.report('client.pinged', acme, 'c', 0, {})
    expect(after.events).toHaveLength(100)
    expect(logger.lines).toHaveLength(7)
    expect(metricsOf(bus)).toEqual({ 'flockmq_event_plugin_failures_total{plugin=broken}': 100 })
  })
})

describe('dropped messages', () => {
  test('are always counted, and emitted as events if there is a listener', () => {
    const { bus } = scene()
    bus.drop('expired', acme, 'c', 't', 1, 3)
    const listener = recorder(['message.dropped'])
    bus.add(listener)
    bus.drop('too-large', acme, 'c', 't', 2)
    bus.drop('expired', tenant('other'), 'd', 'u', 0, 2)
    expect(listener.events).toMatchObject([
      {
        type: 'message.dropped',
        clientId: 'c',
        reasonCode: 0x95,
        detail: { reason: 'too-large', topic: 't', qos: 2, count: 1 },
      },
      { tenant: 'other', reasonCode: 0, detail: { reason: 'expired', topic: 'u', qos: 0, count: 2 } },
    ])
    expect(metricsOf(bus)).toEqual({
      'flockmq_messages_dropped_total{tenant=acme,reason=expired}': 3,
      'flockmq_messages_dropped_total{tenant=acme,reason=too-large}': 1,
      'flockmq_messages_dropped_total{tenant=other,reason=expired}': 2,
    })
  })

  test('of a million tenants use bounded memory, and all are included in the total', () => {
    const counters = new DropCounters(10)
    for (let i = 0; i < 100; i++) counters.add(tenant(`t${i}`), DROP_REASONS[i % DROP_REASONS.length]!, 1)
    counters.add(tenant('t3'), 'quota', 5)
    const figures = metricsOf(counters)
    const tenants = new Set(Object.keys(figures).map((name) => /tenant=([^,]+)/.exec(name)![1]))
    expect(tenants.size).toBe(11)
    expect(tenants).toContain(OTHER_TENANTS)
    expect(Object.values(figures).reduce((sum, value) => sum + value)).toBe(105)
    expect(figures['flockmq_messages_dropped_total{tenant=t3,reason=quota}']).toBe(5)
  })
})

describe('the log', () => {
  test('rate limits each event type, and logs how many lines it suppressed', async () => {
    const { bus, clock, logger } = scene()
    const log = new EventLog({ clock, logger, level: 'info', linesMax: 2, periodMs: 1_000 }, bus.drops)
    bus.add(log)
    log.start()
    for (let i = 0; i < 5; i++) bus.report('client.refused', acme, `c${i}`, 0x86, { reason: 'bad-credentials' })
    bus.report('client.slow', acme, 'c', 0, { unsentBytes: 7 })
    bus.report('client.connected', acme, 'c', 0, {})
    expect(logger.lines.map((line) => [line.level, line.fields.event])).toEqual([
      ['info', 'client.refused'],
      ['info', 'client.refused'],
      ['warn', 'client.slow'],
    ])
    expect(logger.lines[0]!.fields).toMatchObject({
      tenant: 'acme',
      clientId: 'c0',
      reasonCode: 0x86,
      reason: 'bad-credentials',
    })
    clock.advance(1_000)
    expect(logger.lines[3]).toMatchObject({ fields: { event: 'client.refused', count: 3 } })
    bus.report('client.refused', acme, 'c', 0x86, { reason: 'bad-credentials' })
    expect(logger.lines).toHaveLength(5)
    await log.stop()
    expect(clock.pending).toBe(0)
  })

  function logScene(level: 'debug' | 'info' = 'info') {
    const { bus, clock, logger } = scene()
    const log = new EventLog({ clock, logger, level, linesMax: 2, periodMs: 1_000 }, bus.drops)
    bus.add(log)
    log.start()
    return { bus, clock, logger }
  }

  test.each([
    ['info', ['info broker']],
    ['debug', ['debug client', 'debug network', 'info broker']],
  ] as const)('at level %s logs these disconnects: %s', (level, expected) => {
    const { bus, logger } = logScene(level)
    for (const initiator of ['client', 'network', 'broker']) {
      bus.report('client.disconnected', acme, 'c', 0, {
        reason: initiator === 'broker' ? 'kicked' : 'by-client',
        initiator,
      })
    }
    expect(logger.lines.map((line) => `${line.level} ${line.fields.initiator}`)).toEqual(expected)
  })

  test('a noisy reason or tenant hides no other, and each has its own count of suppressed lines', () => {
    const { bus, clock, logger } = logScene()
    const disconnect = (name: string, reason: 'keep-alive' | 'taken-over') =>
      bus.report('client.disconnected', tenant(name), 'c', 0, { reason, initiator: 'broker' })
    for (let i = 0; i < 100; i++) disconnect('acme', 'keep-alive')
    disconnect('acme', 'taken-over')
    disconnect('other', 'keep-alive')
    clock.advance(1_000)
    expect(logger.lines.map(({ fields }) => [fields.tenant, fields.reason, fields.count])).toEqual([
      ['acme', 'keep-alive', undefined],
      ['acme', 'keep-alive', undefined],
      ['acme', 'taken-over', undefined],
      ['other', 'keep-alive', undefined],
      ['acme', 'keep-alive', 98],
    ])
  })

  test('failed logins with invented tenants and long names are bounded, and all are counted', () => {
    const { bus, clock, logger } = logScene()
    const long = 'x'.repeat(60_000)
    for (let i = 0; i < 5_000; i++) {
      const detail = { reason: 'bad-credentials', user: long, claimedTenant: `t${i % 1_000}` } as const
      bus.report('client.refused', tenant(''), long, 0x86, detail)
    }
    const written = logger.lines.length
    expect(written).toBe(100)
    expect(logger.lines[0]!.fields.tenant).toBe('t0')
    expect(JSON.stringify(logger.lines[0]).length).toBeLessThan(1_000)
    clock.advance(1_000)
    const suppressed = logger.lines.slice(written).reduce((sum, { fields }) => sum + Number(fields.count), 0)
    expect(written + suppressed).toBe(5_000)
  })

  test('logs drop totals once per period, and only those that rose', async () => {
    const { bus, clock, logger } = scene()
    const log = new EventLog({ clock, logger, level: 'debug', linesMax: 2, periodMs: 1_000 }, bus.drops)
    bus.add(log)
    log.start()
    expect(bus.enabled('message.dropped')).toBe(false)
    for (let i = 0; i < 1_000; i++) bus.drop('slow-consumer', acme, 'c', 't', 0)
    expect(logger.lines).toEqual([])
    clock.advance(1_000)
    expect(logger.lines.map((line) => line.fields)).toEqual([
      { event: 'message.dropped', tenant: 'acme', reason: 'slow-consumer', count: 1_000 },
    ])
    clock.advance(5_000)
    expect(logger.lines).toHaveLength(1)
    bus.drop('slow-consumer', acme, 'c', 't', 0)
    await log.stop()
    expect(logger.lines[1]!.fields.count).toBe(1)
  })
  test('names the full queues that lost the most, once per period', async () => {
    const { bus, clock, logger } = scene()
    const log = new EventLog({ clock, logger, level: 'info', linesMax: 2, periodMs: 1_000 }, bus.drops)
    log.start()
    bus.drop('queue-full', acme, 'billing', 't', 1, 7)
    for (let i = 0; i < 5_000; i++)
      for (const name of [`d${i}`, '$share/g/t']) bus.drop('queue-full', acme, name, 't', 1)
    clock.advance(1_000)
    await log.stop()
    expect(logger.lines.map(({ fields }) => [fields.clientId, fields.count])).toEqual([
      [undefined, 10_007],
      ['$share/g/t', 5_000],
      ['billing', 7],
    ])
  })

  test('logs one line for each tenant with the most drops, and one for all others', async () => {
    const { bus, clock, logger } = scene()
    const log = new EventLog({ clock, logger, level: 'info', linesMax: 2, periodMs: 1_000 }, bus.drops)
    log.start()
    for (let i = 1; i <= 500; i++) bus.drop('slow-consumer', tenant(`t${i}`), 'c', 't', 0, i)
    clock.advance(1_000)
    expect(logger.lines.map((line) => line.fields)).toEqual([
      { event: 'message.dropped', tenant: 't500', reason: 'slow-consumer', count: 500 },
      { event: 'message.dropped', tenant: 't499', reason: 'slow-consumer', count: 499 },
      { event: 'message.dropped', count: (498 * 499) / 2 },
    ])
    clock.advance(5_000)
    expect(logger.lines).toHaveLength(3)
    await log.stop()
  })
})
