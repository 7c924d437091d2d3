import { once } from 'node:events'
import { connect, createServer } from 'node:net'
import { afterEach, expect, test } from 'vitest'
import type { Api, ApiOptions } from '../../../src/api/index.ts'
import { Histogram, type MetricSource } from '../../../src/base/metrics.ts'
import type { Health } from '../../../src/cluster/health.ts'
import { MetricReader } from '../../../src/telemetry/metric-reader.ts'
import { Exposition } from '../../../src/telemetry/prometheus.ts'
import { realScheduler } from '../../support/scheduler.ts'
import { recordingLogger } from '../plugin/helpers.ts'
import { openTestApi } from './helpers.ts'

const { lines, ...log } = recordingLogger()
let health: Health = { ready: true, degraded: false, reasons: [] }
let api: Api | null = null

afterEach(async () => {
  await api?.stop()
  api = null
  health = { ready: true, degraded: false, reasons: [] }
  lines.length = 0
})

async function start(options: Partial<ApiOptions> = {}): Promise<void> {
  api = await openTestApi({ log, health: () => health, ...options })
}

async function get(path: string, headers: Record<string, string> = {}): Promise<{ status: number; body: string }> {
  const response = await fetch(api!.address + path, { headers })
  return { status: response.status, body: await response.text() }
}

test('health and readiness', async () => {
  await start()
  expect(await get('/healthz')).toEqual({ status: 200, body: '{"status":"ok"}' })
  expect(await get('/readyz')).toEqual({ status: 200, body: '{"ready":true,"degraded":false,"reasons":[]}' })
  health = { ready: false, degraded: false, reasons: [{ part: 'range r1', message: 'no quorum' }] }
  expect(await get('/readyz')).toEqual({
    status: 503,
    body: '{"ready":false,"degraded":false,"reasons":[{"part":"range r1","message":"no quorum"}]}',
  })
  expect((await get('/healthz')).status).toBe(200)
  expect((await get('/nothing')).status).toBe(404)
})

test('metrics are read at scrape time and written in the text format', async () => {
  const latency = new Histogram([0.1, 1])
  let messages = 41
  const source: MetricSource = {
    collect: (sink) => {
      sink.counter('flockmq_messages_total', 'Messages.', messages, { tenant: 'a"b\\c\nd' })
      sink.counter('flockmq_messages_total', 'Messages.', 7, { tenant: 'b' })
      sink.gauge('flockmq_connections', 'Open connections.', 3)
      sink.histogram('flockmq_latency_seconds', 'Latency.', latency, { op: 'x' })
    },
  }
  await start({ metrics: [source] })
  messages++
  for (const value of [0.05, 0.1, 0.5, 5]) latency.observe(value)
  const { status, body } = await get('/metrics')
  expect(status).toBe(200)
  expect(body).toContain('# HELP flockmq_messages_total Messages.\n# TYPE flockmq_messages_total counter\n')
  expect(body.match(/# TYPE flockmq_messages_total/g)).toHaveLength(1)
  expect(body).toContain('flockmq_messages_total{tenant="a\\"b\\\\c\\nd"} 42\n')
  expect(body).toContain('flockmq_messages_total{tenant="b"} 7\n')
  expect(body).toContain('# TYPE flockmq_connections gauge\nflockmq_connections 3\n')
  expect(body).toContain(
    [
      'flockmq_latency_seconds_bucket{op="x",le="0.1"} 2',
      'flockmq_latency_seconds_bucket{op="x",le="1"} 3',
      'flockmq_latency_seconds_bucket{op="x",le="+Inf"} 4',
      'flockmq_latency_seconds_sum{op="x"} 5.65',
      'flockmq_latency_seconds_count{op="x"} 4',
    ].join('\n'),
  )
  for (const line of body.split('\n')) {
    expect(line).toMatch(/^$|^# (HELP|TYPE) \w+ |^\w+(\{(\w+="(\\.|[^"\\])*",?)*\})? (-?[\d.e+-]+|NaN|\+Inf)$/i)
  }
})

test('process and event loop metrics are exported, also on a second scrape', async () => {
  const startedMs = performance.now()
  await start()
  await new Promise((resolve) => setTimeout(resolve, 30))
  const blockedUntil = performance.now() + 90
  while (performance.now() < blockedUntil);
  await new Promise((resolve) => setTimeout(resolve, 20))
  const { body } = await get('/metrics')
  expect(body).toMatch(/^process_resident_memory_bytes \d+/m)
  expect(body).toMatch(/^process_cpu_seconds_total [\d.]+/m)
  expect(body).toContain('# TYPE flockmq_event_loop_delay_seconds summary\n')
  const quantile = (name: string) => {
    return Number(new RegExp(`flockmq_event_loop_delay_seconds{quantile="${name}"} (\\S+)`).exec(body)?.[1])
  }
  expect(quantile('1')).toBeGreaterThan(0.06)
  // The unit is seconds: no delay is longer than the test itself, apart from the histogram's rounding.
  expect(quantile('1')).toBeLessThan((2 * (performance.now() - startedMs)) / 1_000)
  expect(quantile('0.5')).toBeLessThanOrEqual(quantile('0.99'))
  expect((await get('/metrics')).status).toBe(200)
})

test('a source that throws loses only its own metrics', async () => {
  const bad: MetricSource = {
    collect: () => {
      throw new Error('boom')
    },
  }
  const good: MetricSource = { collect: (sink) => sink.gauge('flockmq_good', 'Good.', 1) }
  await start({ metrics: [bad, good] })
  const { status, body } = await get('/metrics')
  expect(status).toBe(200)
  expect(body).toContain('flockmq_good 1\n')
  expect(body).toContain('flockmq_metric_source_failures_total 1\n')
  expect(lines).toHaveLength(1)
})

test('a port in use gives a clear one-line error', async () => {
  const blocker = createServer().listen(0, '127.0.0.1')
  await new Promise((resolve) => blocker.once('listening', resolve))
  const { port } = blocker.address() as { port: number }
  await expect(start({ port })).rejects.toThrow(
    `Cannot listen on 127.0.0.1:${port} (api): another process uses it; change api.host or api.port`,
  )
  blocker.close()
})

test('stopping does not wait for idle connections', async () => {
  await start()
  // This client sends nothing and never closes, so `stop` resolves only if it closes the connection itself.
  const idle = connect(Number(new URL(api!.address).port), '127.0.0.1').resume()
  await once(idle, 'connect')
  await get('/healthz')
  await Promise.all([once(idle, 'close'), api!.stop()])
  await expect(get('/healthz')).rejects.toThrow()
  api = null
})

test('a large source is read in portions, yielding to the event loop between them', async () => {
  const read: string[] = []
  const portion = (name: string): MetricSource => ({
    collect: () => {
      // This is longer than any background slice.
      for (const until = performance.now() + 11; performance.now() < until;);
      read.push(name)
      setImmediate(() => read.push('another turn'))
    },
  })
  const all = () => expect.unreachable('It is read in portions')
  await start({ metrics: [{ collect: all, portions: () => [...'abc'].map(portion) }], scheduler: realScheduler() })
  expect((await get('/metrics')).status).toBe(200)
  // The scheduler's callback may be the first of the next turn, so only the third portion is certain to follow.
  expect(read.slice(0, read.indexOf('c'))).toEqual(expect.arrayContaining(['a', 'b', 'another turn']))
})

test('concurrent scrapes share one result', async () => {
  const exposition = new Exposition(new MetricReader([], log, realScheduler()))
  const first = exposition.render()
  expect(exposition.render()).toBe(first)
  await first
  expect(exposition.render()).not.toBe(first)
})

test('a degraded node is ready, and a draining one responds 404 only to a balancer that requests it', async () => {
  await start()
  const reasons = [{ part: 'disk', message: 'nearly full' }]
  const statuses = async () => [(await get('/readyz')).status, (await get('/readyz?draining=404')).status]
  health = { ready: true, degraded: true, reasons }
  expect(await statuses()).toEqual([200, 200])
  health = { ready: false, degraded: false, reasons }
  expect(await statuses()).toEqual([503, 503])
  health = { ready: false, degraded: false, draining: true, reasons }
  expect(await statuses()).toEqual([503, 404])
})
