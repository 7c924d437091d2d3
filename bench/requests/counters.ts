/** Counts what the servers of a cluster do during a piece of work. */
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { readdirSync, readFileSync } from 'node:fs'
import { childrenOf, cpuMicros } from '../../src/loadgen/proc.ts'
import type { Site } from './sites.ts'

/** Amounts by their name in the results. One that cannot be measured is NaN. */
export type Counts = Record<string, number>

/** How much each total grew, and in how many ms. */
export type Period = Record<string, { amount: number; ms: number }>

const ANY_CALL = 'raw_syscalls:sys_enter'
const SYNC_CALLS = ['syscalls:sys_enter_fdatasync', 'syscalls:sys_enter_fsync']

export async function countDuring(site: Site, work: () => Promise<unknown>): Promise<Period> {
  const servers = site.targets.map(({ pid }) => pid)
  const pids = servers.flatMap((pid) => [pid, ...childrenOf(pid)])
  const readKernel = () => ({
    'CPU ms': sum(servers.map((pid) => cpuMicros(pid) ?? NaN)) / 1_000,
    'wake-ups': sum(pids.map(wakeUpsOf)),
  })
  // A scrape costs as much as dozens of requests, so the kernel counts only between the two scrapes.
  const endScrapes = await startPeriod(() => site.scrape())
  const stopPerf = await startPerf(pids)
  try {
    const endKernel = await startPeriod(readKernel)
    await work()
    const kernel = await endKernel(async () => ({ ...readKernel(), ...parsePerf(await stopPerf()) }))
    return { ...kernel, ...(await endScrapes()) }
  } finally {
    await stopPerf()
  }
}

type ReadTotals = () => Counts | Promise<Counts>

/** Returns the function that ends the period. A total that only its last reading has began at zero. */
async function startPeriod(read: ReadTotals): Promise<(readLast?: ReadTotals) => Promise<Period>> {
  const beganMs = performance.now()
  const before = await read()
  return async (readLast = read) => {
    const ms = performance.now() - beganMs
    const after = Object.entries(await readLast())
    return Object.fromEntries(after.map(([name, total]) => [name, { amount: total - (before[name] ?? 0), ms }]))
  }
}

/** Takes the lower rate of each total from two periods of idling, because either may include work that was left over. */
export function quieterOf(a: Period, b: Period): Period {
  const rateOf = ({ amount, ms }: Period[string]) => amount / ms
  return Object.fromEntries(
    Object.entries(a).map(([name, own]) => [name, rateOf(own) <= rateOf(b[name]!) ? own : b[name]!]),
  )
}

/** Subtracts what idling for the same time would have cost, and divides the rest among the requests. */
export function perRequest(busy: Period, idle: Period, requests: number): Counts {
  const net = (name: string) => busy[name]!.amount - (idle[name]!.amount * busy[name]!.ms) / idle[name]!.ms
  return Object.fromEntries(Object.keys(busy).map((name) => [name, net(name) / requests]))
}

/** Reads the output of `perf stat -x,`, whose lines begin with the count, the unit and the event. */
export function parsePerf(output: string): Counts {
  const rows = output.split('\n').map((line) => line.split(','))
  const countOf = (event: string) => Number(rows.find((row) => row[2] === event)?.[0])
  return { 'system calls': countOf(ANY_CALL), syncs: sum(SYNC_CALLS.map(countOf)) }
}

/**
 * Counts system calls until the returned function is called, which resolves with perf's output. strace would stop a
 * server at each call, and so change how it batches.
 */
async function startPerf(pids: readonly number[]): Promise<() => Promise<string>> {
  // perf counts while its command runs. This one announces its start, and ends when its input does.
  const command = ['sh', '-c', 'echo; cat']
  const perf = spawn('perf', [
    'stat',
    '-x,',
    '-e',
    [ANY_CALL, ...SYNC_CALLS].join(),
    '-p',
    pids.join(),
    '--',
    ...command,
  ])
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
