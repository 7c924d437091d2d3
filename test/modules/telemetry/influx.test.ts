import { spawn, spawnSync } from 'node:child_process'
import { once } from 'node:events'
import { mkdtempSync, rmSync } from 'node:fs'
import { createServer, type Server } from 'node:http'
import type { AddressInfo } from 'node:net'
import { text } from 'node:stream/consumers'
import { afterEach, expect, test } from 'vitest'
import type { Logger } from '../../../src/base/logging.ts'
import { Histogram, type MetricSink } from '../../../src/base/metrics.ts'
import { type Clock, systemClock } from '../../../src/base/time/clock.ts'
import { InfluxPush } from '../../../src/telemetry/influx.ts'
import { LineWriter } from '../../../src/telemetry/line-protocol.ts'
import { MetricReader } from '../../../src/telemetry/metric-reader.ts'
import { freePorts } from '../../support/free-ports.ts'
import { realScheduler } from '../../support/scheduler.ts'
import { until } from '../../support/wait.ts'

const ends: (() => void)[] = []
afterEach(() => {
  for (const end of ends.splice(0)) end()
})

test('metrics become lines with labels as tags, and unrepresentable values are omitted', () => {
  const writer = new LineWriter({ node: 'n 1' }, 1_700_000_000_000)
  const seconds = new Histogram([0.1, 1])
  for (const value of [0.05, 0.5, 5]) seconds.observe(value)
  writer.counter('a_total', '', 3, { tenant: 'x,y=z', empty: '' })
  writer.gauge('b', '', 1.5)
  writer.gauge('b', '', Number.POSITIVE_INFINITY)
  writer.gauge('c', '', 1, { path: 'a\nb\\' })
  writer.histogram('d_seconds', '', seconds)
  const [batch, ...more] = writer.end()
  expect(more).toEqual([])
  expect(batch!.lines).toBe(4)
  expect(batch!.body.toString().split('\n')).toEqual([
    'a_total,node=n\\ 1,tenant=x\\,y\\=z value=3 1700000000000000000',
    'b,node=n\\ 1 value=1.5 1700000000000000000',
    'c,node=n\\ 1,path=a\\ b\\  value=1 1700000000000000000',
    'd_seconds,node=n\\ 1 count=3,sum=5.55,le_0.1=1,le_1=2 1700000000000000000',
    '',
  ])
})

interface Database {
  url: string
  requests: { authorization: string | undefined; body: string }[]
  /** The status of future responses. 0 sends no response. */
  status: number
  headers: Record<string, string>
  body: string
  until(count: number): Promise<void>
  hangUp(): void
}

async function database(): Promise<Database> {
  const requests: Database['requests'] = []
  const server: Server = createServer(async (request, response) => {
    const body = await text(request).catch(() => null)
    if (body === null) return // the client aborted the request
    requests.push({ authorization: request.headers.authorization, body })
    if (found.status !== 0) response.writeHead(found.status, found.headers).end(found.body)
    server.emit('taken')
  })
  server.listen(0, '127.0.0.1')
  await once(server, 'listening')
  ends.push(() => void server.close().closeAllConnections())
  const found: Database = {
    url: `http://127.0.0.1:${(server.address() as AddressInfo).port}/write?db=x`,
    requests,
    status: 204,
    hangUp: () => server.closeAllConnections(),
    headers: {},
    body: 'a long story',
    until: async (count) => {
      while (requests.length < count) await once(server, 'taken')
    },
  }
  return found
}

/** A clock that shortens periods and retry delays to 10 ms, and the 10 s request timeout to `answerMs`. */
const quick = (answerMs: number, delays: number[]): Clock => {
  const after: Clock['after'] = (ms, callback) => {
    delays.push(ms)
    return systemClock.after(ms === 10_000 ? answerMs : 10, callback)
  }
  return { ...systemClock, after }
}

function pushTo(url: string, { lines = 1, label = '', answerMs = 60_000 } = {}) {
  const told: string[] = []
  const tell = (fields: object, message: string) => void told.push(`${message} ${JSON.stringify(fields)}`)
  const log: Logger = { debug() {}, info: tell, warn: tell, error: tell }
  const delays: number[] = []
  let round = 0
  const source = {
    collect: (sink: MetricSink) => {
      round++
      for (let i = 0; i < lines; i++) sink.gauge('round', '', round, { i: String(i), label })
    },
  }
  const push = new InfluxPush({
    options: { url, token: 'secret', periodSeconds: 1 },
    node: 'n1',
    reader: new MetricReader([source], log, realScheduler()),
    clock: quick(answerMs, delays),
    log,
  })
  push.start()
  ends.push(() => push.stop())
  const count = (outcome: string) => {
    let found = 0
    push.collect({
      counter: (_name, _help, value, labels) => void (labels!.outcome === outcome && (found = value)),
      gauge() {},
      histogram() {},
    })
    return found
  }
  return { push, told, count, delays }
}

test('metrics are pushed every period, with the token, in requests of 5,000 lines', async () => {
  const influx = await database()
  const { told } = pushTo(influx.url, { lines: 7_000 })
  await influx.until(3)
  const [one, two, three] = influx.requests
  expect(one!.authorization).toBe('Token secret')
  expect([one, two, three].map((request) => request!.body.split('\n').length - 1)).toEqual([5_000, 2_001, 5_000])
  expect(two!.body).toMatch(/^round,node=n1,i=5000 value=1 \d{19}\n/)
  expect(three!.body).toMatch(/^round,node=n1,i=0 value=2 \d{19}\n/)
  expect(told).toEqual([])
})

test('batches that fail temporarily are retried in order, and the failure is logged once', async () => {
  const influx = await database()
  influx.status = 503
  const { told } = pushTo(influx.url)
  await influx.until(4)
  influx.status = 204
  const before = influx.requests.length
  await influx.until(before + 3)
  const rounds = influx.requests.map(({ body }) => Number(/value=(\d+)/.exec(body)![1]))
  expect(rounds.slice(0, 4)).toEqual([1, 1, 1, 1])
  expect([...new Set(rounds)]).toEqual(Array.from({ length: new Set(rounds).size }, (_, i) => i + 1))
  expect(told).toHaveLength(2)
  expect(told[0]).toContain('responded with status 503: a long story')
  expect(told.join()).not.toContain('secret')
})

test('rejected batches are dropped and counted', async () => {
  const influx = await database()
  influx.status = 400
  const refused = pushTo(influx.url)
  await influx.until(3)
  expect(refused.count('lost')).toBeGreaterThanOrEqual(4)
  expect(refused.count('sent')).toBe(0)
  expect(refused.told).toHaveLength(1)
})

test('batches are kept while the credentials are refused', async () => {
  const influx = Object.assign(await database(), { status: 401 })
  const { count } = pushTo(influx.url)
  await influx.until(3)
  expect([count('sent'), count('lost')]).toEqual([0, 0])
})

test('a redirect is not a success, and Retry-After delays the next attempt', async () => {
  const influx = Object.assign(await database(), { status: 302, headers: { location: '/login', 'retry-after': '77' } })
  const { count, told, delays } = pushTo(influx.url)
  await influx.until(2)
  expect([count('sent'), count('lost')]).toEqual([0, 0])
  expect(told).toEqual([expect.stringContaining('status 302 (redirects are not followed')])
  expect(delays).toContain(77_000)
})

test('credentials that an error page repeats stay out of the log', async () => {
  const influx = Object.assign(await database(), {
    status: 404,
    body: 'No /write?db=x&p=a%2Fb for me:hunter2, Token secret',
  })
  const { told } = pushTo(`${influx.url.replace('//', '//me:hunter2@')}&p=a%2Fb`)
  await influx.until(2)
  expect(told).toEqual([expect.stringContaining('No /write?db=x&p=******** for me:********, Token ********')])
})

test('a request that times out is retried', async () => {
  const influx = await database()
  influx.status = 0
  const { told } = pushTo(influx.url, { answerMs: 50 })
  await influx.until(2)
  expect(told).toEqual([expect.stringContaining('request timed out')])
})

test('16 MiB are buffered during an outage, and the oldest batches beyond that are dropped', async () => {
  const influx = await database()
  influx.status = 0
  // Together with the reader's own metric, the lines fill one request.
  const { count } = pushTo(influx.url, { lines: 4_999, label: 'x'.repeat(1_000) })
  await until('points are dropped', () => influx.requests.length === 1 && count('lost') >= 5_000)
  influx.status = 204
  influx.hangUp()
  await influx.until(3)
  const [first, again, next] = influx.requests.map(({ body }) => Number(/value=(\d+)/.exec(body)![1]))
  expect([first, again]).toEqual([1, 1])
  expect(next).toBeGreaterThan(2)
})

const hasInfluxd = spawnSync('influxd', ['version']).status === 0

test.skipIf(!hasInfluxd)("a real InfluxDB stores the metrics (skipped without Debian's influxdb)", async () => {
  const folder = mkdtempSync('/tmp/flockmq-influx-')
  const [http, rpc] = await freePorts(2)
  const influxd = spawn('influxd', ['-config', '/dev/null'], {
    stdio: 'ignore',
    env: {
      ...process.env,
      INFLUXDB_REPORTING_DISABLED: 'true',
      INFLUXDB_BIND_ADDRESS: `127.0.0.1:${rpc}`,
      INFLUXDB_HTTP_BIND_ADDRESS: `127.0.0.1:${http}`,
      INFLUXDB_META_DIR: `${folder}/meta`,
      INFLUXDB_DATA_DIR: `${folder}/data`,
      INFLUXDB_DATA_WAL_DIR: `${folder}/wal`,
    },
  })
  ends.push(() => {
    influxd.kill('SIGKILL')
    rmSync(folder, { recursive: true, force: true, maxRetries: 20 })
  })
  const url = `http://127.0.0.1:${http}`
  const ask = async (q: string) => {
    const response = await fetch(`${url}/query?${new URLSearchParams({ db: 'x', q })}`, { method: 'POST' })
    const { results } = (await response.json()) as { results: { series?: { values: unknown[] }[] }[] }
    return results[0]?.series?.[0]?.values[0]
  }
  await until(() => ask('CREATE DATABASE x'))
  const { count, told } = pushTo(`${url}/write?db=x`, { lines: 2, label: 'a, b=c' })
  await until('points are sent', () => count('sent') >= 4)
  const labels = `"node" = 'n1' AND "label" = 'a, b=c' AND "i" = '1'`
  expect(await ask(`SELECT first("value") FROM "round" WHERE ${labels}`)).toEqual([expect.any(String), 1])
  expect(told).toEqual([])
})
