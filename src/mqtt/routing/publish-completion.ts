import type { ClientAuth } from '../../auth/index.ts'
import type { TenantId } from '../../domain/ids.ts'
import { crossed, thresholds } from '../../domain/thresholds.ts'
import type { Dedup, WhenFull } from '../../inbox/index.ts'
import type { Identity, TenantSettings } from '../../plugin/index.ts'
import type { RetainReservation } from '../../retain/index.ts'
import type { BackpressureReason } from '../connection/backpressure.ts'
import type { ConnectionInfo } from '../listener/index.ts'
import type { Broadcast } from './broadcast/broadcast.ts'
import type { ReadResult, StoredSizes } from './retain/retain-admission.ts'
import type { Ruling } from './rules/ruling.ts'
import type { TenantBackpressure } from './waiting/tenant-backpressure.ts'
import type { Wait } from './waiting/wait.ts'

/** Receives the outcome of a publish. `matched` is the number of receivers. */
export type Published = (error: Error | null, matched: number) => void

/**
 * Set if the publish stage cannot admit a message yet: it must read the store, or the topic has a broadcast. It has then
 * delivered nothing and reported no outcome. The publisher's queue passes the same message and context again later.
 */
export type Deferral = Wait | null

/**
 * Lets the broker slow down a publisher's connection (backpressure). The connection is notified when each of its
 * storage writes begins and ends. `size` is the write's cost: 1 per command, plus 1 per KiB of payload.
 */
export interface Source {
  requestBegan(size: number): void
  requestEnded(size: number): void
  hold(reason: BackpressureReason, queue?: string): void
  release(reason: BackpressureReason): void
}

/** Identifies a message that may be published again, so that its receivers can drop a duplicate. */
export type DedupKey = (Dedup & Attempt) | null

interface Attempt {
  /** True if the message is a retransmission, or its origin has tried it before. */
  repeated: boolean
  /** True if an earlier leader or round may have published the message without recording that. */
  isTakenOver?: boolean
  /** True for a presence state. A subscriber may get it again, but none after a newer one. */
  isState?: boolean
}

/** The identity by which the publisher of a stored message is authorized again later. */
export interface Sender {
  user: string
  listener: string
  address: string
  fingerprint: string
}

/** Describes a connected publisher, so that its stored message can be authorized again later. */
export function senderOf(auth: Pick<ClientAuth, 'storedListener'>, identity: Identity, socket: ConnectionInfo): Sender {
  const { listener, remoteAddress: address, certificate } = socket
  return {
    user: identity.user,
    listener: auth.storedListener?.(listener, identity) ?? '',
    address,
    fingerprint: certificate?.fingerprint ?? '',
  }
}

/** What an origin knows about a message, besides its content. */
export interface PublishContext extends ReadResult {
  dedup?: DedupKey
  /** The publisher's connection, whose reads pause while storage is slow. */
  source?: Source | undefined
  /** Describes the publisher. It is called only if the message is stored under a prefix. */
  sender?: () => Sender
  /** The name prefix of the publisher's own queues. They are skipped, so that a connector's messages do not loop. */
  ownQueues?: string
  /** The publisher's user name, for rules. Absent if the origin has none. */
  user?: string
  /** True if the publisher is not slowed down if the message waits a few ms to share a write with others. */
  mayLinger?: boolean
  /** By default `refuse`. With `wait`, the origin passes the same message and context again: see `QueueFull.wait`. */
  whenFull?: WhenFull
  /** Called by `Router.publish` when the message has been handed to its receivers, unless it has failed by then. */
  routed?: (() => void) | undefined
  /** Names the publisher's queue for `Router.publish`. By default that is the message's publisher, or else its topic. */
  queue?: string | undefined
  /** A will may exceed `persistentSessionBytesMax`, so that it still precedes the messages of its client's next connection. */
  isWill?: boolean
  /** True for a will that waits for its connection's publishes. It gets its timestamp after them. */
  followsHold?: boolean
  /** Its number among the queued publishes of this process. Absent if it has not been queued. */
  arrival?: number
  /** The broadcast that the message may join. The stage sets it if the message begins one. */
  broadcast?: Broadcast | null
  /** Set for a dead letter that is retried. It keeps its timestamp, and the rules skip the outputs that it has had. */
  retried?: { outputs: readonly string[] }
  /** True if the message is only retained, so that a retry as a dead letter would wrongly deliver it. */
  isOnlyRetained?: boolean
  /** Called with a sentence if the rules drop the message, keep it as a dead letter or move it to another topic. */
  diverted?: (note: string) => void
  /** What the rules made of a message that is passed again, so that they run and count once. */
  ruled?: { ruling: Ruling; expirySeconds: number } | undefined
}

/** The quotas on stored bytes that the publisher's node enforces. */
export type StorageQuota = 'persistentSessionBytes' | 'streamBytes'

export interface StorageFits extends Partial<Record<StorageQuota, boolean>> {
  /** True if the copies alone exceed `persistentSessionBytesMax`, so that they would not fit into empty queues either. */
  isOversized?: boolean
}

/**
 * Tracks the storage writes and deliveries that one publish waits for. If one fails, the client's later publishes must
 * fail too, to keep their order. The first failure is therefore reported immediately, before those publishes can be
 * stored.
 */
export class PublishCompletion {
  matched = 0
  /** True if the publish is acknowledged only after its deliveries and storage writes have finished. */
  readonly waits: boolean
  /** True if the publish can be acknowledged once a Raft quorum has its writes in memory, before they are on disk. */
  readonly early: boolean
  /** True if a full receiver may refuse the message, because its publisher waits for the outcome and can retry. */
  readonly isRefusable: boolean
  /** True if a publisher can receive a refusal that precedes routing, whatever the durability. */
  readonly hasPublisher: boolean
  /** The identity of the message that is being handed to the receivers: the publish, or one of its outputs. */
  dedup: DedupKey
  /** Whether the message and its outputs together fit each quota, where that is decided before they are delivered. */
  fits: StorageFits | null = null
  /** True if the publish is refused unless its retained messages fit the quotas. */
  mustRetain = false
  /** Set once those messages are admitted. */
  retainAdmitted: StoredSizes | null = null
  /** Otherwise, for a message with outputs: the quota that all retained ones share. */
  retainReservation: RetainReservation | null = null
  /** True if a stream, a connector or the retained store did not take a message, and the publish goes on. */
  isPartial = false
  /** True if `done` waits for the writes although the publisher does not. */
  isWatched = false
  readonly context: PublishContext
  readonly #backlog: TenantBackpressure
  #open = 1
  #writes = 0
  #failed = false
  readonly #done: Published

  constructor(
    backlog: TenantBackpressure,
    durability: TenantSettings['durability'],
    done: Published,
    context: PublishContext = {},
    isRefusable = true,
  ) {
    this.#backlog = backlog
    this.context = context
    this.dedup = context.dedup ?? null
    this.waits = durability !== 'none'
    this.early = durability === 'quorum-mem'
    this.hasPublisher = isRefusable
    this.isRefusable = isRefusable && this.waits
    this.#done = done
  }

  /**
   * Registers a storage write or delivery that must finish before the publish is acknowledged. Returns a callback,
   * which must be called with the outcome. The callback returns false if the outcome is ignored because no
   * acknowledgement is waiting for it.
   */
  expect(): (error: Error | null) => boolean {
    if (!(this.waits || this.isWatched) || this.#open === 0) return ignore
    this.#open++
    let open = true
    return (error) => {
      if (!open) return false
      open = false
      if (error !== null) this.fail(error)
      this.close()
      return this.waits
    }
  }

  /**
   * Counts a storage write caused by a publish, so that one publisher cannot fill the Raft proposal queue that all
   * tenants share. Reads from the publisher's socket slow down if its tenant has many pending writes, or if it does not
   * wait for acknowledgements.
   * @param strainsQuota whether the tenant's pending writes have reserved too much of a storage quota
   * @returns a function to call when the write has finished or failed
   */
  storing(tenant: TenantId, commands: number, bytes: number, strainsQuota = false): () => void {
    const { source } = this.context
    const backlog = this.#backlog
    this.#writes += commands
    const surplus = Math.min(commands, this.#writes - thresholds.lightWritesMax)
    if (surplus > 0) {
      crossed('lightWritesMax')
      backlog.heavy.add(tenant, surplus)
    }
    if (source === undefined) return surplus > 0 ? () => backlog.heavy.remove(tenant, surplus) : ignore
    const size = commands + (bytes >> 10)
    let reason: BackpressureReason | null = backlog.add(tenant, size) ? 'tenant-writes' : null
    if (strainsQuota) reason = 'storage-quota'
    if (reason !== null) source.hold(reason)
    if (!this.waits) source.requestBegan(size)
    return () => {
      backlog.remove(tenant, size)
      if (surplus > 0) backlog.heavy.remove(tenant, surplus)
      if (!this.waits) source.requestEnded(size)
      if (reason !== null) source.release(reason)
    }
  }

  /**
   * Registers a broadcast, which may take seconds. The acknowledgement follows it, whatever the durability. Unlike
   * {@link storing}, it does not count as its tenant's backlog, which would pause the reads of a back end that must
   * acknowledge the replies.
   * @returns a function to call once, with the outcome
   */
  holding(bytes: number): (error: Error | null) => boolean {
    const settle = this.expect()
    const { source } = this.context
    if (this.waits || source === undefined || this.#open === 0) return settle
    const size = 1 + (bytes >> 10)
    this.#open++
    source.requestBegan(size)
    return (error) => {
      source.requestEnded(size)
      const isAwaited = settle(error)
      this.close()
      return isAwaited
    }
  }

  /** Returns the completion of one slice of this publish's broadcast. */
  slice(dedup: DedupKey, fits: boolean, done: Published): PublishCompletion {
    const context = { dedup, isWill: this.context.isWill === true }
    const slice = new PublishCompletion(this.#backlog, 'quorum-sync', done, context, this.hasPublisher)
    slice.fits = { persistentSessionBytes: fits, isOversized: false }
    return slice
  }

  /** Fails a publish that has not been acknowledged yet. */
  fail(error: Error): void {
    if (this.#failed) return
    this.#failed = true
    this.#done(error, this.matched)
  }

  close(): void {
    if (--this.#open === 0 && !this.#failed) this.#done(null, this.matched)
  }
}

/** Reports the outcome of a publish that no receiver gets. */
export function endWith(done: Published, error: Error | null): null {
  done(error, 0)
  return null
}

function ignore(): boolean {
  return false
}
