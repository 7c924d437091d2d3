import type { Static } from '@sinclair/typebox'
import { BrokerError } from '../../base/errors.ts'
import type { Clock } from '../../base/time/clock.ts'
import type { NodeNames } from '../../cluster/node-names.ts'
import type { InboxId, TenantId } from '../../domain/ids.ts'
import type { InboxClient, InboxKey } from '../../inbox/index.ts'
import type { MqttServiceClient, OpenPage, RedirectTarget } from '../../mqtt/index.ts'
import { type CollectedSession, mergePages } from '../../mqtt/merge-pages.ts'
import type { UnreachableNode } from '../../rpc/index.ts'
import { NoResponse, untilKnown } from '../../rpc/no-response.ts'
import type { MessageOutput } from '../messages/dto.ts'
import { showStoredMessage } from '../messages/proto.ts'
import type { ENDED, EXPIRED } from './schemas.ts'
import { type SessionInfo, type SessionList, sessionOf } from './views.ts'

export interface SessionAdminOptions {
  mqtt: MqttServiceClient
  names: NodeNames
  inbox: Pick<InboxClient, 'head' | 'list' | 'peek' | 'remove' | 'expire'>
  clock: Clock
}

export interface SessionQuery {
  after: string
  prefix: string
  limit: number
  /** Lists only online or only offline sessions. Null lists both. */
  state: 'online' | 'offline' | null
  /** Lists only the sessions on the node with this name or id. Null lists those of all nodes. */
  node: string | null
}

export type SessionEnd = Static<typeof ENDED>

export type Expired = Static<typeof EXPIRED>

const HEAD_MS = 1_000

/** Lists, disconnects and expires sessions across the whole cluster, from any node. */
export class SessionAdmin {
  readonly #options: SessionAdminOptions

  constructor(options: SessionAdminOptions) {
    this.#options = options
  }

  async list(tenant: TenantId, query: SessionQuery): Promise<SessionList> {
    const { names, inbox } = this.#options
    const { state, node, after, prefix, limit } = query
    // Filtering by node implies online sessions only, because an offline session is not on any node.
    const connected = state === 'online' || node !== null
    const detached = state === 'offline'
    const page = { ...(after === '' ? {} : { after: after as InboxId }), prefix, limit, detached }
    const [{ open, silent }, stored] = await Promise.all([
      detached ? { open: [], silent: [] } : this.#open(tenant, query),
      connected ? null : inbox.list(tenant, page),
    ])
    const { known, next } = mergePages({ open, stored }, limit)
    if (connected) await this.#addHeads(tenant, known)
    return { sessions: known.map((each) => sessionOf(each, (id) => names.of(id))), next, silent }
  }

  /** Returns one session. Throws NOT_FOUND if the client is not connected and has no persistent session. */
  one(tenant: TenantId, client: string): Promise<SessionInfo> {
    const { mqtt, names, inbox, clock } = this.#options
    return untilKnown(clock, `find client "${client}"`, async (findMs) => {
      const { result: found, silent } = await mqtt.find(tenant, client, findMs)
      const known: CollectedSession = {
        client,
        open: found?.session ?? null,
        node: found?.node.name ?? null,
        head: null,
      }
      if (known.open !== null) await this.#addHeads(tenant, [known])
      else known.head = await inbox.head(keyOf(tenant, client))
      if (known.open !== null || known.head !== null) return sessionOf(known, (id) => names.of(id))
      if (silent.length > 0) return new NoResponse(silent)
      throw sessionNotFound(client)
    })
  }

  /** Returns a page of a persistent session's queue. Without `payload`, payloads and properties are omitted. */
  async queued(
    tenant: TenantId,
    client: string,
    page: { after: number; limit: number },
    payload: boolean,
  ): Promise<{ messages: { sequence: number; message: MessageOutput | null }[]; next: string | null }> {
    const found = await this.#options.inbox.peek(keyOf(tenant, client), page)
    if (found === null) throw new BrokerError('NOT_FOUND', `Client "${client}" has no persistent session`)
    const messages = found.messages.map(({ sequence, stored }) => {
      if (stored === null) return { sequence, message: null }
      const message = showStoredMessage(stored, payload)
      const { topic, qos, retain, bytes, time } = message
      return { sequence, message: payload ? message : { topic, qos, retain, bytes, time } }
    })
    return { messages, next: found.next === null ? null : String(found.next) }
  }

  /** Disconnects a client. With `remove`, also deletes its persistent session. */
  async end(
    tenant: TenantId,
    client: string,
    { remove, redirect }: { remove: boolean; redirect: RedirectTarget | null },
  ): Promise<SessionEnd> {
    const { mqtt, inbox, clock } = this.#options
    const key = keyOf(tenant, client)
    const disconnected = await untilKnown(clock, `disconnect client "${client}"`, async (findMs) => {
      const { result, silent } = await mqtt.disconnect(tenant, client, redirect, findMs)
      if (result === true || silent.length === 0) return result === true
      // A stored session that is offline shows that the silent nodes do not have the client either.
      return (await inbox.head(key))?.connection === null ? false : new NoResponse(silent)
    })
    const removed = remove && (await inbox.remove(key))
    if (disconnected || removed) return { client, disconnected, removed }
    if (remove || (await inbox.head(key)) === null) throw sessionNotFound(client)
    const message = `Client "${client}" is not connected; use "remove" to delete its persistent session`
    throw new BrokerError('CONFLICT', message)
  }

  /**
   * Deletes persistent sessions that have been offline for `idleSeconds`. Call it again with `next` until that is null.
   */
  expire(tenant: TenantId, parameters: { idleSeconds: number; after: string }): Promise<Expired> {
    return this.#options.inbox.expire(tenant, parameters)
  }

  async #open(
    tenant: TenantId,
    { node, after, prefix, limit }: SessionQuery,
  ): Promise<{ open: { node: string; page: OpenPage }[]; silent: UnreachableNode[] }> {
    const only = node === null ? null : this.#options.names.find(node)
    const { answers, silent } = await this.#options.mqtt.pages(tenant, { after, prefix, limit }, only)
    return { open: answers.map((each) => ({ node: each.node.name, page: each.answer })), silent }
  }

  /**
   * Looks up the stored state, such as the queue size, of each connected persistent session. If a lookup fails, for
   * example without a quorum, the session is still listed, but without that state.
   */
  async #addHeads(tenant: TenantId, known: readonly CollectedSession[]): Promise<void> {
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

export function sessionNotFound(client: string): BrokerError {
  return new BrokerError('NOT_FOUND', `There is no session of client "${client}"`)
}
