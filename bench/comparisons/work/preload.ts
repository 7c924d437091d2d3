/**
 * Runs inside the node of `work`, and removes every influence of the machine's speed on what the node does.
 *
 * - The clock and the timers advance only on request.
 * - The process is blocked between requests, so it finds all the clients' input together.
 * - A storage thread gets a message only when the main thread is idle, and the main thread then waits for the reply.
 */
import { read, readSync, writeFileSync } from 'node:fs'
import { type HeapProfiler, type Profiler, type Runtime, Session } from 'node:inspector/promises'
import { mock } from 'node:test'
import { promisify } from 'node:util'
import { GCProfiler, getHeapStatistics } from 'node:v8'
import { isMainThread, Worker } from 'node:worker_threads'
import { CONTROL_FD, type Request, type Work } from './protocol.ts'

const START_MS = Date.UTC(2030, 0, 1, 12)
/** The start takes a varying time. A jump to a multiple of this then restarts all periodic work at the same moment. */
const SETTLE_MS = 120_000
/** The threads that reply to each message. */
const STORAGE_THREADS: readonly unknown[] = ['storage', 'prefetch']
/** A closed socket reports that at the end of a turn, so one quiet turn does not show that the node is idle. */
const QUIET_TURNS = 2
const SAMPLING = {
  samplingInterval: 4_096,
  includeObjectsCollectedByMajorGC: true,
  includeObjectsCollectedByMinorGC: true,
}

const { setImmediate: realSetImmediate, setInterval: realSetInterval, clearInterval: realClearInterval } = globalThis
const { postMessage } = Worker.prototype
const session = new Session()
const collections = new GCProfiler()
const held: { thread: Worker; message: { bytes?: number } | null }[] = []
let elapsedMs = 0
let isSampling = false
let immediates = 0
let writes = 0
let writtenBytes = 0
let before = getHeapStatistics()

function stopClock(): void {
  mock.timers.enable({ apis: ['setTimeout', 'setInterval', 'Date'], now: START_MS })
  performance.now = () => elapsedMs
  Object.defineProperty(performance, 'timeOrigin', { value: START_MS })
}

function advance(ms: number): void {
  elapsedMs += ms
  mock.timers.tick(ms)
}

function watchPendingWork(): void {
  globalThis.setImmediate = ((...args: Parameters<typeof setImmediate>) => {
    immediates++
    return realSetImmediate(...args)
  }) as typeof setImmediate
  Worker.prototype.postMessage = function (this: Worker, message, transfers) {
    if (STORAGE_THREADS.includes(this.threadName)) held.push({ thread: this, message })
    else postMessage.call(this, message, transfers)
  }
}

async function runUntilIdle(): Promise<void> {
  const activity = () => immediates + performance.nodeTiming.uvMetricsInfo.events
  for (;;) {
    for (let quiet = 0, last = -1; quiet < QUIET_TURNS;) {
      await new Promise((resolve) => realSetImmediate(resolve))
      const now = activity()
      quiet = now === last ? quiet + 1 : 0
      last = now
    }
    const next = held.shift()
    if (next === undefined) return
    const { thread, message } = next
    if (message?.bytes !== undefined) {
      writes++
      writtenBytes += message.bytes
    }
    postMessage.call(thread, message)
    await new Promise<void>((resolve) =>
      thread.on('message', function onReply(reply?: { type?: string }) {
        if (reply?.type === 'notices') return
        thread.off('message', onReply)
        resolve()
      }),
    )
  }
}

async function begin(samples: boolean): Promise<void> {
  await session.post('Profiler.takePreciseCoverage')
  isSampling = samples
  if (samples) await session.post('HeapProfiler.startSampling', SAMPLING)
  writes = 0
  writtenBytes = 0
  collections.start()
  before = getHeapStatistics()
}

async function end(): Promise<Work> {
  const after = getHeapStatistics()
  // `total_allocated_bytes` is no substitute: it can count an unused part of a page many times.
  let heapBytes = after.used_heap_size - before.used_heap_size
  let bufferBytes = after.external_memory - before.external_memory
  for (const { beforeGC, afterGC } of collections.stop().statistics) {
    heapBytes += beforeGC.heapStatistics.usedHeapSize - afterGC.heapStatistics.usedHeapSize
    bufferBytes += beforeGC.heapStatistics.externalMemory - afterGC.heapStatistics.externalMemory
  }
  const allocations: Work['allocations'] = {}
  if (isSampling) addSamples(allocations, (await session.post('HeapProfiler.stopSampling')).profile.head, '(Node.js)')
  const operations: Work['operations'] = {}
  for (const { url, functions } of (await session.post('Profiler.takePreciseCoverage')).result) {
    for (const { functionName, ranges } of functions) {
      const name = nameOf({ url, functionName })
      if (name !== null) operations[name] = (operations[name] ?? 0) + operationsOf(ranges)
    }
  }
  return { heapBytes, bufferBytes, operations, allocations, writes, writtenBytes }
}

/** Returns null for a function that belongs neither to the build nor to one of its libraries. */
function nameOf({ url, functionName }: Pick<Runtime.CallFrame, 'url' | 'functionName'>): string | null {
  // The name leaves out the file, because the bundler moves functions between files.
  const folder = /^.*\/(?:build|node_modules)\/([^/]*)/.exec(url)?.[1]
  return folder === undefined ? null : `${folder}: ${functionName || '(anonymous)'}`
}

function addSamples(sums: Work['allocations'], node: HeapProfiler.SamplingHeapProfileNode, caller: string): void {
  const name = nameOf(node.callFrame) ?? caller
  sums[name] = (sums[name] ?? 0) + node.selfSize
  for (const child of node.children) addSamples(sums, child, name)
}

/**
 * Counts the calls of a function, and the iterations of its loops. The first range is the function, and the others are
 * its blocks, each after the one that contains it. A block that ran more often than that one is the body of a loop.
 */
function operationsOf(ranges: readonly Profiler.CoverageRange[]): number {
  return ranges.reduce((sum, { count, endOffset }, i) => {
    const outer = ranges.findLast((other, j) => j < i && other.endOffset >= endOffset)
    return sum + Math.max(0, count - (outer?.count ?? 0))
  }, 0)
}

async function respond(request: Request): Promise<unknown> {
  if (request.type === 'begin') return await begin(request.samples)
  if (request.type === 'end') return await end()
  advance(request.ms)
  return await runUntilIdle()
}

/** The node starts freely on a slow clock, until the first request arrives. */
async function serve(): Promise<void> {
  const input = Buffer.alloc(256)
  const ticks = realSetInterval(() => advance(1), 2)
  let { bytesRead } = await promisify(read)(CONTROL_FD, input, 0, input.length, null)
  realClearInterval(ticks)
  watchPendingWork()
  advance(2 * SETTLE_MS - (elapsedMs % SETTLE_MS))
  // A node imports some modules only after its start.
  do await runUntilIdle()
  while (process.getActiveResourcesInfo().some((name) => /^(FSReq|CloseReq|FileHandle)/.test(name)))
  for (; bytesRead > 0; bytesRead = readSync(CONTROL_FD, input)) {
    const response = await respond(JSON.parse(input.toString('utf8', 0, bytesRead)))
    writeFileSync(CONTROL_FD, `${JSON.stringify(response ?? null)}\n`)
  }
  // An orderly stop would wait for the clock.
  process.kill(process.pid, 'SIGKILL')
}

if (isMainThread) {
  stopClock()
  session.connect()
  await session.post('Profiler.enable')
  await session.post('Profiler.startPreciseCoverage', { callCount: true, detailed: true })
  void serve()
}
