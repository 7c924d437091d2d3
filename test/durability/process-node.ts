import { setTimeout as delay } from 'node:timers/promises'
import { seededRandom } from '../../src/base/clock.ts'
import { ANY_PORTS, type CliProcess, type Finished, spawnCli } from '../cli/run-cli.ts'
import { newHistory } from './checker.ts'
import type { Until } from './fleet.ts'
import { type ClientEnvironment, type Dial, dialTcp } from './peer.ts'
import type { Stage } from './stage.ts'

/** A node in its own process, which can be killed and restarted on the same data directory. */
export class ProcessNode {
  kills = 0
  #process: CliProcess | null = null
  #port = 1
  readonly data: string
  readonly #settings: readonly string[]
  readonly #preload: string | undefined
  #api = ''
  /** True if the test has ended the current process. */
  #stopped = false

  /** @param preload JavaScript that runs first, in the process and in its storage thread */
  constructor(data: string, settings: readonly string[] = [], preload?: string) {
    this.data = data
    this.#preload = preload
    this.#settings = ['log.level=error', 'tenants.default.queueMessagesMax=1000000', ...settings]
  }

  /** Connects a client to the current process's port. */
  readonly dial: Dial = dialTcp(() => this.#port)

  /** Spawns the process without waiting, so that it can be killed before it is ready. */
  async spawn(flags: readonly string[] = []): Promise<void> {
    const sets = this.#settings.flatMap((setting) => ['--set', setting])
    const args = ['start', '--data', this.data, ...ANY_PORTS, ...sets, ...flags]
    this.#process = await spawnCli(args, this.#preload === undefined ? {} : { preload: this.#preload })
    this.#stopped = false
  }

  /** Waits in real time. Throws, with the node's output, if the process exits without `kill` or `stop`. */
  readonly until: Until = async (condition, msMax) => {
    const hasExited = () => !this.#stopped && this.#process?.exitReport != null
    const isMet = await untilReal(() => hasExited() || condition(), msMax)
    if (!hasExited()) return isMet
    await this.finished
    throw new Error(`The node ${this.#process!.exitReport}`)
  }

  /** Resolves when the node accepts connections. */
  async ready(): Promise<void> {
    const [, port] = await this.#process!.waitFor(/^listening {2}tcp \(tcp\) \S+:(\d+)\n[\s\S]*^ready /m)
    this.#port = Number(port)
    const api = /^listening {2}api \(http\) (\S+)$/m.exec(this.#process!.stdout)
    this.#api = api?.[1] ?? ''
  }

  async start(flags: readonly string[] = []): Promise<void> {
    await this.spawn(flags)
    await this.ready()
  }

  get pid(): number {
    return this.#process!.child.pid!
  }

  /** Resolves when the process exits by itself. */
  get finished(): Promise<Finished> {
    return this.#process!.finished
  }

  /** The process's output so far. */
  get output(): string {
    return this.#process!.stdout + this.#process!.stderr
  }

  /** Sends a request to a path below /api/v1. */
  request(method: string, path: string, body?: object): Promise<Response> {
    const content = body && { headers: { 'content-type': 'application/json' }, body: JSON.stringify(body) }
    return fetch(`${this.#api}/api/v1/${path}`, { method, ...content })
  }

  /** Returns the node's readiness report. */
  async readiness(): Promise<{ ready: boolean; degraded: boolean; text: string }> {
    const answer = await fetch(`${this.#api}/readyz`)
    const text = await answer.text()
    return { ready: answer.ok, degraded: JSON.parse(text).degraded, text }
  }

  /** kill -9. */
  async kill(): Promise<void> {
    this.kills++
    this.#stopped = true
    this.#process!.kill('SIGKILL')
    const { code, stdout, stderr } = await this.#process!.finished
    if (code !== null) throw new Error(`The node ended by itself with ${code}: ${stdout}${stderr}`)
    this.#errors += stdout.replace(/^(listening|console|ready) .*\n/gm, '') + stderr
  }

  /** The error output of all processes so far. */
  get errors(): string {
    return this.#errors
  }
  #errors = ''

  async stop(): Promise<void> {
    this.#stopped = true
    this.#process!.kill('SIGTERM')
    const { code, stdout, stderr } = await this.#process!.finished
    if (code !== 0) throw new Error(`The node stopped with ${code}: ${stdout}${stderr}`)
    this.#errors += stdout.replace(/^(listening|console|ready) .*\n/gm, '') + stderr
  }
}

/** Waits in real time. */
export const untilReal: Until = async (condition, msMax = 30_000) => {
  const endMs = performance.now() + msMax
  while (!condition() && performance.now() < endMs) await delay(2)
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
    return this.node.kill()
  }

  start(): Promise<void> {
    return this.node.start()
  }

  async pause(ms: number): Promise<void> {
    await delay(ms)
  }
}
