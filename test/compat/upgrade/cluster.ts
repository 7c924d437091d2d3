import { Fleet } from '../../support/fleet.ts'
import { until } from '../../support/wait.ts'
import type { Installation } from '../installation.ts'

export const NODES = [0, 1, 2]

export interface Gate {
  feature: string
  open: boolean
  /** Nodes whose build does not have the feature. */
  lacking: string[]
}

/** Three nodes on loopback. Each keeps its ports and its data directory when it is restarted with another build. */
export class Cluster extends Fleet {
  get mqttPorts(): number[] {
    return this.nodes.map(({ mqttPort }) => mqttPort)
  }

  async start(index: number, { program }: Installation): Promise<void> {
    const node = this.nodes[index]!
    node.options.program = program
    await node.start()
  }

  async stop(index: number, signal: 'SIGTERM' | 'SIGKILL'): Promise<void> {
    await this.#assertAlive()
    const node = this.nodes[index]!
    await (signal === 'SIGTERM' ? node.stop() : node.kill())
  }

  /** Waits as the upgrade guide says: until `flockmq ranges` notes `ok` for every replica. Also waits for readiness. */
  async healthy(): Promise<void> {
    for (const node of this.nodes) {
      let table = ''
      await until(
        () => `${node.name} sees three healthy replicas of every range:\n${table}`,
        async () => {
          await this.#assertAlive()
          const { code, stdout } = await node.run('ranges')
          table = stdout
          const replicas = stdout.split('\n').filter((line) => /\b(leader|follower|learner|candidate)\b/.test(line))
          const leaders = replicas.filter((line) => /\bleader\b/.test(line))
          const complete = leaders.length >= 4 && replicas.length === leaders.length * NODES.length
          return code === 0 && complete && replicas.every((line) => / ok$/.test(line))
        },
      )
      await node.ready()
    }
  }

  async gates(index: number): Promise<Gate[]> {
    return (await this.nodes[index]!.call<{ gates: Gate[] }>('GET', '/gates')).gates
  }

  async #assertAlive(): Promise<void> {
    for (const node of this.nodes) await node.assertAlive()
  }
}
