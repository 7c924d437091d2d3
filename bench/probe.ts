import { once } from 'node:events'
import { setTimeout as delay } from 'node:timers/promises'
import { fileURLToPath } from 'node:url'
import { type Child, generatorCore, startPinned } from './brokers/child.ts'
import type { Latency, Target } from './spec.ts'

const program = fileURLToPath(new URL('./generator/probe.js', import.meta.url))

/** Steady messages of a tenant that does nothing else: what it notices of whatever the broker does meanwhile. */
export class Probe {
  readonly #child: Child = startPinned(generatorCore, process.execPath, [program], { ipc: true })
  readonly #ended = once(this.#child.process, 'exit')

  static async start(target: Target): Promise<Probe> {
    const probe = new Probe()
    await probe.#ask(target)
    return probe
  }

  /** From publish to arrival, of what arrives in the next `seconds`. */
  async measure(seconds: number): Promise<Latency> {
    await this.#ask('begin')
    await delay(seconds * 1000)
    const latency = await this.#ask('end')
    if (latency === null) throw new Error(`No message of the probe arrived in ${seconds} s`)
    return latency
  }

  stop(): Promise<void> {
    return this.#child.stop()
  }

  async #ask(question: Target | string): Promise<Latency | null> {
    const answered = once(this.#child.process, 'message')
    this.#child.process.send(question, () => {})
    const answer = await Promise.race([answered, this.#ended.then(() => null)])
    if (answer === null) throw new Error(`The probe stopped: ${this.#child.output()}`)
    return (answer[0] as { latency: Latency | null }).latency
  }
}
