import { BrokerError } from '../../base/errors.ts'
import type { Message } from '../../base/message.ts'
import { remainingExpirySeconds } from '../../base/message.ts'
import type { Feed, FeedEntry, FeedOptions, FeedSink, InsertTarget, Owner } from '../contract.ts'
import { conflict } from '../errors.ts'
import { HeldQos0 } from '../held-qos0.ts'
import type { Command, Response } from '../store/command.ts'
import { forMember } from '../store/group-entries.ts'
import { passingEntry } from '../store/queue-entry-codec.ts'
import { isTransientMember, parseStart } from '../store/schema.ts'
import type { MemberGate } from './packet-id-barrier.ts'
import type { WatchingFeed } from './remote/watch-client.ts'
import type { FeedHost } from './scheduler.ts'

/** Fewer acknowledgements wait for company, unless they are a good part of what the client takes. */
const TRIM_MIN = 64

/** QoS 0 messages that wait for the feed to open. */
const EARLY_MAX = 1_024
/** Maximum wait of a QoS 0 message for an entry, which may have been reassigned to another member since the lookup. */
const HOLD_MS_MAX = 2_000

export interface GroupMemberOptions {
  owner: Owner
  options: FeedOptions
  sink: FeedSink
  /** Of the owner's connection. */
  gate: MemberGate<GroupFeed>
}

/** A QoS 2 entry and the packet id that it is to have. */
interface Binding {
  entry: FeedEntry
  packetId: number
}

/**
 * Pushes a member's share of a shared group's queue. The coprocessor assigns entries under the member's credit, so all
 * that comes here may be pushed; a QoS 2 entry is bound to a packet id first, where the front end gives one.
 */
export class GroupFeed implements Feed, WatchingFeed {
  readonly member: Owner
  readonly key: Uint8Array
  readonly name: string
  remote = false
  readonly #host: FeedHost
  readonly #options: FeedOptions
  readonly #sink: FeedSink
  readonly #gate: MemberGate<GroupFeed>
  /** `silent`: others get its share until the client acknowledges something. */
  #state: 'opening' | 'open' | 'silent' | 'closed' = 'opening'
  /** In delivery order. Only the part before the first unbound entry may be pushed. */
  #batch: FeedEntry[] = []
  /** QoS 2 entries of the batch whose packet id is not committed yet. */
  readonly #unbound = new Set<FeedEntry>()
  readonly #held: HeldQos0
  /** The highest sequence that was assigned to this feed. */
  #takenUpTo = 0
  #cancelHold: (() => void) | null = null
  readonly #onOpen: (() => void)[] = []
  /** Assigned before the answer to the opening: what is owed comes first. */
  #early: FeedEntry[] = []
  /** Entries that came and whose trim is not committed, with the packet ids that were taken for them; 0 = none. */
  readonly #known = new Map<number, number>()
  /** Pushed and not acknowledged. */
  readonly #outstanding = new Set<number>()
  #acknowledged: number[] = []
  /** The client has acknowledged something since {@link #watchClient}, which ends by `#unwatch`. */
  #speaking = false
  #unwatch: (() => void) | null = null
  /** Its owner closed it: the group keeps nothing for it, and what the client has is completed [MQTT-3.10.4-3]. */
  #left = false
  /** Ids that may be committed or not: each is tried again before any later one, and given to no other entry. */
  #doubtful: Binding[] = []

  constructor(host: FeedHost, group: { key: Uint8Array; name: string }, member: GroupMemberOptions) {
    this.#host = host
    this.key = group.key
    this.name = group.name
    this.member = member.owner
    this.#options = member.options
    this.#sink = member.sink
    this.#gate = member.gate
    this.#held = new HeldQos0(member.options.bytesMax)
  }

  get watchedAs(): string {
    return this.member.connection
  }

  /** True where a QoS 0 message may be given to the client: soon, at the latest. */
  get passes(): boolean {
    return this.#state === 'open' || (this.#state === 'opening' && this.#held.length < EARLY_MAX)
  }

  /** Its member's name. */
  get inbox(): string {
    return this.member.inbox
  }

  open(): void {
    this.#host.listen(this)
  }

  whenOpen(done: () => void): void {
    if (this.#state === 'opening') this.#onOpen.push(done)
    else done()
  }

  /** Also where effects may have been missed: asks for what it is owed. */
  heard(): void {
    if (this.#state === 'closed' || this.#state === 'silent') return
    const { incarnation, attachment = 0 } = this.member
    const command: Command = {
      ...{ type: 'member-open', ...this.#names(), incarnation, attachment },
      ...{ node: this.#host.node, nodeIncarnation: this.#host.nodeIncarnation, credit: this.#options.credit },
    }
    this.#host.ranges.mutateWith(this.key, command, (error, response) => {
      if (this.#state === 'closed') return
      if (error !== null) return this.#host.retry(this, () => this.heard(), error)
      if (typeof response === 'object' && response?.type === 'opened') this.#opened(response.owed)
      else if (response === 'conflict') this.lost('taken-over')
      else if (response === 'quota') this.lost('removed')
      else {
        // Other groups of the connection do not wait for it.
        this.#end()
        if (!isTransientMember(this)) this.#host.refused(this, 'the session is not a member of the group')
        this.#options.absent?.()
      }
    })
  }

  assigned(entry: FeedEntry): void {
    if (this.#state === 'opening') this.#early.push(entry)
    else if (this.#state === 'open') {
      if (this.#known.has(entry.sequence)) this.#takenUpTo = Math.max(this.#takenUpTo, entry.sequence)
      else this.#take(this.#adapt(entry))
      this.#release(this.#takenUpTo)
    }
  }

  /** A QoS 0 message that is kept nowhere. It follows the entry `after`. */
  pass(message: Message, target: Omit<InsertTarget, 'inbox'>, after: number): void {
    this.#held.add(this.#adapt(passingEntry(message, target)), after)
    this.#release(this.#takenUpTo)
    this.#host.wake(this)
  }

  acknowledge(sequence: number): void {
    if (!this.#outstanding.delete(sequence)) return
    this.#speaks()
    if (this.#state === 'closed') this.#free(sequence)
    else this.#noteDone(sequence)
  }

  received(sequence: number, packetId: number, done: (error: Error | null) => void): void {
    if (this.#left) return done(null)
    this.#speaks()
    const command = { type: 'member-bind', ...this.#names(), sequence, packetId, released: true } as const
    this.#host.ranges.mutateWith(this.key, command, (error, response) => {
      if (this.#left) return done(null)
      if (error !== null && this.#state !== 'closed') {
        return this.#host.retry(this, () => this.received(sequence, packetId, done), error)
      }
      // The queue has removed a transient member together with its entries, so no marker is needed.
      if (error === null && isTransientMember(this)) return done(null)
      done(error === null && response === 'conflict' ? conflict(this.member) : error)
    })
  }

  run(): void {
    if (this.#state !== 'open' || this.#batch.length === 0) return
    const blocked = this.#unbound.size === 0 ? -1 : this.#batch.findIndex((entry) => this.#unbound.has(entry))
    if (blocked !== 0) this.#sink.entries(this.#batch.splice(0, blocked < 0 ? this.#batch.length : blocked))
  }

  tick(): void {
    if (this.#acknowledged.length > 0 && this.#state === 'open') this.#trim()
  }

  close(): void {
    if (this.#state === 'closed') return
    this.#unbindUnsent()
    this.#end()
    this.#left = true
    if (this.#acknowledged.length > 0) this.#trim()
    this.#host.givingUp(1)
    this.#leave()
  }

  /** The client has never seen these QoS 2 entries. Without a packet id they go back to the group with the others. */
  #unbindUnsent(): void {
    for (const { qos, dup, sequence } of this.#batch) {
      if (qos !== 2 || dup) continue
      const command = { type: 'member-bind', ...this.#names(), sequence, packetId: 0, released: false } as const
      this.#host.ranges.mutateWith(this.key, command, () => {})
    }
  }

  /** Tried until it is said, or the connection is a member anew: what the group gives one that is not there waits for it. */
  #leave(): void {
    this.#host.ranges.mutateWith(this.key, { type: 'member-close', ...this.#names() }, (error, response) => {
      if (hasEnded(response)) this.#options.absent?.()
      if (error === null || (error instanceof BrokerError && error.code === 'CLOSED')) return this.#host.givingUp(-1)
      const again = () => (this.#host.isMember(this) ? this.#host.givingUp(-1) : this.#leave())
      this.#host.retry(this, again, error)
    })
  }

  lost(reason: Parameters<FeedSink['lost']>[0]): void {
    if (this.#state === 'closed') return
    // The connection of a transient member stays open, and completes what it has.
    if (isTransientMember(this) && reason !== 'closed') this.close()
    else this.#end()
    this.#sink.lost(reason)
  }

  #names() {
    return { key: this.key, member: this.member.inbox, connection: this.member.connection }
  }

  #opened(owed: readonly FeedEntry[]): void {
    this.#state = 'open'
    for (const entry of owed) if (entry.packetId > 0 && !this.#known.has(entry.sequence)) this.#push(entry)
    // Ids that are owed are known to the front end before any is taken.
    this.run()
    this.#gate.opened(this)
    for (const entry of owed) this.assigned(entry)
    for (const entry of this.#early) this.assigned(entry)
    this.#early = []
    this.#release(this.#takenUpTo)
    this.run()
    this.#notifyOpen()
    if (this.#acknowledged.length > 0) this.#host.tickLater(this)
  }

  /** A client that lives and does nothing would hold up its publishers for ever. */
  #watchClient(): void {
    const { silenceMs = 0 } = this.#options
    if (silenceMs === 0 || this.#unwatch !== null) return
    this.#speaking = false
    this.#unwatch = this.#host.after(silenceMs, () => {
      this.#unwatch = null
      if (this.#state !== 'open' || this.#outstanding.size === 0) return
      // What is not sent yet, or acknowledged and not committed, has to settle first.
      if (this.#speaking || this.#known.size > this.#outstanding.size) this.#watchClient()
      else this.#fallSilent()
    })
  }

  #fallSilent(): void {
    this.run()
    this.#state = 'silent'
    this.#host.silent(this, this.#outstanding.size)
    this.#giveUp()
  }

  #giveUp(): void {
    if (this.#state !== 'silent') return
    this.#host.ranges.mutateWith(this.key, { type: 'member-close', ...this.#names() }, (error) => {
      if (error !== null && this.#state === 'silent') this.#host.retry(this, () => this.#giveUp(), error)
    })
  }

  /** It takes part again. What others got meanwhile, and it has too, it is not sent again. */
  #speaks(): void {
    this.#speaking = true
    if (this.#state !== 'silent') return
    this.#state = 'opening'
    this.heard()
  }

  #notifyOpen(): void {
    for (const done of this.#onOpen.splice(0)) done()
  }

  #adapt(entry: FeedEntry): FeedEntry {
    const options = this.#options.subscription?.()
    return options === undefined ? entry : forMember(entry, { options })
  }

  /** Moves the QoS 0 messages that may follow that entry into the batch. */
  #release(takenUpTo: number): void {
    if (this.#held.length === 0 || this.#state !== 'open') return
    const before = this.#held.length
    this.#held.release(takenUpTo, this.#batch)
    if (this.#held.length < before) {
      this.#host.wake(this)
      this.#cancelHold?.()
      this.#cancelHold = null
    }
    if (this.#held.length === 0) return
    this.#cancelHold ??= this.#host.after(HOLD_MS_MAX, () => {
      this.#cancelHold = null
      this.#release(Number.POSITIVE_INFINITY)
    })
  }

  #take(entry: FeedEntry): void {
    const { message } = entry
    this.#release(entry.sequence - 1)
    this.#takenUpTo = Math.max(this.#takenUpTo, entry.sequence)
    this.#known.set(entry.sequence, 0)
    if (message !== null && message.expirySeconds >= 0 && remainingExpirySeconds(message, this.#host.nowMs()) === 0) {
      this.#host.expired(this.member, 1)
      this.#noteDone(entry.sequence)
    } else if (entry.qos === 2 && this.#options.packetIds !== undefined) {
      const { packetIds } = this.#options
      this.#unbound.add(entry)
      this.#batch.push(entry)
      this.#gate.whenOpen(() => this.#bind(entry, packetIds))
    } else this.#push(entry)
  }

  #bind(entry: FeedEntry, packetIds: NonNullable<FeedOptions['packetIds']>): void {
    if (this.#state !== 'open') return
    const binding = { entry, packetId: packetIds.take() }
    if (this.#doubtful.length > 0) this.#doubtful.push(binding)
    else this.#commit(binding)
  }

  /** Commits the packet id before the entry is sent with it. */
  #commit(binding: Binding): void {
    const { entry, packetId } = binding
    const { sequence } = entry
    const command = { type: 'member-bind', ...this.#names(), sequence, packetId, released: false } as const
    this.#host.ranges.mutateWith(this.key, command, (error, response) => {
      if (error === null && response !== 'done') this.#options.packetIds?.free(packetId)
      // Whoever opens the feed next is owed the entry with its id.
      if (this.#state !== 'open') return
      if (error !== null) return this.#doubt(binding, error)
      if (response === 'done') {
        entry.packetId = packetId
        this.#push(entry)
      } else if (this.#unbound.delete(entry)) {
        this.#batch.splice(this.#batch.indexOf(entry), 1)
        this.#host.wake(this)
      }
      if (this.#doubtful[0] !== binding) return
      this.#doubtful.shift()
      this.#commitNext()
    })
  }

  #doubt(binding: Binding, error: Error): void {
    if (this.#doubtful[0] !== binding) this.#doubtful.push(binding)
    if (this.#doubtful[0] === binding) this.#host.retry(this, () => this.#commitNext(), error)
  }

  /** One after the other, so that none overtakes. */
  #commitNext(): void {
    const [next] = this.#doubtful
    if (next !== undefined) this.#commit(next)
  }

  #push(entry: FeedEntry): void {
    this.#known.set(entry.sequence, entry.packetId)
    if (!this.#unbound.delete(entry)) this.#batch.push(entry)
    this.#host.wake(this)
    if (entry.qos === 0) return this.#noteDone(entry.sequence)
    this.#outstanding.add(entry.sequence)
    this.#watchClient()
  }

  /** Credit comes back with the trim, so it leaves early where there is little: of the client's, or of the group's queue. */
  #noteDone(sequence: number): void {
    this.#acknowledged.push(sequence)
    const { length } = this.#acknowledged
    const isHalf = length >= TRIM_MIN && length >= this.#outstanding.size
    if (this.#state === 'open' && (isHalf || length >= this.#options.credit / 4)) this.#trim()
    else this.#host.tickLater(this)
  }

  #trim(): void {
    const sequences = this.#acknowledged
    this.#acknowledged = []
    const command = { type: 'member-trim', ...this.#names(), sequences } as const
    this.#host.ranges.mutateWith(this.key, command, (error, response) => this.#trimmed(sequences, error, response))
  }

  #trimmed(sequences: readonly number[], error: Error | null, response: Response | null): void {
    if (error !== null && this.#state !== 'closed') {
      for (const sequence of sequences) this.#acknowledged.push(sequence)
      this.#host.tickLater(this)
      return
    }
    if (response !== 'conflict' || isTransientMember(this)) for (const sequence of sequences) this.#free(sequence)
    if (response === 'conflict') this.lost('taken-over')
    else if (hasEnded(response)) this.#options.absent?.()
  }

  #free(sequence: number): void {
    const packetId = this.#known.get(sequence) ?? 0
    this.#known.delete(sequence)
    if (packetId > 0) this.#options.packetIds?.free(packetId)
  }

  #end(): void {
    this.#state = 'closed'
    this.#batch = []
    this.#doubtful = []
    if (this.#held.length > 0) this.#host.undelivered(parseStart(this.key), this.#held.length)
    this.#held.release(Number.POSITIVE_INFINITY, [])
    this.#cancelHold?.()
    this.#notifyOpen()
    this.#unwatch?.()
    this.#gate.remove(this)
    this.#host.closed(this)
  }
}

/** True if the command ended the group's queue, because it is empty and has only transient members. */
function hasEnded(response: Response | null): boolean {
  return typeof response === 'object' && response?.type === 'left'
}
