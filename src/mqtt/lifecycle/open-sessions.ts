import type { TenantId } from '../../base/ids.ts'
import { sortsAfter, TopKStrings } from '../../base/top-k.ts'
import { REASON } from '../codec/index.ts'
import type { Connection } from '../connection/connection.ts'
import { type Busy, type BusyQuery, findBusy } from '../metrics/top-clients.ts'
import type { BrokerContext } from '../services.ts'
import { type AdminSubscription, checkAdminSubscription } from '../session/subscriptions.ts'
import { enforceAclSince } from '../subscriptions/acl-revocation.ts'
import type { Subscribed } from '../subscriptions/subscriptions.ts'
import type { SessionDriver } from './session-driver.ts'

/** A session whose client is connected to this node, as shown to operators. */
export interface OpenSession {
  client: string
  user: string
  address: string
  listener: string
  protocol: 3 | 4 | 5
  /** True if its subscriptions and queue are stored in the inbox service. */
  persistent: boolean
  /** Milliseconds since the Unix epoch. */
  connectedAtMs: number
  keepAliveSeconds: number
  expirySeconds: number
  subscriptions: number
  /** Messages waiting in memory to be sent. Excludes messages in the stored queue. */
  waitingMessages: number
  waitingBytes: number
  /** QoS 1 and 2 messages that were sent and are not fully acknowledged. */
  inFlight: number
  /** Bytes read since the client connected. */
  bytesIn: number
  bytesOut: number
  /** Messages dropped because the client was too slow or they exceeded its maximum packet size. */
  lost: number
}

export interface OpenPage {
  /** Sorted by client id, in `compareUtf8` order. */
  sessions: OpenSession[]
  /** Cursor for the next page: the last client id of this one. Null on the last page. */
  until: string | null
}

export interface TenantPage {
  /** Sorted by name, in `compareUtf8` order. */
  tenants: { tenant: string; connections: number }[]
  /** Cursor for the next page, as in {@link OpenPage}. */
  until: string | null
}

/** The server reference sent to an MQTT 5 client that is redirected. */
export interface RedirectTarget {
  reference: string
  /** True sends 0x9D (Server moved) instead of 0x9C (Use another server). */
  permanent: boolean
}

/** Client ids scanned per event loop turn, which takes about 1 ms. */
const SLICE = 8_192

/**
 * Lets operators list and manage the sessions that are open on this node. There is no sorted index, because it would
 * slow down every CONNECT. Each page is built by scanning all of the tenant's client ids in slices.
 */
export class OpenSessions {
  readonly #front: BrokerContext

  constructor(front: BrokerContext) {
    this.#front = front
  }

  /** Returns up to `limit` tenants that have clients on this node and sort after `after`. */
  tenants({ after, limit }: { after: string; limit: number }): TenantPage {
    const { registry } = this.#front
    const first = new TopKStrings(limit)
    const isNext = sortsAfter(after)
    for (const tenant of registry.tenants()) if (isNext(tenant)) first.add(tenant)
    const { texts, more } = first.finish()
    const tenants = texts.map((tenant) => ({ tenant, connections: registry.count(tenant as TenantId) }))
    return { tenants, until: more ? texts.at(-1)! : null }
  }

  /** Measures the busiest clients and tenants over `query.ms`. Scans all connections at the start and at the end. */
  busiest(query: BusyQuery): Promise<Busy> {
    return findBusy(this.#front, query)
  }

  /** Returns up to `most` ids of a tenant's clients that are connected from `address`. */
  at(tenant: TenantId, address: string, most: number): string[] {
    const found: string[] = []
    for (const client of this.#front.registry.clients(tenant)) {
      if (this.#open(tenant, client)?.info.remoteAddress === address) found.push(client)
      if (found.length >= most) break
    }
    return found
  }

  /** Returns the number of clean sessions subscribed to a filter, and up to `most` of their client ids. */
  subscribers(tenant: TenantId, filter: string, most: number): { total: number; clients: string[] } {
    const subscribers = this.#front.table.subscribers(tenant, filter)
    const clients: string[] = []
    for (const { clientId } of subscribers?.keys() ?? []) {
      if (clients.length >= most) break
      clients.push(clientId)
    }
    return { total: subscribers?.size ?? 0, clients }
  }

  /** Returns up to `limit` sessions whose client ids start with `prefix` and sort after `after`. */
  async page(tenant: TenantId, asked: { after: string; prefix: string; limit: number }): Promise<OpenPage> {
    const { after, prefix, limit } = asked
    const first = new TopKStrings(limit)
    const isNext = sortsAfter(after)
    let seen = 0
    for (const client of this.#front.registry.clients(tenant)) {
      if (isNext(client) && (prefix === '' || client.startsWith(prefix))) first.add(client)
      if (++seen % SLICE === 0) await new Promise<void>((resolve) => this.#front.defer(resolve))
    }
    const { texts, more } = first.finish()
    const sessions = texts.map((client) => this.find(tenant, client)).filter((session) => session !== null)
    return { sessions, until: more ? texts.at(-1)! : null }
  }

  /** Returns null if the client is not connected to this node. */
  find(tenant: TenantId, client: string): OpenSession | null {
    const control = this.#open(tenant, client)
    return control === null ? null : this.#describe(control)
  }

  /**
   * Disconnects a client and resolves once its session is detached. Resolves with false if it is not connected to this
   * node.
   */
  async end(tenant: TenantId, client: string, elsewhere: RedirectTarget | null): Promise<boolean> {
    const control = this.#open(tenant, client)
    if (control === null) return false
    if (elsewhere === null) await control.leave(REASON.ADMINISTRATIVE_ACTION, 'Disconnected by an administrator')
    else {
      const reasonCode = elsewhere.permanent ? REASON.SERVER_MOVED : REASON.USE_ANOTHER_SERVER
      await control.leave(reasonCode, 'Redirected by an administrator', elsewhere.reference)
    }
    return true
  }

  subscriptions(tenant: TenantId, client: string): Subscribed[] | null {
    return this.#open(tenant, client)?.subscriptions?.list() ?? null
  }

  /**
   * Subscribes on the client's behalf, as if it had sent a SUBSCRIBE: its permissions apply and retained messages are
   * sent. Resolves with the SUBACK reason code, or null if the client is not connected to this node.
   */
  async subscribe(tenant: TenantId, client: string, wish: AdminSubscription): Promise<number | null> {
    const control = this.#open(tenant, client)
    if (control === null) return null
    const { session } = control.connection
    const { permissions } = session.identity!
    const { generation } = this.#front.auth
    const allowed = permissions.all || (await permissions.subscribe(wish.filter, wish.qos))
    if (session.state !== 'open') return null
    const request = checkAdminSubscription(wish, allowed, session.settings!)
    const retained = control.expectRetained()
    const outcomes = await control.subscriptions!.subscribe([request])
    control.step({ type: 'subscribed', packetId: 0, outcomes })
    retained.settled()
    enforceAclSince(generation, control.connection)
    return outcomes[0]!.refusal || request.options.qos
  }

  /** Resolves with whether the subscription existed, or null if the client is not connected to this node. */
  async unsubscribe(tenant: TenantId, client: string, filter: string): Promise<boolean | null> {
    const control = this.#open(tenant, client)
    if (control === null) return null
    const [existed] = await control.subscriptions!.unsubscribe([filter])
    return existed!
  }

  #open(tenant: TenantId, client: string): SessionDriver | null {
    const control = this.#front.registry.get(tenant, client)
    return control?.connection.session.state === 'open' ? control : null
  }

  #describe(control: SessionDriver): OpenSession {
    const { clock } = this.#front
    const { connection, info, persistent } = control
    const { clientId: client, keepAliveSeconds, expirySeconds } = connection.session.agreement!
    return {
      client,
      persistent,
      keepAliveSeconds,
      expirySeconds,
      user: connection.session.identity!.user,
      address: info.remoteAddress,
      listener: info.listener,
      protocol: connection.version,
      connectedAtMs: clock.now() - (clock.monotonic() - control.openedAtMs),
      subscriptions: control.subscriptions!.size,
      ...waitingOf(connection),
      inFlight: connection.outbound!.inFlight,
      bytesIn: connection.readBytes,
      bytesOut: connection.output.writtenBytes,
      lost: connection.lostMessages,
    }
  }
}

function waitingOf({ outbound, output }: Connection): Pick<OpenSession, 'waitingMessages' | 'waitingBytes'> {
  return { waitingMessages: outbound!.queuedMessages, waitingBytes: outbound!.queuedBytes + output.waitingBytes }
}
