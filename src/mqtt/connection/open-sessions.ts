import type { TenantId } from '../../base/ids.ts'
import { FirstTexts, isBehind } from '../../base/top-k.ts'
import { REASON } from '../codec/index.ts'
import { judgeWish, type SubscribeWish } from '../session/subscriptions.ts'
import { withdrawSince } from '../subscriptions/acl-revocation.ts'
import type { Subscribed } from '../subscriptions/subscriptions.ts'
import type { Connection } from './connection.ts'
import type { FrontEnd } from './context.ts'
import type { Control } from './session-driver.ts'
import { type Busy, type BusyQuery, findBusy } from './top-clients.ts'

/** A session whose client is connected here, as operators see it. */
export interface OpenSession {
  client: string
  user: string
  address: string
  listener: string
  protocol: 3 | 4 | 5
  /** Its subscriptions and queue are stored. */
  persistent: boolean
  /** Ms since 1970. */
  connectedAtMs: number
  keepAliveSeconds: number
  expirySeconds: number
  subscriptions: number
  /** Messages that wait here for room: not those of a stored queue. */
  waitingMessages: number
  waitingBytes: number
  /** Messages of QoS 1 and 2 that the client has not acknowledged to the end. */
  inFlight: number
  /** Since the client connected. */
  bytesIn: number
  bytesOut: number
  /** Messages that were given up because the client was too slow, or they too large for it. */
  lost: number
}

export interface OpenPage {
  /** In the order of their keys: see `compareTexts`. */
  sessions: OpenSession[]
  /** The last client id that was looked at; null: there are no more. */
  until: string | null
}

export interface TenantPage {
  /** By name, as `compareTexts` orders them. */
  tenants: { tenant: string; connections: number }[]
  /** As of {@link OpenPage}. */
  until: string | null
}

/** What MQTT 5 clients are told that are to go elsewhere. */
export interface Elsewhere {
  reference: string
  /** For good: 0x9D instead of 0x9C. */
  permanent: boolean
}

/** Client ids that are looked at in one go: about 1 ms. */
const SLICE = 8_192

/**
 * The sessions that are open on this node, for operators. They are kept in no order, so that a CONNECT costs nothing more:
 * a page is what a walk through all client ids of the tenant finds, in slices.
 */
export class OpenSessions {
  readonly #front: FrontEnd

  constructor(front: FrontEnd) {
    this.#front = front
  }

  /** The first `limit` tenants behind `after` that have clients here. */
  tenants({ after, limit }: { after: string; limit: number }): TenantPage {
    const { registry } = this.#front
    const first = new FirstTexts(limit)
    const isNext = isBehind(after)
    for (const tenant of registry.tenants()) if (isNext(tenant)) first.add(tenant)
    const { texts, more } = first.finish()
    const tenants = texts.map((tenant) => ({ tenant, connections: registry.count(tenant as TenantId) }))
    return { tenants, until: more ? texts.at(-1)! : null }
  }

  /** Takes `ms`, and a walk through all connections before and after. */
  busiest(query: BusyQuery): Promise<Busy> {
    return findBusy(this.#front, query)
  }

  /** Client ids of a tenant that are connected from an address, at most so many. */
  at(tenant: TenantId, address: string, most: number): string[] {
    const found: string[] = []
    for (const client of this.#front.registry.clients(tenant)) {
      if (this.#open(tenant, client)?.info.remoteAddress === address) found.push(client)
      if (found.length >= most) break
    }
    return found
  }

  /** Who has subscribed to a filter, and lost it with its connection: how many, and the first of them. */
  subscribers(tenant: TenantId, filter: string, most: number): { total: number; clients: string[] } {
    const subscribers = this.#front.table.subscribers(tenant, filter)
    const clients: string[] = []
    for (const { clientId } of subscribers?.keys() ?? []) {
      if (clients.length >= most) break
      clients.push(clientId)
    }
    return { total: subscribers?.size ?? 0, clients }
  }

  /** The first `limit` behind `after`. */
  async page(tenant: TenantId, asked: { after: string; prefix: string; limit: number }): Promise<OpenPage> {
    const { after, prefix, limit } = asked
    const first = new FirstTexts(limit)
    const isNext = isBehind(after)
    let seen = 0
    for (const client of this.#front.registry.clients(tenant)) {
      if (isNext(client) && (prefix === '' || client.startsWith(prefix))) first.add(client)
      if (++seen % SLICE === 0) await new Promise<void>((resolve) => this.#front.defer(resolve))
    }
    const { texts, more } = first.finish()
    const sessions = texts.map((client) => this.find(tenant, client)).filter((session) => session !== null)
    return { sessions, until: more ? texts.at(-1)! : null }
  }

  /** Null: that client is not connected here. */
  find(tenant: TenantId, client: string): OpenSession | null {
    const control = this.#open(tenant, client)
    return control === null ? null : this.#describe(control)
  }

  /** Ends the connection; resolves once its session is given up, with false where there is none. */
  async end(tenant: TenantId, client: string, elsewhere: Elsewhere | null): Promise<boolean> {
    const control = this.#open(tenant, client)
    if (control === null) return false
    if (elsewhere === null) await control.leave(REASON.ADMINISTRATIVE_ACTION, 'An operator ended the connection')
    else {
      const reasonCode = elsewhere.permanent ? REASON.SERVER_MOVED : REASON.USE_ANOTHER_SERVER
      await control.leave(reasonCode, 'An operator sends the client elsewhere', elsewhere.reference)
    }
    return true
  }

  subscriptions(tenant: TenantId, client: string): Subscribed[] | null {
    return this.#open(tenant, client)?.subscriptions?.list() ?? null
  }

  /**
   * As if the client had sent a SUBSCRIBE: with its permissions, and the retained messages that it brings. Resolves with the
   * reason code of SUBACK; null: the client is not connected here.
   */
  async subscribe(tenant: TenantId, client: string, wish: SubscribeWish): Promise<number | null> {
    const control = this.#open(tenant, client)
    if (control === null) return null
    const { session } = control.connection
    const { permissions } = session.identity!
    const { generation } = this.#front.auth
    const allowed = permissions.all || (await permissions.subscribe(wish.filter, wish.qos))
    if (session.state !== 'open') return null
    const request = judgeWish(wish, allowed, session.settings!)
    const retained = control.expectRetained()
    const outcomes = await control.subscriptions!.subscribe([request])
    control.end({ type: 'subscribed', packetId: 0, outcomes })
    retained.settled()
    withdrawSince(generation, control.connection)
    return outcomes[0]!.refusal || request.options.qos
  }

  /** Resolves with false where there was no such subscription; null: the client is not connected here. */
  async unsubscribe(tenant: TenantId, client: string, filter: string): Promise<boolean | null> {
    const control = this.#open(tenant, client)
    if (control === null) return null
    const [existed] = await control.subscriptions!.unsubscribe([filter])
    return existed!
  }

  #open(tenant: TenantId, client: string): Control | null {
    const control = this.#front.registry.get(tenant, client)
    return control?.connection.session.state === 'open' ? control : null
  }

  #describe(control: Control): OpenSession {
    const { clock } = this.#front
    const { connection, info, persistent } = control
    const { clientId: client, keepAliveSeconds, expirySeconds } = connection.session.agreement!
    return {
      ...{ client, persistent, keepAliveSeconds, expirySeconds },
      ...{ user: connection.session.identity!.user, address: info.remoteAddress, listener: info.listener },
      protocol: connection.version,
      connectedAtMs: clock.now() - (clock.monotonic() - control.openedAtMs),
      subscriptions: control.subscriptions!.size,
      ...waitingOf(connection),
      inFlight: connection.outbound!.inFlight,
      ...{ bytesIn: connection.readBytes, bytesOut: connection.output.writtenBytes, lost: connection.lostMessages },
    }
  }
}

function waitingOf({ outbound, output }: Connection): Pick<OpenSession, 'waitingMessages' | 'waitingBytes'> {
  return { waitingMessages: outbound!.queuedMessages, waitingBytes: outbound!.queuedBytes + output.waitingBytes }
}
