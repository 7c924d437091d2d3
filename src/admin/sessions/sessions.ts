import type { Clock } from '../../base/clock.ts'
import { BrokerError } from '../../base/errors.ts'
import type { InboxId, TenantId } from '../../base/ids.ts'
import type { Inbox, InboxHead, InboxKey } from '../../inbox/index.ts'
import type { Elsewhere, OpenPage } from '../../mqtt/index.ts'
import type { Answers, AskOptions, Everywhere, SilentNode } from '../../rpc/broadcast.ts'
import type { Names } from '../node-names.ts'
import type { SessionAnswers, SessionQuestion } from './rpc-handlers.ts'
import { addOpen, type Known, mergePages, type SessionInfo, type SessionList, sessionOf } from './views.ts'

export interface SessionsOptions {
  everywhere: Everywhere
  names: Names
  inbox: Inbox
  clock: Clock
}

export interface SessionQuery {
  after: string
  prefix: string
  limit: number
  /** Null: both. */
  state: 'online' | 'offline' | null
  /** Name or id; null: of all. */
  node: string | null
}

interface OfClient {
  tenant: TenantId
  client: string
}

export interface SessionEnd {
  client: string
  /** A connection was ended. */
  disconnected: boolean
  /** A stored session is gone, with its queue and subscriptions. */
  removed: boolean
}

export interface Expired {
  /** Sessions that were ended. */
  expired: number
  /** What `after` is to go on with; null: all were looked at. */
  next: string | null
}

/** Sessions that one call ends, so that it is answered in time. */
const EXPIRE_MAX = 2_000
/** Ended at a time. */
const EXPIRE_SLICE = 200
/** What a node does for a client waits for ranges, and for nodes that hang. */
const WORK_MS_MAX = 12_000
const HEAD_MS = 1_000

/** The sessions of all clients of the cluster, whichever node is asked. */
export class Sessions {
  readonly #options: SessionsOptions

  constructor(options: SessionsOptions) {
    this.#options = options
  }

  async list(tenant: TenantId, query: SessionQuery): Promise<SessionList> {
    const { names, inbox } = this.#options
    const { state, node, after, prefix, limit } = query
    // Who is asked for by node is connected.
    const connected = state === 'online' || node !== null
    const detached = state === 'offline'
    const page = { ...(after === '' ? {} : { after: after as InboxId }), prefix, limit, detached }
    const [{ open, silent }, stored] = await Promise.all([
      detached ? { open: [], silent: [] } : this.#open(tenant, query),
      connected ? null : inbox.list(tenant, page),
    ])
    const { known, next } = mergePages({ open, stored }, limit)
    if (connected) await this.#addHeads(tenant, known)
    return { sessions: known.map((each) => sessionOf(each, (id) => names.of(id), this.#options.clock)), next, silent }
  }

  /** Throws NOT_FOUND where nobody knows the client. */
  async one(tenant: TenantId, client: string): Promise<SessionInfo> {
    const { names, inbox } = this.#options
    const { answers, silent } = await this.ask({ ask: 'session', tenant, client })
    const known: Known = { client, open: null, node: null, head: null }
    for (const { node, answer } of answers) if (answer.session !== null) addOpen(known, answer.session, node.name)
    if (known.open !== null) await this.#addHeads(tenant, [known])
    else known.head = await inbox.head(keyOf(tenant, client))
    if (known.open === null && known.head === null) throw unknown(client, silent)
    return sessionOf(known, (id) => names.of(id), this.#options.clock)
  }

  /** Ends the connection; with `remove` the stored session too. */
  async end(
    tenant: TenantId,
    client: string,
    { remove, elsewhere }: { remove: boolean; elsewhere: Elsewhere | null },
  ): Promise<SessionEnd> {
    const { inbox } = this.#options
    const { answer, silent } = await this.askItsNode({ ask: 'session-end', tenant, client, elsewhere })
    const disconnected = answer?.ended === true
    const removed = remove && (await inbox.remove(keyOf(tenant, client)))
    if (disconnected || removed) return { client, disconnected, removed }
    if (remove || (await inbox.head(keyOf(tenant, client))) === null) throw unknown(client, silent)
    const message = `Client "${client}" is not connected${without(silent)}; its session is stored: "remove" ends that`
    throw new BrokerError('CONFLICT', message)
  }

  /** Ends stored sessions that nobody has had for so long. Call it again with `next` until that is null. */
  async expire(tenant: TenantId, asked: { idleSeconds: number; after: string }): Promise<Expired> {
    const { inbox, clock } = this.#options
    const sinceMs = clock.now() - asked.idleSeconds * 1_000
    let after: string | null = asked.after
    let expired = 0
    for (let done = 0; after !== null && done < EXPIRE_MAX; done += EXPIRE_SLICE) {
      const page = { ...(after === '' ? {} : { after: after as InboxId }), limit: EXPIRE_SLICE, detached: true }
      const { heads, next }: { heads: InboxHead[]; next: string | null } = await inbox.list(tenant, page)
      const idle = heads.filter(({ detachedAtMs }) => (detachedAtMs ?? sinceMs + 1) <= sinceMs)
      const ended = await Promise.all(idle.map((head) => inbox.expire(head, head.incarnation, sinceMs)))
      expired += ended.filter(Boolean).length
      after = next
    }
    return { expired, next: after }
  }

  /** Puts a question to all nodes with clients. */
  ask<Ask extends SessionQuestion['ask']>(
    question: Extract<SessionQuestion, { ask: Ask }>,
    options?: AskOptions,
  ): Promise<Answers<SessionAnswers[Ask]>> {
    return this.#options.everywhere.ask<SessionAnswers[Ask]>(question, options)
  }

  /** Puts a question to the node that a client is connected to. `answer` null: it is connected to none that answers. */
  async askItsNode<Ask extends SessionQuestion['ask']>(
    question: Extract<SessionQuestion, { ask: Ask }> & OfClient,
  ): Promise<{ answer: SessionAnswers[Ask] | null; silent: SilentNode[] }> {
    const { tenant, client } = question
    const { answers: all, silent } = await this.ask({ ask: 'session', tenant, client })
    const since = ({ answer }: (typeof all)[number]) => answer.session?.connectedAtMs ?? 0
    const [found] = all.filter(({ answer }) => answer.session !== null).sort((a, b) => since(b) - since(a))
    if (found === undefined) return { answer: null, silent }
    const { id, name } = found.node
    const { answers, silent: failed } = await this.ask<Ask>(question, { only: id, deadlineMs: WORK_MS_MAX })
    if (failed.length === 0) return { answer: answers[0]?.answer ?? null, silent }
    const text = `Client "${client}" is connected to node ${name}, which may do it later, or not: ${failed[0]!.error}`
    throw new BrokerError('UNAVAILABLE', text)
  }

  async #open(
    tenant: TenantId,
    { node, after, prefix, limit }: SessionQuery,
  ): Promise<{ open: { node: string; page: OpenPage }[]; silent: SilentNode[] }> {
    const only = node === null ? null : this.#options.names.find(node)
    const { answers, silent } = await this.ask({ ask: 'sessions', tenant, after, prefix, limit }, { only })
    return { open: answers.map((each) => ({ node: each.node.name, page: each.answer })), silent }
  }

  /** Queues of sessions that were told by their nodes. Without a quorum they are not to be known, and the rest is. */
  async #addHeads(tenant: TenantId, known: readonly Known[]): Promise<void> {
    const stored = known.filter(({ open }) => open!.persistent)
    await Promise.all(
      stored.map(async (each) => {
        each.head = await this.#options.inbox.head(keyOf(tenant, each.client), HEAD_MS).catch(() => null)
      }),
    )
  }
}

export function keyOf(tenant: TenantId, client: string): InboxKey {
  return { tenant, inbox: client as InboxId }
}

export function unknown(client: string, silent: readonly SilentNode[]): BrokerError {
  return new BrokerError('NOT_FOUND', `There is no session of client "${client}"${without(silent)}`)
}

/** For a sentence that says that there is no such thing. */
export function without(silent: readonly SilentNode[]): string {
  return silent.length === 0 ? '' : `, as far as is known without ${silent.map(({ node }) => node).join(', ')}`
}
