import { join } from 'node:path'
import type { Random } from '../base/clock.ts'
import type { ClusterClock } from '../base/cluster-clock.ts'
import type { HealthReason } from '../base/health.ts'
import type { HostId } from '../base/ids.ts'
import type { Logger } from '../base/logging.ts'
import type { MetricSource } from '../base/metrics.ts'
import { Roster } from '../cluster/member-list.ts'
import { identityOf, metadataOf, rpcAddressOf } from '../cluster/member-metadata.ts'
import { Overlay } from '../cluster/overlay/index.ts'
import { isStateful, servicesOf } from '../cluster/roles.ts'
import { tagsOf } from '../cluster/tags.ts'
import { UnderlayHost, type UnderlayNotice } from '../cluster/underlay/index.ts'
import { addressOf, isWildcard } from '../cluster/underlay/shell/addresses.ts'
import type { Config } from '../config/index.ts'
import { Control } from '../rpc/admin-rpc.ts'
import { clockSentence, type Peers, skewSentence } from '../rpc/index.ts'
import { watchAlive } from '../rpc/live-members.ts'
import { OverlayRegistry } from '../rpc/registry/overlay-registry.ts'
import { namingLog } from '../telemetry/member-name-logger.ts'
import { CLUSTER_FILE, type NodeContext } from './contract.ts'
import { joinPeers, type NodeRpc, openRpc } from './links.ts'

/** For what is under way to other nodes, when this one stops. */
const DRAIN_MS_MAX = 1_000

export interface ClusterSetup {
  config: Config
  context: NodeContext
  clock: ClusterClock
  random: Random
  /** Whether anything of users is on this node. */
  hasUserData: () => boolean
  /** Forgets what this node has founded, for an older cluster of its name. */
  dissolve: () => Promise<void>
}

type Waiting = Extract<UnderlayNotice, { type: 'waiting' }>

/** This node among the others: its host in the underlay, its agents in the overlay, what it knows of the others. */
export class ClusterNode {
  readonly roster: Roster
  readonly registry: OverlayRegistry
  readonly control: Control
  readonly underlay: UnderlayHost
  readonly overlay: Overlay
  readonly #rpc: NodeRpc
  readonly #incarnation: number
  readonly #setup: ClusterSetup
  readonly #endJoining: () => void
  readonly #waiting: () => Waiting | null
  #leaves = false

  private constructor(
    parts: { underlay: UnderlayHost; rpc: NodeRpc; incarnation: number; waiting: () => Waiting | null },
    setup: ClusterSetup,
  ) {
    const { clock, random, config } = setup
    const { underlay, rpc, incarnation, waiting } = parts
    this.#incarnation = incarnation
    this.#waiting = waiting
    this.underlay = underlay
    this.#rpc = rpc
    this.#setup = setup
    this.control = new Control(rpc.peers)
    this.#endJoining = joinPeers(underlay, rpc.peers)
    this.overlay = new Overlay({ underlay, clock, random })
    this.registry = new OverlayRegistry(this.overlay, underlay)
    this.roster = new Roster(underlay, clock.system, config.cluster.name)
  }

  /** Listens for other nodes and asks the seeds; whether there is a cluster, {@link health} tells. */
  static async start(setup: ClusterSetup): Promise<ClusterNode> {
    const { config, context, clock: clusterClock, random, hasUserData } = setup
    const clock = clusterClock.system
    const { cluster, node, rpc } = config
    const identity = { name: node.name, version: context.version, zone: node.zone, roles: node.roles }
    const nameOf = (host: string): string | null => {
      if (host === context.hostId) return node.name
      const record = underlay.member(host as HostId)
      return record === null ? null : identityOf(record).name
    }
    const log = namingLog(context.log, nameOf)
    const underlay: UnderlayHost = new UnderlayHost({
      ...{ clusterName: cluster.name, host: cluster.host, port: cluster.port, advertise: cluster.advertise },
      ...{
        seeds: cluster.seeds,
        expect: foundersExpected(config),
        secrets: cluster.secret,
        insecure: cluster.insecure,
      },
      mutualTls: rpc.tls.ca !== null,
      hostId: context.hostId,
      statePath: join(context.dataPath, CLUSTER_FILE),
      metadata: metadataOf({ ...identity, rpc: null }),
      userData: hasUserData(),
      // What came since the start is looked for only where it matters: when this host meets its name's older cluster.
      dissolve: async () => {
        if (hasUserData()) return false
        await setup.dissolve()
        return true
      },
      fatal: (error) => endWithoutCluster(error, context),
      ...{ log, clock, random },
    })
    let waiting: Waiting | null = null
    underlay.on((notice) => {
      if (notice.type === 'waiting') waiting = notice
    })
    let opened: { rpc: NodeRpc; incarnation: number } | undefined
    try {
      // Who hears of this node can call it. The incarnation rises with every start of the folder, whatever the clock does.
      await underlay.start(async (incarnation) => {
        const rpc = await openRpc(config, { node: context.hostId, incarnation, clock, clusterClock, random, log })
        opened = { rpc, incarnation }
        return metadataOf({ ...identity, rpc: toldAddress(config, rpc.port) })
      })
      return new ClusterNode({ underlay, ...opened!, waiting: () => waiting }, setup)
    } catch (error) {
      opened?.rpc.close()
      await underlay.stop('pause')
      throw error
    }
  }

  /** Of gossip, and of rpc, as others are told. */
  get addresses(): { gossip: string; rpc: string } {
    const { self } = this.underlay
    return { gossip: self.address, rpc: rpcAddressOf(self)! }
  }

  /** What traffic rules find this node by. */
  get tags(): readonly string[] {
    return tagsOf(this.#setup.config.node)
  }

  /** Of this process: higher than those of its host before it. */
  get incarnation(): number {
    return this.#incarnation
  }

  /** Tells the nodes that live and have `role`, this one too where it has it, now and at each change. */
  watchAlive(role: string, listener: (nodes: readonly HostId[]) => void): () => void {
    return watchAlive(this.underlay, this.peers.clocks, role, listener)
  }

  get peers(): Peers {
    return this.#rpc.peers
  }

  /** A log in which hosts have the names of their nodes. */
  naming(log: Logger): Logger {
    const { underlay } = this
    return namingLog(log, (host) => {
      const record = host === underlay.self.id ? underlay.self : underlay.member(host as HostId)
      return record === null ? null : identityOf(record).name
    })
  }

  /** Figures. */
  get sources(): MetricSource[] {
    return [this.underlay, this.overlay, this.#rpc, this.#rpc.peers]
  }

  /** From now on others find the services of this node; a draining one gets no new work. */
  announce(draining: boolean): void {
    this.#rpc.setServing(!draining)
    const { config, context } = this.#setup
    const { id: node, life } = this.underlay.self
    for (const service of servicesOf(config.node.roles)) {
      this.registry.announce({
        ...{ service, node, version: context.version, draining, id: `${node}.${life.toString(36)}` },
        ...{ tags: this.tags, weight: 1, load: 0, address: '' },
        reference: service === 'mqtt' ? config.mqtt.rebalance.reference : null,
      })
    }
  }

  /** For the status of this node. */
  summary(): object {
    const { cluster, members } = this.roster.list()
    const alive = members.filter(({ state }) => state === 'alive').length
    return { ...cluster, members: members.length, alive, stopped: members.filter(({ stopped }) => stopped).length }
  }

  health(): HealthReason[] {
    return this.underlay.cluster === null ? [{ part: 'cluster', message: this.#whyWaiting() }] : []
  }

  /** Nodes whose wall clock differs from this node's by more than a minute. That alone does not make this node unready. */
  clocks(): HealthReason[] {
    const nameOf = (id: HostId): string => {
      const host = this.underlay.member(id)
      return host === null ? id : identityOf(host).name
    }
    const { apart, skewed } = this.peers.clocks
    const messages = [
      ...Array.from(apart, ([id, aheadMs]) => clockSentence(nameOf(id), aheadMs)),
      ...Array.from(skewed, ([id, aheadMs]) => skewSentence(nameOf(id), aheadMs)),
    ]
    return messages.map((message) => ({ part: 'clock', message }))
  }

  /** When it stops, it will not be back: the others forget it, and its data folder cannot start again. */
  leave(): void {
    this.#leaves = true
  }

  /** A pause, unless it leaves: the others expect this node back, and get what is under way to them. */
  async stop(): Promise<void> {
    await this.#rpc.drain(DRAIN_MS_MAX)
    this.#endJoining()
    this.#rpc.close()
    this.registry.stop()
    this.overlay.stop()
    await this.underlay.stop(this.#leaves ? 'leave' : 'pause')
  }

  #whyWaiting(): string {
    const { name, seeds } = this.#setup.config.cluster
    const waiting = this.#waiting()
    switch (waiting?.reason) {
      case 'listening':
        return `Listens for others before it founds cluster "${name}"`
      case 'expecting':
        return `Waits for ${waiting.expect} nodes that all see each other; this one sees ${waiting.sees}`
      case 'seeds-silent':
        return `Waits for a member of cluster "${name}" at ${seeds.join(', ')}`
      default:
        return `In no cluster "${name}" yet`
    }
  }
}

/** Who holds no ranges waits for others to found. */
function foundersExpected({ cluster, node }: Config): number {
  return isStateful(node.roles) ? (cluster.expect ?? 0) : 0
}

/** A port alone where links listen as gossip does, so that the address may change. */
function toldAddress({ cluster, rpc }: Config, port: number): string {
  if (rpc.host === cluster.host || isWildcard(rpc.host)) return String(port)
  return addressOf(rpc.host, port)
}

/** Such as an id that another process has, or a program that is too old: nothing that this node says is believed. */
export function endWithoutCluster(error: Error, { log, refuse }: NodeContext): void {
  if (refuse !== undefined) return refuse(error)
  log.error({ err: error }, 'The process ends: it cannot be a member of its cluster')
  process.exit(1)
}
