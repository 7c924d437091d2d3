import type { Clock } from '../base/clock.ts'
import type { TenantId } from '../base/ids.ts'
import type { Logger } from '../base/logging.ts'
import type { Message, QoS } from '../base/message.ts'
import type { EventType } from '../events/catalogue.ts'
import type { TenantSettings } from '../tenant/settings.ts'

/** What the function is given that a plugin module exports. */
export interface PluginContext {
  clock: Clock
  logger: Logger
}

/**
 * Who may connect and do what. One answer at CONNECT gives tenant and permissions; checks on the message path are
 * synchronous on what that answer gave, or promises bounded by a deadline.
 */
export interface AuthPlugin {
  readonly name: string
  /** Password or certificate, any protocol version. Never throws for bad credentials: answers `refused`. */
  authenticate(request: AuthRequest): AuthResult | Promise<AuthResult>
  /** MQTT 5 enhanced authentication (4.12), first and every further AUTH, and re-authentication. Absent: 0x8C. */
  authenticateExtended?(request: ExtendedAuthRequest): Promise<ExtendedAuthResult>
  /**
   * Whether a client that is away may still publish its will, which is due: as {@link Permissions.publish}, of whom only the
   * names are known. Answered at once, by the rules at hand. Absent, or where it fails: what the CONNECT was allowed holds.
   */
  mayPublishWill?(client: AwayClient, will: Pick<Message, 'topic' | 'qos' | 'retain'>): boolean
  /** Raised whenever permissions may have changed (a file was reloaded): cached decisions are void. */
  readonly generation: number
  start?(): Promise<void>
  stop?(): Promise<void>
}

export interface AuthRequest {
  protocol: 3 | 4 | 5
  clientId: string
  /** Null where the client sent none. */
  username: string | null
  password: Uint8Array | null
  address: string
  listener: string
  /** Present where the client gave a verified certificate. */
  certificate: { commonName: string; subject: Record<string, string>; fingerprint: string } | null
  userProperties: readonly (readonly [string, string])[]
}

export interface AwayClient {
  tenant: TenantId
  /** See {@link Identity.user}. */
  user: string
  clientId: string
}

export type AuthResult =
  | { result: 'accepted'; identity: Identity }
  /**
   * MQTT 5 reason code: 0x86 bad user name or password, 0x87 not authorized, 0x8A banned, 0x88 unavailable. With the last,
   * and with 0x80, 0x83 and 0x89, a 3.x client is closed without an answer, so that it tries again.
   */
  | { result: 'refused'; reasonCode: number; reason: string }

export interface Identity {
  tenant: TenantId
  /** Stable name of the user; empty for anonymous ones. */
  user: string
  attributes: Readonly<Record<string, string>>
  permissions: Permissions
  /** What MQTT 5 response information shall say; null = none. */
  responseInformation?: string | null
  /** When the connection ends unless the client authenticates again (MQTT 5: 0xA0), ms since 1970; null = never. */
  expiresAtMs?: number | null
}

/** True = allowed. */
export type SubscribeDecision = boolean | number

/** True = allowed, false = denied, null = the authorizer is unavailable and the client should retry. */
export type PublishDecision = boolean | null

/** What a client may do. `all` spares every check. */
export interface Permissions {
  readonly all: boolean
  /**
   * True where the rules are here, so that a refusal is never a failure to ask: then what they no longer allow ends, when
   * {@link AuthPlugin.generation} is raised, and when the client comes back or authenticates again.
   */
  readonly atHand?: boolean
  /**
   * True once the client would be let in no more, such as a user that was removed: its connection ends (MQTT 5: 0x87). Looked at
   * when {@link AuthPlugin.generation} is raised.
   */
  readonly revoked?: boolean
  publish(topic: string, qos: QoS, retain: boolean): PublishDecision | Promise<PublishDecision>
  /**
   * False is 0x87; a number is the MQTT 5 reason code of another refusal, 0x80 or more. 0x88 and 0x89 mean that the
   * authorizer is unavailable: the connection is closed without a SUBACK, so that the client retries.
   */
  subscribe(filter: string, qos: QoS): SubscribeDecision | Promise<SubscribeDecision>
  /**
   * Asked before a retained message is delivered; where the rules are {@link atHand}, also for each message to a persistent
   * session: that keeps subscriptions which are withdrawn, and gets nothing by them.
   */
  receive(topic: string): boolean
}

export interface ExtendedAuthRequest extends AuthRequest {
  method: string
  data: Uint8Array | null
  /** The same for all steps of one exchange: a place for the plugin's state. */
  exchange: object
  reauthentication: boolean
}

export type ExtendedAuthResult =
  | { result: 'continue'; data: Uint8Array | null }
  | { result: 'accepted'; identity: Identity; data: Uint8Array | null }
  | { result: 'refused'; reasonCode: number; reason: string }

/** Per-tenant values; the same object until one changes. */
export interface SettingsPlugin {
  /** What this plugin overrides for a tenant; absent keys keep the configured value. Synchronous, from memory. */
  provide(tenant: TenantId): Partial<TenantSettings> | null
}

export type { TenantSettings }

/** Something happened to a client or a message. `type` is from the catalogue in `events/catalogue.ts`. */
export interface BrokerEvent {
  type: EventType
  tenant: TenantId
  clientId: string
  /** Ms since 1970. */
  timeMs: number
  reasonCode: number
  detail: Readonly<Record<string, string | number | boolean>>
}

/** Takes events; must not throw, must not block. */
export interface EventPlugin {
  readonly name: string
  /** Which types it wants; null = all. */
  readonly types: readonly string[] | null
  report(event: BrokerEvent): void
  stop?(): Promise<void>
}

/** May a tenant use more of something? Asked at CONNECT, SUBSCRIBE and by second, not by message. */
export interface ThrottlePlugin {
  hasResource(tenant: TenantId, resource: string): boolean
}

/** Where a client should go instead of here: MQTT 5 0x9C (use another server) or 0x9D (server moved). */
export interface BalancerPlugin {
  /** `reference`: null, where it is to know another one itself. MQTT 3.x clients are refused without a word of it. */
  redirect(client: {
    protocol: 3 | 4 | 5
    tenant: TenantId
    clientId: string
    address: string
  }): { permanent: boolean; reference: string | null } | null
  /**
   * The tenant's clients have places of their own: none is sent elsewhere so that nodes have as many each. Absent: no tenant's
   * have.
   */
  places?(tenant: TenantId): boolean
}

/** What the running broker does for plugins. */
export interface BrokerAccess {
  /** A message of QoS 0; resolves with the number of its receivers. */
  publish(tenant: TenantId, topic: string, payload: Uint8Array): Promise<number>
  /** Adds or removes a route to a receiver of a sub-broker; the higher incarnation wins. */
  route(route: ReceiverRoute & { op: 'add' | 'remove' }): Promise<void>
}

/** Messages that fit `filter` go to `receiver`, which only the sub-broker knows. */
export interface ReceiverRoute {
  tenant: TenantId
  filter: string
  broker: string
  receiver: string
  /** Absent: later than all that were given so far. */
  incarnation?: number
}

/**
 * Takes messages for receivers that are no MQTT clients: a database, a queue, another system.
 *
 * Routes are the cluster's, deliveries are this node's: a message is handed to the sub-broker on the node that it was
 * published to. So every node with clients loads it.
 */
export interface SubBrokerPlugin {
  readonly name: string
  /**
   * True: at least once. A publisher of QoS 1 or 2 is answered when its message was taken, and else sends it again.
   * False: the publisher never waits for it; what is not taken is lost, and counted.
   */
  readonly acknowledges: boolean
  /** The broker runs: from now on there are routes, and messages come. Called again, later, where it fails. */
  start(receivers: Receivers): void | Promise<void>
  /** One result for each delivery, in their order. One call at a time; what comes meanwhile is in the next. */
  deliver(deliveries: readonly Delivery[]): readonly DeliveryResult[] | Promise<readonly DeliveryResult[]>
  stop?(): Promise<void>
}

/** Routes of one sub-broker's receivers. They outlive the process; adding one again is no mistake. */
export interface Receivers {
  add(tenant: string, filter: string, receiver: string): Promise<void>
  remove(tenant: string, filter: string, receiver: string): Promise<void>
}

export interface Delivery {
  tenant: TenantId
  /** As the routes name them. */
  filter: string
  receiver: string
  /** Not to be changed: others get the same. */
  message: Message
}

/** `no-receiver`: there is no such receiver any more, and its route is removed. */
export type DeliveryResult = 'ok' | 'no-receiver' | 'overloaded' | 'failed'

/** Adds to the MQTT 5 user properties of what clients publish. Synchronous: it runs for every message. */
export interface UserPropertiesPlugin {
  readonly name: string
  /** All of them, for subscribers to see, in place of those that came; null = as they came. */
  userProperties(message: PublishedMessage): readonly (readonly [string, string])[] | null
}

export interface PublishedMessage {
  tenant: TenantId
  clientId: string
  user: string
  topic: string
  /** Ms since 1970. */
  timeMs: number
  userProperties: readonly (readonly [string, string])[]
}
