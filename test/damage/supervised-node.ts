import { type CliProcess, spawnProgram } from '../cli/run-cli.ts'
import { Violation } from '../kv/sim/violation.ts'
import { retry } from './retry.ts'

/** More restarts than this after one fault are a crash loop. */
const RESTARTS_MAX = 5
const REQUEST_MS_MAX = 35_000
const STOP_MS_MAX = 60_000
/** The launcher's heap sizes. These nodes do too little work to repay the optimizing compiler. */
const V8_FLAGS = ['--max-semi-space-size=32', '--initial-heap-size=256', '--no-opt']

export interface NodeOptions {
  name: string
  data: string
  ports: { api: number; mqtt: number; cluster: number; rpc: number }
  args: readonly string[]
  /** The path of `main.js`. */
  program: string
}

/** A real node that is started again whenever it exits, as under systemd or Kubernetes. */
export class SupervisedNode {
  readonly name: string
  readonly data: string
  readonly mqttPort: number
  /** The value of `node.workers` at the next start. */
  workers = 1
  /** The signal or exit code of each process that ended without being stopped. */
  exits: string[] = []
  readonly #options: NodeOptions
  readonly #processes: CliProcess[] = []
  #current: CliProcess | null = null

  constructor(options: NodeOptions) {
    this.name = options.name
    this.data = options.data
    this.mqttPort = options.ports.mqtt
    this.#options = options
  }

  /** The output of all its processes. */
  get log(): string {
    return this.#processes.map(({ stdout, stderr }) => stdout + stderr).join('')
  }

  async start(): Promise<void> {
    const { ports, args, program } = this.#options
    const settings = [
      `node.name=${this.name}`,
      `node.workers=${this.workers}`,
      `api.port=${ports.api}`,
      `cluster.port=${ports.cluster}`,
      `rpc.port=${ports.rpc}`,
      `mqtt.listeners.tcp.port=${ports.mqtt}`,
      'mqtt.listeners.ws.port=0',
    ].flatMap((setting) => ['--set', setting])
    const started = spawnProgram([...V8_FLAGS, program, 'start', '--data', this.data, ...settings, ...args])
    this.#processes.push(started)
    this.#current = started
    void started.finished.then(async ({ code }) => {
      if (this.#current !== started) return
      this.exits.push(started.child.signalCode ?? `exit code ${code}`)
      if (this.exits.length <= RESTARTS_MAX) await this.start()
    })
  }

  async stop(signal: 'SIGTERM' | 'SIGKILL'): Promise<void> {
    const running = this.#current
    if (running === null) return
    this.#current = null
    running.kill(signal)
    const timer = setTimeout(() => running.kill('SIGKILL'), STOP_MS_MAX)
    await running.finished
    clearTimeout(timer)
    if (signal === 'SIGTERM' && running.child.signalCode === 'SIGKILL')
      throw new Violation(`${this.name} does not stop`)
  }

  async restart(): Promise<void> {
    await this.stop('SIGTERM')
    await this.start()
    await this.ready()
  }

  async ready(): Promise<void> {
    await retry(`${this.name} is ready`, () => this.#request('GET', '/readyz'))
  }

  /** Pauses the process during `work`, so that its files do not change meanwhile. */
  async paused<Result>(work: () => Result | Promise<Result>): Promise<Result> {
    const running = this.#current
    running?.kill('SIGSTOP')
    try {
      return await work()
    } finally {
      running?.kill('SIGCONT')
    }
  }

  /** Calls a route below `/api/v1`, and throws unless it succeeds. */
  async call<Body>(method: string, path: string, body?: object): Promise<Body> {
    return JSON.parse(await this.#request(method, `/api/v1${path}`, body)) as Body
  }

  /** Fetches the metrics. The returned function sums the series of one metric. */
  async metrics(): Promise<(name: string) => number> {
    const text = await this.#request('GET', '/metrics')
    return (name) =>
      [...text.matchAll(new RegExp(`^${name}(?:\\{.*\\})? (\\S+)$`, 'gm'))].reduce((sum, [, n]) => sum + Number(n), 0)
  }

  async #request(method: string, path: string, body?: object): Promise<string> {
    if (this.exits.length > RESTARTS_MAX)
      throw new Violation(`${this.name} is in a crash loop: ${this.exits.join(', ')}`)
    const response = await fetch(`http://127.0.0.1:${this.#options.ports.api}${path}`, {
      method,
      signal: AbortSignal.timeout(REQUEST_MS_MAX),
      ...(body && { body: JSON.stringify(body), headers: { 'content-type': 'application/json' } }),
    })
    const text = await response.text()
    if (!response.ok) throw new Error(`${method} ${path} on ${this.name}: ${response.status} ${text}`)
    return text
  }
}
