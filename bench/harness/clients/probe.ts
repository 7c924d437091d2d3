import { once } from 'node:events'
import { existsSync, readFileSync } from 'node:fs'
import { setTimeout as delay } from 'node:timers/promises'
import { fileURLToPath } from 'node:url'
import { LatencyRecorder } from '../../../src/loadgen/latency.ts'
import type { Latency, Target } from '../../../src/loadgen/spec.ts'
import { brokerCore, type Child, generatorCore, startPinned } from '../child.ts'

const program = fileURLToPath(new URL('../generator/probe.ts', import.meta.url))
/** A larger young generation, so that the probe collects garbage every ten seconds instead of every second. */
const flags = ['--min-semi-space-size=16']
const statPath = '/proc/stat'
/** The column of steal time in a core's line of /proc/stat. See proc_stat(5). */
const stealColumn = 8

export interface Second {
  /** The latency of each message that was sent in this second. */
  micros: number[]
  /** True if the hypervisor took CPU time from the broker's or the probe's core in this second. */
  stolen: boolean
}

/** Runs the latency probe, which shows how other activity on the broker affects a quiet tenant. */
export class Probe {
  readonly #child: Child = startPinned(generatorCore, process.execPath, [...flags, program], { ipc: true, first: true })
  readonly #ended = once(this.#child.process, 'exit').then(() => null)

  /** @param options `isPersistent` sends the messages through a persistent session's queue, at a lower rate */
  static async start(target: Target, options: { isPersistent?: boolean } = {}): Promise<Probe> {
    const probe = new Probe()
    await probe.#request({ ...target, ...options })
    return probe
  }

  /** Measures for `count` seconds. Throws if no message arrives. */
  async measure(count: number): Promise<Second[]> {
    await this.#request('begin')
    const beganMs = performance.now()
    const ticks = [stolenTicks()]
    while (ticks.length <= count) {
      await delay(Math.max(0, beganMs + ticks.length * 1000 - performance.now()))
      ticks.push(stolenTicks())
    }
    const arrived = await this.#request('end')
    const seconds = ticks.slice(1).map((after, i) => ({ micros: arrived[i] ?? [], stolen: after > ticks[i]! }))
    if (latencyOf(seconds) === null) throw new Error(`No message of the probe arrived in ${count} s`)
    return seconds
  }

  /** Measures while `work` runs, without regard to stolen CPU time. The last second is incomplete. */
  async measureDuring(work: () => Promise<unknown>): Promise<Second[]> {
    await this.#request('begin')
    await work()
    return (await this.#request('end')).map((micros) => ({ micros, stolen: false }))
  }

  stop(): Promise<void> {
    return this.#child.stop()
  }

  async #request(question: Target | string): Promise<number[][]> {
    const answered = once(this.#child.process, 'message')
    this.#child.process.send(question, () => {})
    const answer = await Promise.race([answered, this.#ended])
    if (answer === null) throw new Error(`The probe stopped: ${this.#child.output()}`)
    return answer[0] as number[][]
  }
}

/** Returns the latency percentiles over all these seconds, or null if they have no messages. */
export function latencyOf(seconds: readonly Second[]): Latency | null {
  const latency = new LatencyRecorder()
  for (const { micros } of seconds) for (const took of micros) latency.record(0, took)
  return latency.summary()
}

/** Returns the steal time of both cores since boot, in hundredths of a second, or 0 if it is unavailable. */
function stolenTicks(): number {
  if (!existsSync(statPath)) return 0
  const lines = readFileSync(statPath, 'latin1').split('\n')
  const of = (core: number) =>
    Number(lines.find((line) => line.startsWith(`cpu${core} `))?.split(' ')[stealColumn] ?? 0)
  return of(brokerCore) + of(generatorCore)
}
