import { randomUUID } from 'node:crypto'
import { assert } from '../../base/assert.ts'
import { BrokerError } from '../../base/errors.ts'
import type { HostId } from '../../base/ids.ts'
import type { MetricSink, MetricSource } from '../../base/metrics.ts'
import type { UnderlayDriverOptions, UnderlayNotice, UnderlayPort } from './contract.ts'
import {
  type Address,
  type ClusterId,
  type ClusterIdentity,
  type HostRecord,
  type HostView,
  type Input,
  LAN,
  METADATA_BYTES_MAX,
  type Metadata,
  metadataBytes,
  type Persistent,
  type Ready,
  type SwimOptions,
  Underlay,
} from './core/index.ts'
import { AddressResolver } from './shell/address-resolver.ts'
import { type Endpoint, isLoopback } from './shell/addresses.ts'
import { checkExposure, checkOptions, checkSecrets, checkState } from './shell/check-options.ts'
import { ShellCounters } from './shell/counters.ts'
import { listenIp, resolveName } from './shell/dns.ts'
import { findDuplicate } from './shell/duplicate-check.ts'
import { MembershipLog } from './shell/event-log.ts'
import { Keyring, SEAL_BYTES } from './shell/keyring.ts'
import { LagMeter } from './shell/lag-meter.ts'
import { collectUnderlay } from './shell/metrics.ts'
import { bindSockets, type Sockets } from './shell/sockets.ts'
import { type SavedState, StateFile } from './shell/state-file.ts'
import { DATAGRAM_BYTES_MAX, Transport } from './shell/transport.ts'

/** Extra time that a stop waits for the departure announcement, beyond `leaveMs`. */
const DEPARTURE_GRACE_MS = 500

/** The state that exists only between `start` and `stop`. */
interface Running {
  core: Underlay
  transport: Transport
  resolver: AddressResolver
  lag: LagMeter
}

/**
 * Runs the underlay state machine on real sockets, timers and disk. It contains no protocol logic.
 *
 * It feeds in datagrams, TCP frames, seed addresses and ticks, and performs the effects in this order: persist a
 * changed cluster id, send packets, notify listeners.
 */
export class UnderlayDriver implements UnderlayPort, MetricSource {
  readonly #options: UnderlayDriverOptions
  readonly #swim: SwimOptions
  readonly #counters = new ShellCounters()
  readonly #membershipLog: MembershipLog
  readonly #state: StateFile
  readonly #listeners = new Set<(notice: UnderlayNotice) => void>()
  #receiver: ((from: HostId, payload: Uint8Array) => void) | null = null
  #running: Running | null = null
  #saved: SavedState | null = null
  #lastSelf: HostRecord | null = null
  #events: Ready['events'] = []
  #dispatching = false
  #lookingUp = false
  #wakeAtMs = Number.POSITIVE_INFINITY
  #cancelWake: () => void = () => {}
  #refusalsSeen = { foreignName: 0, otherVersion: 0 }
  #departed: () => void = () => {}

  constructor(options: UnderlayDriverOptions) {
    this.#options = options
    // Leave space for the encryption overhead.
    this.#swim = { ...LAN, ...options.swim, packetBytesMax: DATAGRAM_BYTES_MAX - SEAL_BYTES }
    this.#membershipLog = new MembershipLog(options.log, options.clock, options.clusterName, options.seeds)
    this.#state = new StateFile(options.statePath)
  }

  /**
   * Binds the sockets and starts discovery. It does not wait for a cluster: watch `cluster` and the notices for that.
   * @param prepare runs after the new incarnation has been persisted and before it is announced; returns the initial
   * metadata, which replaces that of the options
   */
  async start(prepare?: (incarnation: number) => Promise<Metadata>): Promise<void> {
    assert(this.#running === null, 'The underlay can only be started once')
    const seeds = checkOptions(this.#options)
    const ip = await listenIp(this.#options.host, this.#options.resolve ?? resolveName)
    checkExposure(ip, this.#options)
    const saved = checkState(this.#state.read(), this.#options)
    const envelope = await Keyring.derive(this.#options.secrets)
    await this.#refuseDuplicate(saved, seeds, ip, envelope)
    const incarnation = saved.incarnation + 1
    this.#save({ ...saved, incarnation }, true)
    const metadata = (await prepare?.(incarnation)) ?? this.#options.metadata
    assert(metadataBytes(metadata) <= METADATA_BYTES_MAX, 'Metadata must fit into 512 bytes')
    const sockets = await bindSockets(ip, this.#options.port)
    try {
      const resolver = new AddressResolver(this.#options, seeds, sockets)
      const address = await resolver.first()
      const core = this.#makeCore(address, metadata)
      const transport = this.#makeTransport(sockets, envelope)
      this.#running = {
        core,
        transport,
        resolver,
        lag: new LagMeter(this.#options.clock, (lagMs) => this.#step({ type: 'lag', lagMs })),
      }
    } catch (error) {
      sockets.udp.close()
      sockets.tcp.close()
      throw error
    }
    this.#running.lag.start()
    this.#logListening(ip, envelope.encrypts)
    this.#perform()
  }

  /**
   * Announces the shutdown, closes the sockets and flushes the state file. After `pause`, the other nodes expect this
   * one back. After `leave`, it is removed permanently and its data directory cannot be started again.
   */
  async stop(how: 'pause' | 'leave' = 'pause'): Promise<void> {
    if (this.#running !== null) {
      if (how === 'leave') this.#save({ ...this.#saved!, left: true }, true)
      await this.#depart(how === 'leave')
      await this.#close()
    }
    await this.#state.settled()
  }

  get self(): HostRecord {
    const self = this.#running?.core.self ?? this.#lastSelf
    assert(self !== null, 'The underlay has no member record before it has started')
    return self
  }

  get cluster(): ClusterIdentity | null {
    return this.#running?.core.cluster ?? null
  }

  /** The local health score, from 0 (healthy) to 7. See LocalHealth. */
  get healthScore(): number {
    return this.#running?.core.healthScore ?? 0
  }

  members(): HostView[] {
    return this.#running?.core.members() ?? []
  }

  member(host: HostId): HostView | null {
    return this.#running?.core.member(host) ?? null
  }

  /** Returns how long a member has been in its state in the local view, or null if it is unknown. */
  stateAgeMs(host: HostId): number | null {
    return this.#running?.core.stateAgeMs(host, this.#options.clock.monotonic()) ?? null
  }

  on(listener: (notice: UnderlayNotice) => void): () => void {
    this.#listeners.add(listener)
    return () => this.#listeners.delete(listener)
  }

  onPayload(receiver: (from: HostId, payload: Uint8Array) => void): void {
    assert(this.#receiver === null, 'Only one payload receiver may be registered')
    this.#receiver = receiver
  }

  sendPayload(to: HostId, payload: Uint8Array): void {
    this.#step({ type: 'send', to, payload })
  }

  setMetadata(metadata: Metadata): void {
    assert(metadataBytes(metadata) <= METADATA_BYTES_MAX, 'Metadata must fit into 512 bytes')
    this.#step({ type: 'update', metadata })
  }

  doubt(host: HostId): void {
    this.#step({ type: 'doubt', host })
  }

  /** Reports whether the node holds user data. A cluster with user data is never dissolved into an older one. */
  setUserData(present: boolean): void {
    this.#step({ type: 'user-data', present })
  }

  /**
   * Call after a `formed` notice, once the new cluster has been initialized and persisted. Clears `cluster.founding`.
   */
  founded(): void {
    this.#step({ type: 'founded' })
  }

  /**
   * Replaces the secrets. The first encrypts, and all decrypt. To rotate, apply each step on all nodes: append the new
   * secret, move it to the front, then remove the old one.
   */
  async setSecrets(secrets: readonly string[]): Promise<void> {
    checkSecrets(secrets)
    const running = this.#running
    assert(running !== null, 'Secrets can only be changed while the underlay is running')
    const before = running.transport.envelope
    if (secrets.length > 0 !== before.encrypts)
      throw new BrokerError('CONFIG_INVALID', 'cluster.secret cannot be set or removed while the node runs')
    running.transport.envelope = await Keyring.derive(secrets, before)
  }

  collect(sink: MetricSink): void {
    if (this.#running !== null) collectUnderlay(this.#running.core, this.#counters, sink)
  }

  /** Throws if this data directory is a copy of one that a running member uses. */
  async #refuseDuplicate(saved: SavedState, seeds: readonly Endpoint[], ip: string, envelope: Keyring): Promise<void> {
    if (saved.cluster === null || saved.peers.length + seeds.length === 0) return
    const { clusterName, hostId, clock, random, port } = this.#options
    const sockets = await bindSockets(ip, port)
    const resolver = new AddressResolver(this.#options, seeds, sockets)
    // A name server may be slow, so the seeds are only looked up if no peer is known.
    const [ownAddress, contacts] = await Promise.all([
      resolver.first(),
      saved.peers.length > 0 ? saved.peers : resolver.seedsSoon(),
    ]).catch((error) => {
      sockets.udp.close()
      sockets.tcp.close()
      throw error
    })
    const address = await findDuplicate({
      clusterName,
      clusterId: saved.cluster.id,
      hostId,
      life: 1 + random.below(4_096),
      ownAddress,
      contacts,
      sockets,
      envelope,
      counters: this.#counters,
      clock,
    })
    if (address !== null) throw duplicateError(hostId, address)
  }

  #makeCore(address: Address, metadata: Metadata): Underlay {
    const { clock, random, clusterName, hostId, seeds, expect, userData } = this.#options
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
        metadata,
        seeded: seeds.length > 0,
        expect,
        cluster,
        peers,
        userData,
        freshClusterId: () => randomUUID() as string as ClusterId,
      },
      clock.monotonic(),
    )
  }

  #makeTransport(sockets: Sockets, envelope: Keyring): Transport {
    return new Transport({
      clock: this.#options.clock,
      counters: this.#counters,
      sockets,
      envelope,
      handlers: {
        datagram: (from, bytes) => this.#receive({ type: 'datagram', from, bytes }, from),
        request: (request, bytes, from) => this.#receive({ type: 'request', request, bytes }, from),
        exchanged: (exchange, bytes) => this.#step({ type: 'exchanged', exchange, bytes }),
        // Replays are not logged, because networks duplicate packets in normal operation.
        refused: (fault, from) => fault !== 'replayed' && this.#membershipLog.refused(fault, from),
      },
    })
  }

  #logListening(ip: string, encrypted: boolean): void {
    const { log, clusterName } = this.#options
    const { address } = this.self
    const how = encrypted ? ', encrypted' : ''
    log.info(
      { address, clusterName, encrypted },
      `Listening for gossip of cluster "${clusterName}" on ${address}, UDP and TCP${how}`,
    )
    if (encrypted || isLoopback(ip)) return
    log.warn(
      { address },
      'Gossip is not encrypted: anyone who can reach this port can impersonate a node; set cluster.secret',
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
      this.#step({ type: 'leave', forever })
    })
  }

  async #close(): Promise<void> {
    const running = this.#running
    if (running === null) return
    this.#lastSelf = running.core.self
    this.#running = null
    this.#cancelWake()
    running.lag.stop()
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

  /** Passes a packet to the core. The core only counts rejected packets, so their sender is logged here. */
  #receive(input: Input, from: string): void {
    this.#step(input)
    if (this.#running === null) return
    const { foreignName, otherVersion } = this.#running.core.counters
    if (foreignName !== this.#refusalsSeen.foreignName) this.#membershipLog.refused('foreign-name', from)
    if (otherVersion !== this.#refusalsSeen.otherVersion) this.#membershipLog.refused('other-version', from)
    this.#refusalsSeen = { foreignName, otherVersion }
  }

  #step(input: Input): void {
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
    if (ready.lookup) void this.#lookup(running)
    this.#scheduleTick(running)
    this.#events.push(...ready.events)
    this.#dispatchEvents()
  }

  async #lookup(running: Running): Promise<void> {
    if (this.#lookingUp) return
    this.#lookingUp = true
    const { seeds, missing, own } = await running.resolver.lookup()
    this.#lookingUp = false
    if (this.#running !== running) return
    this.#counters.lookupsFailed += missing.length
    if (missing.length > 0) this.#options.log.debug({ names: missing }, `Cannot resolve seeds: ${missing.join(', ')}`)
    this.#step({ type: 'seeds', addresses: seeds, complete: missing.length === 0 })
    // The machine's IP address may have changed.
    if (this.#running === running && own !== null && own !== this.self.address)
      this.#step({ type: 'update', address: own })
  }

  #scheduleTick(running: Running): void {
    const deadlineMs = running.core.deadlineMs()
    if (deadlineMs === this.#wakeAtMs) return
    this.#cancelWake()
    this.#wakeAtMs = deadlineMs
    this.#cancelWake = () => {}
    if (deadlineMs === Number.POSITIVE_INFINITY) return
    const { clock } = this.#options
    this.#cancelWake = clock.after(Math.max(0, Math.ceil(deadlineMs - clock.monotonic())), () => {
      this.#wakeAtMs = Number.POSITIVE_INFINITY
      this.#step({ type: 'tick' })
    })
  }

  /** Persists the state. If that fails, stops the underlay and returns false. */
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
    this.#state.writeSoon(state, (error) =>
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
        'Cannot delete the data of the cluster that this node founded: not joining the existing cluster with the same name',
      )
    }
    this.#step({ type: 'dissolved', done })
  }
}

function duplicateError(hostId: HostId, address: Address): BrokerError {
  return new BrokerError(
    'CONFLICT',
    `Cannot start: node id "${hostId}" is in use at ${address}, so this data directory is a copy of that node's; ` +
      'start with an empty data directory, or stop the other node first',
  )
}
