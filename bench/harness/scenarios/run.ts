/** One run: starts the broker and the load generator, follows both, stops both, returns the result. */
import { fileURLToPath } from 'node:url'
import { cpuMicros, rssMib } from '../../../src/loadgen/proc.ts'
import type { Measured, Result, ScenarioName, Spec } from '../../../src/loadgen/spec.ts'
import { type Broker, type BrokerOptions, startBroker, unsupported } from '../brokers/index.ts'
import { tlsListener } from '../brokers/tls.ts'
import { generatorCore, startPinned } from '../child.ts'
import type { Order, Report } from '../generator/main.ts'
import type { Line } from '../report.ts'
import { watchEventLoop } from './event-loop.ts'
import { measureRestart } from './restart.ts'
import { measureStart } from './start.ts'

const generator = fileURLToPath(new URL('../generator/main.ts', import.meta.url))
const rssEveryMs = 200
/** Extra time allowed for connecting, draining and other phases that `--seconds` does not limit. */
const spareMs = 120_000
/** `queue-fill` fails if it fills and drains its queues more slowly than this. */
const slowestFillBytesPerMs = 500
/**
 * The benchmark scenarios in which the broker is also allowed to run on the load generator's CPU core, because the
 * broker does disk and CPU work in parallel. In these scenarios the generator sleeps when it is idle, to leave the core
 * free.
 */
const sharingScenarios: readonly ScenarioName[] = ['offline-acks', 'offline-fan-out', 'long', 'queue-fill']

export async function runOnce(options: BrokerOptions, spec: Spec, onLine: (line: Line) => void): Promise<Result> {
  const reason = unsupported(options.name, spec)
  if (reason) throw new Error(`Cannot run "${spec.scenario}": ${reason}`)
  if (spec.scenario === 'start') return { broker: options.name, spec, rssMib: null, ...(await measureStart(options)) }
  if (spec.scenario === 'restart') {
    const log = (text: string) => process.stderr.write(`${text}\n`)
    return { broker: options.name, spec, rssMib: null, ...(await measureRestart(options, spec, log)) }
  }
  const secure = spec.tls && options.name === 'flockmq' ? await tlsListener() : null
  const set = [...(secure?.set ?? []), ...options.set]
  const broker = await startBroker({ ...options, set, allCores: sharingScenarios.includes(spec.scenario) })
  const target = { ...broker.target, port: secure?.port ?? broker.target.port, tls: spec.tls }
  try {
    const memory = watchMemory(broker.target.pid)
    const loop = spec.scenario === 'flood' ? watchEventLoop(broker, spec) : null
    const measured = await generate({ target }, spec, (line) => {
      loop?.onLine(line)
      onLine(line)
    }).finally(() => clearInterval(memory.timer))
    const extra = { ...measured.extra, ...(await loop?.metrics()) }
    return { broker: options.name, spec, ...measured, extra, rssMib: memory.metrics() }
  } finally {
    await broker.stop()
  }
}

/** Runs the load generator against a running broker. */
export function generate(
  { target }: Pick<Broker, 'target'>,
  spec: Spec,
  onLine: (line: Line) => void,
  { run, shared = false, yields = false }: { run?: string; shared?: boolean; yields?: boolean } = {},
): Promise<Measured> {
  const child = startPinned(shared ? null : generatorCore, process.execPath, ['--max-semi-space-size=32', generator], {
    ipc: true,
    yields,
  })
  // `long` needs extra time to drain its queues at the end.
  const fillMs = spec.scenario === 'queue-fill' ? spec.queueBytes / slowestFillBytesPerMs : 0
  const limit = spareMs + fillMs + (spec.warmup + spec.seconds * (spec.scenario === 'long' ? 3 : 1)) * 1000
  return new Promise<Measured>((resolve, reject) => {
    const fail = (why: string) => reject(new Error(`Run "${spec.scenario}" failed: ${why}`))
    const timer = setTimeout(() => fail(`not done after ${limit / 1000} s`), limit)
    const addUsage = usageReader(target.pid)
    child.process.on('message', (report: Report) => {
      if (report.type === 'progress') onLine({ ...report.line, ...addUsage() })
      else if (report.type === 'measured') resolve(report.measured)
      else fail(report.reason)
    })
    child.process.once('exit', () => {
      clearTimeout(timer)
      fail(`the load generator stopped: ${child.output()}`)
    })
    child.process.send({ spec, target, ...(run === undefined ? {} : { run }) } satisfies Order)
  }).finally(() => child.stop())
}

function usageReader(pid: number): () => Pick<Line, 'brokerCpuPercent' | 'rssMib'> {
  let last = { at: performance.now(), cpu: pid === 0 ? null : cpuMicros(pid) }
  return () => {
    const now = { at: performance.now(), cpu: pid === 0 ? null : cpuMicros(pid) }
    const used = now.cpu === null || last.cpu === null ? null : (now.cpu - last.cpu) / (now.at - last.at) / 10
    last = now
    return { brokerCpuPercent: used, rssMib: pid === 0 ? null : rssMib(pid) }
  }
}

/** Samples the resident memory, to report it before the run, after it, and at its peak. */
function watchMemory(pid: number): { timer: NodeJS.Timeout; metrics(): Result['rssMib'] } {
  const before = pid === 0 ? null : rssMib(pid)
  let peak = before ?? 0
  const timer = setInterval(() => {
    peak = Math.max(peak, rssMib(pid) ?? 0)
  }, rssEveryMs)
  const metrics = () => {
    const after = pid === 0 ? null : rssMib(pid)
    return before === null || after === null ? null : { before, after, peak: Math.max(peak, after) }
  }
  return { timer, metrics }
}
