import { appendFileSync } from 'node:fs'
import { join } from 'node:path'
import { freePorts } from '../../support/free-ports.ts'
import { type Installation, type RunningNode, until } from '../installation.ts'

export const NODES = [0, 1, 2]

export interface Gate {
  feature: string
  open: boolean
  /** Nodes whose build does not have the feature. */
  lacking: string[]
}

/** Three nodes on loopback. Each keeps its ports and its data directory when it is restarted with another build. */
export class Cluster {
  readonly mqttPorts: readonly number[]
  readonly #gossipPorts: readonly number[]
  readonly #rpcPorts: readonly number[]
  readonly #directory: string
  readonly #settings: readonly string[]
  readonly #nodes = new Map<number, { build: Installation; running: RunningNode }>()

  private constructor(ports: number[], directory: string, settings: readonly string[]) {
    this.mqttPorts = ports.slice(0, 3)
    this.#gossipPorts = ports.slice(3, 6)
    this.#rpcPorts = ports.slice(6)
    this.#directory = directory
    this.#settings = settings
  }

  static async create(directory: string, settings: readonly string[]): Promise<Cluster> {
    return new Cluster(await freePorts(9), directory, settings)
  }

  dataOf(node: number): string {
    return join(this.#directory, `n${node + 1}`)
  }

  async start(node: number, build: Installation): Promise<void> {
    const running = await build.start(this.dataOf(node), [
      `node.name=n${node + 1}`,
      `mqtt.listeners.tcp.port=${this.mqttPorts[node]}`,
      `cluster.port=${this.#gossipPorts[node]}`,
      `rpc.port=${this.#rpcPorts[node]}`,
      `cluster.seeds=${this.#gossipPorts.map((port) => `127.0.0.1:${port}`)}`,
      'cluster.expect=3',
      ...this.#settings,
    ])
    void running.process.finished.then(({ stdout, stderr }) =>
      appendFileSync(`${this.dataOf(node)}.log`, stdout + stderr),
    )
    this.#nodes.set(node, { build, running })
  }

  async stop(node: number, signal: 'SIGTERM' | 'SIGKILL'): Promise<void> {
    this.#assertRunning()
    const { running } = this.#nodes.get(node)!
    this.#nodes.delete(node)
    const { code } = await running.process.stop(signal)
    if (signal === 'SIGTERM' && code !== 0) throw new Error(`n${node + 1} stopped with exit code ${code}`)
  }

  /** Waits as the upgrade guide says: until `flockmq ranges` notes `ok` for every replica. Also waits for readiness. */
  async healthy(): Promise<void> {
    for (const [node, { build, running }] of this.#nodes) {
      let table = ''
      await until(
        () => `three healthy replicas of every range, as n${node + 1} sees them:\n${table}`,
        async () => {
          this.#assertRunning()
          const { code, stdout } = await build.run(['ranges', '--api', running.api])
          table = stdout
          const replicas = stdout.split('\n').filter((line) => /\b(leader|follower|learner|candidate)\b/.test(line))
          const leaders = replicas.filter((line) => /\bleader\b/.test(line))
          const complete = leaders.length >= 4 && replicas.length === leaders.length * NODES.length
          return code === 0 && complete && replicas.every((line) => / ok$/.test(line))
        },
      )
      await running.ready()
    }
  }

  async gates(node: number): Promise<Gate[]> {
    return (await this.#nodes.get(node)!.running.call<{ gates: Gate[] }>('GET', '/gates')).gates
  }

  running(node: number): RunningNode {
    return this.#nodes.get(node)!.running
  }

  #assertRunning(): void {
    for (const [node, { running }] of this.#nodes) {
      if (!running.process.isRunning) throw new Error(`n${node + 1} exited by itself`)
    }
  }
}
