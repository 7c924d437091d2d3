import type {
  GroupOption,
  IntegerOption,
  MapOption,
  OptionSpec,
  OptionTable,
  OptionValue,
  RecordsOption,
} from '../../base/options/option.ts'
import type { SCHEMA } from '../../config/schema.ts'
import type { QoS } from '../../domain/message.ts'
import type {
  AuthPlugin,
  BalancerPlugin,
  EventPlugin,
  PluginContext,
  SettingsPlugin,
  SplitPointsPlugin,
  SubBrokerPlugin,
  ThrottlePlugin,
  UserPropertiesPlugin,
} from '../../plugin/contract.ts'

/** A broker that runs in this process. */
export interface Broker {
  /** The MQTT address, with the port that was bound: `mqtt://127.0.0.1:40123`. */
  readonly url: string
  /** The bound address of every listener by name, and those of `api`, `cluster` and `rpc`. */
  readonly addresses: Readonly<Record<string, string>>
  /** The bearer token that the broker has generated for its API, because clients log in and none is configured. Otherwise null. */
  readonly apiToken: string | null
  /**
   * Publishes a message. At QoS 1 and 2, the promise resolves once everything that must keep the message, such as the
   * queues of persistent sessions, has stored it.
   */
  publish(topic: string, payload: string | Uint8Array, options?: PublishOptions): Promise<void>
  /**
   * Calls `handler` for the retained messages that match `filter`, and then for every new one. Resolves, with a
   * function that unsubscribes, once the subscription is active. An error in the handler is logged.
   */
  subscribe(
    filter: string,
    handler: (message: ReceivedMessage) => unknown,
    options?: SubscribeOptions,
  ): Promise<() => void>
  /** Stores a user for `plugins.auth: 'builtin'`, and resolves when it can log in. Rejects if the user exists. */
  addUser(name: string, options?: UserOptions): Promise<void>
  /** Disconnects the clients and releases every port, timer, thread and file. It may be called more than once. */
  stop(): Promise<void>
  /**
   * Resolves when the broker has stopped: with null after `stop()` or a decommission, or with the error that made it
   * stop itself, such as a failed disk write. It never rejects.
   */
  readonly closed: Promise<Error | null>
}

/** The MQTT 5 properties that a message carries from its publisher to its subscribers. */
export interface MessageProperties {
  contentType?: string
  responseTopic?: string
  correlationData?: Uint8Array
  /** The MQTT 5 user properties, by name. A name that occurs more than once maps to a list of values. */
  userProperties?: Record<string, string | readonly string[]>
}

export interface PublishOptions extends MessageProperties {
  /** The QoS to publish with. Defaults to 0. */
  qos?: QoS
  retain?: boolean
  /** The message's expiry interval in seconds. By default, the message never expires. */
  expirySeconds?: number
  /** The tenant to publish in. Defaults to the tenant named `default`. */
  tenant?: string
}

export interface UserOptions {
  /** Without it, the user can log in only with a certificate. */
  password?: string
  /** The names of existing roles, in the order in which their rules are checked. Defaults to the role `default`. */
  roles?: readonly string[]
  /** The only client id that the user may connect with. By default, it may use any. */
  clientId?: string
  /** The user's tenant. Defaults to the tenant named `default`. */
  tenant?: string
}

export interface SubscribeOptions {
  /** The tenant to subscribe in. Defaults to the tenant named `default`. */
  tenant?: string
}

export interface ReceivedMessage extends MessageProperties {
  topic: string
  payload: Buffer
  /** The QoS that the message was published with. */
  qos: QoS
  /** The RETAIN flag that the message was published with. */
  retain: boolean
}

/** The keys of the configuration file, all optional. A plugin may be an object instead of the name of a module. */
export type BrokerConfig = TableInput<Omit<typeof SCHEMA, 'plugins'>> & {
  plugins?: Omit<TableInput<(typeof SCHEMA)['plugins']['options']>, keyof PluginSources> & PluginSources
}

/** A plugin, a function that creates it, or the name of its module. */
export type PluginSource<Plugin> = Plugin | ((context: PluginContext) => Plugin | Promise<Plugin>) | string

interface PluginSources {
  auth?: PluginSource<AuthPlugin> | readonly string[]
  settings?: PluginSource<SettingsPlugin>
  throttle?: PluginSource<ThrottlePlugin>
  balancer?: PluginSource<BalancerPlugin>
  splitPoints?: PluginSource<SplitPointsPlugin>
  userProperties?: PluginSource<UserPropertiesPlugin>
  events?: readonly PluginSource<EventPlugin>[]
  subBrokers?: readonly PluginSource<SubBrokerPlugin>[]
}

type Secret = { type: 'secret' } | { secret: true }

type TableInput<Table extends OptionTable> = {
  -readonly [Name in keyof Table]?: OptionInput<Table[Name]> | undefined
} & {
  [Name in keyof Table & string as Table[Name] extends Secret ? `${Name}File` : never]?: string | undefined
}

type VariantInput<Variants> =
  Variants extends Record<string, OptionTable>
    ? { [Type in keyof Variants]: { type: Type } & TableInput<Variants[Type]> }[keyof Variants]
    : unknown

/**
 * The type of value that an embedding application can pass for a configuration option. An integer option that has a
 * unit also accepts text, such as `10MiB`.
 */
type OptionInput<Spec extends OptionSpec> = Spec extends GroupOption
  ? TableInput<Spec['options']>
  : Spec extends MapOption
    ? Record<string, TableInput<Spec['entries']> & VariantInput<Spec['variants']>>
    : Spec extends RecordsOption
      ? readonly TableInput<Spec['entries']>[]
      : Spec extends { type: 'list' } | { combinable: true }
        ? readonly string[] | string | (Spec extends { default: null } ? null : never)
        : OptionValue<Spec> | (Spec extends IntegerOption & { unit: string } ? string : never)
