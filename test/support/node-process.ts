/** A real node, as a child process. It does not import vitest, because the chaos, damage and upgrade runs use it too. */
import { spawnSync } from 'node:child_process'
import { basename } from 'node:path'
import type { Member, MemberList } from '../../src/cluster/member-list.ts'
import { readGeneratedToken } from '../../src/data-dir/token-file.ts'
import { childrenOf } from '../../src/loadgen/proc.ts'
import type { ListenerInfo } from '../../src/node/contract.ts'
import { type CliProcess, type Finished, type RunOptions, runCli, spawnProgram } from '../modules/cli/run-cli.ts'
import { builtMain } from './build.ts'
import { freePort, freePorts } from './free-ports.ts'
import { fetchTrusting } from './https.ts'
import { repeatCommand } from './repeat.ts'
import { until, WAIT_MS_MAX } from './wait.ts'

/** Only ends a hang. It is shorter than a wait, so that a wait can repeat the request. */
const REQUEST_MS_MAX = 60_000
const LOG_CHARS_SHOWN = 8_000
/** The part of a log that fits into the summary at the end of a CI run. */
const LOG_CHARS_QUOTED = 400

export interface NodeOptions extends Omit<RunOptions, 'input'> {
  /** `node.name`. Without it the node chooses its name, and messages name its data directory. */
  name?: string
  engine?: string
  workers?: number
  /** Further settings, as `key=value`. They override the other options. */
  set?: readonly string[]
  /** Further arguments of `flockmq start`. They override `set`. */
  args?: readonly string[]
  /** The address on which the gossip, API and MQTT listeners are bound, if it is not 127.0.0.1. */
  host?: string
  /** Whether the ports stay the same across restarts. By default the system chooses them at each start. */
  keepsPorts?: boolean
  /** The API token that requests carry. Default: the one that the node has generated, if any. */
  token?: string
  /** The node's certificate, if it has a listener named `tls` and its API uses TLS. */
  certificate?: string
  /** How often the node is started again after it has exited by itself, as under systemd or Kubernetes. Default 0. */
  restartsMax?: number
  /** Called with the node's `exitReport` whenever it exits by itself. */
  onExit?(report: string): void
}

type Ports = Record<'api' | 'cluster' | 'rpc' | 'mqtt', number>

/** The node has exited by itself and will not be started again, so repeating a request cannot help. */
export class NodeExited extends Error {
  override name = 'NodeExited'
}

/** The nodes that are up, or have been since the last `forgetKilledNodes`. */
const known = new Set<NodeProcess>()

export class NodeProcess {
  readonly name: string
  readonly data: string
  /** A change takes effect at the next start. */
  readonly options: NodeOptions
  /** The signal or exit code of each process that exited by itself. Emptying it resets the count of restarts. */
  exits: string[] = []
  /** The URL of the HTTP API. */
  api = ''
  /** The gossip address. */
  address = ''
  /** A `fetch` that trusts the node's certificate. */
  readonly trustingFetch: typeof fetch
  readonly #processes: CliProcess[] = []
  #current: CliProcess | null = null
  #lastExited: CliProcess | null = null
  #ports: Ports | null = null

  constructor(data: string, options: NodeOptions = {}) {
    this.name = options.name ?? basename(data)
    this.data = data
    this.options = { ...options }
    this.trustingFetch = options.certificate === undefined ? fetch : fetchTrusting(options.certificate)
  }

  get args(): readonly string[] {
    return this.options.args ?? []
  }

  set args(args: readonly string[]) {
    this.options.args = args
  }

  /** True from `spawn` until `kill`. */
  get up(): boolean {
    return this.#current !== null
  }

  get pid(): number {
    return this.#current!.child.pid!
  }

  get host(): string {
    return this.options.host ?? '127.0.0.1'
  }

  /** The port of the MQTT listener: the one with TLS, if the node has a certificate. */
  get mqttPort(): number {
    return this.#ports?.mqtt ?? this.port(this.#mqttListener)
  }

  get rpcAddress(): string {
    return `${this.host}:${this.#ports?.rpc ?? this.port('rpc')}`
  }

  get mqttUrl(): string {
    return `${this.#mqttListener === 'tls' ? 'mqtts' : 'mqtt'}://${this.host}:${this.mqttPort}`
  }

  /** The standard output of the current process. */
  get output(): string {
    return this.#current?.stdout ?? ''
  }

  /** The output of all processes that have run on this data directory. */
  get allOutput(): string {
    return this.#processes.map(({ stdout, stderr }) => stdout + stderr).join('')
  }

  /** Resolves when the current process exits. */
  get ended(): Promise<Finished> {
    return this.#current!.finished
  }

  /** Says how the current process exited and what it printed. Null unless it has exited by itself. */
  get exitReport(): string | null {
    const report = this.#current?.exitReport
    return report ? `Node ${this.name} ${report}` : null
  }

  /** Fixes the node's ports, so that `api`, `address` and `mqttPort` are known before it starts. */
  async reservePorts(gossipPort?: number): Promise<void> {
    if (this.#ports !== null) return
    const [api, rpc, mqtt] = (await freePorts(3)) as [number, number, number]
    const cluster = gossipPort ?? (await freePort())
    this.#ports = { api, cluster, rpc, mqtt }
    this.api = `${this.options.certificate === undefined ? 'http' : 'https'}://${this.host}:${api}`
    this.address = `${this.host}:${cluster}`
  }

  /**
   * Starts the process without waiting for it.
   * @param program the `main.js` of another build, for this start only
   */
  async spawn(program = this.options.program): Promise<void> {
    if (this.options.keepsPorts) await this.reservePorts()
    this.#launch(program ?? (await builtMain()))
  }

  /** Starts the process, and waits until it listens. The node may not be ready yet. */
  async start(program?: string): Promise<void> {
    await this.spawn(program)
    await this.listening()
  }

  /** Waits until the current process listens. */
  async listening(): Promise<void> {
    await this.logged(/^(ready|started) .*\n/m)
    if (this.#ports !== null) return
    this.api = this.listener('api')
    this.address = this.listener('cluster')
  }

  /** Starts a process that is expected to exit, and returns its exit code and output. */
  async ends(): Promise<Finished> {
    return await this.#command(this.options.program ?? (await builtMain())).finished
  }

  /** Waits until the node reports that it is ready. */
  async ready(): Promise<void> {
    let last: unknown
    await until(
      () => `${this.name} at ${this.api} is ready: ${last}\nIts log ends: ${this.output.slice(-LOG_CHARS_QUOTED)}`,
      async () => {
        try {
          const response = await this.fetch('GET', '/readyz')
          last = await response.text()
          return response.ok
        } catch (error) {
          if (error instanceof NodeExited) throw error
          last = (error as Error).cause ?? error
          return false
        }
      },
    )
  }

  /** Waits until the standard output of the current process matches. Fails if the node exits first. */
  logged(pattern: RegExp): Promise<RegExpExecArray> {
    return until(
      () => `${this.name} logs ${pattern}:\n${this.allOutput}`,
      async () => pattern.exec(this.output) ?? (await this.assertAlive()) ?? null,
    )
  }

  /** Throws {@link NodeExited} if the node has exited by itself, and is not started again. */
  async assertAlive(): Promise<void> {
    if (this.exitReport === null) return
    const current = this.#current!
    await current.finished
    if (this.#current !== current) return
    const loop = this.exits.length > 1 && this.options.restartsMax ? `Crash loop: ${this.exits.join(', ')}. ` : ''
    throw new NodeExited(loop + this.exitReport)
  }

  get listeners(): ListenerInfo[] {
    const lines = this.output.matchAll(/^listening {2}(\S+) \((\S+)\) (\S+)$/gm)
    return [...lines].map(([, name, type, address]) => ({ name: name!, type: type!, address: address! }))
  }

  /** Returns the address of the named listener. */
  listener(name: string): string {
    const found = this.listeners.find((each) => each.name === name)
    if (found === undefined) throw new Error(`${this.name} has no listener "${name}": ${this.output}`)
    return found.address
  }

  port(listener: string): number {
    return Number(/:(\d+)(\/|$)/.exec(this.listener(listener))![1])
  }

  /** Signals the main process. */
  signal(signal: NodeJS.Signals): void {
    this.#current!.kill(signal)
  }

  /** Signals all workers, or the one that `choice` selects. */
  signalWorkers(signal: NodeJS.Signals, choice?: number): void {
    const pids = this.up && this.exitReport === null ? childrenOf(this.pid) : []
    for (const pid of pids.filter((_, i) => choice === undefined || i === choice % pids.length)) {
      try {
        process.kill(pid, signal)
      } catch (error) {
        if ((error as NodeJS.ErrnoException).code !== 'ESRCH') throw error
      }
    }
  }

  /** Pauses the main process during `work`, so that its files do not change meanwhile. */
  async paused<Result>(work: () => Result | Promise<Result>): Promise<Result> {
    const current = this.#current
    current?.kill('SIGSTOP')
    try {
      return await work()
    } finally {
      current?.kill('SIGCONT')
    }
  }

  /** Sends the signal, and waits until the node and its workers have exited. Returns null if the node is not up. */
  async kill(signal: NodeJS.Signals = 'SIGKILL'): Promise<Finished | null> {
    const current = this.#current
    if (current === null) return null
    // A paused process cannot handle a signal, and a paused worker would outlive its node.
    this.signalWorkers('SIGCONT')
    this.#current = null
    const wasRunning = current.exitReport === null
    current.kill(signal)
    current.kill('SIGCONT')
    const hang = setTimeout(() => current.kill('SIGKILL'), WAIT_MS_MAX)
    const finished = await current.finished
    clearTimeout(hang)
    if (!wasRunning || (signal === 'SIGKILL' && finished.code !== null)) this.#recordExit(current)
    if (signal !== 'SIGKILL' && wasRunning && current.child.signalCode === 'SIGKILL') {
      throw new Error(`${this.name} does not stop on ${signal}. Its output:\n${finished.stdout}${finished.stderr}`)
    }
    return finished
  }

  /** Stops the node with SIGTERM, and throws unless it was running and exits with code 0. */
  async stop(): Promise<void> {
    await this.assertAlive()
    const { code, stdout, stderr } = (await this.kill('SIGTERM'))!
    if (code !== 0) throw new Error(`${this.name} stopped with exit code ${code}: ${stdout}${stderr}`)
  }

  /** Ends the node, starts it again, and waits until it is ready. */
  async restart(signal: NodeJS.Signals = 'SIGTERM'): Promise<void> {
    await this.kill(signal)
    await this.start()
    await this.ready()
  }

  /** Runs a CLI command against this node. */
  run(...args: string[]): Promise<Finished> {
    const { prefix = [], program } = this.options
    return runCli([...args, '--data', this.data], { prefix, ...(program && { program }) })
  }

  /**
   * Repeats an idempotent CLI command while it fails temporarily, as during an election or a stall. A pattern among
   * the arguments matches a further error to wait out. Any other failure is thrown.
   */
  runUntilOk(...words: (string | RegExp)[]): Promise<Finished> {
    const args = words.filter((word) => typeof word === 'string')
    const expected = words.filter((word) => word instanceof RegExp)
    const run = () => this.assertAlive().then(() => this.run(...args))
    return repeatCommand(`${this.name}: ${args.join(' ')}`, run, expected)
  }

  /** Sends an HTTP request with the token, and with `body` as JSON. */
  async fetch(method: string, path: string, body?: unknown): Promise<Response> {
    const token = this.options.token ?? readGeneratedToken(this.data)
    const headers = {
      ...(token !== null && { authorization: `Bearer ${token}` }),
      ...(body !== undefined && { 'content-type': 'application/json' }),
    }
    const signal = AbortSignal.timeout(REQUEST_MS_MAX)
    try {
      return await this.trustingFetch(this.api + path, { method, headers, body: JSON.stringify(body) ?? null, signal })
    } catch (error) {
      await this.assertAlive()
      throw error
    }
  }

  /** Calls a route below `/api/v1`, and throws unless it succeeds. */
  async call<Body = unknown>(method: string, path: string, body?: unknown): Promise<Body> {
    return JSON.parse((await this.#text(method, `/api/v1${path}`, body)) || 'null') as Body
  }

  /** Returns the JSON at a path, whatever the status. */
  async get(path: string): Promise<unknown> {
    return await (await this.fetch('GET', path)).json()
  }

  async members(): Promise<MemberList> {
    return (await this.get('/api/v1/members')) as MemberList
  }

  async sees(other: NodeProcess): Promise<Member | undefined> {
    return (await this.members()).members.find(({ name }) => name === other.name)
  }

  /** Returns all metrics in the Prometheus text format. */
  metrics(): Promise<string> {
    return this.#text('GET', '/metrics')
  }

  /** Fetches the metrics once. The returned function sums the series of a metric whose labels contain `labels`. */
  async scrape(): Promise<(name: string, labels?: string) => number> {
    const lines = (await this.metrics()).split('\n')
    return (name, labels = '') =>
      lines
        .filter((line) => (line.startsWith(`${name}{`) || line.startsWith(`${name} `)) && line.includes(labels))
        .reduce((sum, line) => sum + Number(line.split(' ').at(-1)), 0)
  }

  async metric(name: string, labels = ''): Promise<number> {
    return (await this.scrape())(name, labels)
  }

  get #mqttListener(): 'tcp' | 'tls' {
    return this.options.certificate === undefined ? 'tcp' : 'tls'
  }

  async #text(method: string, path: string, body?: unknown): Promise<string> {
    const response = await this.fetch(method, path, body)
    const text = await response.text()
    if (!response.ok) throw new Error(`${method} ${path} on ${this.name}: ${response.status} ${text}`)
    return text
  }

  #launch(program: string): void {
    const started = this.#command(program)
    this.#processes.push(started)
    this.#current = started
    known.add(this)
    void started.finished.then(() => {
      if (this.#current !== started) return
      this.#recordExit(started)
      if (this.exits.length <= (this.options.restartsMax ?? 0)) this.#launch(program)
    })
  }

  #recordExit(exited: CliProcess): void {
    if (this.#lastExited === exited) return
    this.#lastExited = exited
    const { child, exitReport } = exited
    this.exits.push(child.signalCode ?? `exit code ${child.exitCode}`)
    this.options.onExit?.(`Node ${this.name} ${exitReport}`)
  }

  #command(program: string): CliProcess {
    const { name, engine, workers, host, set = [], prefix = [] } = this.options
    const { api = 0, cluster = 0, rpc = 0, mqtt = 0 } = this.#ports ?? {}
    const listener = `mqtt.listeners.${this.#mqttListener}`
    const own = {
      'node.name': name,
      'node.workers': workers,
      'store.engine': engine,
      'api.host': host,
      'api.port': api,
      'cluster.host': host,
      'cluster.port': cluster,
      'rpc.port': rpc,
      'mqtt.listeners.tcp.port': 0,
      'mqtt.listeners.ws.port': 0,
      [`${listener}.host`]: host,
      [`${listener}.port`]: mqtt,
    }
    const settings = Object.entries(own).flatMap(([key, value]) => (value === undefined ? [] : `${key}=${value}`))
    const flags = [...settings, ...set].flatMap((setting) => ['--set', setting])
    return spawnProgram([program, 'start', '--data', this.data, ...flags, ...this.args], {
      ...this.options,
      prefix: [...diesWithParent(), ...prefix],
    })
  }
}

let deathSignal: string[] | undefined

/** Returns a prefix that makes Linux kill a node when this process ends, even by SIGKILL. Empty without `setpriv`. */
export function diesWithParent(): string[] {
  const prefix = ['/usr/bin/setpriv', '--pdeathsig', 'KILL']
  deathSignal ??= spawnSync(prefix[0]!, [...prefix.slice(1), 'true']).status === 0 ? prefix : []
  return deathSignal
}

/** Kills every node that this process has started. */
export async function killNodes(): Promise<void> {
  await Promise.all([...known].map((node) => node.kill()))
}

/** Returns the end of the log of each node that is up, or has been since the last `forgetKilledNodes`. */
export function nodeLogs(): string {
  const logOf = ({ name, exits, allOutput }: NodeProcess) =>
    `--- Log of ${name}${exits.map((exit) => `, exited with ${exit}`).join('')} ---\n${allOutput.slice(-LOG_CHARS_SHOWN)}`
  return [...known].map(logOf).join('\n')
}

export function forgetKilledNodes(): void {
  for (const node of known) if (!node.up) known.delete(node)
}
