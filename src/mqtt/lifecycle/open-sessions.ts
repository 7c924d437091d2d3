import { withholdingRule } from '../../auth/index.ts'
import { sortsAfter, TopKStrings } from '../../base/collections/top-k.ts'
import { toCivil } from '../../base/time/civil-time.ts'
import { sleep } from '../../base/time/clock.ts'
import type { TenantId } from '../../domain/ids.ts'
import type { ClientCertificate } from '../../plugin/contract.ts'
import type {
  ClientSubscription,
  SearchClientsRequest,
  SearchSubscriptionsResponse,
} from '../../rpc/generated/diagnostics.ts'
import type * as proto from '../../rpc/generated/mqtt.ts'
import { REASON } from '../codec/index.ts'
import type { Dependencies } from '../dependencies.ts'
import { type Busy, type BusyQuery, findBusy } from '../metrics/top-clients.ts'
import { firstFilters } from '../paging.ts'
import { SAMPLE_MS } from '../service.ts'
import type { AdminSubscription } from '../session/subscriptions.ts'
import {
  pageOfSubscriptions,
  positionAfter,
  type SubscriptionQuery,
  subscriptionMatcher,
  toClientSubscription,
} from '../subscription-page.ts'
import type { Subscribed } from '../subscriptions/subscriptions.ts'
import { toClientCertificate } from './auth-request.ts'
import { clientMatcher, type Ranked, Ranking } from './client-search.ts'
import type { LocalClients } from './local-clients.ts'
import type { SessionDriver } from './session-driver.ts'

/** A session whose client is connected to this node, as shown to operators. */
export interface OpenSession extends Omit<proto.Client, 'clientId' | 'node'> {
  client: string
  protocol: 3 | 4 | 5
}

export interface OpenPage {
  /** The sessions of this page, sorted by the UTF-8 bytes of their client ids. */
  sessions: OpenSession[]
  /** Cursor for the next page: the last client id of this one. Null on the last page. */
  until: string | null
}

export type TenantPage = proto.ListLocalTenantsResponse

/** The server reference sent to an MQTT 5 client that is redirected. */
export type RedirectTarget = proto.Redirect

/** One call of `withheld` checks at most this many clean sessions, and stops when it has found this many. */
const CHECKED_MAX = 2_000
const WITHHELD_MAX = 100

/**
 * Lets operators list and manage the sessions that are open on this node. Sessions are listed in order of client id,
 * but keeping a sorted index would slow down every CONNECT. So each page of the list is built by scanning all of the
 * tenant's client ids, a portion at a time.
 */
export class OpenSessions {
  readonly #clients: LocalClients<SessionDriver>
  readonly #deps: Dependencies<'clock' | 'scheduler' | 'table' | 'traffic'>

  constructor(clients: LocalClients<SessionDriver>, deps: Dependencies<'clock' | 'scheduler' | 'table' | 'traffic'>) {
    this.#clients = clients
    this.#deps = deps
  }

  /** Returns up to `limit` tenants that have clients on this node and sort after `after`. */
  tenants({ after, limit }: { after: string; limit: number }): TenantPage {
    const names = this.#clients.tenantsAfter(after, limit + 1)
    const tenants = names.slice(0, limit).map((tenant) => ({ tenant, connections: this.#clients.count(tenant) }))
    return { tenants, until: names.length > limit ? names[limit - 1]! : null }
  }

  /** Whether the tenant has a connection on this node, including a closed one that still has publishes. */
  hasClients(tenant: TenantId): boolean {
    return this.#clients.count(tenant) > 0 || [...this.#clients.closed].some((each) => each.tenant === tenant)
  }

  /** Measures the busiest clients and tenants over `query.ms`. Scans all connections at the start and at the end. */
  busiest(query: BusyQuery): Promise<Busy> {
    return findBusy(this.#clients.all(), this.#deps, query)
  }

  /** Returns up to `limit` ids of a tenant's clients that are connected from `address`. */
  at(tenant: TenantId, address: string, limit: number): string[] {
    const found: string[] = []
    for (const client of this.#clients.clients(tenant)) {
      if (this.#open(tenant, client)?.socket.remoteAddress === address) found.push(client)
      if (found.length >= limit) break
    }
    return found
  }

  /** Returns the number of clean sessions subscribed to a filter, and up to `limit` of their client ids. */
  subscribers(tenant: TenantId, filter: string, limit: number): { total: number; clients: string[] } {
    const subscribers = this.#deps.table.subscribers(tenant, filter)
    const clients: string[] = []
    for (const { clientId } of subscribers?.keys() ?? []) {
      if (clients.length >= limit) break
      clients.push(clientId)
    }
    return { total: subscribers?.size ?? 0, clients }
  }

  /** Finds the clients that may not receive a topic, among the named ones and the clean sessions on `filters`. */
  withheld(
    tenant: TenantId,
    { topic, filters, sessions }: Pick<proto.ListLocalSubscribersRequest, 'topic' | 'filters' | 'sessions'>,
  ): Pick<proto.ListLocalSubscribersResponse, 'withheld' | 'checked'> {
    const withheld: proto.WithheldClient[] = []
    let checked = 0
    for (const clientId of sessions) {
      const driver = this.#open(tenant, clientId)
      if (driver === null) continue
      checked++
      const rule = withholdingRule(driver.session.identity!.permissions, topic)
      if (rule !== null) withheld.push({ clientId, rule })
    }
    const [checkedMax, withheldMax] = [checked + CHECKED_MAX, withheld.length + WITHHELD_MAX]
    for (const filter of filters) {
      for (const subscriber of this.#deps.table.subscribers(tenant, filter)?.keys() ?? []) {
        if (checked === checkedMax || withheld.length === withheldMax) return { withheld, checked }
        checked++
        if (subscriber.mayReceive?.(topic) === false)
          withheld.push({ clientId: subscriber.clientId, rule: subscriber.whyWithheld!(topic) })
      }
    }
    return { withheld, checked }
  }

  /** Returns up to `limit` sessions whose client ids start with `prefix` and sort after `after`. */
  async page(tenant: TenantId, query: { after: string; prefix: string; limit: number }): Promise<OpenPage> {
    const { after, prefix, limit } = query
    const first = new TopKStrings(limit)
    const isNext = sortsAfter(after)
    await this.#deps.scheduler.forEach(tenant, this.#clients.clients(tenant), (client) => {
      if (isNext(client) && (prefix === '' || client.startsWith(prefix))) first.add(client)
    })
    const { texts, more } = first.finish()
    const sessions = texts.map((client) => this.find(tenant, client)).filter((session) => session !== null)
    return { sessions, until: more ? texts.at(-1)! : null }
  }

  /**
   * Returns the open sessions that match `filter`. Depending on `order`, the result is either one page sorted by client
   * id, or the sessions that rank highest, such as by backlog.
   */
  async search(
    tenant: TenantId,
    { filter, order, after, limit }: Omit<SearchClientsRequest, 'tenant'>,
  ): Promise<{ found: { session: OpenSession; score: number }[]; until: string | null }> {
    const matches = clientMatcher(filter)
    const scan = (visit: (client: string, driver: SessionDriver) => void) =>
      this.#deps.scheduler.forEach(tenant, this.#clients.clients(tenant), (client) => {
        const driver = this.#open(tenant, client)
        if (driver === null) return
        const { session, socket, version: protocol, persistent } = driver
        const { user } = session.identity!
        if (matches({ client, user, address: socket.remoteAddress, protocol, persistent })) visit(client, driver)
      })
    const describe = (ranked: readonly Ranked[]) =>
      ranked.flatMap(({ client, score }) => {
        const session = this.find(tenant, client)
        return session === null ? [] : [{ session, score }]
      })
    const ranking = new Ranking<Ranked>(limit)
    if (order === 'CLIENT_ORDER_BACKLOG') {
      await scan((client, { persistent, sender }) => {
        if (!persistent) ranking.add({ client, score: sender!.outbound.queuedMessages })
      })
    } else if (order === 'CLIENT_ORDER_DROPS') {
      await scan((client, driver) => ranking.add({ client, score: driver.lostMessages }))
    } else if (order === 'CLIENT_ORDER_RATE') {
      const { clock } = this.#deps
      const samples: { client: string; driver: SessionDriver; bytes: number }[] = []
      const beganMs = clock.monotonic()
      await scan((client, driver) => samples.push({ client, driver, bytes: driver.readBytes + driver.writtenBytes }))
      await sleep(clock, SAMPLE_MS)
      const seconds = (clock.monotonic() - beganMs) / 1_000
      await this.#deps.scheduler.forEach(tenant, samples, ({ client, driver, bytes }) => {
        ranking.add({ client, score: (driver.readBytes + driver.writtenBytes - bytes) / seconds })
      })
    } else {
      const first = new TopKStrings(limit)
      const isNext = sortsAfter(after)
      await scan((client) => isNext(client) && first.add(client))
      const { texts, more } = first.finish()
      return { found: describe(texts.map((client) => ({ client, score: 0 }))), until: more ? texts.at(-1)! : null }
    }
    return { found: describe(ranking.finish()), until: null }
  }

  /** Returns one page of the subscriptions of all of a tenant's clients on this node. */
  async searchSubscriptions(tenant: TenantId, query: SubscriptionQuery): Promise<SearchSubscriptionsResponse> {
    const matches = subscriptionMatcher(query)
    const first = new TopKStrings(query.limit)
    await this.#deps.scheduler.forEach(tenant, this.#clients.clients(tenant), (client) => {
      if (this.subscriptions(tenant, client)?.some(({ filter }) => matches(client, filter))) first.add(client)
    })
    const { texts, more } = first.finish()
    const found: ClientSubscription[] = []
    for (const client of texts) {
      const all = this.subscriptions(tenant, client) ?? []
      for (const each of firstFilters(all, query.limit + 1, (filter) => matches(client, filter)))
        found.push(toClientSubscription(client, each))
      if (found.length > query.limit) break
    }
    return pageOfSubscriptions(found, query.limit, more ? positionAfter(texts.at(-1)!) : null)
  }

  /** Describes a client's open session. Returns null if the client is not connected to this node. */
  find(tenant: TenantId, client: string): OpenSession | null {
    const driver = this.#open(tenant, client)
    return driver === null ? null : this.#describe(driver)
  }

  /** Whether a closed connection of the client still has publishes waiting on this node. */
  hasBacklog(tenant: TenantId, client: string): boolean {
    return this.#finishing(tenant, client).length > 0
  }

  #finishing(tenant: TenantId, client: string): SessionDriver[] {
    return [...this.#clients.closed].filter(
      (each) => each.clientId === client && each.tenant === tenant && each.isFinishing,
    )
  }

  /**
   * Disconnects a client and resolves once its session is detached. Without a `target`, the waiting publishes of all its
   * connections are dropped. Resolves with false if this node has nothing to end.
   */
  async end(tenant: TenantId, client: string, target: RedirectTarget | null): Promise<boolean> {
    const driver = this.#open(tenant, client)
    if (target === null) {
      const drivers = this.#finishing(tenant, client).concat(driver ?? [])
      const reason = 'Disconnected by an administrator'
      await Promise.all(drivers.map((each) => each.disconnect(REASON.ADMINISTRATIVE_ACTION, reason)))
      return drivers.length > 0
    }
    if (driver === null) return false
    const reasonCode = target.permanent ? REASON.SERVER_MOVED : REASON.USE_ANOTHER_SERVER
    await driver.disconnect(reasonCode, 'Redirected by an administrator', target.reference)
    return true
  }

  subscriptions(tenant: TenantId, client: string): Subscribed[] | null {
    return this.#open(tenant, client)?.subscriptionHandler?.subscriptions.list() ?? null
  }

  /**
   * Subscribes on the client's behalf, as if it had sent a SUBSCRIBE: its permissions apply and retained messages are
   * sent. Resolves with the SUBACK reason code, or null if the client is not connected to this node.
   */
  async subscribe(tenant: TenantId, client: string, subscription: AdminSubscription): Promise<number | null> {
    return this.#open(tenant, client)?.subscriptionHandler?.subscribeOnBehalf(subscription) ?? null
  }

  /**
   * Unsubscribes on a client's behalf. Resolves with whether the subscription existed, or null if the client is not
   * connected to this node.
   */
  async unsubscribe(tenant: TenantId, client: string, filter: string): Promise<boolean | null> {
    const driver = this.#open(tenant, client)
    if (driver === null) return null
    const [existed] = await driver.subscriptionHandler!.subscriptions.unsubscribe([filter])
    return existed!
  }

  #open(tenant: TenantId, client: string): SessionDriver | null {
    const driver = this.#clients.get(tenant, client)
    return driver?.session.state === 'open' ? driver : null
  }

  #describe(driver: SessionDriver): OpenSession {
    const { clock } = this.#deps
    const { session, socket, persistent } = driver
    const { outbound, output } = driver.sender!
    const { clientId: client, keepAliveSeconds, expirySeconds } = session.agreement!
    return {
      client,
      persistent,
      keepAliveSeconds,
      expirySeconds,
      user: session.identity!.user,
      address: socket.remoteAddress,
      listener: socket.listener,
      protocol: driver.version,
      connectedAtMs: toCivil(clock, clock.now() - (clock.monotonic() - driver.openedAtMs)),
      subscriptions: driver.subscriptionHandler!.subscriptions.size,
      waitingMessages: outbound.queuedMessages,
      waitingBytes: outbound.queuedBytes + output.waitingBytes,
      inFlight: outbound.inFlight,
      bytesIn: driver.readBytes,
      bytesOut: driver.writtenBytes,
      messagesIn: driver.receivedMessages,
      messagesOut: driver.sentMessages,
      lost: driver.lostMessages,
      certificate: describeCertificate(toClientCertificate(socket)),
      backpressure: driver.backpressure?.describe() ?? null,
    }
  }
}

function describeCertificate(certificate: ClientCertificate | null): proto.ClientCertificate | null {
  if (certificate === null) return null
  const { issuer = '', altNames = [], serial = '', expiresAt = null, fingerprint } = certificate
  const fields = Object.entries(certificate.subject).map(
    ([name, value]) => `${name}=${value.replaceAll(/[\\,]/g, '\\$&')}`,
  )
  return { subject: fields.join(', '), issuer, altNames, serial, expiresAt, fingerprint }
}
