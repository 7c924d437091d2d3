import { until } from '../../support/wait.ts'
import { Client } from '../client.ts'
import { type Cluster, NODES } from './cluster.ts'

const TOPICS = ['$delayed/orders', '$delayed/5/orders', '$stream/cam1', '$presence/door']
const MQTT_311 = { protocolVersion: 4, clean: true } as const

/** MQTT 3.1.1 programs that use `$delayed/`, `$stream/` and `$presence/` as ordinary prefixes, which must keep working. */
export class PrefixUsers {
  readonly #ports: readonly number[]
  #round = 0

  private constructor(ports: readonly number[]) {
    this.#ports = ports
  }

  /** Leaves a persistent session under the prefixes. A release that has the features gets no such programs. */
  static async start(cluster: Cluster): Promise<PrefixUsers> {
    if ((await cluster.gates(0)).some(({ feature }) => feature === 'delayed')) return new PrefixUsers([])
    const client = await Client.connect(cluster.mqttPorts[0]!, 'prefix-user', { ...MQTT_311, clean: false })
    for (const topic of TOPICS) await client.subscribe(topic, 0)
    await client.disconnect()
    return new PrefixUsers(NODES.map((node) => cluster.mqttPorts[node]!))
  }

  /** Subscribes and publishes through every node. Returns the problems. */
  async check(): Promise<string[]> {
    const problems: string[] = []
    for (const [node, port] of this.#ports.entries()) {
      const payload = `round ${++this.#round}`
      const will = { topic: TOPICS[0]!, payload: Buffer.from('gone'), qos: 0 } as const
      let client: Client | undefined
      try {
        client = await Client.connect(port, `prefix-probe-${this.#round}`, { ...MQTT_311, will })
        const { packets } = client
        for (const topic of TOPICS) {
          await client.subscribe(topic, 0)
          await client.publish(topic, payload)
          await until(`a message on ${topic}`, () =>
            packets.some((each) => each.cmd === 'publish' && each.topic === topic && `${each.payload}` === payload),
          )
        }
        await client.disconnect()
      } catch (error) {
        client?.drop()
        problems.push(`A prefix is not ordinary on n${node + 1}: ${(error as Error).message}`)
      }
    }
    return problems
  }
}
