import type { InboxId, TenantId } from '../../../../src/domain/ids.ts'
import type { Message } from '../../../../src/domain/message.ts'
import { topicMatches } from '../../../../src/domain/topic.ts'
import type {
  Attached,
  AttachRequest,
  DetachRequest,
  Feed,
  FeedOptions,
  FeedSink,
  GroupKey,
  Inbox,
  InboxHead,
  InboxKey,
  InboxSubscription,
  Insert,
  InsertResult,
  PublishDigests,
  PublishNumber,
  SessionHandle,
  StreamPosition,
} from '../../../../src/inbox/index.ts'
import type { Retain, RetainPage, RetainPageRequest, RetainSetOptions } from '../../../../src/retain/index.ts'
import { UsageView } from '../../../../src/tenant/usage/usage-view.ts'

interface FakeSession {
  incarnation: number
  connection: string | null
  /** The user of its last connection. */
  user: string
  expirySeconds: number
  subscriptions: Map<string, InboxSubscription>
}

/** Blocks calls while it is shut. */
export class Gate {
  #waiting: (() => void)[] | null = null

  shut(): void {
    this.#waiting ??= []
  }

  open(): void {
    const waiting = this.#waiting ?? []
    this.#waiting = null
    for (const go of waiting) go()
  }

  /** Releases the call that has waited longest. */
  one(): void {
    this.#waiting?.shift()?.()
  }

  get waiting(): number {
    return this.#waiting?.length ?? 0
  }

  get isShut(): boolean {
    return this.#waiting !== null
  }

  pass(): Promise<void> {
    return new Promise((resolve) => this.enter(resolve))
  }

  enter(go: () => void): void {
    if (this.#waiting === null) setImmediate(go)
    else this.#waiting.push(go)
  }
}

/** An in-memory inbox service with sessions but no queues. Its responses can be delayed or made to fail. */
export class FakeInbox implements Inbox {
  readonly declared = { of: () => undefined, filterOf: () => undefined }
  readonly fullQueues = {
    watches: () => false,
    watched: () => [],
    has: () => false,
    isAtCeiling: () => false,
    tenantRefusal: () => null,
    add(): void {},
    refusal: () => null,
  }
  async setLimits(): Promise<void> {}
  awaitQos0Turn(_owner: SessionHandle, done: (earlierUpTo: number) => void): void {
    done(0)
  }
  get connectors(): never {
    throw new Error('The fake inbox has no connector queues')
  }

  readonly sessions = new Map<string, FakeSession>()
  readonly heads = new Gate()
  readonly attaches = new Gate()
  readonly detaches = new Gate()
  inserts = new Gate()
  readonly receives = new Gate()
  readonly releases = new Gate()
  readonly unsubscribes = new Gate()
  /** Every call in its order: `attach c1`, `detach c1`, `insert t/1`, ... */
  readonly calls: string[] = []
  readonly inserted: Insert[] = []
  /** The digests of QoS 2 publishes that had DUP set, and null for the others. */
  readonly digests: (number | null)[] = []
  /** The client ids whose wills were discarded. */
  readonly discarded: string[] = []
  /** By inbox, or by inbox and group: `c1`, `c1 g`. */
  readonly sinks = new Map<string, FeedSink>()
  readonly feedOptions = new Map<string, FeedOptions>()
  /** Entries that were acknowledged, by feed. */
  readonly acknowledged: string[] = []
  /** Feeds that were closed. */
  readonly closed: string[] = []
  filtersMax = Number.POSITIVE_INFINITY
  /** Whether a group's inbox has an online member. */
  online = false
  joinError: Error | null = null
  insertError: Error | null = null
  insertResult: InsertResult = 'ok'
  /** For each target; overrides {@link insertResult}. */
  insertResults: InsertResult[] | null = null
  attachError: Error | null = null
  leaseError: Error | null = null
  headError: Error | null = null
  readonly lease = { untilMs: Number.POSITIVE_INFINITY, check: (_nowMs: number) => {} }
  /** Called when a session ends with its connection, to remove its routes. */
  ended: (key: InboxKey, incarnation: number, subscriptions: readonly InboxSubscription[]) => void = () => {}
  #incarnation = 0
  #number = 0

  async head({ tenant, inbox }: InboxKey): Promise<InboxHead | null> {
    await this.heads.pass()
    if (this.headError !== null) throw this.headError
    const session = this.sessions.get(`${tenant}/${inbox}`)
    return session === undefined
      ? null
      : ({ tenant, inbox, incarnation: session.incarnation, user: session.user } as InboxHead)
  }

  isCutOff(): boolean {
    return this.headError !== null
  }

  async attach(request: AttachRequest): Promise<Attached> {
    await this.attaches.pass()
    this.calls.push(`attach ${request.inbox}`)
    if (this.attachError !== null) throw this.attachError
    const key = `${request.tenant}/${request.inbox}`
    const before = this.sessions.get(key)
    const known = request.cleanStart ? undefined : before
    const session = known ?? {
      incarnation: ++this.#incarnation,
      connection: null,
      user: '',
      expirySeconds: 0,
      subscriptions: new Map(),
    }
    this.sessions.set(key, session)
    session.connection = request.connection
    const isInherited = known !== undefined && known.user !== request.client.user
    session.user = request.client.user
    session.expirySeconds = request.expirySeconds
    const { tenant, inbox, connection } = request
    return {
      owner: { tenant, inbox, incarnation: session.incarnation, connection, tailAtAttach: this.inserted.length },
      sessionPresent: known !== undefined,
      ...(isInherited && { isInherited }),
      subscriptions: [...session.subscriptions.values()],
      groups: [],
      received: [],
      ended: before === undefined || before === known ? null : endedOf(before),
      previous: null,
    }
  }

  async detach({ owner, discardWill }: DetachRequest): Promise<void> {
    await this.detaches.pass()
    if (discardWill) this.discarded.push(owner.inbox)
    this.calls.push(`detach ${owner.inbox}`)
    const session = this.sessions.get(`${owner.tenant}/${owner.inbox}`)
    if (session?.connection !== owner.connection) return
    session.connection = null
    if (session.expirySeconds > 0) return
    this.sessions.delete(`${owner.tenant}/${owner.inbox}`)
    this.ended(owner, session.incarnation, [...session.subscriptions.values()])
  }

  async remove(): Promise<boolean> {
    return false
  }

  async expire(): Promise<boolean> {
    return false
  }

  async subscriptions({ tenant, inbox }: InboxKey): Promise<InboxSubscription[]> {
    return [...(this.sessions.get(`${tenant}/${inbox}`)?.subscriptions.values() ?? [])]
  }

  async will(): Promise<null> {
    return null
  }

  async isOnline(): Promise<boolean> {
    return this.online
  }

  async queued(): Promise<null> {
    return null
  }

  async subscribe(owner: SessionHandle, subscriptions: readonly InboxSubscription[]) {
    const session = this.sessions.get(`${owner.tenant}/${owner.inbox}`)!
    return subscriptions.map((subscription) => {
      const known = session.subscriptions.has(subscription.filter)
      if (!known && session.subscriptions.size >= this.filtersMax) return 'quota' as const
      session.subscriptions.set(subscription.filter, subscription)
      return known ? ('replaced' as const) : ('new' as const)
    })
  }

  confirm(owner: SessionHandle, filters: readonly string[]): void {
    const { subscriptions } = this.sessions.get(`${owner.tenant}/${owner.inbox}`)!
    for (const filter of filters) subscriptions.set(filter, { ...subscriptions.get(filter)!, pending: false })
  }

  async advance(owner: SessionHandle, filter: string, position: StreamPosition): Promise<void> {
    this.calls.push(`advance ${owner.inbox}`)
    const { subscriptions } = this.sessions.get(`${owner.tenant}/${owner.inbox}`)!
    const known = subscriptions.get(filter)
    if (known !== undefined) subscriptions.set(filter, { ...known, position })
  }

  async unsubscribe(owner: SessionHandle, filters: readonly string[]): Promise<boolean[]> {
    if (this.unsubscribes.isShut) await this.unsubscribes.pass()
    const session = this.sessions.get(`${owner.tenant}/${owner.inbox}`)!
    return filters.map((filter) => session.subscriptions.delete(filter))
  }

  insert(_tenant: TenantId, insert: Insert, done: (error: Error | null, results: InsertResult[] | null) => void): void {
    this.inserted.push(insert)
    this.calls.push(`insert ${insert.message.topic}`)
    this.inserts.enter(() => {
      if (this.insertError !== null) return done(this.insertError, null)
      insert.received?.()
      done(null, this.insertResults ?? insert.targets.map(() => this.insertResult))
    })
  }

  open(owner: SessionHandle, options: FeedOptions, sink: FeedSink): Feed {
    return this.#openFeed(owner.inbox, options, sink)
  }

  async receive(
    _owner: SessionHandle,
    _packetId: number,
    digests: PublishDigests | number | null = null,
  ): Promise<PublishNumber> {
    this.digests.push(typeof digests === 'number' ? digests : (digests?.sound ?? null))
    await this.receives.pass()
    return { number: ++this.#number, repeated: false, floor: 0 }
  }

  async refuse(owner: SessionHandle): Promise<void> {
    this.calls.push(`refuse ${owner.inbox}`)
  }

  async markRouted(owner: SessionHandle, numbers: readonly number[]): Promise<void> {
    this.calls.push(`markRouted ${owner.inbox} ${numbers.join(' ')}`)
  }

  async release(owner: SessionHandle): Promise<boolean> {
    this.calls.push(`release ${owner.inbox}`)
    if (this.releases.isShut) await this.releases.pass()
    return true
  }

  async joinGroup() {
    if (this.joinError !== null) throw this.joinError
    return { inbox: 'group' as InboxId, incarnation: 1, created: true }
  }

  async leaveGroup() {
    return { ended: null }
  }

  openGroup(group: GroupKey, member: SessionHandle, options: FeedOptions, sink: FeedSink): Feed {
    return this.#openFeed(`${member.inbox} ${group.group}`, options, sink)
  }

  #openFeed(name: string, options: FeedOptions, sink: FeedSink): Feed {
    this.sinks.set(name, sink)
    this.feedOptions.set(name, options)
    return {
      acknowledge: (sequence) => {
        this.acknowledged.push(`${name} ${sequence}`)
        options.acknowledged?.(sequence)
      },
      received: (_sequence, _id, done) => done(null),
      close: () => void this.closed.push(name),
    }
  }

  async peek() {
    return { entries: [], next: null }
  }

  async list() {
    return { heads: [], next: null }
  }

  start(): void {}

  /** Never waits for a lease: it fails immediately if there is none. */
  async ready(): Promise<void> {
    if (this.leaseError !== null) throw this.leaseError
  }

  async leave(): Promise<void> {}

  stats() {
    return {
      sessions: 0,
      attached: 0,
      queuedMessages: 0,
      queuedBytes: 0,
      inserts: 0,
      drops: 0,
      subscriptions: 0,
      members: 0,
      expired: 0,
      willsFired: 0,
      watching: 0,
      watched: 0,
      pushed: 0,
      malformed: 0,
      leasesHeld: 0,
      leaseClosed: 0,
      selfFenced: 0,
      fences: 0,
      fencedSessions: 0,
    }
  }

  async close(): Promise<void> {}
}

function endedOf({ incarnation, subscriptions }: FakeSession) {
  return { incarnation, subscriptions: [...subscriptions.values()], groups: [] }
}

/** Retained messages by topic, in pages. */
export class FakeRetain implements Retain {
  readonly topics = new Map<string, Message>()
  readonly sets = new Gate()
  readonly pages = new Gate()
  setError: Error | null = null
  matchError: Error | null = null
  /** The options of the last {@link set}. */
  lastOptions: RetainSetOptions | null = null
  /** Number of pages requested so far. */
  pagesAsked = 0

  async set(_tenant: TenantId, message: Message, options: RetainSetOptions) {
    this.lastOptions = options
    await this.sets.pass()
    if (this.setError !== null) throw this.setError
    options.received?.()
    this.topics.set(message.topic, message)
    return 'stored' as const
  }

  async get(): Promise<Message | null> {
    return null
  }

  async usage() {
    return { topics: this.topics.size, bytes: 0 }
  }

  async match(_tenant: TenantId, filter: string, page: RetainPageRequest): Promise<RetainPage> {
    this.pagesAsked++
    await this.pages.pass()
    if (this.matchError !== null) throw this.matchError
    const all = [...this.topics.values()].filter(({ topic }) => topicMatches(filter, topic))
    const start = page.after === null ? 0 : Number(Buffer.from(page.after).toString())
    const messages = all.slice(start, start + page.messagesMax)
    const end = start + messages.length
    return { messages, next: end < all.length ? Buffer.from(String(end)) : null }
  }

  async expire(): Promise<number> {
    return 0
  }

  stats() {
    return { topics: this.topics.size, bytes: 0 }
  }

  view(): ReturnType<Retain['view']> {
    return new UsageView([])
  }

  watchTenants() {
    return () => {}
  }

  tenants() {
    return new Map()
  }
}
