/** `streams chart`: a week of one topic as a chart and as a replay, and a query of all topics beside live traffic. */
import { execFile } from 'node:child_process'
import { promisify } from 'node:util'
import { parse } from 'csv-parse/sync'
import { Link } from '../../../src/loadgen/link.ts'
import { cpuMicros, rssMib } from '../../../src/loadgen/proc.ts'
import { completeSpec, type Target } from '../../../src/loadgen/spec.ts'
import { launchBrowser } from '../../../test/modules/console/browser.ts'
import { loadHistory, MINUTE_MS, WEEK_MS } from '../../../test/support/history.ts'
import { everyMinute } from '../../../test/support/sensor-week.ts'
import { flockmqProgram } from '../../harness/brokers/flockmq.ts'
import { launch } from '../../harness/brokers/index.ts'
import { accounting, count, formatNumber, medianOf, table } from '../../harness/report.ts'
import { generate } from '../../harness/scenarios/run.ts'
import { until } from '../../harness/until.ts'
import { timeChoice, timeLink } from './chart-page.ts'
import { log, reach, sum, verdict } from './load.ts'

export const CHART_PARTS = ['chart', 'command', 'live'] as const

export interface ChartLoad {
  topics: number
  rounds: number
  rate: number
  seconds: number
  parts: (typeof CHART_PARTS)[number][]
  /** A data directory that is kept. It is filled only if it lacks the stream. */
  data?: string
  set: string[]
}

/** A node whose stream holds the week that begins at `fromMs`. */
interface Week {
  target: Target
  api: string
  topics: string[]
  fromMs: number
}

const GOAL = 2
const STREAM = 'telemetry'
const STREAM_PATH = `/api/v1/tenants/default/streams/${STREAM}`
const FILTER = 'site/+/+/state'
const FIELDS = 'temp,hum'
const MESSAGES_PER_TOPIC = WEEK_MS / MINUTE_MS
/** The interval that the chart chooses for a week in a wide window. */
const CHART_EVERY = '30m'
const SAMPLE_MS = 50

export async function measureChart(load: ChartLoad): Promise<string> {
  const options = { host: '127.0.0.1', port: 0, pid: 0, apiPort: 0, mosquittoConf: [], allCores: true }
  const broker = await launch({ ...options, name: 'flockmq', set: load.set }, load.data)
  try {
    const api = `http://127.0.0.1:${broker.target.apiPort}`
    await until('the node is ready', async () => {
      if (!broker.running()) throw new Error(`The node exited. Its output:\n${broker.output()}`)
      return (await fetch(`${api}/readyz`).catch(() => null))?.ok === true
    })
    const week = await fill(broker.target, api, load.topics)
    const measures = { chart: compareChart, command: runCommand, live: compareLive }
    const reports: string[] = []
    for (const part of load.parts) reports.push(await measures[part](week, load))
    return reports.join('\n\n')
  } finally {
    await broker.stop()
  }
}

async function fill(target: Target, api: string, length: number): Promise<Week> {
  const topics = Array.from({ length }, (_, i) => `site/s${Math.floor(i / 10) + 1}/room${(i % 10) + 1}/state`)
  const expected = length * MESSAGES_PER_TOPIC
  if ((await fetch(api + STREAM_PATH)).status === 404) {
    log(`restoring ${expected} messages`)
    const endMs = Math.floor(Date.now() / MINUTE_MS) * MINUTE_MS
    const history = { name: STREAM, filters: ['site/#'], messages: () => everyMinute(topics, endMs) }
    await loadHistory({ program: flockmqProgram(), api }, history)
  }
  const { messages, oldestAt } = (await (await fetch(api + STREAM_PATH)).json()) as Record<string, string | number>
  expectCount('The stream in the data directory', Number(messages), expected)
  return { target, api, topics, fromMs: Date.parse(String(oldestAt)) }
}

async function compareChart(week: Week, { rounds }: ChartLoad): Promise<string> {
  const { api, topics, fromMs } = week
  const browser = await launchBrowser()
  const view = (topic: string) => ({ api, topic, fields: FIELDS, fromMs, messages: MESSAGES_PER_TOPIC })
  const ways = [
    { name: 'replay', time: (topic: string) => timeReplay(week, topic) },
    { name: 'API query', time: (topic: string) => timeQuery(week, topic) },
    {
      name: 'chart, from choosing the range',
      time: (topic: string) => timeChoice(browser, view(topic), fromMs + WEEK_MS - 60 * MINUTE_MS),
    },
    { name: 'chart, from opening the link', time: (topic: string) => timeLink(browser, view(topic)) },
  ].map((way) => ({ ...way, ms: [] as number[] }))
  try {
    // Round 0 warms up the node and the browser.
    for (let round = 0; round <= rounds; round++) {
      const topic = topics[(round * 37) % topics.length]!
      for (const way of round % 2 === 0 ? ways : ways.toReversed()) way.ms.push(await way.time(topic))
      log(`round ${round}: ${ways.map(({ name, ms }) => `${name} ${formatNumber(ms[round]!)} ms`).join('; ')}`)
    }
  } finally {
    await browser.close()
  }
  const rows = ways.map(({ name, ms: [, ...ms] }, at) => {
    const ratio = medianOf(ms.map((each, round) => each / ways[0]!.ms[round + 1]!))
    const times = [medianOf(ms), Math.min(...ms), Math.max(...ms)].map(formatNumber)
    return [name, ...times, ...(at === 0 ? [] : verdict(ratio, '<=', GOAL))]
  })
  const title = `${MESSAGES_PER_TOPIC} messages of 1 topic in ${topics.length}`
  return table([title, 'median ms', 'min', 'max', 'median ratio', 'goal'], rows)
}

/** Replays at QoS 0 to a connected client that only counts, which is the fastest that a replay can be. */
async function timeReplay({ target: { host, port } }: Week, topic: string): Promise<number> {
  const reader = new CountingReader({ host, port, version: 4, clientId: 'replay' })
  await reader.open()
  const beganMs = performance.now()
  await reader.subscribe([`$stream/${STREAM}@earliest/${topic}`], 0)
  await reach(MESSAGES_PER_TOPIC, 'replayed', () => reader.received)
  await reader.close()
  return reader.lastMs - beganMs
}

class CountingReader extends Link {
  received = 0
  lastMs = 0

  override onPublish(): void {
    if (++this.received === MESSAGES_PER_TOPIC) this.lastMs = performance.now()
  }
}

async function timeQuery(week: Week, topic: string): Promise<number> {
  const beganMs = performance.now()
  const messages = await queryIntervals(week, topic, CHART_EVERY)
  const elapsedMs = performance.now() - beganMs
  expectCount('The query', messages, MESSAGES_PER_TOPIC)
  return elapsedMs
}

/** Returns the number of messages that the query's last event reports. */
async function queryIntervals({ api, fromMs }: Week, filter: string, every: string, signal?: AbortSignal) {
  const query = new URLSearchParams({ filter, fields: FIELDS, every, from: new Date(fromMs).toISOString() })
  const text = await (await fetch(`${api}${STREAM_PATH}/fields?${query}`, { signal: signal ?? null })).text()
  const end = /^event: end\ndata: (.*)$/m.exec(text)
  if (end === null) throw new Error(`The query is incomplete: ${text.slice(-500)}`)
  return (JSON.parse(end[1]!) as { messages: number }).messages
}

async function runCommand({ target: { pid }, api, topics, fromMs }: Week): Promise<string> {
  const selection = ['--filter', FILTER, '--fields', FIELDS, '--every', '1h', '--from', new Date(fromMs).toISOString()]
  const args = [flockmqProgram(), 'streams', 'read', STREAM, ...selection, '--csv', '--api', api]
  const before = { ms: performance.now(), cpu: cpuMicros(pid)!, mib: rssMib(pid)! }
  let peakMib = before.mib
  const sampler = setInterval(() => {
    peakMib = Math.max(peakMib, rssMib(pid) ?? 0)
  }, SAMPLE_MS)
  const running = promisify(execFile)(process.execPath, args, { maxBuffer: 2 ** 29 })
  const { stdout } = await running.finally(() => clearInterval(sampler))
  const [seconds, cpuSeconds] = [(performance.now() - before.ms) / 1_000, (cpuMicros(pid)! - before.cpu) / 1e6]
  const rows = parse<{ messages: string }>(stdout, { columns: true, bom: true })
  const messages = sum(rows.map((row) => Number(row.messages)))
  expectCount('The CSV', messages, topics.length * MESSAGES_PER_TOPIC)
  return table(
    ['streams read --every 1h', 'rows', 'seconds', 'messages/s', 'node CPU s', 'node MiB before', 'peak'],
    [
      [
        `${messages} messages`,
        String(rows.length),
        formatNumber(seconds),
        count(messages / seconds),
        ...[cpuSeconds, before.mib, peakMib].map(formatNumber),
      ],
    ],
  )
}

async function compareLive(week: Week, { rate, seconds }: ChartLoad): Promise<string> {
  const spec = completeSpec('persistent-online', { rate, seconds })
  const live = async (name: string, filter: string | null) => {
    const stop = new AbortController()
    const keepQuerying = async () => {
      try {
        while (filter !== null) await queryIntervals(week, filter, '1h', stop.signal)
      } catch (error) {
        if (!stop.signal.aborted) throw error
      }
    }
    const generating = generate(week, spec, () => {}, { shared: true }).finally(() => stop.abort())
    const [measured] = await Promise.all([generating, keepQuerying()])
    if (measured.lost + measured.duplicated + measured.outOfOrder > 0) throw new Error(accounting(measured))
    const { p50, p99, max } = measured.latency!
    return [name, count(measured.receivedPerSecond), ...[p50, p99, max].map((micros) => formatNumber(micros / 1_000))]
  }
  await live('warm-up', null)
  const rows = [
    await live('alone', null),
    await live('beside a query of all topics', FILTER),
    await live('beside queries of one topic', week.topics[0]!),
  ]
  return table(['live QoS 1 traffic', 'messages/s', 'p50 ms', 'p99 ms', 'max ms'], rows)
}

function expectCount(subject: string, messages: number, expected: number): void {
  if (messages !== expected) throw new Error(`${subject} has ${messages} messages, not ${expected}`)
}
