import type { Clock } from '../../base/time/clock.ts'
import { hlcToMs } from '../../base/time/hlc.ts'
import type { Gate } from '../../cluster/feature-gates.ts'
import { HOLD_MS } from '../../kv/client/client.ts'
import type { TenantId } from '../../model/ids.ts'
import type { Message } from '../../model/message.ts'
import { type OtherNodes, PendingWrites, RemoteBarrier } from '../../retain/index.ts'
import { bytesCodec, CHANNEL, type RequestChannel } from '../../rpc/index.ts'

/** Maximum time that one page of retained messages waits for the live messages before it. */
const WAIT_MS_MAX = 5_000
/**
 * A message waits at most `HOLD_MS` to be routed, and as long again for a queue or a link. Nothing that precedes an older
 * retained message is still in flight, so a page of such messages costs no request.
 */
const IN_FLIGHT_MS_MAX = 2 * HOLD_MS

/** The request is a {@link SessionKind}, a slash and a tenant name. The empty response ends the wait. */
const ARRIVED: RequestChannel<Uint8Array, Uint8Array> = {
  type: 'request',
  number: CHANNEL.liveBarrier,
  name: 'live-barrier',
  kind: 'deliveries',
  dropOnDisconnect: true,
  request: bytesCodec,
  answer: bytesCodec,
}

/** Messages reach a clean session over the links between nodes alone, so it does not wait for the session store. */
export type SessionKind = 'clean' | 'persistent'

export interface LiveBarrierCluster extends OtherNodes {
  /** A number that is higher after every restart of this process. */
  incarnation: number
  /** Like `watchAlive`, but also lists the nodes without the `mqtt` role that publish wills. */
  watchPublishers: OtherNodes['watchAlive']
  isOpen(gate: Gate): boolean
  /** Calls `done` when the messages that were forwarded to the node so far have arrived there. */
  whenArrived(node: string, done: () => void): void
}

/**
 * Keeps a retained message from overtaking the live messages before it. A publish is stored as retained and delivered
 * in parallel, so a new subscription can read it while it, and earlier ones, are still in flight to that subscriber.
 *
 * A message is routed before it is stored, and every path to a subscriber is FIFO. After a read, it is therefore enough
 * that each node finishes the deliveries of its publishes with RETAIN. Other publishes are not tracked.
 */
export class LiveBarrier {
  readonly #clock: Pick<Clock, 'now'>
  readonly #toSessions: PendingWrites
  readonly #cluster: LiveBarrierCluster | undefined
  readonly #remote: RemoteBarrier | undefined

  /** @param cluster absent if there are no other nodes */
  constructor(clock: Pick<Clock, 'after' | 'now'>, cluster?: LiveBarrierCluster) {
    this.#clock = clock
    this.#toSessions = new PendingWrites(clock, WAIT_MS_MAX)
    this.#cluster = cluster
    const ended = (key: string, requester: string) => this.#deliveredTo(requester, key)
    this.#remote = cluster && new RemoteBarrier(clock, cluster, { channel: ARRIVED, waitMsMax: WAIT_MS_MAX, ended })
  }

  /**
   * Records that a publish with RETAIN is in flight to persistent sessions. Call the result once, when each copy is
   * queued, passed to a feed, forwarded or dropped.
   */
  begin(tenant: TenantId): () => void {
    return this.#toSessions.begin(tenant)
  }

  /**
   * Resolves when the live messages up to the `retained` ones, which have just been read, have reached this node or
   * their session's queue. Returns null if none can be in flight.
   */
  arrived(tenant: TenantId, retained: readonly Message[], kind: SessionKind): Promise<unknown> | null {
    const sinceMs = this.#clock.now() - IN_FLIGHT_MS_MAX
    if (!retained.some(({ timestamp }) => hlcToMs(timestamp) > sinceMs)) return null
    const here = this.#sessionsServed(tenant, kind)
    const elsewhere = this.#cluster?.isOpen('retained-order') ? this.#remote!.ended(`${kind}/${tenant}`) : null
    return here === null ? elsewhere : Promise.all([here, elsewhere])
  }

  #sessionsServed(tenant: TenantId, kind: SessionKind): Promise<void> | null {
    return kind === 'persistent' ? this.#toSessions.ended(tenant) : null
  }

  /** The response travels on another connection than the forwarded messages, so it must wait until they have arrived. */
  async #deliveredTo(node: string, key: string): Promise<void> {
    const slash = key.indexOf('/')
    await this.#sessionsServed(key.slice(slash + 1) as TenantId, key.slice(0, slash) as SessionKind)
    await new Promise<void>((resolve) => this.#cluster!.whenArrived(node, resolve))
  }
}
