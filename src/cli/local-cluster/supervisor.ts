/** Starts the nodes of a local cluster, prefixes their output, and restarts or stops them on a signal. */
import { setTimeout as delay } from 'node:timers/promises'
import { styleText } from 'node:util'
import { listed } from '../../base/text/phrases.ts'
import { type Ended, NodeProcess } from './node-process.ts'
import type { NodePlan } from './plan.ts'

export interface SupervisorOptions {
  /** If true, the exit of one node does not stop the other nodes of the local cluster. */
  keepGoing: boolean
  /** If true, the same applies once the cluster has been ready. A failed start still stops all nodes. */
  isInteractive: boolean
  /** The API token for readiness checks. */
  token: string | null
}

/** Returns the lines to print when all running nodes are ready. */
type ReadyText = (nodes: number, seconds: number) => readonly string[]

const COLORS = ['cyan', 'yellow', 'green', 'magenta', 'blue', 'red', 'white', 'gray'] as const
const POLL_MS = 100
/** Windows has no signal with which to request a restart. */
const CAN_RESTART = process.platform !== 'win32'

export class Supervisor {
  readonly #options: SupervisorOptions
  readonly #running = new Set<NodeProcess>()
  #plans: readonly NodePlan[] = []
  #wasReady = false
  #stopping = false
  #failed = false
  #wake: () => void = () => {}

  constructor(options: SupervisorOptions) {
    this.#options = options
  }

  /** Runs the nodes until all have exited. Resolves with false if one of them died or had to be killed. */
  async run(plans: readonly NodePlan[], readyText: ReadyText): Promise<boolean> {
    const stopRequested = new Promise<void>((resolve) => {
      this.#wake = resolve
    })
    this.#watchProcess()
    this.#plans = plans
    this.#startMissing()
    void this.#announceWhenReady(readyText)
    await stopRequested
    // The nodes stop one at a time in reverse order, so that the seed node stops last.
    for (const node of [...this.#running].sort((a, b) => plans.indexOf(b.plan) - plans.indexOf(a.plan))) {
      print(`stopping ${node.plan.name}`)
      node.kill('SIGTERM')
      await node.ended
    }
    return !this.#failed
  }

  #missing(): NodePlan[] {
    return this.#plans.filter((plan) => ![...this.#running].some((node) => node.plan === plan))
  }

  #startMissing(): void {
    for (const plan of this.#missing()) {
      const color = COLORS[this.#plans.indexOf(plan) % COLORS.length]!
      const prefix = styleText(color, plan.name, { stream: process.stdout })
      const node = new NodeProcess(plan, (line) => process.stdout.write(`${prefix} | ${line}\n`))
      this.#running.add(node)
      void node.ended.then((end) => this.#onEnded(node, end))
    }
  }

  /** Restarts the nodes that have exited. As children of this process, they keep its environment, log and Ctrl-C. */
  #restart(): void {
    if (this.#stopping || this.#missing().length === 0) return
    for (const { name } of this.#missing()) print(`starting ${name}`)
    this.#startMissing()
    void this.#announceWhenReady((nodes) => [`ready again: ${nodes} of ${this.#plans.length} nodes`])
  }

  #watchProcess(): void {
    if (CAN_RESTART) process.on('SIGUSR2', () => this.#restart())
    for (const signal of ['SIGINT', 'SIGTERM', 'SIGHUP'] as const) {
      process.on(signal, () => (this.#stopping ? this.#killAll() : this.#stop()))
    }
    // A SIGTERM sent to npm or npx does not reach this process, so under them also stop when the parent process exits.
    if (process.env.npm_command !== undefined) {
      const parent = process.ppid
      setInterval(() => process.ppid !== parent && this.#stop(), POLL_MS).unref()
    }
    // Ignore EPIPE: the process that reads the logs may exit before the nodes have stopped.
    process.stdout.removeAllListeners('error').on('error', () => {})
    // Kill any remaining nodes if this process exits after an uncaught error, so that none is orphaned.
    process.on('exit', () => this.#killAll())
  }

  #stop(): void {
    this.#stopping = true
    this.#wake()
  }

  #killAll(): void {
    for (const node of this.#running) node.kill('SIGKILL')
  }

  #onEnded(node: NodeProcess, { name, how, failed }: Ended): void {
    this.#running.delete(node)
    this.#failed ||= failed || !this.#stopping
    if (this.#stopping) return
    const { keepGoing, isInteractive } = this.#options
    const continues = (keepGoing || (isInteractive && this.#wasReady)) && this.#running.size > 0
    print(`${name} ended (${how})${continues ? '; the other nodes keep running' : ''}`)
    if (!continues) this.#stop()
    else if (CAN_RESTART) {
      const names = listed(this.#missing().map((plan) => plan.name))
      print(`To bring ${names} back, run this in another terminal: kill -USR2 ${process.pid}`)
    }
  }

  async #announceWhenReady(readyText: ReadyText): Promise<void> {
    const startedMs = performance.now()
    for (let ready = false; !ready;) {
      await delay(POLL_MS)
      const nodes = [...this.#running]
      const results = await Promise.all(nodes.map((node) => node.isReady(nodes.length, this.#options.token)))
      if (this.#stopping) return
      ready = results.every(Boolean)
    }
    this.#wasReady = true
    for (const line of readyText(this.#running.size, (performance.now() - startedMs) / 1_000)) print(line)
  }
}

/** Prints a status message, aligned with the log lines of the nodes `n1` to `n8`. */
function print(text: string): void {
  process.stdout.write(`   | ${text}\n`)
}
