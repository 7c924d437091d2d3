/** The brokers against which the consumer cases run. */
import { randomUUID } from 'node:crypto'
import { parseSharedFilter } from '../../../src/domain/topic.ts'
import { Network } from '../../../test/support/network.ts'
import { SlowDisk } from '../../../test/support/slow-disk.ts'
import { request } from '../../harness/api.ts'
import { startBroker } from '../../harness/brokers/index.ts'
import { LocalCluster, type LocalClusterOptions } from '../../harness/brokers/local-cluster.ts'
import { until } from '../../harness/until.ts'

export interface Address {
  host: string
  port: number
}

export interface Subscription {
  clientId: string
  filter: string
  qos: 1 | 2
}

/** The node to kill: the leader of the queue's range, or the node that the consumer is connected to. */
export type Victim = 'leader' | 'consumer'

export interface Site {
  /** True for Mosquitto 2.0.11, which sends a whole window of queued messages for each acknowledgement. */
  readonly exceedsReceiveMaximum?: boolean
  /** Returns the MQTT listeners of the running nodes. */
  listeners(): Address[]
  /** Returns the address for a consumer. In a cluster, it belongs to a node that does not lead the queue's range. */
  place(subscription: Subscription): Promise<Address>
  /** Declares the group of a shared subscription, with the default settings. */
  declare?(subscription: Subscription): Promise<void>
  /** Kills a node with SIGKILL. If it had the consumer's address, that moves to another node. */
  kill?(victim: Victim, subscription: Subscription): Promise<void>
  /** Returns the end of each node's log. */
  logs(): string
  stop(): Promise<void>
}

export type Build = Pick<LocalClusterOptions, 'checkout' | 'set' | 'nodeOptions'>

const NODES = [0, 1, 2]
const SYNC_DELAY_MS = 2
/** Each node has its own network namespace, so all can use one port. */
const MQTT_PORT = 21883

export async function startMosquitto(): Promise<Site> {
  const unused = { host: '127.0.0.1', port: 0, pid: 0, apiPort: 0, set: [] }
  const broker = await startBroker({ name: 'mosquitto', mosquittoConf: [], ...unused })
  return {
    exceedsReceiveMaximum: true,
    listeners: () => [broker.target],
    place: async () => broker.target,
    logs: () => '',
    stop: () => broker.stop(),
  }
}

export async function startSingleNode(build: Build): Promise<Site> {
  const cluster = await LocalCluster.start({ nodes: 1, ...build })
  const { target } = cluster
  return {
    listeners: () => [target],
    place: async () => target,
    declare: (subscription) => declareGroup(cluster, subscription),
    logs: () => logsOf(cluster),
    stop: () => cluster.stop(),
  }
}

/** Three nodes in network namespaces, with slow links between them and slow syncs. Clients reach them without delay. */
export class Cloud implements Site {
  readonly cluster: LocalCluster
  readonly #network: Network
  readonly #release: () => void
  #consumerNode = 0

  private constructor(cluster: LocalCluster, network: Network, release: () => void) {
    this.cluster = cluster
    this.#network = network
    this.#release = release
  }

  /** @param roundTripMs the round-trip time between two nodes */
  static async start(build: Build, roundTripMs: number): Promise<Cloud> {
    const reason = Network.unavailableReason() ?? SlowDisk.unavailableReason()
    if (reason !== null) throw new Error(`Cannot start nodes with slow links and disks: ${reason}`)
    const disk = new SlowDisk()
    const network = Network.open(NODES.length)
    const release = () => {
      process.off('exit', release)
      network.end()
      disk.end()
    }
    process.on('exit', release)
    const failure = await network.enableDelays()
    if (failure !== null) throw new Error(`Cannot delay packets: ${failure}`)
    for (const from of NODES) for (const to of NODES) if (from !== to) network.slow(from, to, roundTripMs / 2, 0)
    disk.setDelay(SYNC_DELAY_MS)
    const cluster = await LocalCluster.start({
      ...build,
      nodes: NODES.length,
      hosts: NODES.map((i) => ({ address: network.address(i), prefix: [...network.prefix(i), ...disk.prefix] })),
      token: randomUUID(),
      set: [
        ...[`cluster.secret=${randomUUID()}`, 'plugins.authNone.beyondLoopback=true'],
        ...['mqtt.listeners.tcp.host=0.0.0.0', `mqtt.listeners.tcp.port=${MQTT_PORT}`],
        ...build.set,
      ],
    })
    return new Cloud(cluster, network, release)
  }

  listeners(): Address[] {
    return this.cluster.running.map(({ target }) => ({ host: target.host, port: MQTT_PORT }))
  }

  async place(subscription: Subscription): Promise<Address> {
    this.#consumerNode = ((await this.#leaderOf(subscription)) + 1) % NODES.length
    return { host: this.#network.moveVirtualAddress(this.#consumerNode), port: MQTT_PORT }
  }

  declare(subscription: Subscription): Promise<void> {
    return declareGroup(this.cluster, subscription)
  }

  async kill(victim: Victim, subscription: Subscription): Promise<void> {
    const leader = await this.#leaderOf(subscription)
    const killed = victim === 'leader' ? leader : this.#consumerNode
    await this.cluster.kill(this.cluster.nodes[killed]!)
    if (killed !== this.#consumerNode) return
    this.#consumerNode = NODES.find((node) => node !== killed && node !== leader)!
    this.#network.moveVirtualAddress(this.#consumerNode)
  }

  /** Whether the consumer's node leads the queue's range, as it may after an election or a move by the balancer. */
  async isOnLeader(subscription: Subscription): Promise<boolean> {
    return (await this.#leaderOf(subscription)) === this.#consumerNode
  }

  logs(): string {
    return logsOf(this.cluster)
  }

  async stop(): Promise<void> {
    await Promise.all(this.cluster.running.map((node) => this.cluster.kill(node)))
    await this.cluster.stop()
    this.#release()
  }

  async #leaderOf({ clientId, filter }: Subscription): Promise<number> {
    // The key layout is in src/inbox/store/schema.ts.
    const key = Buffer.from(
      `default\0${filter.startsWith('$share/') ? filter.replace('$share/', '\x01s') : clientId}\0`,
    )
    let leader = -1
    await until("the queue's range has a leader", async () => {
      const range = await this.cluster.ranges.containing('inbox', key)
      leader = this.cluster.nodes.findIndex(({ name }) => name === range?.leader)
      return leader >= 0
    })
    return leader
  }
}

async function declareGroup({ api }: LocalCluster, subscription: Subscription): Promise<void> {
  const { group: name, filter } = parseSharedFilter(subscription.filter)!
  const response = await request(api, '/api/v1/tenants/default/declared-groups', { name, filter })
  const text = await response.text()
  if (!response.ok) throw new Error(`Cannot declare group "${name}": ${text}`)
}

function logsOf(cluster: LocalCluster): string {
  return cluster.nodes.map(({ name, child }) => `${name}:\n${child.output()}`).join('\n')
}
