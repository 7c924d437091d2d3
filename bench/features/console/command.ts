/** The `console` benchmark: what watching `#` costs the broker and the page, and how views scale with the data. */
import { setTimeout as delay } from 'node:timers/promises'
import type { Command } from 'commander'
import type { Page } from 'playwright-core'
import { setOnLost } from '../../../src/loadgen/link.ts'
import { cpuMicros } from '../../../src/loadgen/proc.ts'
import { launchBrowser } from '../../../test/modules/console/browser.ts'
import { LocalCluster } from '../../harness/brokers/local-cluster.ts'
import { getPage } from '../../harness/http.ts'
import { formatNumber, table } from '../../harness/report.ts'
import { createSessions, publishData } from '../backup/fill.ts'
import { SteadyLoad } from './load.ts'

interface Options {
  nodes: number
  sessions: number
  retained: number
  baseline: number
  rate: number
  seconds: number
  rounds: number
  only?: string
}

interface Window {
  cpuPercent: number
  perSecond: number
  longestFrameMs: number
}

/** Each view with the rows that it must show, and the request that provides them. */
const VIEWS = [
  { name: 'client list', route: '/clients', rows: 'tbody tr', path: '/clients?limit=50' },
  { name: 'client search', route: '/clients?search=s1', rows: 'tbody tr', path: '/clients?limit=50&search=s1' },
  {
    name: 'clients by backlog',
    route: '/clients?sort=backlog',
    rows: 'tbody tr',
    path: '/clients?limit=50&sort=backlog',
  },
  { name: 'top tree level', route: '/topics', rows: '.topics-row', path: '/topics' },
  {
    name: 'tree level of 100',
    route: '/topics?prefix=retained/',
    rows: '.topics-row',
    path: '/topics?prefix=retained/',
  },
]
/** A view that makes no requests. */
const IDLE_ROUTE = '/topics/receivers'
const OPENINGS = 9
const PAYLOAD_BYTES = 64
/** A node stops sampling within this time after the page has closed its stream. */
const SAMPLING_ENDS_MS = 6_500
const WARM_UP_MS = 2_000

const log = (text: string) => process.stderr.write(`${text}\n`)

export function consoleCommand(program: Command): void {
  program
    .command('console')
    .description('measure the web console in chromium: the cost of watching #, and views of large and small data')
    .option('--nodes <n>', 'nodes in the cluster', Number, 1)
    .option('--sessions <n>', 'persistent sessions', Number, 100_000)
    .option('--retained <n>', 'retained topics', Number, 1_000_000)
    .option('--baseline <n>', 'sessions and retained topics to compare with', Number, 1_000)
    .option('--rate <n>', 'messages per second while # is watched', Number, 50_000)
    .option('--seconds <n>', 'duration of each measurement under load', Number, 5)
    .option('--rounds <n>', 'measurements with and without watching; the median is reported', Number, 3)
    .option('--only <part>', '"watch" or "views"')
    .action(measure)
}

async function measure(options: Options): Promise<void> {
  const browser = await launchBrowser()
  const cluster = await LocalCluster.start({ nodes: options.nodes, set: [], nodeOptions: [] })
  try {
    const page = await browser.newPage({ viewport: { width: 1440, height: 900 } })
    await page.goto(`${urlOf(cluster)}/console/#${IDLE_ROUTE}`)
    await page.locator('.tabs').waitFor()
    // Watching comes first, because a node keeps counting topics for a minute after the tree was last shown.
    if (options.only !== 'views') process.stdout.write(`${await measureWatching(cluster, page, options)}\n\n`)
    if (options.only !== 'watch') process.stdout.write(`${await measureViews(cluster, page, options)}\n`)
  } finally {
    setOnLost(() => {})
    await Promise.all([browser.close(), cluster.stop()])
  }
}

async function measureWatching(cluster: LocalCluster, page: Page, { rate, seconds, rounds }: Options): Promise<string> {
  const load = await SteadyLoad.start(cluster.target, rate, PAYLOAD_BYTES)
  const cpu = () => cluster.nodes.reduce((sum, { child }) => sum + (cpuMicros(child.pid) ?? 0), 0)
  const observe = async (): Promise<Window> => {
    await delay(WARM_UP_MS)
    const [cpuBefore, receivedBefore, beganMs] = [cpu(), load.received, performance.now()]
    const longestFrameMs = await longestFrame(page, seconds)
    const elapsedMs = performance.now() - beganMs
    const perSecond = ((load.received - receivedBefore) * 1000) / elapsedMs
    return { cpuPercent: (cpu() - cpuBefore) / elapsedMs / 10, perSecond, longestFrameMs }
  }
  const windows = { nothing: [] as Window[], '#': [] as Window[], 'the tree and a subtree': [] as Window[] }
  for (let round = 1; round <= rounds; round++) {
    log(`watching, round ${round}`)
    await delay(round === 1 ? WARM_UP_MS : SAMPLING_ENDS_MS - WARM_UP_MS)
    windows.nothing.push(await observe())
    await open(page, '/topics/subscribe?filter=%23', 'tbody tr')
    windows['#'].push(await observe())
    await open(page, IDLE_ROUTE, '.topics-form')
  }
  await open(page, '/topics?topic=live/0', '.topics-messages tbody tr')
  for (let round = 1; round <= rounds; round++) windows['the tree and a subtree'].push(await observe())
  await open(page, IDLE_ROUTE, '.topics-form')
  await load.stop()
  const cpuOf = (all: Window[]) => median(all.map(({ cpuPercent }) => cpuPercent))
  const rateOf = (all: Window[]) => median(all.map(({ perSecond }) => perSecond))
  const rows = Object.entries(windows).map(([name, all]) => [
    name,
    ...[rateOf(all), rateOf(all) / rateOf(windows.nothing)].map(formatNumber),
    ...[cpuOf(all), cpuOf(all) / cpuOf(windows.nothing)].map(formatNumber),
    formatNumber(Math.max(...all.map(({ longestFrameMs }) => longestFrameMs))),
  ])
  return table(['watching', 'delivered/s', 'ratio', 'broker CPU, % of a core', 'ratio', 'longest frame ms'], rows)
}

async function measureViews(cluster: LocalCluster, page: Page, options: Options): Promise<string> {
  const targets = cluster.nodes.map(({ target }) => target)
  const measureAt = async (sessions: number, retained: number) => {
    const size = { sessions, retained, queued: options.baseline, payload: PAYLOAD_BYTES }
    log(`creating ${sessions} sessions`)
    await createSessions(targets, size)
    log(`publishing ${retained} retained messages`)
    await publishData(targets, size)
    await delay(WARM_UP_MS)
    const results = []
    for (const { route, rows, path } of VIEWS) {
      const [pageMs, apiMs]: [number[], number[]] = [[], []]
      for (let i = 0; i < OPENINGS; i++) {
        pageMs.push(await open(page, route, rows))
        await open(page, IDLE_ROUTE, '.topics-form')
        const beganMs = performance.now()
        await getPage(`${urlOf(cluster)}/api/v1/tenants/default${path}`)
        apiMs.push(performance.now() - beganMs)
      }
      results.push({ pageMs: median(pageMs), apiMs: median(apiMs) })
    }
    return results
  }
  const small = await measureAt(options.baseline, options.baseline)
  const large = await measureAt(options.sessions, options.retained)
  const rows = VIEWS.map(({ name }, i) => [
    name,
    ...(['pageMs', 'apiMs'] as const).flatMap((key) =>
      [small[i]![key], large[i]![key], large[i]![key] / small[i]![key]].map(formatNumber),
    ),
  ])
  return table(['view', 'page ms, small', 'large', 'ratio', 'API ms, small', 'large', 'ratio'], rows)
}

/** Navigates, and returns the milliseconds until the first frame after the one that shows `selector`. */
function open(page: Page, route: string, selector: string): Promise<number> {
  return page.evaluate(`(async () => {
    const began = performance.now()
    location.hash = ${JSON.stringify(route)}
    do {
      await new Promise(requestAnimationFrame)
      if (performance.now() - began > 30000) throw new Error('Nothing was shown at ' + location.hash)
    } while (document.querySelector(${JSON.stringify(selector)}) === null)
    await new Promise(requestAnimationFrame)
    return performance.now() - began
  })()`)
}

/** Returns the longest time between two frames, during which the page would not have responded to input. */
function longestFrame(page: Page, seconds: number): Promise<number> {
  return page.evaluate(`(async () => {
    let longest = 0
    for (let last = performance.now(), end = last + ${seconds * 1000}; last < end; last = performance.now()) {
      await new Promise(requestAnimationFrame)
      longest = Math.max(longest, performance.now() - last)
    }
    return longest
  })()`)
}

function urlOf({ target }: LocalCluster): string {
  return `http://${target.host}:${target.apiPort}`
}

function median(values: readonly number[]): number {
  return values.toSorted((a, b) => a - b)[values.length >> 1]!
}
