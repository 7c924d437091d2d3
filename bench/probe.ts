import { once } from 'node:events'
import { existsSync, readFileSync } from 'node:fs'
import { setTimeout as delay } from 'node:timers/promises'
import { fileURLToPath } from 'node:url'
import { brokerCore, type Child, generatorCore, startPinned } from './brokers/child.ts'
import { LatencyRecorder } from './generator/latency.ts'
import type { Latency, Target } from './spec.ts'

const program = fileURLToPath(new URL('./generator/probe.js', import.meta.url))
/** It collects its garbage every ten seconds, not every second. */
const flags = ['--min-semi-space-size=16']
const statPath = '/proc/stat'
/** In a core's line of that file, see proc_stat(5). */
const stealColumn = 8

export interface Second {
  /** From publish to arrival, of each message that arrived in it. */
  micros: number[]
  /** The kernel has counted time that the host of this virtual machine took from the broker's core or the probe's. */
  stolen: boolean
}

/** Steady messages of a tenant that does nothing else: what it notices of whatever the broker does meanwhile. */
export class Probe {
  readonly #child: Child = startPinned(generatorCore, process.execPath, [...flags, program], { ipc: true, first: true })
  readonly #ended = once(this.#child.process, 'exit').then(() => null)

  static async start(target: Target): Promise<Probe> {
    const probe = new Probe()
    await probe.#ask(target)
    return probe
  }

  /** Throws where no message arrives. */
  async measure(count: number): Promise<Second[]> {
    await this.#ask('begin')
    const beganMs = performance.now()
    const ticks = [stolenTicks()]
    while (ticks.length <= count) {
      await delay(Math.max(0, beganMs + ticks.length * 1000 - performance.now()))
      ticks.push(stolenTicks())
    }
    const arrived = await this.#ask('end')
    const seconds = ticks.slice(1).map((after, i) => ({ micros: arrived[i] ?? [], stolen: after > ticks[i]! }))
    if (latencyOf(seconds) === null) throw new Error(`No message of the probe arrived in ${count} s`)
    return seconds
  }

  stop(): Promise<void> {
    return this.#child.stop()
  }

  async #ask(question: Target | string): Promise<number[][]> {
    const answered = once(this.#child.process, 'message')
    this.#child.process.send(question, () => {})
    const answer = await Promise.race([answered, this.#ended])
    if (answer === null) throw new Error(`The probe stopped: ${this.#child.output()}`)
    return answer[0] as number[][]
  }
}

/** Of all their messages together; null: there are none. */
export function latencyOf(seconds: readonly Second[]): Latency | null {
  const latency = new LatencyRecorder()
  for (const { micros } of seconds) for (const took of micros) latency.record(0, took)
  return latency.summary()
}

/** Hundredths of a second since the machine started; 0 where the system does not tell. */
function stolenTicks(): number {
  if (!existsSync(statPath)) return 0
  const lines = readFileSync(statPath, 'latin1').split('\n')
  const of = (core: number) =>
    Number(lines.find((line) => line.startsWith(`cpu${core} `))?.split(' ')[stealColumn] ?? 0)
  return of(brokerCore) + of(generatorCore)
}
