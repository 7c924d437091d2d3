/** Compares `flockmq doctor` with the supplied alerts, on the series with which promtool tests those. */
import { readFileSync } from 'node:fs'
import { expect, test } from 'vitest'
import { parse } from 'yaml'
import { Histogram, type MetricSink } from '../../../../src/base/metrics.ts'
import { ALERT_METRICS, AlertCheck, noticesOf } from '../../../../src/features/doctor/alerts/check.ts'
import type { Observation } from '../../../../src/features/doctor/alerts/conditions.ts'
import { Reading } from '../../../../src/features/doctor/alerts/reading.ts'
import { ALERT_RULES } from '../../../../src/features/doctor/alerts/rules.ts'
import { World } from '../../../simulation/simulator/world.ts'

interface Alert {
  alert: string
  expr: string
  labels: { severity: string }
}
type Input = { series: string; values: string }[]

const MINUTE_MS = 60_000
const load = (name: string) => parse(readFileSync(`deploy/observability/${name}`, 'utf8'), { schema: 'failsafe' })
const ALERTS: Alert[] = load('alerts.yml').groups.flatMap(({ rules }: { rules: Alert[] }) => rules)
const SCENARIOS: { name: string; input_series: Input }[] = load('alerts.test.yml').tests

/** The alerts that need no rule, with what reports their fault. */
const REPORTED_OTHERWISE = {
  FlockmqConnectorDeadLetters: 'the rule FlockmqDeadLetters, which counts the stored ones',
  FlockmqNodeDown: 'the port probes, and the list of unchecked nodes',
  FlockmqClusterSplit: 'the port probes',
  FlockmqNodeNotReady: 'every health reason',
  FlockmqNodeDegraded: 'every health reason',
  FlockmqQuorumLost: 'the health reason `range`',
  FlockmqRangeWithoutLeader: 'the health reason `range`',
  FlockmqRangeHalted: 'the health reason `range`',
  FlockmqNodeDemoted: 'the health reason `slow`',
  FlockmqNodeOverloaded: 'the health reason `admission`',
  FlockmqDamageUnrepaired: 'the health reasons `damage` and `standby`',
  FlockmqSettingsDiffer: 'the check `settings`',
  FlockmqDiskFull: 'the check `disk`, from twice the reserve',
  FlockmqCertificateEnds: 'the check `certificate`',
  FlockmqCertificateReloadFailed: 'the check `certificate`',
}

/** Reads the series of the form `START+STEPxCOUNT` as if one node had them all. The first instance of each counts. */
function readingAt(input: Input, minute: number): Reading {
  const reading = new Reading(ALERT_METRICS, minute * MINUTE_MS)
  let below = 0
  for (const { series, values } of input) {
    const [, start, step = 0] = /^([\d.]+)([+-][\d.]+)?x/.exec(values) ?? []
    const value = Number(start) + minute * Number(step)
    const name = /^flockmq_(\w+?)(_bucket)?\{/.exec(series)?.[1] ?? ''
    const { instance: _, ...labels } = Object.fromEntries(
      Array.from(series.matchAll(/(\w+)="(.*?)"/g), (pair) => pair.slice(1)),
    )
    if (reading.value(name, labels) === undefined) reading.gauge(`flockmq_${name}`, '', value - below, labels)
    below = labels.le === undefined || labels.le === '+Inf' ? 0 : value
  }
  return reading
}

function observe(scenario: string): Observation {
  const input = SCENARIOS.find(({ name }) => name.startsWith(scenario))!.input_series
  const [baseline, before, now] = [readingAt(input, 105), readingAt(input, 119), readingAt(input, 120)]
  return { baseline, before, now, timeMs: now.atMs }
}

test('every alert has one counterpart', () => {
  const counterparts = [...Object.keys(ALERT_RULES), ...Object.keys(REPORTED_OTHERWISE)]
  expect(counterparts.sort()).toEqual(ALERTS.map(({ alert }) => alert).sort())
})

test.each(ALERTS.filter(({ alert }) => alert in ALERT_RULES))(
  '$alert is reported on its fault',
  ({ alert, expr, labels }) => {
    const rule = ALERT_RULES[alert]!
    for (const name of rule.when.metrics) expect(expr).toContain(`flockmq_${name}`)
    expect(noticesOf(rule, observe('each alert fires'))).toMatchObject([
      { isError: labels.severity === 'critical', message: expect.not.stringMatching(/[{}]|NaN/) },
    ])
  },
)

test.each([
  ['a healthy cluster', []],
  ['a connector that is connected but', ['FlockmqConnectorStalled']],
  ['a paused connector', ['FlockmqConnectorBacklogFull']],
  ['a backlog of large messages', ['FlockmqConnectorBacklogFull']],
])('the scenario "%s" matches %j', (scenario, expected) => {
  const seen = observe(scenario)
  expect(Object.keys(ALERT_RULES).filter((name) => noticesOf(ALERT_RULES[name]!, seen).length > 0)).toEqual(expected)
})

function nodeWith(collect: (sink: MetricSink) => void) {
  const world = new World({ seed: 1 })
  const check = new AlertCheck({ read: async (sink) => collect(sink), clock: world.clock })
  return async (afterMinutes: number) => {
    await world.run(afterMinutes * MINUTE_MS)
    const notices = check.notices()
    await world.run(5_000)
    return await notices
  }
}

test('past events are a warning until 15 minutes after they were first reported', async () => {
  const examine = nodeWith((sink) =>
    sink.counter('flockmq_messages_dropped_total', '', 7, { tenant: 't', reason: 'queue-full' }),
  )
  expect(await examine(30)).toMatchObject([
    { isError: false, message: expect.stringContaining('7 messages in the last 31 min') },
  ])
  expect(await examine(14)).toHaveLength(1)
  expect(await examine(1)).toEqual([])
})

test('one dead letter of a connector is one finding, in the singular', async () => {
  const examine = nodeWith((sink) => {
    sink.counter('flockmq_connector_dead_letters_total', '', 1, { tenant: 't', connector: 'hook' })
    sink.gauge('flockmq_queue_dead_letters', '', 1, { tenant: 't', kind: 'dead-letters', queue: '$connector/hook' })
  })
  expect(await examine(1)).toMatchObject([{ message: expect.stringContaining('has 1 dead letter:') }])
})

test('a disk that fills and syncs slowly is reported', async () => {
  let daysLeft = 8
  const syncs = new Histogram([0.25, 1])
  const collect = (sink: MetricSink) => {
    syncs.observe(daysLeft < 7 ? 3 : 0.25)
    sink.histogram('flockmq_store_sync_seconds', '', syncs)
    sink.gauge('flockmq_store_space_short_in_seconds', '', daysLeft * 86_400)
  }
  const examine = nodeWith(collect)
  expect(await examine(1)).toEqual([])
  daysLeft = 6
  expect((await examine(180)).map(({ message }) => message).join()).toMatch(/within a week.*sync time/)
})

test('a rule lists ten of many queues', async () => {
  const notices = await nodeWith((sink) => {
    for (let i = 0; i < 25; i++) sink.gauge('flockmq_queue_stuck', '', 1, { tenant: 't', queue: `q${i}` })
  })(1)
  expect(notices).toHaveLength(10)
  expect(notices.at(-1)!.message).toContain('and 15 more')
})
