import type { Clock } from '../../base/time/clock.ts'
import { hlcToMs } from '../../base/time/hlc.ts'
import type { TenantId } from '../../domain/ids.ts'
import type { Message } from '../../domain/message.ts'
import { HOLD_MS } from '../../kv/client/client.ts'
import { type OtherNodes, PendingWrites, RemoteBarrier } from '../../retain/index.ts'
import { bytesCodec, CHANNEL, type RequestChannel } from '../../rpc/index.ts'

/** Maximum time that one page of retained messages waits for the live messages before it. */
const WAIT_MS_MAX = 5_000
/**
 * A message waits at most `HOLD_MS` to be routed, and as long again for a queue or a link. Nothing that precedes an older
 * retained message is still in flight, so a page of such messages costs no request.
 */
const IN_FLIGHT_MS_MAX = 2 * HOLD_MS

/** The request is a kind of {@link Deliveries}, a slash and a tenant name. The empty response ends the wait. */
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
/** Broadcasts take seconds, so only a retained message on a topic that can have them waits for those. */
type Deliveries = SessionKind | 'broadcast'

export interface LiveBarrierCluster extends OtherNodes {
  /** A number that is higher after every restart of this process. */
  incarnation: number
  /** Like `watchAlive`, but also lists the nodes without the `mqtt` role that publish wills. */
  watchPublishers: OtherNodes['watchAlive']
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
  readonly #isBroadcast: (tenant: TenantId, message: Message) => boolean
  readonly #remote: RemoteBarrier | undefined

  /** @param cluster absent if there are no other nodes */
  constructor(
    clock: Pick<Clock, 'after' | 'monotonic' | 'now'>,
    cluster?: LiveBarrierCluster,
    isBroadcast: (tenant: TenantId, message: Message) => boolean = () => false,
  ) {
    this.#isBroadcast = isBroadcast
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
  begin(tenant: TenantId, kind: Exclude<Deliveries, 'clean'> = 'persistent'): () => void {
    return this.#toSessions.begin(`${kind}/${tenant}` as TenantId)
  }

  /**
   * Resolves when the live messages up to the `retained` ones, which have just been read, have reached this node or
   * their session's queue. Returns null if none can be in flight.
   */
  arrived(tenant: TenantId, retained: readonly Message[], kind: SessionKind): Promise<unknown> | null {
    const sinceMs = this.#clock.now() - IN_FLIGHT_MS_MAX
    const recent = retained.filter(({ timestamp }) => hlcToMs(timestamp) > sinceMs)
    if (recent.length === 0) return null
    const keys = [`${kind}/${tenant}`]
    if (kind === 'persistent' && recent.some((message) => this.#isBroadcast(tenant, message)))
      keys.push(`broadcast/${tenant}`)
    const waits = keys.flatMap((key) =>
      [this.#toSessions.ended(key as TenantId) ?? [], this.#remote?.ended(key) ?? []].flat(),
    )
    return waits.length === 0 ? null : Promise.all(waits)
  }

  /** The response travels on another connection than the forwarded messages, so it must wait until they have arrived. */
  async #deliveredTo(node: string, key: string): Promise<void> {
    await this.#toSessions.ended(key as TenantId)
    await new Promise<void>((resolve) => this.#cluster!.whenArrived(node, resolve))
  }
}
