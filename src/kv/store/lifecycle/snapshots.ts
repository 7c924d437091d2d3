import { crc32 } from 'node:zlib'
import type { Logger } from '../../../base/logging.ts'
import { type Pace, restMs, SCAN_STEP_MS } from '../../../base/scheduling/rest.ts'
import { TokenBucket } from '../../../base/scheduling/token-bucket.ts'
import type { Clock } from '../../../base/time/clock.ts'
import { STRICT } from '../../engine/damage.ts'
import { isReadFailure } from '../../engine/disk/errors.ts'
import type { Engine } from '../../engine/engine.ts'
import type { ReplicaId } from '../../raft/index.ts'
import type { RangeDescriptor } from '../../range/coprocessor.ts'
import { afterPrefix } from '../../range/schema.ts'
import {
  recordsPrefix,
  SNAPSHOT_LIMITS,
  type SnapshotLimits,
  type SnapshotMessage,
  type SnapshotOffer,
  type SnapshotReceiver,
  SnapshotSender,
} from '../../snapshot/index.ts'
import type { ReplicaHandle } from '../replica/replica-handle.ts'
import type { RunQueue } from '../run-queue.ts'
import type { ReplicaScrub } from '../scrub/replica-scrub.ts'
import { SnapshotCheck } from '../scrub/snapshot-check.ts'
import type { PacketOutbox } from '../transport/outbox.ts'
import type { WriteBatch } from '../write-batch.ts'

/** A replica that can be the source of a snapshot. */
export interface SnapshotSourceReplica extends ReplicaHandle {
  readonly descriptor: RangeDescriptor
  readonly scrub: ReplicaScrub
  snapshot(): SnapshotOffer['snapshot'] | null
}

/** An accepted incoming snapshot. */
export interface SnapshotAdmission {
  receiver: SnapshotReceiver
  /**
   * Called when the install of a snapshot ends. The outcome is `installed` if the snapshot was fully written. It is
   * `emptied` if the install was aborted after the replica's old data had been deleted.
   */
  ended(outcome: 'installed' | 'emptied'): void
}

/** The response to a snapshot offer: accepted, not needed by the replica, or refused with a reason. */
export type SnapshotDecision = SnapshotAdmission | 'needless' | { refused: string }

/**
 * Decides whether a local replica accepts a Raft snapshot that its leader offers. `ReplicaRegistry` implements this
 * interface.
 */
export interface SnapshotTarget {
  /**
   * Handles the offer of a snapshot. To accept it, closes the local replica so that the snapshot can be installed.
   * Otherwise returns the reason for declining.
   */
  admit(offer: SnapshotOffer): SnapshotDecision
}

export interface SnapshotsOptions {
  engine: Engine
  log: Logger
  clock: Pick<Clock, 'monotonic'>
  registry: SnapshotTarget
  outbox: Pick<PacketOutbox, 'send'>
  runQueue: Pick<RunQueue, 'schedule' | 'wake'>
  bytesPerSecond: number | undefined
  limits?: Partial<SnapshotLimits>
}

/** Default bandwidth limit for all outgoing Raft snapshots together, in bytes per second. */
const SNAPSHOT_BYTES_PER_SECOND = 256 * 1024 * 1024
/**
 * Maximum concurrent outgoing snapshots of one key space, and to one store. Further snapshots are queued. The limit is per
 * key space, so that the small ranges which a new node needs first do not wait for the large ranges of a stream.
 */
const SENDERS_MAX = 2
/** Maximum concurrent incoming snapshots. A new store receives snapshots of all its ranges at about the same time. */
const RECEIVERS_MAX = 4
const BURST_BYTES = 1 << 20
/** Reading for outgoing snapshots blocks the event loop. A step reads at least one chunk (benchmark: `ranges move`). */
const READ_PACE: Pace = { share: 0.5, msMin: 0, msMax: 100 }
/**
 * A busy node runs the store's loop only in rounds, up to 25 ms apart. Reading may then take as long as it has waited
 * beyond its pause, up to this many ms. Otherwise a copy would advance by one chunk per round.
 */
const READ_MS_MAX = 10
/**
 * A replica cannot vote while it receives a snapshot. So during an election, the snapshot is aborted if its sender has
 * been silent for this long.
 */
const ELECTION_SILENCE_MS_MAX = 1_000

interface Outgoing {
  source: SnapshotSourceReplica
  to: ReplicaId
  store: string
  /** The state machine that sends the snapshot, or null while the transfer is waiting for its turn. */
  sender: SnapshotSender | null
  term: number
}

interface Sending extends Outgoing {
  sender: SnapshotSender
  check: SnapshotCheck
}

interface Incoming {
  from: string
  offer: SnapshotOffer
  admission: SnapshotAdmission
}

/** Drives all incoming and outgoing snapshots of this store, and limits how many run concurrently. */
export class Snapshots {
  readonly #options: SnapshotsOptions
  readonly #limits: SnapshotLimits
  readonly #bucket: TokenBucket
  readonly #outgoing = new Map<number, Outgoing>()
  /** The outgoing snapshots that have started, in the order in which they get to send their next message. */
  readonly #sending = new Map<number, Sending>()
  readonly #incoming = new Map<string, Incoming>()
  #offers: { from: string; offer: SnapshotOffer }[] = []
  #streams = 0
  #restUntilMs = 0
  /** Snapshots sent, installed and failed since startup. */
  readonly counts = { sent: 0, installed: 0, failed: 0 }

  constructor(options: SnapshotsOptions) {
    this.#options = options
    this.#limits = { ...SNAPSHOT_LIMITS, ...options.limits }
    this.#bucket = new TokenBucket(
      options.bytesPerSecond ?? SNAPSHOT_BYTES_PER_SECOND,
      options.clock.monotonic(),
      BURST_BYTES,
    )
  }

  get busy(): boolean {
    return this.#outgoing.size > 0 || this.#incoming.size > 0 || this.#offers.length > 0
  }

  /** Returns the range descriptors of the snapshots being installed. */
  *arriving(): Iterable<RangeDescriptor> {
    for (const { offer } of this.#incoming.values()) yield offer.descriptor
  }

  /** Returns the term of the leader whose snapshot of `range` is being installed, or null if there is none. */
  termOf(range: string): number | null {
    for (const { offer } of this.#incoming.values()) if (offer.descriptor.id === range) return offer.term
    return null
  }

  /**
   * A replica cannot vote while it receives a snapshot. This is called when it gets a vote request, and aborts the
   * snapshot if the sender has gone silent.
   */
  abortIfSenderSilent(range: string): void {
    const nowMs = this.#options.clock.monotonic()
    for (const { offer, admission } of this.#incoming.values()) {
      if (offer.descriptor.id !== range || admission.receiver.silentMs(nowMs) < ELECTION_SILENCE_MS_MAX) continue
      admission.receiver.cancel('the sender is unresponsive and the range is electing a leader')
      this.#options.runQueue.schedule()
    }
  }

  /** Queues a snapshot from the local leader to replica `to`. */
  request(source: SnapshotSourceReplica, to: ReplicaId, store: string): void {
    for (const each of this.#outgoing.values()) if (each.source === source && each.to === to) return
    this.#outgoing.set(++this.#streams, { source, to, store, sender: null, term: source.group.term })
    this.#options.runQueue.schedule()
  }

  /** Cancels all outgoing snapshots of a replica. */
  cancel(source: ReplicaHandle, reason: string): void {
    for (const [stream, each] of this.#outgoing) {
      if (each.source !== source) continue
      if (each.sender === null) this.#outgoing.delete(stream)
      else each.sender.cancel(reason)
    }
  }

  receive(from: string, toSender: boolean, message: SnapshotMessage): void {
    const nowMs = this.#options.clock.monotonic()
    if (toSender) {
      const outgoing = this.#outgoing.get(message.stream)
      if (outgoing?.store !== from) return
      if (message.type === 'credit' || message.type === 'done' || message.type === 'cancel') {
        outgoing.sender?.receive(message, nowMs)
      }
    } else if (message.type === 'offer') this.#offers.push({ from, offer: message })
    else if (message.type === 'chunk' || message.type === 'end' || message.type === 'cancel') {
      this.#incoming.get(`${from} ${message.stream}`)?.admission.receiver.receive(message, nowMs)
    }
    this.#options.runQueue.schedule()
  }

  /**
   * Starts sending the snapshots that are waiting for their turn. Call this only while no storage write is in flight.
   * Otherwise a snapshot's data might not match the log index that the snapshot is labelled with.
   */
  begin(): void {
    for (const [stream, outgoing] of this.#outgoing) {
      if (outgoing.sender !== null || !this.#mayStart(outgoing)) continue
      const sending = this.#open(stream, outgoing)
      if (sending === null) this.#outgoing.delete(stream)
      else {
        outgoing.sender = sending.sender
        this.#sending.set(stream, sending)
        this.#options.runQueue.schedule()
      }
    }
  }

  /**
   * A store gets one snapshot of a key space at a time. Its engine then receives the keys in order, and need not merge the
   * files that it writes.
   */
  #mayStart({ source, store }: Outgoing): boolean {
    let ofKeySpace = 0
    let toStore = 0
    for (const other of this.#sending.values()) {
      if (other.source.service === source.service && other.store === store) return false
      if (other.source.service === source.service) ofKeySpace++
      if (other.store === store) toStore++
    }
    return ofKeySpace < SENDERS_MAX && toStore < SENDERS_MAX
  }

  /** Sends the snapshot chunks that are ready, and adds received snapshot data to the next write batch. */
  pump(writeBatch: WriteBatch): void {
    const nowMs = this.#options.clock.monotonic()
    for (const { from, offer } of this.#offers.splice(0)) this.#offered(from, offer, writeBatch)
    if (nowMs >= this.#restUntilMs) this.#sendAll(nowMs)
    for (const [name, incoming] of this.#incoming) this.#write(name, incoming, nowMs, writeBatch)
  }

  /**
   * Returns the time until {@link pump} must run again, or null if no snapshot is in progress. It is rounded up to
   * whole ms, so that the timer does not fire early.
   */
  waitMs(): number | null {
    const nowMs = this.#options.clock.monotonic()
    let waitMs = this.#incoming.size > 0 || this.#outgoing.size > this.#sending.size ? 1_000 : Number.POSITIVE_INFINITY
    for (const { sender } of this.#sending.values()) waitMs = Math.min(waitMs, sender.waitMs(nowMs))
    return waitMs === Number.POSITIVE_INFINITY ? null : Math.ceil(Math.max(1, waitMs, this.#restUntilMs - nowMs))
  }

  #open(stream: number, { source, to, store, term }: Outgoing): Sending | null {
    const { engine, clock, runQueue } = this.#options
    const snapshot = source.group.leads && source.group.term === term ? source.snapshot() : null
    // A snapshot is built from the data on disk. The Raft configuration on disk may not yet list the follower that is
    // to receive it. In that case, report the snapshot as failed, so that Raft retries later.
    if (snapshot === null || !source.descriptor.replicas.some(({ replica }) => replica === to)) {
      source.group.step({ type: 'snapshot-report', id: to, arrived: false })
      return null
    }
    const { descriptor } = source
    const { start, end, service, id } = descriptor
    const prefix = recordsPrefix(service, id)
    // Only the last copy may be sent without its damaged records.
    const reading = source.group.singleVoter ? undefined : STRICT
    const records = engine.cursor('meta', { start: prefix, end: afterPrefix(prefix) }, reading)
    const cursors = { data: engine.cursor(service, { start, end }, reading), records }
    const offer: SnapshotOffer = { type: 'offer', stream, from: source.group.replica, to, term, snapshot, descriptor }
    const nowMs = clock.monotonic()
    const check = new SnapshotCheck(source, to, () => runQueue.schedule())
    const sender = new SnapshotSender({
      offer,
      source: cursors,
      bucket: this.#bucket,
      limits: this.#limits,
      checksum: crc32,
      nowMs,
      isVerified: (key) => check.allows(key),
    })
    return { source, to, store, term, sender, check }
  }

  /** Lets the snapshots take turns to send one message, until none has any or the time is up. */
  #sendAll(nowMs: number): void {
    const readMs = Math.min(Math.max(SCAN_STEP_MS, nowMs - this.#restUntilMs), READ_MS_MAX)
    let tookMs = 0
    // The iteration also visits an entry that is added again.
    for (const [stream, outgoing] of this.#sending) {
      const sent = this.#send(outgoing, nowMs)
      if (outgoing.sender.outcome !== null) this.#finish(stream, outgoing)
      else if (sent) {
        this.#sending.delete(stream)
        this.#sending.set(stream, outgoing)
      }
      tookMs = this.#options.clock.monotonic() - nowMs
      if (tookMs >= readMs) break
    }
    if (tookMs >= SCAN_STEP_MS) this.#restUntilMs = nowMs + tookMs + restMs(READ_PACE, tookMs)
  }

  /** Sends a snapshot's next message. Returns false if none is due. */
  #send({ source, store, sender, term, check }: Sending, nowMs: number): boolean {
    if (!source.group.leads || source.group.term !== term) sender.cancel('the leader has changed')
    if (check.failure !== null) sender.cancel(check.failure)
    const message = nextMessage(sender, source, nowMs)
    source.group.noteSnapshotBytes(Math.max(sender.sentBytes, check.verifiedBytes))
    if (message === null) return false
    this.#options.outbox.send(store, { type: 'snapshot', service: source.service, toSender: false, message })
    return true
  }

  #finish(stream: number, { source, to, store, sender, check }: Sending): void {
    check.close()
    this.#outgoing.delete(stream)
    this.#sending.delete(stream)
    const arrived = sender.outcome !== 'failed'
    this.counts[arrived ? 'sent' : 'failed']++
    const fields = { range: source.id, host: store, reason: sender.reason }
    if (!arrived) this.#options.log.warn(fields, `Failed to send a snapshot to node ${store}`)
    if (sender.outcome === 'installed' && check.lacksWitness) {
      this.#options.log.info(
        { range: source.id, host: store },
        'Snapshot sent unverified: no other replica could confirm its data',
      )
    }
    source.group.step({ type: 'snapshot-report', id: to, arrived, index: sender.index })
    this.#options.runQueue.wake(source)
  }

  #offered(from: string, offer: SnapshotOffer, writeBatch: WriteBatch): void {
    const { service } = offer.descriptor
    const { stream } = offer
    const name = `${from} ${stream}`
    if (this.#incoming.has(name)) return
    const answer = (message: SnapshotMessage) =>
      this.#options.outbox.send(from, { type: 'snapshot', service, toSender: true, message })
    const tooMany = this.#incoming.size >= RECEIVERS_MAX
    const admission = tooMany ? { refused: 'too many incoming snapshots' } : this.#options.registry.admit(offer)
    if (admission === 'needless') answer({ type: 'done', stream, outcome: 'needless' })
    else if ('refused' in admission) answer({ type: 'cancel', stream, reason: admission.refused })
    if (admission === 'needless' || 'refused' in admission) return
    this.#incoming.set(name, { from, offer, admission })
    // The snapshot overwrites an existing replica's data. Add the snapshot's first writes to the current write batch,
    // so that they directly follow the old replica's last writes with nothing in between.
    this.#write(name, this.#incoming.get(name)!, this.#options.clock.monotonic(), writeBatch)
  }

  #write(name: string, { from, offer, admission }: Incoming, nowMs: number, writeBatch: WriteBatch): void {
    const { receiver } = admission
    const batch = receiver.next(nowMs)
    if (batch !== null) {
      for (const write of batch.writes) writeBatch.last.push(write)
      if (batch.sync) writeBatch.sync = true
      writeBatch.urgent = true
      writeBatch.onPersisted.push(() => {
        receiver.persisted(this.#options.clock.monotonic())
        this.#options.runQueue.schedule()
      })
    }
    const { service } = offer.descriptor
    for (let answer = receiver.answer(); answer !== null; answer = receiver.answer()) {
      this.#options.outbox.send(from, { type: 'snapshot', service, toSender: true, message: answer })
    }
    if (receiver.outcome === null || !receiver.idle) return
    this.#incoming.delete(name)
    const installed = receiver.outcome === 'installed'
    this.counts[installed ? 'installed' : 'failed']++
    const fields = { range: offer.descriptor.id, host: from, reason: receiver.reason }
    if (!installed) this.#options.log.warn(fields, `Failed to receive a snapshot from node ${from}`)
    admission.ended(installed ? 'installed' : 'emptied')
  }
}

/** Returns the sender's next message. A read that meets damage cancels the snapshot. */
function nextMessage(sender: SnapshotSender, source: SnapshotSourceReplica, nowMs: number): SnapshotMessage | null {
  try {
    return sender.next(nowMs)
  } catch (error) {
    if (!isReadFailure(error)) throw error
    source.scrub.voter.damaged(`its data cannot be read: ${error.message}`)
    sender.cancel(error.message)
    return sender.next(nowMs)
  }
}
