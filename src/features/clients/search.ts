import type { Static } from '@sinclair/typebox'
import type { Output } from '../../api/schema.ts'
import { heapCapacity } from '../../base/collections/capacity.ts'
import { formatEventTime } from '../../base/time/civil-time.ts'
import { type Clock, sleep } from '../../base/time/clock.ts'
import type { NodeNames } from '../../cluster/node-names.ts'
import type { InboxId, TenantId } from '../../domain/ids.ts'
import type { InboxClient, InboxHead } from '../../inbox/index.ts'
import { fromClient } from '../../mqtt/conversions.ts'
import { byScore, clientMatcher, type Ranked, Ranking, SAMPLE_MS } from '../../mqtt/index.ts'
import { type CollectedSession, mergePages } from '../../mqtt/merge-pages.ts'
import { firstPage, PAGE_MAX } from '../../mqtt/paging.ts'
import { FairPool, tenantHolder } from '../../rpc/access/fair-pool.ts'
import type { ClientFilter, ClientOrder } from '../../rpc/generated/diagnostics.ts'
import type { BroadcastResult, UnreachableNode } from '../../rpc/index.ts'
import type { DiagnosticsClient } from '../diagnostics/service/client.ts'
import type { FOUND } from './schemas.ts'
import { keyOf, type SessionAdmin } from './sessions.ts'
import { type SessionInfo, sessionOf } from './views.ts'

export interface SessionSearchOptions {
  sessions: Pick<SessionAdmin, 'list'>
  nodes: DiagnosticsClient
  inbox: Pick<InboxClient, 'head' | 'list'>
  names: NodeNames
  clock: Clock
}

export const SEARCH_ORDERS = ['client', 'backlog', 'rate', 'drops'] as const

export interface SearchQuery {
  filter: ClientFilter
  /** Selects the session with exactly this client id. */
  client: string | null
  state: 'online' | 'offline' | null
  node: string | null
  sort: (typeof SEARCH_ORDERS)[number]
  after: string
  limit: number
}

type FoundSession = SessionInfo & Pick<Static<typeof FOUND>['sessions'][number], 'dropped' | 'bytesPerSecond'>

type Found = Omit<SearchResult, 'time' | 'silent'>

export interface SearchResult extends Output<typeof FOUND> {
  sessions: FoundSession[]
}

/** A scan of the stored sessions stops after this many sessions or this many ms, whichever comes first. */
const SCAN_SESSIONS_MAX = 250_000
const SCAN_MS_MAX = 8_000
/** Maximum number of session scans that this node runs concurrently, and how many of them are for operators only. */
const SCANS_MAX = 10
const SCANS_RESERVED = 2
/**
 * A search result is cached for this many times the duration of its scan. A client that polls the same search therefore
 * cannot keep the node busy.
 */
const REUSE_FACTOR = 5
/** A scan may have been slow only because it waited for a range, so the reuse has a limit. */
const REUSE_MS_MAX = 10_000
/**
 * The result of a session search is cached only if it was expensive, meaning that its scan took at least this many ms.
 */
const REUSE_SCAN_MS_MIN = 250
/** A result has up to 1,000 sessions, which take about 1 MiB. */
const REUSED_MAX = 16
const HEAD_MS = 1_000
const NODE_DEADLINE_MS = SAMPLE_MS + 4_000

const ORDERS: Record<SearchQuery['sort'], ClientOrder> = {
  client: 'CLIENT_ORDER_UNSPECIFIED',
  backlog: 'CLIENT_ORDER_BACKLOG',
  rate: 'CLIENT_ORDER_RATE',
  drops: 'CLIENT_ORDER_DROPS',
}

/**
 * Searches and ranks the sessions of a tenant across the cluster. It uses no index, because maintaining one would slow
 * down every CONNECT and message. Instead, each node scans its own connections, and this node scans the stored sessions
 * in small batches.
 */
export class SessionSearch {
  readonly #options: SessionSearchOptions
  readonly #running = new Map<string, { result: Promise<SearchResult> }>()
  readonly #scans = new FairPool({
    capacity: SCANS_MAX,
    reserve: SCANS_RESERVED,
    refusal: 'Cannot search sessions: too many searches are running; retry in a moment',
  })
  readonly #finished = new Map<string, { tenant: TenantId; result: SearchResult; untilMs: number }>()

  constructor(options: SessionSearchOptions) {
    this.#options = options
  }

  /** Identical searches share one scan. Throws OVERLOADED if too many different ones are running. */
  async search(tenant: TenantId, query: SearchQuery, holder = tenantHolder(tenant)): Promise<SearchResult> {
    const search = new Search(this.#options, tenant, query)
    if (!search.scans) return await search.run()
    const key = JSON.stringify([tenant, query])
    const nowMs = this.#options.clock.monotonic()
    for (const [other, { untilMs }] of this.#finished) if (untilMs <= nowMs) this.#finished.delete(other)
    const known = this.#finished.get(key) ?? this.#running.get(key)
    if (known !== undefined) return await known.result
    const share = this.#scans.take(holder)
    const running = { result: search.run() }
    this.#running.set(key, running)
    const result = await running.result.finally(() => {
      share.release()
      this.#running.delete(key)
    })
    if (search.scanMs >= REUSE_SCAN_MS_MIN) this.#keep(key, tenant, result, search.scanMs)
    return result
  }

  #keep(key: string, tenant: TenantId, result: SearchResult, scanMs: number): void {
    if (this.#finished.size >= heapCapacity(REUSED_MAX)) {
      const owners = [...this.#finished.values()].map((each) => each.tenant)
      const victim = chooseOwnerToEvict(owners, tenant) ?? tenant
      const oldest = [...this.#finished].find(([, each]) => each.tenant === victim)
      if (oldest === undefined) return
      this.#finished.delete(oldest[0])
    }
    const forMs = Math.min(scanMs * REUSE_FACTOR, REUSE_MS_MAX)
    this.#finished.set(key, { tenant, result, untilMs: this.#options.clock.monotonic() + forMs })
  }
}

/** The state of one search. */
class Search {
  /** The time spent scanning stored sessions, in ms. */
  scanMs = 0
  readonly #options: SessionSearchOptions
  readonly #tenant: TenantId
  readonly #query: SearchQuery
  readonly #matches: ReturnType<typeof clientMatcher>
  readonly #nodeId: ReturnType<NodeNames['find']> | null
  readonly #silent = new Map<string, UnreachableNode>()

  constructor(options: SessionSearchOptions, tenant: TenantId, query: SearchQuery) {
    this.#options = options
    this.#tenant = tenant
    this.#query = query
    this.#matches = clientMatcher(query.filter)
    this.#nodeId = query.node === null ? null : options.names.find(query.node)
  }

  /**
   * True if the search must scan sessions to filter or sort them. False if it only looks up one client id or lists
   * sessions in id order.
   */
  get scans(): boolean {
    const { client, sort, filter } = this.#query
    return client === null && (sort !== 'client' || Object.values(filter).some((each) => each !== null && each !== ''))
  }

  async run(): Promise<SearchResult> {
    const { clock } = this.#options
    const time = formatEventTime(clock, clock.now())
    const found = await this.#find()
    return { ...found, time, silent: [...this.#silent.values()] }
  }

  async #find(): Promise<Found> {
    const { client, sort } = this.#query
    if (client !== null) return { sessions: await this.#describe([{ client }]), next: null, complete: true }
    if (!this.scans) return await this.#list()
    return await (sort === 'client' ? this.#filter() : this.#rank())
  }

  /** Returns a page of sessions from the basic session listing. */
  async #list(): Promise<Found> {
    const { state, node, after, limit } = this.#query
    const page = await this.#options.sessions.list(this.#tenant, { state, node, after, limit, prefix: '' })
    const listed = firstPage(page.sessions, limit, ({ client }) => client)
    const { queueDrops } = await this.#lookUp(listed, false)
    // Report a node as unreachable only if it failed to list its sessions.
    this.#silent.clear()
    for (const each of page.silent) this.#silent.set(each.node, each)
    const next = listed.length < page.sessions.length ? listed.at(-1)!.client : page.next
    return { sessions: listed.map((session) => withDrops(session, queueDrops)), next, complete: true }
  }

  async #filter(): Promise<Found> {
    const { state, after, limit } = this.#query
    const heads: InboxHead[] = []
    const collect = (head: InboxHead) => heads.push(head) < limit
    const needsStored = state !== 'online' && this.#nodeId === null
    const [pages, until] = await Promise.all([this.#searchNodes(), needsStored ? this.#scan(after, collect) : null])
    const open = pages.map(({ node, answer }) => {
      const sessions = answer.matches.map(({ client }) => fromClient(client))
      return { node: node.name, page: { sessions, until: answer.until } }
    })
    const { known, next } = mergePages({ open, stored: { heads, next: until } }, limit)
    const page = firstPage(known, limit, ({ client }) => client)
    const sessions = await this.#describe(page)
    return { sessions, next: page.length < known.length ? page.at(-1)!.client : next, complete: true }
  }

  /** Returns the sessions with the highest backlog, rate or drops. Sessions with a value of 0 are left out. */
  async #rank(): Promise<Found> {
    const { sort, limit } = this.#query
    const stored = new Ranking<Ranked & { head: InboxHead }>(limit)
    const collect = (head: InboxHead) => {
      stored.add({ client: head.inbox, score: head.queuedMessages, head })
      return true
    }
    const [pages, until, overflowing] = await Promise.all([
      this.#searchNodes(),
      sort === 'backlog' ? this.#scan('', collect) : null,
      sort === 'drops' ? this.#overflowing() : [],
    ])
    const connected = pages.flatMap(({ answer }) =>
      answer.matches.map(({ client, score }) => ({ client: client.clientId, score })),
    )
    const candidates = new Map<string, Ranked>()
    for (const each of [...connected, ...stored.finish()]) candidates.set(each.client, each)
    const best = firstPage([...candidates.values()].sort(byScore), limit, ({ client }) => client)
    const found = new Map([...overflowing, ...(await this.#describe(best))].map((each) => [each.client, each]))
    const ranking = new Ranking<Ranked & { session: FoundSession }>(limit)
    for (const [client, session] of found) {
      if (sort === 'rate') session.bytesPerSecond = candidates.get(client)!.score
      const score = sort === 'drops' ? session.dropped : (session.bytesPerSecond ?? session.queuedMessages ?? 0)
      ranking.add({ client, score, session })
    }
    return { sessions: ranking.finish().map(({ session }) => session), next: null, complete: until === null }
  }

  /** Finds the sessions that lost the most messages to a full stored queue, and returns those that match the query. */
  async #overflowing(): Promise<FoundSession[]> {
    const { limit } = this.#query
    const answers = this.#answersOf(
      await this.#options.nodes.all((stub) => stub.listQueueDrops({ tenant: this.#tenant })),
    )
    const sums = sumByClient(answers.flatMap(({ answer }) => answer.drops))
    const candidates = [...sums].map(([client, score]) => ({ client, score })).sort(byScore)
    const found: FoundSession[] = []
    for (let from = 0; from < Math.min(candidates.length, PAGE_MAX) && found.length < limit; from += limit) {
      found.push(...(await this.#describe(candidates.slice(from, from + limit))))
    }
    return found
  }

  async #searchNodes() {
    const { filter, state, sort, after, limit } = this.#query
    if (state === 'offline') return []
    const request = { tenant: this.#tenant, filter, order: ORDERS[sort], after, limit }
    const options = { only: this.#nodeId, withWorkers: true, deadlineMs: NODE_DEADLINE_MS }
    return this.#answersOf(await this.#options.nodes.all((stub) => stub.searchClients(request), options))
  }

  /**
   * Visits the matching stored sessions in the order of their ids, until `visit` returns false or the scan reaches a
   * limit. Returns the last id that it checked, or null if it reached the end.
   */
  async #scan(start: string, visit: (head: InboxHead) => boolean): Promise<string | null> {
    const { inbox, clock } = this.#options
    if (this.#query.filter.persistent === false) return null
    const beganMs = clock.monotonic()
    let after = start as InboxId | null
    for (let scanned = 0; after !== null && scanned < SCAN_SESSIONS_MAX && this.scanMs < SCAN_MS_MAX;) {
      const { heads, next } = await inbox.list(this.#tenant, { after, limit: PAGE_MAX })
      this.scanMs = clock.monotonic() - beganMs
      for (const head of heads) if (this.#accepts(head) && !visit(head)) return head.inbox
      scanned += heads.length
      after = next
      // Yield to the event loop explicitly between pages. Reading a local range involves no I/O, so the scan would
      // otherwise block other work.
      if (after !== null) await sleep(clock, 0)
    }
    return after
  }

  #accepts({ inbox: client, user, address, protocol, node }: InboxHead): boolean {
    return this.#isPlaced(node) && this.#matches({ client, user, address, protocol, persistent: true })
  }

  /**
   * Whether a session passes the query's `state` and `node` filters.
   * @param node the node or worker that the client is connected to, or null if the client is offline
   */
  #isPlaced(node: string | null): boolean {
    const { state } = this.#query
    if (state !== null && (state === 'online') !== (node !== null)) return false
    return this.#nodeId === null || (node !== null && this.#options.names.nodeOf(node) === this.#nodeId)
  }

  /**
   * Looks up the current state of the given clients' sessions. Sessions that no longer exist or do not match the query
   * are left out.
   */
  async #describe(clients: readonly { client: string; head?: InboxHead | null }[]): Promise<FoundSession[]> {
    const { inbox, names } = this.#options
    const { connections, queueDrops } = await this.#lookUp(clients, true)
    const sessions = await Promise.all(
      clients.map(async ({ client, head = null }) => {
        const { open = null, node = null } = connections.get(client) ?? {}
        const known: CollectedSession = { client, open, node: node?.name ?? null, head }
        const key = keyOf(this.#tenant, client)
        if (open === null) known.head ??= await inbox.head(key)
        // Ignore a failed read of the stored session, as when its range has no quorum. The client is connected, so
        // everything except its queue size is already known.
        else if (open.persistent) known.head ??= await inbox.head(key, HEAD_MS).catch(() => null)
        const matches =
          open === null
            ? known.head !== null && this.#accepts(known.head)
            : this.#isPlaced(node!.id) && this.#matches(open)
        return matches ? [sessionOf(known, (id) => names.of(id))] : []
      }),
    )
    return sessions.flat().map((session) => withDrops(session, queueDrops))
  }

  async #lookUp(clients: readonly { client: string }[], withConnections: boolean) {
    const request = { tenant: this.#tenant, clientIds: clients.map(({ client }) => client), withConnections }
    const answers =
      clients.length === 0
        ? []
        : this.#answersOf(await this.#options.nodes.all((stub) => stub.describeClients(request)))
    // Two nodes may both report a client that is moving between them. Sort by connection time, so that the newer
    // connection overwrites the older one in the map.
    const reported = answers
      .flatMap(({ node, answer }) => answer.clients.map((client) => ({ node, open: fromClient(client) })))
      .sort((a, b) => a.open.connectedAtMs - b.open.connectedAtMs)
    return {
      connections: new Map(reported.map((each) => [each.open.client, each])),
      queueDrops: sumByClient(answers.flatMap(({ answer }) => answer.drops)),
    }
  }

  #answersOf<Response>({ answers, silent }: BroadcastResult<Response>): BroadcastResult<Response>['answers'] {
    for (const each of silent) this.#silent.set(each.node, each)
    return answers
  }
}

function sumByClient(drops: readonly { clientId: string; count: number }[]): Map<string, number> {
  const sums = new Map<string, number>()
  for (const { clientId, count } of drops) sums.set(clientId, (sums.get(clientId) ?? 0) + count)
  return sums
}

/**
 * Returns a copy of the session's details with the total number of messages dropped for it. The nodes' counts of
 * overflows (`queueDrops`) also cover those that a persistent session did not store before 0.4.0.
 */
function withDrops(session: SessionInfo, queueDrops: ReadonlyMap<string, number>): FoundSession {
  const overflow = session.persistent ? (queueDrops.get(session.client) ?? 0) : 0
  return { ...session, dropped: Math.max(session.lost ?? 0, overflow), bytesPerSecond: null }
}

/**
 * Keeps a shared pool fair: when it is full and `requester` wants to add an item, the owner with the most items must
 * give one up. Returns that owner. Returns null if no owner has at least two more items than `requester`, because an
 * eviction would then not make the pool fairer.
 * @param owners the owner of each item in the pool
 */
function chooseOwnerToEvict<Owner>(owners: Iterable<Owner>, requester: Owner): Owner | null {
  const counts = new Map<Owner, number>()
  for (const owner of owners) counts.set(owner, (counts.get(owner) ?? 0) + 1)
  let largest: Owner | null = null
  let count = (counts.get(requester) ?? 0) + 1
  for (const [owner, ownerCount] of counts) {
    if (ownerCount <= count) continue
    largest = owner
    count = ownerCount
  }
  return largest
}
