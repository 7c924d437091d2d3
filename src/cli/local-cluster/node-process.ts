/** Runs one node as a child process, and reports its output, readiness and exit. */
import { type ChildProcess, spawn } from 'node:child_process'
import { createInterface } from 'node:readline'
import { readGeneratedToken } from '../../data-dir/token-file.ts'
import type { NodePlan } from './plan.ts'

const REQUEST_MS_MAX = 2_000

export interface Ended {
  name: string
  /** How the process ended, such as `exit code 1` or `SIGKILL`. */
  how: string
  failed: boolean
}

export class NodeProcess {
  readonly plan: NodePlan
  readonly ended: Promise<Ended>
  readonly #child: ChildProcess

  /** @param line is called with each line that the node prints */
  constructor(plan: NodePlan, line: (text: string) => void) {
    this.plan = plan
    // The node gets its own process group, so Ctrl-C reaches only the parent, which stops the nodes one at a time.
    this.#child = spawn(process.execPath, [...process.execArgv, process.argv[1]!, ...plan.args], {
      detached: true,
      stdio: ['ignore', 'pipe', 'pipe'],
    })
    for (const stream of [this.#child.stdout!, this.#child.stderr!]) createInterface(stream).on('line', line)
    this.ended = new Promise((resolve) => {
      const end = (how: string, failed: boolean) => resolve({ name: plan.name, how, failed })
      this.#child.once('error', (error) => end(error.message, true))
      this.#child.once('close', (code, signal) => end(signal ?? `exit code ${code}`, code !== 0))
    })
  }

  kill(signal: NodeJS.Signals): void {
    if (this.#child.exitCode === null && this.#child.signalCode === null) this.#child.kill(signal)
  }

  /** Whether the node is ready and sees at least `nodes` live members. False if it does not respond. */
  async isReady(nodes: number, configured: string | null): Promise<boolean> {
    const token = configured ?? readGeneratedToken(this.plan.data)
    const headers: Record<string, string> = token === null ? {} : { authorization: `Bearer ${token}` }
    const options = { headers, signal: AbortSignal.timeout(REQUEST_MS_MAX) }
    try {
      const response = await fetch(`http://127.0.0.1:${this.plan.api}/api/v1/status`, options)
      const { health, cluster } = (await response.json()) as { health: { ready: boolean }; cluster: { alive: number } }
      return health.ready && cluster.alive >= nodes
    } catch {
      return false
    }
  }
}
