import type { Clock } from '../../base/clock.ts'
import type { HostId, TenantId } from '../../base/ids.ts'
import type { MetricSink, MetricSource } from '../../base/metrics.ts'
import { bytesCodec, CHANNEL, type MessageChannel, type Peers } from '../../rpc/index.ts'
import { decodeMessages, encodeMessages } from './message.ts'
import { Reach } from './reachable-members.ts'
import { ClientRegistry, REGISTRY, type RegistryOptions, TICK_MS } from './registry.ts'

/** Beside heartbeats: a CONNECT must not wait behind deliveries to a slow node, and a break is noticed within 3 s. */
const CLIENTS: MessageChannel<Uint8Array> = {
  type: 'message',
  number: CHANNEL.clients,
  name: 'clients',
  kind: 'raft',
  message: bytesCodec,
}

/** A connection as the registry sees it. */
export interface ClaimedConnection {
  /** It has published something that other nodes may get. */
  readonly publishedFar: boolean
  /** Its claim, from {@link ClusterClients.claim} until the release: only they set it. */
  token: Token | null
  /** Ends it because a later one came for its client id (0x8E). Resolves once its session is given up. */
  takeOver(): Promise<void>
}

/** The connections of the whole cluster, as a CONNECT needs them. */
export interface ClusterClients {
  /**
   * Before a CONNECT is answered: true when no other connection of the client id is left, as far as can be told within
   * some seconds; false where a later CONNECT took the place meanwhile. To be released in both cases.
   * @param time of the CONNECT: a hybrid timestamp
   */
  claim(tenant: TenantId, clientId: string, who: ClaimedConnection, time: number): Promise<boolean>
  /** The connection goes: its claim is over where it is not answered yet, with false. */
  abandon(who: ClaimedConnection): void
  /**
   * The connection is gone, and has given its session up. Its claim ends when what it published is with the other nodes, so
   * that nothing of a later connection overtakes it.
   */
  release(who: ClaimedConnection): void
}

export interface ClientsOptions {
  peers: Peers
  /** Of this process: each start of the node has a higher one. */
  run: number
  clock: Clock
  /** Calls back when what this node has sent to others until now is there, or given up. */
  whenThere: (done: () => void) => void
  options?: Partial<RegistryOptions>
}

export interface Token {
  key: string
  /** Null: it is gone; what it published may be on its way. */
  who: ClaimedConnection | null
  answer: ((granted: boolean) => void) | null
  /** An earlier connection's publishes may still be on their way from here. */
  follows: boolean
}

/** The host of {@link ClientRegistry}: who is alive it is told by {@link setMembers}, this node among them. */
export class Clients implements ClusterClients, MetricSource {
  evicted = 0
  refused = 0
  malformed = 0
  readonly #options: ClientsOptions
  readonly #machine: ClientRegistry<Token>
  readonly #reach = new Reach()
  readonly #unwatch: () => void
  /** Of connections that are gone, whose publishes are on their way: by their keys. */
  readonly #leaving = new Map<string, Token>()
  #flushPlanned = false
  #stopped = false

  constructor(options: ClientsOptions) {
    this.#options = options
    const { peers, run } = options
    this.#machine = new ClientRegistry(peers.node, run, { ...REGISTRY, ...options.options })
    peers.handleMessages(CLIENTS, { received: (from, bytes) => this.#received(from, bytes) })
    this.#unwatch = peers.watchLinks((node, kind, state) => {
      if (kind !== CLIENTS.kind) return
      if (state === 'open') this.#reach.opened(node)
      else if (state === 'waiting' || state === 'refused') this.#reach.broke(node, this.#nowMs())
    })
    this.#tick()
  }

  setMembers(members: readonly string[]): void {
    this.#reach.setMembers(members)
    this.#follow()
    this.#perform()
  }

  claim(tenant: TenantId, clientId: string, who: ClaimedConnection, time: number): Promise<boolean> {
    return new Promise((resolve) => {
      const key = keyOf(tenant, clientId)
      const token: Token = { key, who, answer: resolve, follows: this.#leaving.has(key) }
      who.token = token
      this.#machine.claim(token.key, token, time, this.#nowMs())
      this.#perform()
    })
  }

  abandon(who: ClaimedConnection): void {
    const answer = who.token?.answer ?? null
    if (answer !== null) this.release(who)
  }

  release(who: ClaimedConnection): void {
    const { token } = who
    if (token === null) return
    who.token = null
    token.who = null
    token.answer?.(false)
    token.answer = null
    if (!who.publishedFar && !token.follows) return this.#withdraw(token)
    this.#leaving.set(token.key, token)
    this.#options.whenThere(() => {
      if (this.#leaving.get(token.key) === token) this.#leaving.delete(token.key)
      this.#withdraw(token)
    })
  }

  stop(): void {
    this.#stopped = true
    this.#unwatch()
  }

  collect(sink: MetricSink): void {
    const { held, owned, stale } = this.#machine
    sink.gauge('flockmq_clients_held', 'Connections of this node that the cluster knows of', held)
    sink.gauge('flockmq_clients_owned', 'Connections of any node whose client id falls to this node', owned)
    sink.counter('flockmq_clients_evicted_total', 'Connections closed for a later one on another node', this.evicted)
    sink.counter('flockmq_clients_refused_total', 'CONNECTs refused for a later one on another node', this.refused)
    sink.counter('flockmq_clients_stale_total', 'Messages of earlier runs of other nodes', stale)
    sink.counter('flockmq_clients_malformed_total', 'Messages of other nodes that could not be read', this.malformed)
  }

  #received(from: HostId, bytes: Uint8Array): void {
    const decoded = decodeMessages(Buffer.from(bytes.buffer, bytes.byteOffset, bytes.byteLength))
    if (decoded === null) {
      this.malformed++
      return
    }
    this.#machine.received(from, decoded.run, decoded.messages, this.#nowMs())
    this.#perform()
  }

  #tick(): void {
    if (this.#stopped) return
    this.#follow()
    this.#machine.tick(this.#nowMs())
    this.#perform()
    this.#options.clock.after(TICK_MS, () => this.#tick())
  }

  #follow(): void {
    const nowMs = this.#nowMs()
    const members = this.#reach.changed(nowMs)
    if (members !== null) this.#machine.setMembers(members, nowMs)
  }

  /** What is to be sent leaves at the end of the turn, in one message for each node. */
  #perform(): void {
    const { granted, refused, evicted } = this.#machine.outcomes()
    for (const token of granted) this.#answer(token, true)
    for (const token of refused) {
      this.refused++
      this.#answer(token, false)
    }
    for (const token of evicted) {
      const { who } = token
      if (who === null) continue
      this.evicted++
      const release = () => this.release(who)
      who.takeOver().then(release, release)
    }
    if (this.#flushPlanned || !this.#machine.hasMessages) return
    this.#flushPlanned = true
    this.#options.peers.beforeFrames(() => this.#flush())
  }

  #withdraw(token: Token): void {
    this.#machine.release(token.key, token, this.#nowMs())
    this.#perform()
  }

  #answer(token: Token, granted: boolean): void {
    token.answer?.(granted)
    token.answer = null
  }

  #flush(): void {
    this.#flushPlanned = false
    const { peers, run } = this.#options
    for (const [node, messages] of this.#machine.messages()) {
      // What the link does not take is found out by the next digest.
      peers.send(node as HostId, CLIENTS, encodeMessages(run, messages))
    }
  }

  #nowMs(): number {
    return this.#options.clock.monotonic()
  }
}

function keyOf(tenant: TenantId, clientId: string): string {
  return `${tenant}\0${clientId}`
}
