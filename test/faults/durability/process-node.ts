import { connect } from 'node:net'
import { setTimeout as delay } from 'node:timers/promises'
import { seededRandom } from '../../../src/base/time/clock.ts'
import { NodeProcess } from '../../support/node-process.ts'
import { until } from '../../support/wait.ts'
import { newHistory } from './checker.ts'
import type { Until } from './fleet.ts'
import { type ClientEnvironment, type Dial, dialSocket } from './peer.ts'
import type { Stage } from './stage.ts'

/** A single node for the scripted clients of this folder. It logs only errors. */
export class ProcessNode extends NodeProcess {
  kills = 0
  /** The MQTT port of the current process, once it listens. */
  #port: number | null = null

  /** @param preload JavaScript that runs first, in the process and in its storage thread */
  constructor(data: string, settings: readonly string[] = [], preload?: string) {
    const set = ['log.level=error', 'tenants.default.queueMessagesMax=1000000', ...settings]
    super(data, { set, ...(preload !== undefined && { preload }) })
  }

  /** Connects a client to the current process. */
  readonly dial: Dial = dialSocket(() => (this.#port === null ? null : connect(this.#port, this.host)))

  /** Waits in real time. Throws, with the node's output, if the process exits without `kill` or `stop`. */
  readonly until: Until = async (condition, msMax) => {
    const isMet = await untilReal(() => this.exitReport !== null || condition(), msMax)
    await this.assertAlive()
    return isMet
  }

  override async listening(): Promise<void> {
    await super.listening()
    await this.logged(/^ready /m)
    this.#port = this.mqttPort
  }

  /** Returns the node's readiness report. */
  async readiness(): Promise<{ ready: boolean; degraded: boolean; text: string }> {
    const response = await this.fetch('GET', '/readyz')
    const text = await response.text()
    return { ready: response.ok, degraded: JSON.parse(text).degraded, text }
  }

  /** Kills the process with SIGKILL, and throws if it had already exited. */
  async crash(): Promise<void> {
    this.kills++
    this.#port = null
    const { code, stdout, stderr } = (await this.kill())!
    if (code !== null) throw new Error(`The node ended by itself with ${code}: ${stdout}${stderr}`)
  }

  /** The error output of all processes so far. */
  get errors(): string {
    return this.allOutput.replace(/^(listening|console|ready) .*\n/gm, '')
  }
}

/** The real-time form of the wait that scenarios share with the simulator. Their checkers report what did not happen. */
export const untilReal: Until = async (condition, msMax = 30_000) => {
  const endMs = performance.now() + msMax
  await until(`${condition}`, () => condition() || performance.now() >= endMs)
  return condition()
}

/** A stage with a real process and real time. */
export class ProcessStage implements Stage {
  readonly node: ProcessNode
  readonly surroundings: ClientEnvironment
  readonly until: Until

  constructor(data: string, seed: number, settings: readonly string[] = []) {
    this.node = new ProcessNode(data, settings)
    this.until = this.node.until
    this.surroundings = {
      dial: this.node.dial,
      history: newHistory(),
      random: seededRandom(seed),
      now: () => performance.now(),
      later: (ms, callback) => void setTimeout(callback, ms),
    }
  }

  crash(): Promise<void> {
    return this.node.crash()
  }

  start(): Promise<void> {
    return this.node.start()
  }

  async pause(ms: number): Promise<void> {
    await delay(ms)
  }
}
