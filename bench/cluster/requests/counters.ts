/** Counts what the servers of a cluster do during a piece of work. */
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { readdirSync, readFileSync } from 'node:fs'
import { childrenOf, cpuMicros } from '../../../src/loadgen/proc.ts'
import { medianOf } from '../../harness/report.ts'
import type { Site } from './sites.ts'

/** Amounts by their name in the results. One that cannot be measured is NaN. */
export type Counts = Record<string, number>

/**
 * How a period becomes a rate. The median second suits work that is the same in every second. It leaves out bursts, such
 * as a full garbage collection, which costs as many system calls as dozens of requests.
 */
export type Average = 'mean' | 'median second'

const SECOND_MS = 1_000
const ANY_CALL = 'raw_syscalls:sys_enter'
const FUTEX_CALL = 'syscalls:sys_enter_futex'
const SYNC_CALLS = ['syscalls:sys_enter_fdatasync', 'syscalls:sys_enter_fsync']

/** The amounts per second during a period, and its length. */
export interface Period {
  rates: Counts
  seconds: number
}

export async function countDuring(site: Site, average: Average, work: () => Promise<unknown>): Promise<Period> {
  const servers = site.targets.map(({ pid }) => pid)
  const pids = servers.flatMap((pid) => [pid, ...childrenOf(pid)])
  const readKernel = () =>
    readingOf({
      'CPU ms': sum(servers.map((pid) => cpuMicros(pid) ?? NaN)) / 1_000,
      'wake-ups': sum(pids.map(wakeUpsOf)),
    })
  // A scrape costs as much as dozens of requests, so the kernel counts only between the two scrapes.
  const scraped = await site.scrape()
  const stopPerf = await startPerf(pids)
  const kernel = [readKernel()]
  const sampler = setInterval(() => kernel.push(readKernel()), SECOND_MS)
  try {
    await work()
    clearInterval(sampler)
    kernel.push(readKernel())
    const seconds = kernel.at(-1)!.atSeconds - kernel[0]!.atSeconds
    const calls = parsePerf(await stopPerf())
    const scrapes = [
      { atSeconds: 0, totals: scraped },
      { atSeconds: seconds, totals: await site.scrape() },
    ]
    return { rates: { ...ratesOf(kernel, average), ...ratesOf(calls, average), ...ratesOf(scrapes, 'mean') }, seconds }
  } finally {
    clearInterval(sampler)
    await stopPerf()
  }
}

interface Reading {
  atSeconds: number
  totals: Counts
}

function readingOf(totals: Counts): Reading {
  return { atSeconds: performance.now() / SECOND_MS, totals }
}

/** Returns how much each total grew per second. The readings are a second apart, except for the last. */
export function ratesOf(readings: readonly Reading[], average: Average): Counts {
  const rateOf = (name: string) => {
    const between = (from: Reading, to: Reading) =>
      (to.totals[name]! - from.totals[name]!) / (to.atSeconds - from.atSeconds)
    if (average === 'mean' || readings.length < 3) return between(readings[0]!, readings.at(-1)!)
    return medianOf(readings.slice(1, -1).map((to, i) => between(readings[i]!, to)))
  }
  return Object.fromEntries(Object.keys(readings[0]!.totals).map((name) => [name, rateOf(name)]))
}

/** Subtracts what idling for the same time would have cost, and divides the rest among the requests. */
export function perRequest(busy: Period, idle: Period, requests: number): Counts {
  return Object.fromEntries(
    Object.entries(busy.rates).map(([name, rate]) => [name, ((rate - idle.rates[name]!) * busy.seconds) / requests]),
  )
}

/** Reads the output of `perf stat -x, -I`, whose lines begin with the time, the interval's count, the unit and the event. */
export function parsePerf(output: string): Reading[] {
  const rows = output.split('\n').map((line) => line.split(','))
  const times = rows.filter((row) => row[3] === ANY_CALL).map((row) => Number(row[0]))
  return [0, ...times].map((atSeconds) => {
    const past = rows.filter((row) => Number(row[0]) <= atSeconds)
    // An interval in which no thread ran is "not counted".
    const totalOf = (event: string) =>
      sum(past.filter((row) => row[3] === event && row[1] !== '<not counted>').map((row) => Number(row[1])))
    const syncs = sum(SYNC_CALLS.map(totalOf))
    return { atSeconds, totals: { 'system calls': totalOf(ANY_CALL), 'futex calls': totalOf(FUTEX_CALL), syncs } }
  })
}

/**
 * Counts system calls until the returned function is called, which resolves with perf's output. strace would stop a
 * server at each call, and so change how it batches.
 */
async function startPerf(pids: readonly number[]): Promise<() => Promise<string>> {
  // perf counts while its command runs. This one announces its start, and ends when its input does.
  const command = ['sh', '-c', 'echo; cat']
  const events = [ANY_CALL, FUTEX_CALL, ...SYNC_CALLS].join()
  const perf = spawn('perf', ['stat', '-x,', '-I', `${SECOND_MS}`, '-e', events, '-p', pids.join(), '--', ...command])
  let output = ''
  perf.stderr.on('data', (data) => (output += data))
  const ended = once(perf, 'close').catch((error: Error) => (output += error.message))
  const isCounting = await Promise.race([once(perf.stdout, 'data').then(() => true), ended.then(() => false)])
  if (!isCounting) process.stderr.write(`Cannot count system calls, which needs perf and root: ${output.trim()}\n`)
  return async () => {
    perf.stdin.destroy()
    await ended
    return output
  }
}

/** Returns how often the threads of a process have gone to sleep, and so had to be woken. */
function wakeUpsOf(pid: number): number {
  const ofThread = (thread: string) => {
    try {
      return Number(/^voluntary_ctxt_switches:\s+(\d+)/m.exec(readFileSync(`/proc/${thread}/status`, 'latin1'))![1])
    } catch {
      // The thread has just ended.
      return 0
    }
  }
  return sum(readdirSync(`/proc/${pid}/task`).map(ofThread))
}

function sum(values: readonly number[]): number {
  return values.reduce((total, value) => total + value, 0)
}
