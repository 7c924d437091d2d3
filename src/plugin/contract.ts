import type { Logger } from '../base/logging.ts'
import type { Clock } from '../base/time/clock.ts'
import type { TenantId } from '../domain/ids.ts'
import type { Message, QoS } from '../domain/message.ts'
import type { UserLimits } from '../tenant/user-limits.ts'

export type { BrokerEvent, EventPlugin } from '../events/contract.ts'
export type { SettingsPlugin, ThrottlePlugin } from '../tenant/plugins.ts'
export type { TenantSettings } from '../tenant/settings.ts'

/** The argument of the factory function that a plugin module exports. */
export interface PluginContext {
  clock: Clock
  logger: Logger
}

/**
 * A plugin that authenticates clients and authorizes their actions. For an accepted CONNECT, it returns the client's
 * tenant and {@link Permissions}. An asynchronous permission check must settle within `plugins.deadlineMs`.
 */
export interface AuthPlugin {
  readonly name: string
  /**
   * Authenticates a CONNECT of any protocol version, by password or certificate. For bad credentials, return `refused`
   * instead of throwing.
   */
  authenticate(request: AuthRequest): AuthResult | Promise<AuthResult>
  /**
   * Handles MQTT 5 enhanced authentication (MQTT 5.0 4.12): the CONNECT, every further AUTH, and re-authentication. If
   * it is absent, clients that name an authentication method are refused with 0x8C.
   */
  authenticateExtended?(request: ExtendedAuthRequest): Promise<ExtendedAuthResult>
  /**
   * Decides whether an offline client's will message may still be published when it becomes due. Must be synchronous.
   * If this method is absent or throws, the decision made at CONNECT stands.
   */
  mayPublishWill?(client: AwayClient, will: Pick<Message, 'topic' | 'qos' | 'retain'>): boolean
  /**
   * A counter that the plugin increments whenever permissions may have changed, such as after a file reload. A change
   * invalidates cached authorization decisions.
   */
  readonly generation: number
  start?(): Promise<void>
  stop?(): Promise<void>
}

export interface AuthRequest {
  protocol: 3 | 4 | 5
  clientId: string
  /** The user name from CONNECT, or null if the client sent none. */
  username: string | null
  password: Uint8Array | null
  address: string
  listener: string
  /** The client's verified TLS certificate, or null if it presented none. */
  certificate: ClientCertificate | null
  userProperties: readonly (readonly [string, string])[]
}

/** A verified certificate. Behind a proxy that ends TLS, the issuer, alternative names, serial and expiry are absent. */
export interface ClientCertificate {
  commonName: string
  /** Subject fields by short name, such as `O`. A field that is repeated, or longer than 1,024 characters, is omitted. */
  subject: Record<string, string>
  /** SHA-256, in hexadecimal with colons. Empty if a proxy does not report it. */
  fingerprint: string
  /** The only tenant in which the client can be accepted, by `tls.tenantCas` or `tls.tenantFromCert`. */
  tenant?: string
  /** Such as `O=Acme, CN=Device CA`. Any trusted CA can issue under any name, so this does not prove which one did. */
  issuer?: string
  /** Up to 16 subject alternative names, such as `DNS:pump.example.net` or `URI:urn:pump:7`. */
  altNames?: string[]
  /** The serial number in upper-case hexadecimal. */
  serial?: string
  /** In ISO 8601. */
  expiresAt?: string
}

export interface AwayClient {
  tenant: TenantId
  /** The client's user name. See {@link Identity.user}. */
  user: string
  clientId: string
  /** The client's role, if the provider `builtin` has admitted it by its certificate alone. */
  certificateRole?: string
}

export type AuthResult =
  | { result: 'accepted'; identity: Identity }
  /**
   * `reasonCode` is an MQTT 5 reason code: 0x86 bad user name or password, 0x87 not authorized, 0x8A banned, 0x88
   * server unavailable. For 0x80, 0x83, 0x88 and 0x89, an MQTT 3.x connection is closed without a CONNACK, so that the
   * client retries.
   */
  | { result: 'refused'; reasonCode: number; reason: string; diagnosis?: LoginDiagnosis }

/** What the log and the events say about a refused login. Unlike its `reason`, the client never gets it. */
export interface LoginDiagnosis {
  /** Such as `the password is wrong`. */
  cause: string
  /** The user name with its tenant, if the client has left out the tenant. Only the cluster's operators see it. */
  login?: string
}

export type { UserLimits }

export interface Identity {
  tenant: TenantId
  /** The user's stable name; empty for an anonymous client. */
  user: string
  /** True if the client only claims its user name. It then cannot use a client id that is bound to that user. */
  unverified?: boolean
  /** True if the credentials are bound to the client id. While its session is stored, the id is refused to other users without this flag. */
  ownsClientId?: boolean
  attributes: Readonly<Record<string, string>>
  permissions: Permissions
  /** The Response Information to send in an MQTT 5 CONNACK; null for none. */
  responseInformation?: string | null
  /**
   * Unix time in ms at which the connection is closed (MQTT 5: 0xA0) unless the client re-authenticates; null for
   * never.
   */
  expiresAtMs?: number | null
  /** Limits that replace those of the tenant for this client. The tenant's quotas still apply. */
  limits?: UserLimits | undefined
}

/** True allows the subscription, false denies it, and a number denies it with that MQTT 5 reason code. */
export type SubscribeDecision = boolean | number

/**
 * Whether a client may publish a message: true allows it and false denies it. Null means that the authorizer is
 * unavailable and the client should retry.
 */
export type PublishDecision = boolean | null

/** True allows a client to unsubscribe and false denies it. Null means that the authorizer is unavailable. */
export type UnsubscribeDecision = boolean | null

/** What a client is authorized to do. If `all` is true, the broker skips every check. */
export interface Permissions {
  readonly all: boolean
  /**
   * Set this to true if the plugin evaluates its access rules locally. A denial is then never caused by an outage, so
   * the broker can safely remove subscriptions that are denied. It rechecks them when {@link AuthPlugin.generation}
   * changes, and when the client reconnects or re-authenticates.
   */
  readonly atHand?: boolean
  /**
   * True once the client's credentials are no longer valid, for example because its user was deleted. The broker reads
   * it when the plugin signals changed permissions ({@link AuthPlugin.generation}), and then closes the connection
   * (MQTT 5: 0x87).
   */
  readonly revoked?: boolean
  /**
   * Set this to true if {@link subscribe} accepts a wildcard filter even when the client may receive only some of the
   * matching topics. The broker then checks each delivered topic with {@link receive}. It may cache those decisions
   * until {@link AuthPlugin.generation} changes.
   */
  readonly filtersDeliveries?: boolean
  /** If true, a client whose will is denied connects without it, as in mosquitto. By default it is refused with 0x87. */
  readonly dropsDeniedWill?: boolean
  /** Describes rules that look mistyped. The broker logs each text once, and only for its built-in providers. */
  readonly warnings?: readonly string[]
  publish(topic: string, qos: QoS, retain: boolean): PublishDecision | Promise<PublishDecision>
  /**
   * Can forbid a publish to `$delayed/SECONDS/TOPIC`, and gets that whole topic. Unless it returns false, {@link publish} is
   * called with TOPIC.
   */
  delay?(topic: string, qos: QoS, retain: boolean): boolean
  /**
   * Authorizes a subscription. False denies it with 0x87, and a number (0x80 or higher) with that MQTT 5 reason code.
   * 0x88 and 0x89 mean that the authorizer is unavailable: the connection is closed without a SUBACK, so that the
   * client retries.
   */
  subscribe(filter: string, qos: QoS): SubscribeDecision | Promise<SubscribeDecision>
  /**
   * Authorizes `$stream/NAME[@START][/FILTER]`, with the same decisions as {@link subscribe}. `filter` is null without a
   * FILTER. If this is absent, {@link subscribe} is called with FILTER, or with `#`.
   */
  readonly replay?:
    | ((stream: string, filter: string | null, qos: QoS) => SubscribeDecision | Promise<SubscribeDecision>)
    | undefined
  /**
   * Authorizes one filter of a client's UNSUBSCRIBE. If it is absent, unsubscribing is always allowed. False keeps the
   * subscription: MQTT 5 gets 0x87, and MQTT 3.x an ordinary UNSUBACK, which has no codes. Null means that the authorizer is
   * unavailable: nothing is removed, and the connection is closed without an UNSUBACK.
   */
  unsubscribe?(filter: string): UnsubscribeDecision | Promise<UnsubscribeDecision>
  /**
   * Returns whether the client is allowed to receive a message on `topic`. The broker calls it for:
   * - retained messages, and the records of a stream;
   * - all messages, if {@link filtersDeliveries} is set;
   * - all messages to a persistent session, if the rules are evaluated locally ({@link atHand}). Such a session may
   *   still hold subscriptions that are now denied, and those must deliver nothing.
   *
   * `isShared` is true if the message arrives through a shared subscription.
   */
  receive(topic: string, isShared?: boolean): boolean
  /** Names the rule by which {@link receive} denies a topic. The broker calls it only for its built-in providers. */
  whyWithheld?(topic: string): string | undefined
}

export interface ExtendedAuthRequest extends AuthRequest {
  method: string
  data: Uint8Array | null
  /**
   * An object that stays the same for all steps of one enhanced authentication exchange. The plugin can keep its state
   * in it.
   */
  exchange: object
  reauthentication: boolean
}

export type ExtendedAuthResult =
  | { result: 'continue'; data: Uint8Array | null }
  | { result: 'accepted'; identity: Identity; data: Uint8Array | null }
  | { result: 'refused'; reasonCode: number; reason: string; diagnosis?: LoginDiagnosis }

/**
 * Redirects connecting clients to another server, with MQTT 5 reason code 0x9C (use another server) or 0x9D (server
 * moved).
 */
export interface BalancerPlugin {
  /**
   * Returns null to accept the client on this node. `reference` is the Server Reference, or null if the client should
   * pick another server itself. MQTT 3.x has no redirects, so those clients are only refused.
   */
  redirect(client: {
    protocol: 3 | 4 | 5
    tenant: TenantId
    clientId: string
    address: string
  }): { permanent: boolean; reference: string | null } | null
  /**
   * Returns true if this plugin decides where the tenant's clients connect. The broker then does not move those clients
   * to even out connections between nodes. If the method is absent, the broker may move any tenant's clients.
   */
  places?(tenant: TenantId): boolean
}

/**
 * The services whose data is stored in ranges: subscriptions (`dist`), persistent sessions (`inbox`), retained messages
 * (`retain`), delayed messages and streams. Later releases may add more.
 */
export type SplitService = 'dist' | 'inbox' | 'retain' | 'delayed' | 'stream'

/**
 * The first key of a range. Data is sorted by tenant, and then by the one field that applies to the service. Without
 * that field, the range starts with the tenant's first key. The tenant, client, filter or topic need not exist.
 */
export interface SplitPoint {
  tenant: string
  /** Only for `inbox`. */
  clientId?: string
  /** Only for `dist`. A shared subscription sorts by its filter, without `$share/GROUP/`. */
  filter?: string
  /** Only for `retain`. */
  topic?: string
}

/** Supplies range boundaries in advance, so that a known load is spread before it arrives. */
export interface SplitPointsPlugin {
  /**
   * Returns all split points of a service, at most 256 and in any order, or null for none. Called at startup and then
   * every minute. If it fails, the previous points stay.
   */
  splitPoints(service: SplitService): readonly SplitPoint[] | null | Promise<readonly SplitPoint[] | null>
}

/** The operations that the running broker offers to plugins. */
export interface BrokerAccess {
  /** Publishes a QoS 0 message. Resolves with the number of receivers. */
  publish(tenant: TenantId, topic: string, payload: Uint8Array): Promise<number>
  /**
   * Adds or removes a subscription on behalf of a plugin. If two changes to the same subscription conflict, the one
   * with the higher `incarnation` number wins.
   */
  route(route: ReceiverRoute & { op: 'add' | 'remove' }): Promise<void>
}

/**
 * A plugin's subscription. The plugin gets the messages that match `filter`, addressed to `receiver`, a name that only
 * the plugin interprets.
 */
export interface ReceiverRoute {
  tenant: TenantId
  filter: string
  broker: string
  receiver: string
  /**
   * A version number: of two changes to the same subscription, the one with the higher number wins. If it is omitted,
   * the broker picks a number higher than any used so far.
   */
  incarnation?: number
}

/**
 * A plugin that delivers messages to targets other than MQTT clients, such as a database. Its subscriptions are
 * cluster-wide, but each message reaches the plugin on the node where it was published. Every node that accepts clients
 * must therefore load the plugin.
 */
export interface SubBrokerPlugin {
  readonly name: string
  /**
   * If true, delivery is at least once: a QoS 1 or 2 message is acknowledged only after the plugin has accepted it, so
   * the publisher resends it after a failure. If false, the publisher never waits, and failed messages are dropped and
   * counted.
   */
  readonly acknowledges: boolean
  /** Called once the broker is running and the plugin can add subscriptions. If it fails, it is retried later. */
  start(receivers: Receivers): void | Promise<void>
  /**
   * Returns one result per delivery, in order. Calls never overlap: messages that arrive meanwhile form the next batch.
   */
  deliver(deliveries: readonly Delivery[]): readonly DeliveryResult[] | Promise<readonly DeliveryResult[]>
  stop?(): Promise<void>
}

/**
 * Manages the subscriptions of one sub-broker plugin, which delivers to targets other than MQTT clients. They survive
 * restarts, and adding one twice is harmless.
 */
export interface Receivers {
  add(tenant: string, filter: string, receiver: string): Promise<void>
  remove(tenant: string, filter: string, receiver: string): Promise<void>
}

export interface Delivery {
  tenant: TenantId
  /** The topic filter and the receiver of the subscription that matched the message. */
  filter: string
  receiver: string
  /** The message to deliver. The object is shared with other receivers: do not modify it. */
  message: Message
}

/**
 * A plugin's result of delivering one message. `no-receiver` means that the subscriber no longer exists, so the broker
 * removes its subscription.
 */
export type DeliveryResult = 'ok' | 'no-receiver' | 'overloaded' | 'failed'

/** Sets the MQTT 5 user properties of published messages. It runs synchronously for every message. */
export interface UserPropertiesPlugin {
  readonly name: string
  /** Returns the complete list of user properties that subscribers will see, or null to keep the original ones. */
  userProperties(message: PublishedMessage): readonly (readonly [string, string])[] | null
}

export interface PublishedMessage {
  tenant: TenantId
  clientId: string
  user: string
  topic: string
  /** When the message was published, as Unix time in ms. */
  timeMs: number
  userProperties: readonly (readonly [string, string])[]
}
