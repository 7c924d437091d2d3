import { BrokerError } from '../../../src/base/errors.ts'
import { silentLogger } from '../../../src/base/logging.ts'
import type { Clock } from '../../../src/base/time/clock.ts'
import { seededRandom } from '../../../src/base/time/clock.ts'
import { ALL_GATES } from '../../../src/cluster/feature-gates.ts'
import type { InboxId, TenantId } from '../../../src/domain/ids.ts'
import { type Message, NO_BYTES, NO_EXPIRY, type QoS } from '../../../src/domain/message.ts'
import type {
  Attached,
  AttachRequest,
  Dedup,
  Feed,
  FeedEntry,
  FeedOptions,
  FeedSink,
  GroupKey,
  Inbox,
  InboxKey,
  InboxLimits,
  InboxRanges,
  InboxSubscription,
  InsertResult,
  InsertTarget,
  SessionHandle,
  Will,
  WillOwner,
  WillPublisher,
} from '../../../src/inbox/index.ts'
import { createInbox, inboxStart } from '../../../src/inbox/index.ts'
import type { InboxObserver } from '../../../src/inbox/observer.ts'
import type { InboxCoprocessor } from '../../../src/inbox/store/coprocessor.ts'
import { KIND_INDEX, nameOf, startOf } from '../../../src/inbox/store/schema.ts'
import type { Command } from '../../../src/inbox/store/tables.ts'
import { MemoryEngine } from '../../../src/kv/engine/memory/engine.ts'
import type { RangeDescriptor } from '../../../src/kv/range/coprocessor.ts'
import { Store } from '../../../src/kv/store/store.ts'
import type { Peers } from '../../../src/rpc/index.ts'
import { ClusterOfOne, LEASE_PORTS } from '../../support/cluster-of-one.ts'
import { readParts, realScheduler } from '../../support/scheduler.ts'

export const TENANT = 'acme' as TenantId
export const START_MS = 1_700_000_000_000

/** A clock that advances only when the test advances it. */
export class TestClock implements Clock {
  nowMs = START_MS
  #timers: { atMs: number; callback: () => void }[] = []

  now(): number {
    return this.nowMs
  }

  monotonic(): number {
    return this.nowMs - START_MS
  }

  after(delayMs: number, callback: () => void): () => void {
    const timer = { atMs: this.nowMs + delayMs, callback }
    this.#timers.push(timer)
    return () => {
      this.#timers = this.#timers.filter((each) => each !== timer)
    }
  }

  /** Advances the time and fires the timers that are due. */
  advance(ms: number): void {
    this.nowMs += ms
    for (;;) {
      const due = this.#timers.filter(({ atMs }) => atMs <= this.nowMs).sort((a, b) => a.atMs - b.atMs)
      if (due.length === 0) return
      this.#timers = this.#timers.filter((timer) => !due.includes(timer))
      for (const { callback } of due) callback()
    }
  }
}

export function message(payload: string, fields: Partial<Message> = {}): Message {
  return {
    topic: 't',
    payload: Buffer.from(payload),
    qos: 1,
    retain: false,
    properties: NO_BYTES,
    expirySeconds: NO_EXPIRY,
    timestamp: START_MS * 1024,
    publisher: 'p',
    ...fields,
  }
}

export const text = (message: Message | null): string =>
  message === null ? '-' : Buffer.from(message.payload).toString()

export const LIMITS: InboxLimits = { messagesMax: 1_000, bytesMax: 1_000_000, dropPolicy: 'oldest', filtersMax: 10 }

let generations = 0

/** Records what a connection receives from a feed. */
export class Client implements FeedSink {
  readonly got: FeedEntry[] = []
  /** The number of entries in each call. */
  readonly calls: number[] = []
  lostBy: string | null = null
  /** If true, QoS 1 entries are acknowledged as they arrive. */
  auto = false
  feed!: Feed

  entries(entries: readonly FeedEntry[]): void {
    this.calls.push(entries.length)
    for (const entry of entries) {
      this.got.push(entry)
      if (this.auto && entry.qos === 1) this.feed.acknowledge(entry.sequence)
    }
  }

  lost(reason: string): void {
    this.lostBy = reason
  }

  /** The received payloads, followed by `+` if DUP is set and `!` if PUBREL is due. */
  get seen(): string[] {
    return this.got.map((entry) => `${text(entry.message)}${entry.dup ? '+' : ''}${entry.released ? '!' : ''}`)
  }
}

/** An in-memory engine whose data survives a restart. */
export function lastingEngine(): MemoryEngine {
  const engine = new MemoryEngine()
  ;(engine as { persistent: boolean }).persistent = true
  return engine
}

/** Makes the state machine fail if it marks an existing key as short-lived, which could lose that key's deletion. */
function checkingShortLived(coprocessor: InboxCoprocessor): InboxCoprocessor {
  return {
    ...coprocessor,
    mutate(commands, reader, context) {
      const mutation = coprocessor.mutate(commands, reader, context)
      const exists = new Map<string, boolean>()
      for (const write of mutation.writes) {
        if (write.type === 'deleteRange') continue
        const name = nameOf(write.key)
        if (write.type === 'put' && write.shortLived && (exists.get(name) ?? reader.get(write.key) !== undefined)) {
          throw new Error(`The short-lived key ${JSON.stringify(name)} already exists`)
        }
        exists.set(name, write.type === 'put')
      }
      return mutation
    },
  }
}

/** The inbox service on an in-memory store with several ranges. Every log entry is encoded and decoded. */
export class World implements WillPublisher {
  readonly clock = new TestClock()
  readonly engine: MemoryEngine
  readonly store: Store
  readonly inbox: Inbox
  readonly wills: { client: string; user: string | null; payload: string; dedup: Dedup; message: Message }[] = []
  readonly ended: { inbox: string; incarnation: number; filters: string[]; groups: GroupKey[] }[] = []
  readonly drops: string[] = []
  /** The user name that rules would see, for each of `wills`. */
  readonly willSenders: (string | undefined)[] = []
  /** A test of a closed feature gate deletes it here. */
  readonly openGates = new Set(ALL_GATES)
  /** Turns each command into that of an earlier release, to build its data. */
  asEarlierRelease: ((command: Command) => void) | null = null
  leads = true
  /** While true, publishing a will fails. */
  failWills = false
  /** Publishing a will waits for this promise. */
  holdWills: Promise<void> = Promise.resolve()
  readonly #generation = ++generations
  #connections = 0

  /** The range client, for use by other simulated nodes. */
  ranges!: InboxRanges
  observer!: InboxObserver

  /** @param peers the links to other nodes, if there are any */
  constructor(engine = new MemoryEngine(), splits: readonly string[] = ['h', 'p'], peers?: Peers) {
    this.engine = engine
    const defer = (callback: () => void) => void setImmediate(callback)
    const random = seededRandom(1)
    const { clock } = this
    this.store = new Store({
      engine,
      clock,
      random,
      storeId: 'n1',
      log: silentLogger,
      defer,
      decodeAlways: true,
      // Time does not advance here.
    })
    const initialSplits = splits.map((at) => inboxStart(TENANT, at as InboxId))
    let readings = 0
    this.inbox = createInbox({
      // This clock runs so fast that a scan does one step per turn.
      scheduler: realScheduler({ monotonic: () => readings++ }),
      ...readParts(clock),
      serve: (coprocessor, observer, serving) => {
        this.observer = observer as InboxObserver
        const mutate: typeof coprocessor.mutate = (commands, reader, context) => {
          for (const command of commands) this.asEarlierRelease?.(command)
          return coprocessor.mutate(commands, reader, context)
        }
        this.ranges = this.store.serve(checkingShortLived({ ...coprocessor, mutate }), observer, {
          initialSplits,
          ...serving,
        })
        return this.ranges
      },
      others: { peers: peers ?? new ClusterOfOne('n1', clock).peers, led: () => this.led },
      leases: LEASE_PORTS,
      isOpen: (gate) => this.openGates.has(gate),
      clock,
      defer,
      log: silentLogger,
      node: 'n1',
      incarnations: { next: () => this.#generation },
    })
  }

  /** The ranges that this node reports as led by it. */
  get led(): readonly RangeDescriptor[] {
    return this.leads ? this.store.ranges().map(({ descriptor }) => descriptor) : []
  }

  start(): this {
    this.inbox.start(this)
    return this
  }

  publishWill({ inbox: client, user, sender }: WillOwner, message: Message, dedup: Dedup): Promise<void> {
    this.willSenders.push(sender)
    this.wills.push({ client, user, payload: text(message), dedup, message })
    return this.failWills ? Promise.reject(new Error('no quorum')) : this.holdWills
  }

  sessionEnded(
    key: InboxKey,
    incarnation: number,
    subscriptions: readonly InboxSubscription[],
    groups: readonly GroupKey[],
  ): void {
    const filters = subscriptions.map(({ filter }) => filter)
    this.ended.push({ inbox: key.inbox, incarnation, filters, groups: [...groups] })
  }

  /** Removes the member as a node does, except that there is no route to remove. */
  async memberLost(key: InboxKey, incarnation: number, group: GroupKey): Promise<void> {
    await this.inbox.leaveGroup(group, key, incarnation)
  }

  async nodeGone(): Promise<void> {}

  async renewed(): Promise<void> {}

  dropped(key: InboxKey, reason: string, count: number): void {
    this.drops.push(`${key.inbox} ${reason} ${count}`)
  }

  attach(inbox: string, fields: Partial<AttachRequest> = {}): Promise<Attached> {
    return this.inbox.attach({
      tenant: TENANT,
      inbox: inbox as InboxId,
      connection: `n1/${this.#generation}/${++this.#connections}`,
      node: 'n1',
      cleanStart: false,
      expirySeconds: 3_600,
      will: null,
      client: { user: 'u', address: '127.0.0.1', protocol: 5 },
      limits: LIMITS,
      ...fields,
    })
  }

  async owner(inbox: string, fields: Partial<AttachRequest> = {}): Promise<SessionHandle> {
    return (await this.attach(inbox, fields)).owner
  }

  detach(owner: SessionHandle, fields: { expirySeconds?: number; discardWill?: boolean; sentUpTo?: number } = {}) {
    const { expirySeconds = null, discardWill = false, sentUpTo = 0 } = fields
    return this.inbox.detach({ owner, expirySeconds, discardWill, sentUpTo })
  }

  insert(
    payload: string | Message,
    targets: readonly (SessionHandle | InsertTarget)[],
    qos: QoS = 1,
    dedup: Dedup | null = null,
  ): Promise<InsertResult[]> {
    const what = typeof payload === 'string' ? message(payload, { qos }) : payload
    return new Promise((resolve, reject) => {
      this.inbox.insert(
        TENANT,
        { message: what, targets: targets.map((target) => toTarget(target, qos)), dedup },
        (error, results) => (error === null ? resolve(results!) : reject(error)),
      )
    })
  }

  open(owner: SessionHandle, options: Partial<FeedOptions> = {}): Client {
    const client = new Client()
    client.feed = this.inbox.open(owner, { credit: 100, bytesMax: 1_000_000, ...options }, client)
    return client
  }

  openGroup(group: GroupKey, owner: SessionHandle, options: Partial<FeedOptions> = {}): Client {
    const client = new Client()
    client.feed = this.inbox.openGroup(group, owner, { credit: 100, bytesMax: 1_000_000, ...options }, client)
    return client
  }

  /** Makes the next command of this type time out. */
  failNext(type: string): void {
    const { ranges } = this
    const { mutateWith } = ranges
    ranges.mutateWith = (key, command, done, ...rest) => {
      if (command.type !== type) return mutateWith.call(ranges, key, command, done, ...rest)
      ranges.mutateWith = mutateWith
      done(new BrokerError('TIMEOUT', 'No response'), null, 0)
    }
  }

  /** Starts a new process on this one's stored data. */
  async restart(): Promise<World> {
    await this.store.close()
    const next = new World(this.engine)
    next.clock.nowMs = this.clock.nowMs
    return next
  }

  /** Runs all pending work that does not wait for a timer. */
  async settle(): Promise<void> {
    for (let i = 0; i < 20; i++) await new Promise((resolve) => setImmediate(resolve))
  }

  /** Advances the time, then runs all due work to completion. */
  async advance(ms: number): Promise<void> {
    this.clock.advance(ms)
    await this.settle()
    for (let slice = 0; slice < 4; slice++) {
      this.clock.advance(0)
      await this.settle()
    }
  }

  /** Number of inbox and timer keys, excluding the three ranges' time index heads and node records. */
  get keys(): number {
    const cursor = this.engine.cursor('inbox', {})
    let count = 0
    while (cursor.next()) if (!isHeadOrNode(cursor.key)) count++
    return count
  }
}

export function toTarget(target: SessionHandle | InsertTarget, qos: QoS): InsertTarget {
  if ('qos' in target) return target
  return {
    inbox: target.inbox,
    incarnation: target.incarnation,
    qos,
    retain: false,
    standing: false,
    subscriptionIds: [],
  }
}

export function will(payload: string, delaySeconds = 0, fields: Partial<Message> = {}): Will {
  return { message: message(payload, fields), delaySeconds }
}

export async function code(promise: Promise<unknown>): Promise<string> {
  return promise.then(
    () => 'ok',
    (error: { code: string }) => error.code,
  )
}

function isHeadOrNode(key: Uint8Array): boolean {
  const own = key.subarray(startOf(key)?.length ?? 0)
  return own[0] === KIND_INDEX && (own.length === 2 || own[1] === 2)
}
