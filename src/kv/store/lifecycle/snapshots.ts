import { crc32 } from 'node:zlib'
import type { Logger } from '../../../base/logging.ts'
import { TokenBucket } from '../../../base/token-bucket.ts'
import type { Engine } from '../../engine/engine.ts'
import type { ReplicaId } from '../../raft/index.ts'
import type { RangeDescriptor, ServiceName } from '../../range/coprocessor.ts'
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
import type { WriteBatch } from '../write-batch.ts'

/** A replica that can be the source of a snapshot. */
export interface SnapshotSourceReplica extends ReplicaHandle {
  readonly descriptor: RangeDescriptor
  snapshot(): SnapshotOffer['snapshot'] | null
}

/** An accepted incoming snapshot. */
export interface SnapshotAdmission {
  receiver: SnapshotReceiver
  /** Called when the last batch is written, or when the install is aborted after the replica was cleared. */
  ended(outcome: 'installed' | 'emptied'): void
}

export interface SnapshotsOptions {
  engine: Engine
  log: Logger
  /** Monotonic ms. */
  now(): number
  send(store: string, service: ServiceName, toSender: boolean, message: SnapshotMessage): void
  /** Closes the replica so that the snapshot can be installed, or returns the reason for declining it. */
  admit(offer: SnapshotOffer, from: string): SnapshotAdmission | 'needless' | { refused: string }
  /** Schedules the store loop, and the given replica if there is one. */
  wake(host: ReplicaHandle | null): void
  bytesPerSecond: number | undefined
  limits?: Partial<SnapshotLimits>
}

/** Default total bandwidth for outgoing snapshots. */
const SNAPSHOT_BYTES_PER_SECOND = 64 * 1024 * 1024
/** Maximum concurrent outgoing snapshots. Further ones are queued. */
const SENDERS_MAX = 2
/** Maximum concurrent incoming snapshots. A new store receives snapshots of all its ranges at about the same time. */
const RECEIVERS_MAX = 4
const BURST_BYTES = 1 << 20
/**
 * Time budget for reading snapshot data, which blocks the event loop and so delays writes. After this time (or one
 * chunk), senders pause for as long as they have read (bench: `ranges move`).
 */
const READ_MS = 2
const REST_MS_MAX = 100
/** How long a sender may be silent while its range holds an election, before the snapshot is aborted. */
const ELECTION_SILENCE_MS_MAX = 1_000

interface Outgoing {
  host: SnapshotSourceReplica
  to: ReplicaId
  store: string
  /** Null while the snapshot is queued. */
  sender: SnapshotSender | null
  term: number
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
  readonly #incoming = new Map<string, Incoming>()
  #offers: { from: string; offer: SnapshotOffer }[] = []
  #streams = 0
  #restUntilMs = 0
  /** Snapshots sent, installed and failed since startup. */
  readonly counts = { sent: 0, installed: 0, failed: 0 }

  constructor(options: SnapshotsOptions) {
    this.#options = options
    this.#limits = { ...SNAPSHOT_LIMITS, ...options.limits }
    this.#bucket = new TokenBucket(options.bytesPerSecond ?? SNAPSHOT_BYTES_PER_SECOND, options.now(), BURST_BYTES)
  }

  get busy(): boolean {
    return this.#outgoing.size > 0 || this.#incoming.size > 0 || this.#offers.length > 0
  }

  /** Returns the descriptors of the snapshots being installed. */
  *arriving(): Iterable<RangeDescriptor> {
    for (const { offer } of this.#incoming.values()) yield offer.descriptor
  }

  /** Returns the term of the leader whose snapshot of `range` is being installed, or null if there is none. */
  termOf(range: string): number | null {
    for (const { offer } of this.#incoming.values()) if (offer.descriptor.id === range) return offer.term
    return null
  }

  /** Called when a replica of the range campaigns. Aborts the incoming snapshot if its sender has also gone silent. */
  abortIfSenderSilent(range: string): void {
    const nowMs = this.#options.now()
    for (const { offer, admission } of this.#incoming.values()) {
      if (offer.descriptor.id !== range || admission.receiver.silentMs(nowMs) < ELECTION_SILENCE_MS_MAX) continue
      admission.receiver.cancel('the sender is unresponsive and the range is electing a leader')
      this.#options.wake(null)
    }
  }

  /** Queues a snapshot from the local leader to replica `to`. */
  request(host: SnapshotSourceReplica, to: ReplicaId, store: string): void {
    for (const each of this.#outgoing.values()) if (each.host === host && each.to === to) return
    this.#outgoing.set(++this.#streams, { host, to, store, sender: null, term: host.group.term })
    this.#options.wake(null)
  }

  /** Cancels all outgoing snapshots of a replica. */
  cancel(host: ReplicaHandle, reason: string): void {
    for (const [stream, each] of this.#outgoing) {
      if (each.host !== host) continue
      if (each.sender === null) this.#outgoing.delete(stream)
      else each.sender.cancel(reason)
    }
  }

  receive(from: string, toSender: boolean, message: SnapshotMessage): void {
    const nowMs = this.#options.now()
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
    this.#options.wake(null)
  }

  /**
   * Starts queued snapshots. Call it only while no batch is in flight, so that the engine's state matches the persisted
   * index.
   */
  begin(): void {
    let free = SENDERS_MAX
    for (const { sender } of this.#outgoing.values()) if (sender !== null) free--
    for (const [stream, outgoing] of this.#outgoing) {
      if (free <= 0) return
      if (outgoing.sender !== null) continue
      outgoing.sender = this.#open(stream, outgoing)
      if (outgoing.sender === null) this.#outgoing.delete(stream)
      else free--
    }
  }

  /** Sends the chunks that are ready, and adds received data to the next batch. */
  pump(writeBatch: WriteBatch): void {
    const nowMs = this.#options.now()
    for (const { from, offer } of this.#offers.splice(0)) this.#offered(from, offer, writeBatch)
    if (nowMs >= this.#restUntilMs) this.#sendAll(nowMs)
    for (const [name, incoming] of this.#incoming) this.#write(name, incoming, nowMs, writeBatch)
  }

  /**
   * Returns the time until {@link pump} must run again, or null if no snapshot is in progress. It is rounded up to
   * whole ms, so that the timer does not fire early.
   */
  waitMs(): number | null {
    const nowMs = this.#options.now()
    let waitMs = this.#incoming.size > 0 ? 1_000 : Number.POSITIVE_INFINITY
    for (const { sender } of this.#outgoing.values()) waitMs = Math.min(waitMs, sender?.waitMs(nowMs) ?? 1_000)
    return waitMs === Number.POSITIVE_INFINITY ? null : Math.ceil(Math.max(1, waitMs, this.#restUntilMs - nowMs))
  }

  #open(stream: number, { host, to, term }: Outgoing): SnapshotSender | null {
    const { engine, now } = this.#options
    const snapshot = host.group.leads && host.group.term === term ? host.snapshot() : null
    // The persisted state may predate the recipient's membership. Report a failure, so that Raft retries later.
    if (snapshot === null || !host.descriptor.replicas.some(({ replica }) => replica === to)) {
      host.group.step({ type: 'snapshot-report', id: to, arrived: false })
      return null
    }
    const { descriptor } = host
    const { start, end, service, id } = descriptor
    const prefix = recordsPrefix(service, id)
    const records = engine.cursor('meta', { start: prefix, end: afterPrefix(prefix) })
    const source = { data: engine.cursor(service, { start, end }), records }
    const offer: SnapshotOffer = { type: 'offer', stream, from: host.group.replica, to, term, snapshot, descriptor }
    const nowMs = now()
    return new SnapshotSender({ offer, source, bucket: this.#bucket, limits: this.#limits, checksum: crc32, nowMs })
  }

  #sendAll(nowMs: number): void {
    for (const [stream, outgoing] of this.#outgoing) this.#send(stream, outgoing, nowMs)
    const tookMs = this.#options.now() - nowMs
    if (tookMs >= READ_MS) this.#restUntilMs = nowMs + tookMs + Math.min(tookMs, REST_MS_MAX)
  }

  #send(stream: number, { host, to, store, sender, term }: Outgoing, nowMs: number): void {
    if (sender === null) return
    if (!host.group.leads || host.group.term !== term) sender.cancel('the leader has changed')
    for (let next = sender.next(nowMs); next !== null; next = sender.next(nowMs)) {
      this.#options.send(store, host.service, false, next)
      if (this.#options.now() - nowMs >= READ_MS) break
    }
    if (sender.outcome === null) return
    this.#outgoing.delete(stream)
    const arrived = sender.outcome !== 'failed'
    this.counts[arrived ? 'sent' : 'failed']++
    const fields = { range: host.id, store, reason: sender.reason }
    if (!arrived) this.#options.log.warn(fields, 'Failed to send a snapshot')
    host.group.step({ type: 'snapshot-report', id: to, arrived })
    this.#options.wake(host)
  }

  #offered(from: string, offer: SnapshotOffer, writeBatch: WriteBatch): void {
    const { service } = offer.descriptor
    const { stream } = offer
    const name = `${from} ${stream}`
    if (this.#incoming.has(name)) return
    const answer = (message: SnapshotMessage) => this.#options.send(from, service, true, message)
    const tooMany = this.#incoming.size >= RECEIVERS_MAX
    const admission = tooMany ? { refused: 'too many incoming snapshots' } : this.#options.admit(offer, from)
    if (admission === 'needless') answer({ type: 'done', stream, outcome: 'needless' })
    else if ('refused' in admission) answer({ type: 'cancel', stream, reason: admission.refused })
    if (admission === 'needless' || 'refused' in admission) return
    this.#incoming.set(name, { from, offer, admission })
    // Add the first writes now, so that they directly follow the closed replica's last writes in the same batch.
    this.#write(name, this.#incoming.get(name)!, this.#options.now(), writeBatch)
  }

  #write(name: string, { from, offer, admission }: Incoming, nowMs: number, writeBatch: WriteBatch): void {
    const { receiver } = admission
    const batch = receiver.next(nowMs)
    if (batch !== null) {
      for (const write of batch.writes) writeBatch.last.push(write)
      if (batch.sync) writeBatch.sync = true
      writeBatch.urgent = true
      writeBatch.onPersisted.push(() => {
        receiver.persisted(this.#options.now())
        this.#options.wake(null)
      })
    }
    const { service } = offer.descriptor
    for (let answer = receiver.answer(); answer !== null; answer = receiver.answer()) {
      this.#options.send(from, service, true, answer)
    }
    if (receiver.outcome === null || !receiver.idle) return
    this.#incoming.delete(name)
    const installed = receiver.outcome === 'installed'
    this.counts[installed ? 'installed' : 'failed']++
    const fields = { range: offer.descriptor.id, from, reason: receiver.reason }
    if (!installed) this.#options.log.warn(fields, 'Failed to receive a snapshot')
    admission.ended(installed ? 'installed' : 'emptied')
  }
}
