import { asBuffer } from '../../base/bytes/binary.ts'
import type { MetricSink, MetricSource } from '../../base/metrics.ts'
import { BackgroundTask } from '../../base/scheduling/background-task.ts'
import type { Clock } from '../../base/time/clock.ts'
import type { NodeId, TenantId } from '../../domain/ids.ts'
import { bytesCodec, CHANNEL, type MessageChannel, type Peers } from '../../rpc/index.ts'
import { decodeMessages, encodeMessages } from './message.ts'
import { ReachableMembers } from './reachable-members.ts'
import { ClientRegistry, REGISTRY, type RegistryOptions, TICK_MS } from './registry.ts'

/**
 * The RPC channel over which nodes enforce one connection per client id. It shares the TCP link of Raft traffic, so
 * that a CONNECT never waits behind forwarded messages. That link's heartbeats also detect a failure within 3 s.
 */
const CLIENTS: MessageChannel<Uint8Array> = {
  type: 'message',
  number: CHANNEL.clients,
  name: 'clients',
  kind: 'raft',
  message: bytesCodec,
}

/**
 * The part of a client connection that is needed by the client registry, which allows one connection per client id in
 * the cluster.
 */
export interface ClaimedConnection {
  /**
   * True once the client has published a message that may have been forwarded to another node. After a disconnect, a
   * new connection with this client id must wait for such messages, so that it cannot overtake them.
   */
  readonly hasForwarded: boolean
  /**
   * This connection's entry in the cluster-wide registry of connected client ids. It is set by {@link
   * ClusterClients.claim}, and is null again once the id is released. Only the registry writes this field.
   */
  token: Token | null
  /**
   * Closes the connection with reason 0x8E (Session taken over), because a newer connection has the same client id.
   * Resolves once this connection has released its session.
   */
  takeOver(): Promise<void>
}

/**
 * The operations that a CONNECT needs from the client registry, which ensures that each client id has only one
 * connection in the cluster.
 */
export interface ClusterClients {
  /**
   * Registers a client id in the cluster before CONNACK is sent. Resolves with true once all other connections with
   * that id are closed, or after a few seconds at most. Resolves with false if a later CONNECT has taken the id. The
   * caller must release the registration in both cases.
   * @param time when the CONNECT arrived, on the hybrid logical clock
   */
  claim(tenant: TenantId, clientId: string, connection: ClaimedConnection, time: number): Promise<boolean>
  /**
   * Cancels the pending registration of a client id, which resolves {@link claim} with false. Called when the client
   * disconnects before CONNACK.
   */
  abandon(connection: ClaimedConnection): void
  /**
   * Frees a client id in the cluster-wide registry, after its connection has closed and detached from its session. It
   * first waits until the connection's publishes have reached the other nodes. Otherwise the client's next connection
   * could publish messages that overtake them.
   */
  release(connection: ClaimedConnection): void
  /** Resolves when the publishes that this node has forwarded so far have arrived. Absent without other nodes. */
  flushed?(): Promise<void>
}

/** The interval of the ticks while the registry has nothing to wait for. */
const IDLE_TICK_MS = 250

export interface ClientRegistryDriverOptions {
  peers: Peers
  /** This node's incarnation, which increases with every start. */
  incarnation: number
  clock: Clock
  /** Calls `done` once every publish that this node has forwarded to other nodes so far has arrived or been dropped. */
  whenFlushed: (done: () => void) => void
  /** Whether client ids are assigned to a member. By default, they are assigned to all. */
  isOwner?: ((member: string) => boolean) | undefined
  options?: Partial<RegistryOptions>
}

export interface Token {
  key: string
  /**
   * The connection that uses this client id, or null once it has closed. The id stays reserved cluster-wide until the
   * closed connection's last publishes have reached the other nodes.
   */
  connection: ClaimedConnection | null
  respond: ((granted: boolean) => void) | null
  /**
   * True if an earlier connection with this client id on this node may still have publishes in flight. Releasing the
   * client id must then wait for them, even if this connection published nothing.
   */
  follows: boolean
}

/**
 * Enforces one connection per client id in the cluster, by connecting the {@link ClientRegistry} state machine to RPC
 * and timers. {@link setMembers} supplies the live nodes, including this one.
 */
export class ClientRegistryDriver implements ClusterClients, MetricSource {
  evicted = 0
  refused = 0
  malformed = 0
  readonly #options: ClientRegistryDriverOptions
  readonly #machine: ClientRegistry<Token>
  readonly #reachable = new ReachableMembers()
  readonly #unwatch: () => void
  /**
   * Client id registrations that are kept after their connection has closed, because its publishes are still in flight
   * to other nodes.
   */
  readonly #leaving = new Map<string, Token>()
  /** The period of the scheduled tick. */
  #periodMs = Number.POSITIVE_INFINITY
  #members: readonly string[] = []
  #owners: readonly string[] = []
  #flushScheduled = false
  readonly #ticks: BackgroundTask

  constructor(options: ClientRegistryDriverOptions) {
    this.#options = options
    this.#ticks = new BackgroundTask(options.clock, () => void this.#tick())
    const { peers, incarnation } = options
    this.#machine = new ClientRegistry(peers.node, incarnation, { ...REGISTRY, ...options.options })
    peers.handleMessages(CLIENTS, { received: (from, bytes) => this.#received(from, bytes) })
    this.#unwatch = peers.watchLinks((node, kind, state) => {
      if (kind !== CLIENTS.kind) return
      if (state === 'open') this.#reachable.opened(node)
      else if (state === 'waiting' || state === 'refused') this.#reachable.broke(node, this.#nowMs())
      this.#scheduleTick()
    })
    this.#ticks.run()
  }

  setMembers(members: readonly string[]): void {
    this.#reachable.setMembers(members)
    this.#updateMembers()
    this.#perform()
  }

  claim(tenant: TenantId, clientId: string, connection: ClaimedConnection, time: number): Promise<boolean> {
    return new Promise((resolve) => {
      const key = keyOf(tenant, clientId)
      const token: Token = { key, connection, respond: resolve, follows: this.#leaving.has(key) }
      connection.token = token
      this.#machine.claim(token.key, token, time, this.#nowMs())
      this.#perform()
    })
  }

  abandon(connection: ClaimedConnection): void {
    const respond = connection.token?.respond ?? null
    if (respond !== null) this.release(connection)
  }

  release(connection: ClaimedConnection): void {
    const { token } = connection
    if (token === null) return
    connection.token = null
    token.connection = null
    token.respond?.(false)
    token.respond = null
    if (!connection.hasForwarded && !token.follows) return this.#withdraw(token)
    this.#leaving.set(token.key, token)
    this.#options.whenFlushed(() => {
      if (this.#leaving.get(token.key) === token) this.#leaving.delete(token.key)
      this.#withdraw(token)
    })
  }

  flushed(): Promise<void> {
    return new Promise((resolve) => this.#options.whenFlushed(resolve))
  }

  stop(): void {
    this.#ticks.stop()
    this.#unwatch()
  }

  collect(sink: MetricSink): void {
    const { held, owned, stale } = this.#machine
    sink.gauge(
      'flockmq_clients_held',
      'Connections on this node that are registered in the cluster-wide client registry',
      held,
    )
    sink.gauge(
      'flockmq_clients_owned',
      'Client id registrations, from any node, that this node stores to detect duplicate client ids',
      owned,
    )
    sink.counter(
      'flockmq_clients_evicted_total',
      'Connections closed by a session takeover from another node',
      this.evicted,
    )
    sink.counter(
      'flockmq_clients_refused_total',
      'CONNECTs refused because a later CONNECT with the same client id on another node took over',
      this.refused,
    )
    sink.counter(
      'flockmq_clients_stale_total',
      'Client id registry messages ignored because their sender has since restarted or rejoined',
      stale,
    )
    sink.counter(
      'flockmq_clients_malformed_total',
      'Malformed client id registry messages received from other nodes',
      this.malformed,
    )
  }

  #received(from: NodeId, bytes: Uint8Array): void {
    const decoded = decodeMessages(asBuffer(bytes))
    if (decoded === null) {
      this.malformed++
      return
    }
    this.#machine.received(from, decoded.incarnation, decoded.messages, this.#nowMs())
    this.#perform()
  }

  #tick(): void {
    this.#periodMs = Number.POSITIVE_INFINITY
    this.#updateMembers()
    this.#machine.tick(this.#nowMs())
    this.#perform()
  }

  /** Schedules the next tick, unless one is due soon enough. An idle registry does not wake the process for nothing. */
  #scheduleTick(): void {
    const periodMs = this.#machine.isIdle && this.#reachable.isSteady ? IDLE_TICK_MS : TICK_MS
    if (this.#periodMs <= periodMs) return
    this.#periodMs = periodMs
    this.#ticks.cancel()
    this.#ticks.wake({ periodMs })
  }

  #updateMembers(): void {
    const nowMs = this.#nowMs()
    const changed = this.#reachable.changed(nowMs)
    const members = (this.#members = changed ?? this.#members)
    const preferred = members.filter(this.#options.isOwner ?? (() => true))
    // Workers that reach no main process still keep their client ids unique among themselves.
    const owners = preferred.length > 0 ? preferred : members
    if (changed === null && owners.join() === this.#owners.join()) return
    this.#owners = owners
    this.#machine.setMembers(members, nowMs, owners)
  }

  /**
   * Performs the client registry's decisions: grants or refuses waiting CONNECTs, and closes connections that were
   * taken over. Messages to other nodes are sent at the end of the event loop turn, in one batch per node.
   */
  #perform(): void {
    const { granted, refused, evicted } = this.#machine.outcomes()
    for (const token of granted) this.#respond(token, true)
    for (const token of refused) {
      this.refused++
      this.#respond(token, false)
    }
    for (const token of evicted) {
      const { connection } = token
      if (connection === null) continue
      this.evicted++
      const release = () => this.release(connection)
      connection.takeOver().then(release, release)
    }
    this.#scheduleTick()
    if (this.#flushScheduled || !this.#machine.hasMessages) return
    this.#flushScheduled = true
    this.#options.peers.beforeFrames(() => this.#flush())
  }

  #withdraw(token: Token): void {
    this.#machine.release(token.key, token, this.#nowMs())
    this.#perform()
  }

  #respond(token: Token, granted: boolean): void {
    token.respond?.(granted)
    token.respond = null
  }

  #flush(): void {
    this.#flushScheduled = false
    const { peers, incarnation } = this.#options
    for (const [node, messages] of this.#machine.messages()) {
      // Client registry messages that are lost on the way are not resent. Instead, the nodes periodically compare
      // checksums of their registered client ids, and resynchronize if those differ.
      peers.send(node as NodeId, CLIENTS, encodeMessages(incarnation, messages))
    }
  }

  #nowMs(): number {
    return this.#options.clock.monotonic()
  }
}

function keyOf(tenant: TenantId, clientId: string): string {
  return `${tenant}\0${clientId}`
}
