import { expect, test } from 'vitest'
import { silentLogger } from '../../../src/base/logging.ts'
import type { MetricLabels } from '../../../src/base/metrics.ts'
import type { TenantId } from '../../../src/domain/ids.ts'
import { encodePresence, presenceTopic } from '../../../src/domain/presence.ts'
import { PresenceMetrics, type PresenceMetricsParts } from '../../../src/presence/metrics.ts'
import { topicKey } from '../../../src/retain/index.ts'
import { SettingsSource } from '../../../src/tenant/index.ts'
import { ManualClock } from '../plugin/helpers.ts'
import { LocalRanges, message, NO_LIMITS, START_MS } from '../retain/harness.ts'

async function setUp(clients: Record<string, number>) {
  const ranges = new LocalRanges()
  const clock = new ManualClock()
  let version = START_MS * 1024
  const store = (tenant: string, clientId: string, online: boolean) => {
    const payload = encodePresence({ clientId, online, version: ++version, timeMs: 1, user: '' })
    return ranges.client.set(
      tenant as TenantId,
      message(presenceTopic(clientId), payload, { timestamp: version }),
      NO_LIMITS,
    )
  }
  // Every third client is online.
  for (const [tenant, count] of Object.entries(clients))
    for (let i = 0; i < count; i++) await store(tenant, `d${1_000 + i}`, i % 3 === 0)
  const configured = { default: { presence: true }, off: { presence: false }, some: { presenceClientIds: ['d1000'] } }
  const settings = new SettingsSource({ configured, plugin: null, logger: silentLogger })
  const led = () => ranges.ranges.map(({ descriptor }) => descriptor)
  const metricsOf = (parts: Partial<PresenceMetricsParts> = {}) =>
    new PresenceMetrics({ retain: ranges.client, settings, led, labelsMax: 10, clock, log: silentLogger, ...parts })
  return { ranges, clock, store, led, metricsOf }
}

/** Returns the sum over the nodes, by tenant and state. */
async function scrape(...nodes: PresenceMetrics[]): Promise<Record<string, number>> {
  const sums: Record<string, number> = {}
  const gauge = (_name: string, _help: string, value: number, { tenant, state }: MetricLabels = {}) => {
    sums[`${tenant} ${state}`] = (sums[`${tenant} ${state}`] ?? 0) + value
  }
  for (const node of nodes) {
    await node.prepare()
    node.collect({ gauge, counter: gauge, histogram: () => {} })
  }
  return sums
}

test('clients are counted by tenant, if presence includes them', async () => {
  const { ranges, metricsOf } = await setUp({ acme: 6, off: 3, some: 3 })
  await ranges.client.set('acme' as TenantId, message('$presence/own', 'not a state'), NO_LIMITS)
  expect(await scrape(metricsOf())).toEqual({
    'acme online': 2,
    'acme offline': 4,
    'some online': 1,
    'some offline': 0,
  })
})

test('the leaders of two ranges count each client once, and a former leader reports nothing', async () => {
  const { ranges, led, metricsOf } = await setUp({ acme: 1_500 })
  const whole = metricsOf()
  const expected = { 'acme online': 500, 'acme offline': 1_000 }
  expect(await scrape(whole)).toEqual(expected)
  expect(ranges.split(topicKey('acme' as TenantId, presenceTopic('d1300')))).toBe(true)
  ranges.settle()
  const halves = [0, 1].map((index) => metricsOf({ led: () => [led()[index]!] }))
  expect(await scrape(...halves)).toEqual(expected)
  expect((await scrape(halves[0]!))['acme online']).toBeLessThan(500)
  expect(await scrape(whole)).toEqual({})
})

test('further tenants share a label', async () => {
  const { metricsOf } = await setUp({ a: 1, b: 2, c: 3 })
  const sums = await scrape(metricsOf({ labelsMax: 1 }))
  expect(sums).toEqual({ 'a online': 1, 'a offline': 0, '(other) online': 2, '(other) offline': 3 })
})

test('only a scrape reads the states, and its result is reused for a while', async () => {
  const { ranges, clock, store, metricsOf } = await setUp({ acme: 1 })
  const metrics = metricsOf()
  await scrape(metrics)
  await store('acme', 'd1000', false)
  const { queries } = ranges
  expect(await scrape(metrics)).toEqual({ 'acme online': 1, 'acme offline': 0 })
  clock.advance(3_600_000)
  expect(ranges.queries).toBe(queries)
  expect(await scrape(metrics)).toEqual({ 'acme online': 0, 'acme offline': 1 })
})
