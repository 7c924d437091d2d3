/** Checks the dashboard and alerts against the documented metrics, and with promtool if it is installed. */
import { spawnSync } from 'node:child_process'
import { readFileSync } from 'node:fs'
import { afterAll, describe, expect, test } from 'vitest'
import { parse, stringify } from 'yaml'
import { TABLE } from '../modules/telemetry/table.ts'
import { configOf, type Document, removeWritten, textOf, writtenAs, yamlOf } from './examples.ts'

afterAll(removeWritten)

const alerts: Document[] = yamlOf('observability/alerts.yml').groups.flatMap(({ rules }: Document) => rules)
const dashboard: Document = JSON.parse(textOf('observability/dashboard.json'))
const shown: string[] = dashboard.panels.flatMap(({ targets = [] }: Document) =>
  targets.map(({ expr }: Document) => expr),
)
const scenes: Document[] = yamlOf('observability/alerts.test.yml').tests
const series: string[] = scenes.flatMap(({ input_series }) => input_series.map(({ series }: Document) => series))
const variables: string[] = dashboard.templating.list.flatMap(
  ({ query }: Document) => /\((.+)\)/.exec(query)?.[1] ?? [],
)
const collector: Document = parse(
  /^## OpenTelemetry\n[\s\S]*?```yaml\n([\s\S]*?)```/m.exec(readFileSync('docs/reference/metrics.md', 'utf8'))![1]!,
)

/** Labels that Prometheus adds to every series. */
const ADDED = ['instance', 'job']
const labels = new Map(
  TABLE.flatMap(({ name, type, labels }): [string, string[]][] => {
    const all = [...labels, ...ADDED]
    if (type !== 'histogram') return [[name, all]]
    return [
      [`${name}_bucket`, [...all, 'le']],
      [`${name}_sum`, all],
      [`${name}_count`, all],
    ]
  }),
)

/** Returns the metrics and labels in an expression that do not exist. */
function unknownIn(expression: string): string[] {
  const unknown: string[] = []
  const known = new Set<string>()
  for (const [, name, matchers = ''] of expression.matchAll(/\b(flockmq_\w+)(?:\{(.*?)\})?/g)) {
    const own = labels.get(name!)
    if (own === undefined) unknown.push(name!)
    for (const [, label] of matchers.matchAll(/(\w+)[=!]/g))
      if (!own?.includes(label!)) unknown.push(`${name}{${label}}`)
    for (const label of own ?? []) known.add(label)
  }
  const grouped = [...expression.matchAll(/\bby \((.+?)\)/g)].flatMap(([, list]) => list!.split(/, */))
  return [...unknown, ...grouped.filter((label) => !known.has(label))]
}

test('every metric and label in the dashboard and alerts exists', () => {
  const expressions = [...alerts.map(({ expr }) => expr), ...shown, ...series, ...variables]
  expect(expressions.length).toBeGreaterThan(100)
  expect(expressions.flatMap(unknownIn)).toEqual([])
  expect(unknownIn('sum by (tenant, x) (flockmq_mqtt_connections{qos="1"}) / flockmq_none')).toEqual([
    ...['flockmq_mqtt_connections{qos}', 'flockmq_none', 'tenant', 'x'],
  ])
})

test('every alert has a remedy and a test that fires it', () => {
  const fired = scenes.at(-1)!.promql_expr_test[0].exp_samples.map(({ labels }: Document) => /"(.+)"/.exec(labels)![1])
  expect(alerts.map(({ alert }) => alert)).toEqual(fired)
  for (const { labels, annotations } of alerts) {
    expect(['critical', 'warning']).toContain(labels.severity)
    expect(Object.keys(annotations)).toEqual(['summary', 'do'])
  }
})

test('Prometheus scrapes the default API port', () => {
  const { api } = configOf(null, {})
  const [{ static_configs: nodes }] = yamlOf('observability/prometheus.yml').scrape_configs
  for (const target of nodes[0].targets) expect(target).toMatch(new RegExp(`:${api.port}$`))
})

test("the manual's OpenTelemetry Collector scrapes the same nodes, and its pipeline has every component", () => {
  const { receivers, exporters, service } = collector
  const [{ job_name, static_configs }] = yamlOf('observability/prometheus.yml').scrape_configs
  expect(receivers.prometheus.config.scrape_configs).toMatchObject([{ job_name, static_configs }])
  expect(service.pipelines).toEqual({
    metrics: { receivers: Object.keys(receivers), exporters: Object.keys(exporters) },
  })
})

const promtool = (...args: string[]) => {
  const { status, stdout, stderr } = spawnSync('promtool', args, { encoding: 'utf8' })
  return { status, said: stdout + stderr }
}

describe.skipIf(promtool('--version').status !== 0)("promtool (skipped without Debian's prometheus)", () => {
  test('accepts the configuration, and every alert fires in its test', { tags: 'long' }, () => {
    expect(promtool('check', 'config', '--syntax-only', 'deploy/observability/prometheus.yml')).toMatchObject({
      status: 0,
    })
    expect(promtool('check', 'rules', 'deploy/observability/alerts.yml')).toMatchObject({ status: 0 })
    const { status, said } = promtool('test', 'rules', 'deploy/observability/alerts.test.yml')
    expect(said).toContain('SUCCESS')
    expect(status).toBe(0)
  })

  test("accepts the scrape configuration of the manual's OpenTelemetry Collector", () => {
    const file = writtenAs('collector.yml', stringify(collector.receivers.prometheus.config))
    expect(promtool('check', 'config', '--syntax-only', file)).toMatchObject({ status: 0 })
  })

  test('accepts the dashboard queries', () => {
    const rules = shown.map((expr, i) => ({ record: `shown:${i}`, expr: expr.replaceAll('$__rate_interval', '1m') }))
    const file = writtenAs('shown.yml', stringify({ groups: [{ name: 'shown', rules }] }))
    expect(promtool('check', 'rules', file)).toMatchObject({
      status: 0,
      said: expect.stringContaining(`${shown.length} rules`),
    })
  })
})
