import { assert } from '../../base/assert.ts'
import { BrokerError } from '../../base/errors.ts'
import { BackgroundTask } from '../../base/scheduling/background-task.ts'
import type { NodeId } from '../../domain/ids.ts'
import type { UnderlayDriverOptions, UnderlayNotice, UnderlayPort } from './contract.ts'
import {
  type Address,
  type ClusterId,
  type ClusterIdentity,
  type ForeignNode,
  type Input,
  LAN,
  METADATA_BYTES_MAX,
  type MemberRecord,
  type Metadata,
  metadataBytes,
  type Persistent,
  type Ready,
  type StorageNode,
  type SwimOptions,
  Underlay,
  type UnderlayMember,
} from './core/index.ts'
import type { Lookup } from './shell/address-resolver.ts'
import { MembershipLog } from './shell/event-log.ts'
import { SEAL_BYTES } from './shell/keyring.ts'
import { LagMeter } from './shell/lag-meter.ts'
import type { SavedState, StateFile } from './shell/state-file.ts'
import { DATAGRAM_BYTES_MAX, type Transport, type TransportHandlers } from './shell/transport.ts'

/**
 * A stopping node gossips for `leaveMs` that it is leaving. It waits at most this many ms longer for that announcement
 * to complete.
 */
const DEPARTURE_GRACE_MS = 500

export type UnderlayLoopOptions = Pick<
  UnderlayDriverOptions,
  | 'clusterName'
  | 'hostId'
  | 'seeds'
  | 'expect'
  | 'profile'
  | 'userData'
  | 'facts'
  | 'statePath'
  | 'dissolve'
  | 'fatal'
  | 'log'
  | 'clock'
  | 'random'
  | 'swim'
>

/** Where the membership state is persisted: a file, or a simulated disk. */
export type StateStore = Pick<StateFile, 'writeNow' | 'writeInBackground' | 'settled'>

/** Sends gossip packets, over sockets or a simulated network. */
export type GossipTransport = Pick<Transport, 'send' | 'exchange' | 'answer' | 'close'>

/** The node's gossip address and metadata, and the network on which the membership protocol runs. */
export interface UnderlayRun {
  address: Address
  /** True if the operating system chose the port of `address`. */
  ephemeralPort: boolean
  /** True if other hosts can reach the gossip port. Default false. */
  exposed?: boolean | undefined
  metadata: Metadata
  /** Creates the gossip transport, which must pass every packet that it receives to `handlers`. */
  connect(handlers: TransportHandlers): GossipTransport
  /** Resolves the addresses of the seed nodes, and this node's own address, and calls `done` asynchronously. */
  lookup(done: (found: Lookup) => void): void
  freshClusterId(): ClusterId
}

/** The state of the SWIM membership driver that exists only while it is running. */
interface Running {
  core: Underlay
  transport: GossipTransport
  lookup: UnderlayRun['lookup']
  lag: LagMeter
}

/**
 * Connects the SWIM state machine to a network, a clock and a state store, which may be real or simulated. It contains
 * no protocol logic. After each input, it persists a changed cluster id, then sends packets, then notifies listeners.
 */
export class UnderlayLoop implements UnderlayPort {
  readonly #options: UnderlayLoopOptions
  readonly #swim: SwimOptions
  readonly #membershipLog: MembershipLog
  readonly #state: StateStore
  readonly #listeners = new Set<(notice: UnderlayNotice) => void>()
  #receiver: ((from: NodeId, payload: Uint8Array) => void) | null = null
  #running: Running | null = null
  #saved: SavedState | null = null
  #lastSelf: MemberRecord | null = null
  #events: Ready['events'] = []
  #dispatching = false
  #lookingUp = false
  #wakeAtMs = Number.POSITIVE_INFINITY
  readonly #ticks: BackgroundTask
  #refusalsSeen = { foreignName: 0, otherVersion: 0 }
  #departed: () => void = () => {}

  constructor(options: UnderlayLoopOptions, state: StateStore) {
    this.#options = options
    this.#ticks = new BackgroundTask(options.clock, () => {
      this.#wakeAtMs = Number.POSITIVE_INFINITY
      this.step({ type: 'tick' })
    })
    // Encryption adds bytes to each gossip packet, so limit packets to less than the maximum datagram size.
    this.#swim = { ...LAN, ...options.swim, packetBytesMax: DATAGRAM_BYTES_MAX - SEAL_BYTES }
    this.#membershipLog = new MembershipLog(options.log, options.clock, options.clusterName, options.seeds)
    this.#state = state
  }

  /**
   * Increments the node's SWIM incarnation number, saves it to disk and returns it. Must be called before `run` starts
   * the membership protocol.
   */
  nextIncarnation(saved: SavedState): number {
    const incarnation = saved.incarnation + 1
    this.#save({ ...saved, incarnation }, true)
    return incarnation
  }

  /**
   * Starts the SWIM membership protocol.
   * @param listening called after this node's own membership record has been created, and before the first packet is
   * sent
   */
  run(run: UnderlayRun, listening?: () => void): void {
    const core = this.#makeCore(run)
    const transport = run.connect({
      datagram: (from, bytes) => this.#receive({ type: 'datagram', from, bytes }, from),
      request: (request, bytes, from) => this.#receive({ type: 'request', request, bytes }, from),
      connected: (exchange) => this.step({ type: 'connected', exchange }),
      exchanged: (exchange, bytes) => this.step({ type: 'exchanged', exchange, bytes }),
      // Log why a gossip packet was refused. Do not log packets refused as replays, because it is normal for a network
      // to duplicate packets.
      refused: (fault, from) => fault !== 'replayed' && this.#membershipLog.refused(fault, from),
    })
    const lag = new LagMeter(this.#options.clock, (lagMs) => this.step({ type: 'lag', lagMs }))
    this.#running = { core, transport, lookup: run.lookup, lag }
    lag.start()
    listening?.()
    this.#perform()
  }

  /**
   * Announces the shutdown to the cluster, closes the sockets and flushes the state file.
   * @param how `pause`: the other nodes expect this node to return. `leave`: the node is removed from the cluster
   * permanently, and can never start from its data directory again.
   */
  async stop(how: 'pause' | 'leave' = 'pause'): Promise<void> {
    if (this.#running !== null) {
      if (how === 'leave') this.#save({ ...this.#saved!, left: true }, true)
      await this.#depart(how === 'leave')
      await this.#close()
    }
    await this.#state.settled()
  }

  get self(): MemberRecord {
    const self = this.#running?.core.self ?? this.#lastSelf
    assert(self !== null, 'The underlay has no member record before it has started')
    return self
  }

  /** See {@link Underlay.predecessor}. */
  get predecessor(): MemberRecord | null {
    return this.#running?.core.predecessor ?? null
  }

  /** The state that was last passed to the state file. */
  get saved(): SavedState {
    assert(this.#saved !== null, 'The underlay has no state before it has started')
    return this.#saved
  }

  get cluster(): ClusterIdentity | null {
    return this.#running?.core.cluster ?? null
  }

  members(): UnderlayMember[] {
    return this.#running?.core.members() ?? []
  }

  member(host: NodeId): UnderlayMember | null {
    return this.#running?.core.member(host) ?? null
  }

  /** Returns how long a member has been in its state in the local view, or null if it is unknown. */
  stateAgeMs(host: NodeId): number | null {
    return this.#running?.core.stateAgeMs(host, this.#options.clock.monotonic()) ?? null
  }

  on(listener: (notice: UnderlayNotice) => void): () => void {
    this.#listeners.add(listener)
    return () => this.#listeners.delete(listener)
  }

  onPayload(receiver: (from: NodeId, payload: Uint8Array) => void): void {
    assert(this.#receiver === null, 'Only one payload receiver may be registered')
    this.#receiver = receiver
  }

  sendPayload(to: NodeId, payload: Uint8Array): void {
    this.step({ type: 'send', to, payload })
  }

  setMetadata(metadata: Metadata): void {
    assert(metadataBytes(metadata) <= METADATA_BYTES_MAX, 'Metadata must fit into 512 bytes')
    this.step({ type: 'update', metadata })
  }

  /** Sets the storage nodes. This node contacts the missing ones and, without a storage role, refers joiners to the others. */
  setStorageNodes(nodes: readonly StorageNode[]): void {
    this.step({ type: 'storage-nodes', nodes })
  }

  /** True if this node has no storage role, and all storage nodes have come back without their data. */
  get isStorageLost(): boolean {
    return this.#running?.core.isStorageLost(this.#options.clock.monotonic()) ?? false
  }

  get foreignNodes(): ForeignNode[] {
    return this.#running?.core.foreignNodes(this.#options.clock.monotonic()) ?? []
  }

  /**
   * Records that a backup is being restored through this node. Without a cluster, the node founds one, unless it may
   * still join one. The caller then repeats the call.
   */
  restore(): void {
    this.step({ type: 'restore' })
  }

  setUserData(present: boolean): void {
    this.step({ type: 'user-data', present })
  }

  probeNext(host: NodeId): void {
    this.step({ type: 'probe-next', host })
  }

  /**
   * Records that this node has finished creating a new cluster. Call it after the `formed` event, once the cluster's
   * initial data is on disk.
   */
  founded(): void {
    this.step({ type: 'founded' })
  }

  /** The membership state machine, or null while the loop is not running. */
  protected get core(): Underlay | null {
    return this.#running?.core ?? null
  }

  protected seedsChanged(seeds: readonly string[]): void {
    this.#membershipLog.seeds = seeds
    this.step({ type: 'seeds-changed' })
  }

  /** See {@link SavedState.reachedIp}. */
  protected saveReachedIp(reachedIp: string): void {
    if (reachedIp !== this.saved.reachedIp) this.#save(Object.assign({}, this.saved, { reachedIp }), false)
  }

  /** Called when the loop stops running, before its transport is closed. */
  protected closing(): void {}

  #makeCore({ address, ephemeralPort, exposed, metadata, freshClusterId }: UnderlayRun): Underlay {
    const { clock, random, clusterName, hostId, seeds, expect, profile, userData } = this.#options
    const { incarnation, cluster, peers } = this.#saved!
    return new Underlay(
      {
        swim: this.#swim,
        random,
        clusterName,
        hostId,
        incarnation,
        startedMs: clock.now(),
        address,
        ephemeralPort,
        exposed,
        facts: this.#options.facts,
        metadata,
        seeded: seeds.length > 0,
        expect,
        profile,
        cluster,
        peers,
        userData,
        freshClusterId,
      },
      clock.monotonic(),
    )
  }

  /** Announces the shutdown. Resolves when the announcement is complete or has timed out. */
  #depart(forever: boolean): Promise<void> {
    return new Promise((resolve) => {
      const cancel = this.#options.clock.after(this.#swim.leaveMs + DEPARTURE_GRACE_MS, resolve)
      this.#departed = () => {
        cancel()
        resolve()
      }
      this.step({ type: 'leave', forever })
    })
  }

  async #close(): Promise<void> {
    const running = this.#running
    if (running === null) return
    this.#lastSelf = running.core.self
    this.#running = null
    this.#ticks.cancel()
    running.lag.stop()
    this.closing()
    await running.transport.close()
  }

  #fail(error: Error): void {
    const { fatal } = this.#options
    this.#close().then(
      () => fatal(error),
      () => fatal(error),
    )
    this.#departed()
  }

  /**
   * Passes a gossip packet to the SWIM state machine. The state machine counts rejected packets but does not log them,
   * so this method logs their sender.
   */
  #receive(input: Input, from: string): void {
    this.step(input)
    if (this.#running === null) return
    const { foreignName, otherVersion } = this.#running.core.counters
    if (foreignName !== this.#refusalsSeen.foreignName) this.#membershipLog.refused('foreign-name', from)
    if (otherVersion !== this.#refusalsSeen.otherVersion) this.#membershipLog.refused('other-version', from)
    this.#refusalsSeen = { foreignName, otherVersion }
  }

  protected step(input: Input): void {
    this.#running?.core.step(input, this.#options.clock.monotonic())
    this.#perform()
  }

  #perform(): void {
    const running = this.#running
    if (running === null) return
    const ready = running.core.ready()
    if (ready.persist !== null && !this.#persist(ready.persist)) return
    for (const datagram of ready.datagrams) running.transport.send(datagram)
    for (const exchange of ready.exchanges) running.transport.exchange(exchange)
    for (const answer of ready.answers) running.transport.answer(answer)
    if (ready.lookup) this.#lookup(running)
    this.#scheduleTick(running)
    this.#events.push(...ready.events)
    this.#dispatchEvents()
  }

  #lookup(running: Running): void {
    if (this.#lookingUp) return
    this.#lookingUp = true
    running.lookup((found) => this.#onLookup(running, found))
  }

  #onLookup(running: Running, { seeds, missing, own }: Lookup): void {
    this.#lookingUp = false
    if (this.#running !== running) return
    if (missing.length > 0) this.#options.log.debug({ names: missing }, `Cannot resolve seeds: ${missing.join(', ')}`)
    this.step({ type: 'seeds', addresses: seeds, complete: missing.length === 0 })
    // The machine's IP address may have changed. If so, advertise the new one.
    if (this.#running === running && own !== null && own !== this.self.address)
      this.step({ type: 'update', address: own })
  }

  #scheduleTick(running: Running): void {
    const deadlineMs = running.core.deadlineMs()
    if (deadlineMs === this.#wakeAtMs) return
    this.#ticks.cancel()
    this.#wakeAtMs = deadlineMs
    if (deadlineMs === Number.POSITIVE_INFINITY) return
    this.#ticks.hurry(Math.max(0, Math.ceil(deadlineMs - this.#options.clock.monotonic())))
  }

  /** Saves the membership state to disk. If that fails, stops the membership protocol and returns false. */
  #persist(persistent: Persistent): boolean {
    const { cluster } = this.#saved!
    const now = JSON.stringify(cluster) !== JSON.stringify(persistent.cluster)
    try {
      this.#save({ ...this.#saved!, ...persistent }, now)
    } catch (error) {
      this.#options.log.error({ err: error }, 'Cannot write the cluster identity to disk: stopping the node')
      this.#fail(error as Error)
      return false
    }
    return true
  }

  #save(state: SavedState, now: boolean): void {
    this.#saved = state
    if (now) return this.#state.writeNow(state)
    const { log, statePath } = this.#options
    this.#state.writeInBackground(state, (error) =>
      log.warn({ err: error }, `Cannot write "${statePath}": the node may take longer to rejoin after a restart`),
    )
  }

  /**
   * Dispatches the queued events in order. Events caused by a listener are queued instead of being dispatched
   * re-entrantly.
   */
  #dispatchEvents(): void {
    if (this.#dispatching) return
    this.#dispatching = true
    try {
      for (let event = this.#events.shift(); event !== undefined; event = this.#events.shift()) {
        if (event.type === 'payload') this.#receiver?.(event.from, event.payload)
        else this.#notify(event)
      }
    } finally {
      this.#dispatching = false
    }
  }

  #notify(notice: UnderlayNotice): void {
    this.#membershipLog.logNotice(notice)
    for (const listener of this.#listeners) listener(notice)
    if (notice.type === 'departed') this.#departed()
    else if (notice.type === 'dissolve') void this.#dissolve()
    else if (notice.type === 'duplicate-id' && notice.refused) {
      this.#fail(duplicateError(this.#options.hostId, notice.address))
    }
  }

  async #dissolve(): Promise<void> {
    let done = false
    try {
      done = await this.#options.dissolve()
    } catch (error) {
      this.#options.log.error(
        { err: error },
        'Cannot join the existing cluster: this node bootstrapped a duplicate with the same name, and failed to delete its data',
      )
    }
    this.step({ type: 'dissolved', done })
  }
}

export function duplicateError(hostId: NodeId, address: Address): BrokerError {
  return new BrokerError(
    'CONFLICT',
    `Cannot start: node id "${hostId}" is in use at ${address}, so this data directory is a copy of that node's; ` +
      'start with an empty data directory, or stop the other node first',
  )
}
