import { join } from 'node:path'
import { BrokerError } from '../base/errors.ts'
import type { MetricSource } from '../base/metrics.ts'
import { civilClock } from '../base/time/civil-time.ts'
import { type HealthReason, NETWORK_PART } from '../cluster/health.ts'
import { type Member, MemberDirectory } from '../cluster/member-list.ts'
import {
  hasStopped,
  identityOf,
  isSameNode,
  liveMembers,
  metadataOf,
  parentOf,
  rpcAddressOf,
  workerName,
} from '../cluster/member-metadata.ts'
import { NodeNames } from '../cluster/node-names.ts'
import { describeTooOld, isTooOld } from '../cluster/oldest-peer.ts'
import { Overlay } from '../cluster/overlay/index.ts'
import { isStateful, servicesOf } from '../cluster/roles.ts'
import { StorageNodes } from '../cluster/storage-nodes.ts'
import { tagsOf } from '../cluster/tags.ts'
import type { UnderlayNotice } from '../cluster/underlay/index.ts'
import { addressOf, isWildcard, parseEndpoint } from '../cluster/underlay/shell/addresses.ts'
import { describeForeignNode, STORAGE_DOWN, STORAGE_LOST } from '../cluster/underlay/shell/event-log.ts'
import type { Config } from '../config/index.ts'
import { CLUSTER_FILE } from '../data-dir/data-dir.ts'
import type { NodeId } from '../domain/ids.ts'
import type { NodeContext } from '../process/context.ts'
import { callerBudget } from '../process/limits.ts'
import { CallerMemory } from '../rpc/access/caller-memory.ts'
import type { ClusterSummary, EncryptionStatus } from '../rpc/generated/node.ts'
import type { ProbeResult } from '../rpc/grpc/probe.ts'
import { describeClockSkew, describeRefusedClock, type Peers } from '../rpc/index.ts'
import { type RoleFilter, watchAlive } from '../rpc/live-members.ts'
import { OverlayRegistry } from '../rpc/registry/overlay-registry.ts'
import { EVERY_NODE } from '../rpc/services/client.ts'
import { ServiceHub } from '../rpc/services/hub.ts'
import { memberNameLogger } from '../telemetry/member-name-logger.ts'
import { waitWhileListening } from './cluster-admission.ts'
import { announcedBy, encryptionStatus, isLocalConnection } from './link-encryption.ts'
import { disconnectLostMembers, type NodeRpc, syncPeersWithMembership } from './links.ts'
import type { Gossip, MachinePorts } from './ports.ts'

export interface ClusterSetup {
  config: Config
  context: NodeContext
  ports: MachinePorts
  /** Whether this node has any connections or stored user data. */
  hasUserData: () => boolean
  /** Whether the range with the cluster's metadata has a quorum. */
  hasQuorum: () => boolean
  /**
   * Called when this node has founded a cluster, and then discovers an older one with the same name. Discards the new
   * cluster, so that the node can join the older one.
   */
  dissolve: () => Promise<void>
}

/** Maximum number of another cluster's nodes, or of too old ones, that the health reasons name. */
const FOREIGN_NODES_MAX = 8

type Waiting = Extract<UnderlayNotice, { type: 'waiting' }>

/** Wires this node's cluster membership: SWIM, the state gossiped on top of it, RPC and the member list. */
export class ClusterNode {
  readonly #left = Promise.withResolvers<void>()
  /** The nodes of the cluster, without their workers. */
  readonly members = (): readonly Member[] => this.memberList.list().members
  readonly nameOf = (id: string): string | null => this.memberList.nameOf(id)
  readonly names = new NodeNames(() => this.memberList.withWorkers(), this.nameOf)
  readonly memberList: MemberDirectory
  readonly registry: OverlayRegistry
  /** Serves this node's gRPC services and creates clients for those of the cluster. */
  readonly services: ServiceHub
  readonly underlay: Gossip
  readonly overlay: Overlay
  readonly rpc: NodeRpc
  /** The memory of API callers and of devices over HTTP. It is created here, because the RPC port opens first. */
  readonly callerMemory: CallerMemory
  /** The number that identifies this run of the node. It is higher than that of any earlier run. */
  readonly incarnation: number
  readonly peers: Peers
  /** Resolves when {@link leave} has been called. */
  readonly left = this.#left.promise
  readonly #setup: ClusterSetup
  readonly #stopPeerSync: (() => void)[]
  readonly #waiting: () => Waiting | null
  readonly #storageNodes: StorageNodes
  #seeds: readonly string[]
  #isLeaving = false
  #loggedOldPeers: readonly string[] = []

  private constructor(
    parts: { underlay: Gossip; rpc: NodeRpc; memory: CallerMemory; incarnation: number; waiting: () => Waiting | null },
    setup: ClusterSetup,
  ) {
    const { config, ports } = setup
    const { clock, random } = ports
    const { underlay, rpc, incarnation, waiting } = parts
    this.incarnation = incarnation
    this.#waiting = waiting
    this.underlay = underlay
    this.rpc = rpc
    this.callerMemory = parts.memory
    this.peers = rpc.peers
    this.#setup = setup
    this.#stopPeerSync = [syncPeersWithMembership(underlay, rpc.peers), disconnectLostMembers(underlay, rpc)]
    this.overlay = new Overlay({ underlay, clock, random })
    this.registry = new OverlayRegistry(this.overlay, underlay)
    this.memberList = new MemberDirectory(underlay, civilClock(clock), config.cluster.name)
    this.services = new ServiceHub({
      members: () => this.memberList.withWorkers(),
      registry: this.registry,
      transport: rpc.transport,
      expose: rpc.expose,
      clock: clock.system,
      random,
    })
    this.#seeds = config.cluster.seeds
    this.#storageNodes = new StorageNodes({
      // A worker finds the other nodes through its main process.
      resolve: async (endpoint) => (setup.context.worker === undefined ? underlay.addressesOf(endpoint) : []),
      publish: (nodes) => underlay.setStorageNodes(nodes),
      clock: clock.system,
    })
    underlay.on((notice) => {
      if (!('host' in notice)) return
      this.updateStorageNodes()
      if (isTooOld(identityOf(notice.host).version)) this.#logOldPeers()
    })
    this.#logOldPeers()
  }

  /**
   * Opens the gossip and RPC ports and contacts the seeds. It does not wait for other nodes: see {@link health}.
   */
  static async start(setup: ClusterSetup): Promise<ClusterNode> {
    const { config, context, hasUserData } = setup
    const { clock: clusterClock, random, network, disk } = setup.ports
    const clock = clusterClock.system
    const { cluster, node, rpc } = config
    const { worker } = context
    const name = worker === undefined ? node.name : workerName(node.name, worker.index)
    const identity = { name, version: context.version, zone: node.zone, roles: node.roles, parent: worker?.parent }
    const nameOf = (host: string): string | null => {
      if (host === context.hostId) return name
      const record = underlay.member(host as NodeId)
      return record === null ? (started?.nameOf(host) ?? null) : identityOf(record).name
    }
    const log = memberNameLogger(context.log, nameOf)
    let started: ClusterNode | undefined
    const underlay: Gossip = network.gossip({
      clusterName: cluster.name,
      host: cluster.host,
      port: cluster.port,
      advertise: cluster.advertise,

      seeds: cluster.seeds,
      expect: foundersExpected(config),
      profile: isStateful(node.roles)
        ? { kind: 'storage', name }
        : { kind: worker === undefined ? 'stateless' : 'worker', name },
      secrets: cluster.secret,
      insecure: cluster.insecure,
      mutualTls: rpc.tls.ca !== null,
      hostId: context.hostId,
      statePath: join(context.dataPath, CLUSTER_FILE),
      metadata: metadataOf({ ...identity, rpc: null }),
      userData: hasUserData(),
      facts: () => ({
        hasQuorum: setup.hasQuorum(),
        hasOtherNodes: started?.members().some(({ self, state }) => !self && state !== 'left') ?? true,
      }),
      // This node has founded a cluster, but has now discovered an older one. Discard the new cluster so that the node
      // can join the older one, unless that would lose user data. Check for data now, because some may have arrived
      // since start-up.
      dissolve: async () => {
        if (hasUserData()) return false
        await setup.dissolve()
        return true
      },
      fatal: (error) => exitOnClusterRejection(error, context),
      log,
      clock,
      random,
    })
    let waiting: Waiting | null = null
    underlay.on((notice) => {
      if (notice.type === 'waiting') waiting = notice
      if (notice.type === 'adopted' && worker === undefined) disk.succession.save({ twins: [], requested: null })
    })
    const memory = new CallerMemory(callerBudget(config))
    let opened: { rpc: NodeRpc; incarnation: number } | undefined
    try {
      // Open the RPC port before gossip announces this node. The callback receives the incarnation number, which
      // identifies this run of the node to its RPC peers. That number increases with every start, even if the clock
      // goes back.
      await underlay.start(async (incarnation) => {
        const rpc = await network.rpc(config, {
          node: context.hostId,
          incarnation,
          clock,
          clusterClock,
          random,
          log,
          memory,
          certificatesInUse: context.certificatesInUse,
          hasStopped: (peer) => hasStopped(underlay, peer),
          announcedBy: (peer) => announcedBy(underlay, peer),
          isLocal: (peer, socket) => isLocalConnection(underlay, peer, socket),
        })
        opened = { rpc, incarnation }
        return metadataOf({ protections: rpc.protections, ...identity, rpc: advertisedRpcAddress(config, rpc.port) })
      })
      if (cluster.seeds.length === 0 && foundersExpected(config) <= 1) await waitWhileListening(underlay, clock)
      started = new ClusterNode({ underlay, ...opened!, memory, waiting: () => waiting }, setup)
      return started
    } catch (error) {
      opened?.rpc.close()
      await underlay.stop('pause')
      throw error
    }
  }

  /** The gossip and RPC addresses that this node advertises. */
  get addresses(): { gossip: string; rpc: string } {
    const { self } = this.underlay
    return { gossip: self.address, rpc: rpcAddressOf(self)! }
  }

  /** The node's tags, by which traffic rules select the nodes that clients are redirected to. */
  get tags(): readonly string[] {
    return tagsOf(this.#setup.config.node)
  }

  /**
   * Calls `listener` with the live nodes that have `role`, including this one, now and on every change. Returns a
   * function that unsubscribes.
   */
  watchAlive(role: RoleFilter, listener: (nodes: readonly NodeId[]) => void): () => void {
    return watchAlive(this.underlay, this.peers.clocks, role, listener)
  }

  /** Whether gossip knows this member as the worker of a node. */
  isWorker(id: string): boolean {
    const { underlay } = this
    const record = id === underlay.self.id ? underlay.self : underlay.member(id as NodeId)
    return record !== null && parentOf(record) !== undefined
  }

  /** Whether another member is a process of the same node as this one: its main process, or one of its workers. */
  isSibling(id: string): boolean {
    const { self } = this.underlay
    const record = this.underlay.member(id as NodeId)
    return record !== null && isSameNode(record, self)
  }

  /** The metric sources of gossip and RPC. */
  get sources(): MetricSource[] {
    return [this.memberList, this.underlay, this.overlay, this.rpc, this.rpc.peers]
  }

  /**
   * Advertises this node's services for service discovery. A draining node is marked so that it receives no new work. A
   * worker process advertises nothing.
   */
  announce(draining: boolean): void {
    this.rpc.setServing(!draining)
    const { config, context } = this.#setup
    if (context.worker !== undefined) return
    const { id: node, generation } = this.underlay.self
    for (const service of [...servicesOf(config.node.roles), EVERY_NODE]) {
      this.registry.announce({
        service,
        node,
        version: context.version,
        draining,
        id: `${node}.${generation.toString(36)}`,
        tags: this.tags,
        weight: 1,
        load: 0,
        address: '',
        reference: service === 'mqtt' ? config.mqtt.rebalance.reference : null,
      })
    }
  }

  /** The cluster section of this node's status. */
  summary(): ClusterSummary & { stopped: number } {
    const { cluster, members: listed } = this.memberList.list()
    const members = listed.filter(({ state }) => state !== 'left')
    const alive = members.filter(({ state }) => state === 'alive').length
    return { ...cluster, members: members.length, alive, stopped: members.filter(({ stopped }) => stopped).length }
  }

  /** How the links to the other nodes are protected. */
  encryption(): EncryptionStatus {
    return encryptionStatus(this.underlay, this.rpc.protections, this.#setup.config.cluster.secret.length > 0)
  }

  /** Tests an RPC address with this node's credentials. `id` is the member that is expected there. */
  probeRpc(address: string, id?: NodeId): Promise<ProbeResult> {
    const member = id === undefined ? undefined : { id, announced: announcedBy(this.underlay, id) }
    return this.rpc.probe({ address, member })
  }

  health(): HealthReason[] {
    if (this.underlay.isStorageLost) return [{ part: 'cluster', message: STORAGE_LOST }]
    return this.underlay.cluster === null ? [{ part: 'cluster', message: this.#whyWaiting() }] : []
  }

  /** The address of the older cluster that has recognized this node as its missing member, or null. */
  get claimedBy(): string | null {
    return this.underlay.saved.cluster?.claimed?.by ?? null
  }

  /** Reports the nodes of a second cluster. They do not make this node unready. */
  strays(): HealthReason[] {
    if (this.#setup.context.worker !== undefined) return []
    const messages = this.underlay.foreignNodes.map(describeForeignNode).sort()
    return messages.slice(0, FOREIGN_NODES_MAX).map((message) => ({ part: 'members', message }))
  }

  /** Reports the running nodes to which this one has no links, because their release is too old. */
  oldPeers(): HealthReason[] {
    if (this.#setup.context.worker !== undefined) return []
    const nodes = liveMembers(this.underlay).filter((member) => parentOf(member) === undefined)
    const old = nodes.map(identityOf).filter(({ version }) => isTooOld(version))
    const messages = old.map(({ name, version }) => describeTooOld(name, version)).sort()
    return messages.slice(0, FOREIGN_NODES_MAX).map((message) => ({ part: 'members', message }))
  }

  #logOldPeers(): void {
    const messages = this.oldPeers().map(({ message }) => message)
    for (const message of messages)
      if (!this.#loggedOldPeers.includes(message)) this.#setup.context.log.warn({}, message)
    this.#loggedOldPeers = messages
  }

  /** Applies a reloaded `cluster.seeds`. A worker keeps its main process as its seed. */
  setSeeds(seeds: readonly string[]): void {
    if (this.#setup.context.worker !== undefined || seeds.join() === this.#seeds.join()) return
    this.#seeds = seeds
    this.underlay.setSeeds(seeds)
  }

  /** Checks again whether this node has user data, without which it may join an older cluster. */
  updateUserData(): void {
    this.underlay.setUserData(this.#setup.hasUserData())
  }

  /** Reports the gossip addresses that cannot be reached, and why. */
  networkFaults(): HealthReason[] {
    return this.underlay.networkFaults.map((message) => ({ part: NETWORK_PART, message }))
  }

  /**
   * Reports the nodes whose wall clock differs from this node's by more than a minute. Clock skew alone does not make
   * this node unready.
   */
  clocks(): HealthReason[] {
    const nameOf = (id: NodeId): string => this.nameOf(id) ?? id
    const { apart, skewed } = this.peers.clocks
    const messages = [
      ...Array.from(apart, ([id, aheadMs]) => describeRefusedClock(nameOf(id), aheadMs)),
      ...Array.from(skewed, ([id, aheadMs]) => describeClockSkew(nameOf(id), aheadMs)),
    ]
    return messages.map((message) => ({ part: 'clock', message }))
  }

  /**
   * Makes the next {@link stop} a permanent leave: the other nodes forget this one, and its data directory cannot be
   * used again.
   */
  leave(): void {
    this.#isLeaving = true
    this.#left.resolve()
  }

  /**
   * Flushes pending RPC messages and stops. Unless {@link leave} was called, the other nodes expect this one to return.
   * @param drainMsMax how long to wait for RPC messages in flight
   */
  async stop(drainMsMax: number): Promise<void> {
    await this.rpc.drain(drainMsMax)
    for (const stop of this.#stopPeerSync) stop()
    this.rpc.close()
    this.#storageNodes.stop()
    this.registry.stop()
    this.overlay.stop()
    await this.underlay.stop(this.#isLeaving ? 'leave' : 'pause')
  }

  /** Passes the storage nodes to gossip, including those that it has forgotten. Call it when the members change. */
  updateStorageNodes(): void {
    this.#storageNodes.update(this.members())
  }

  #whyWaiting(): string {
    const { name } = this.#setup.config.cluster
    const waiting = this.#waiting()
    switch (waiting?.reason) {
      case 'listening':
        return `Waiting briefly to be contacted by an existing cluster before bootstrapping cluster "${name}"`
      case 'expecting':
        return `Waiting for ${waiting.expect} nodes that all see each other; this one sees ${waiting.sees}`
      case 'storage-down':
        return STORAGE_DOWN
      case 'seeds-silent':
        return `Waiting for a member of cluster "${name}" at ${this.#seeds.join(', ')}. Start one, or add a running one to cluster.seeds. If the cluster is lost, found a new one with \`flockmq restore FILE\`, or by a start without seeds`
      default:
        return `Not a member of cluster "${name}" yet`
    }
  }
}

/**
 * Returns the number of nodes expected to form the cluster (`cluster.expect`). Returns 0 if none of this node's roles
 * stores data, because such a node cannot bootstrap a cluster.
 */
function foundersExpected({ cluster, node }: Config): number {
  return isStateful(node.roles) ? (cluster.expect ?? 0) : 0
}

/**
 * Returns the RPC address to advertise to other nodes. If RPC listens on the gossip host or on all interfaces, only the
 * port is advertised. Peers combine it with this node's gossip address, which may change.
 */
function advertisedRpcAddress({ cluster, rpc }: Config, port: number): string {
  const named = rpc.advertise === null ? null : parseEndpoint(rpc.advertise, port)
  if (named !== null) return addressOf(named.host, named.port)
  if (rpc.host === cluster.host || isWildcard(rpc.host)) return String(port)
  return addressOf(rpc.host, port)
}

/**
 * Exits the process because the cluster rejects this node, for example for a duplicate node id or a version that is too
 * old.
 */
export function exitOnClusterRejection(error: Error, { log, refuse }: NodeContext): void {
  if (refuse !== undefined) return refuse(error)
  log.error({ err: error }, 'The cluster rejected this node: exiting')
  process.exit(1)
}

/** Adds the likely cause and the remedy to the cluster's refusal of a decommissioned node. Returns any other error as it is. */
export function explainRemoval(error: Error, { members }: ClusterNode, dataPath: string): Error {
  if (!(error instanceof BrokerError) || error.code !== 'NOT_AUTHORIZED') return error
  const self = members().find((member) => member.self)
  const seed = members().find((member) => !member.self && member.state === 'alive')
  const isReplaced = members().some(({ id, name, state }) => id !== self?.id && name === self?.name && state !== 'left')
  if (!isReplaced || seed === undefined) return error
  return new BrokerError(
    error.code,
    `Cannot join the cluster: this node was decommissioned when "${self?.name}" started with an empty data directory, as it does without its volume. ` +
      `The cluster has rebuilt its data elsewhere. Empty "${dataPath}", and start the node again with --seed ${seed.address}`,
  )
}
