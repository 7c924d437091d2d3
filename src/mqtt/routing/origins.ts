/** How the publish stage treats the messages of one origin. */
export interface Origin {
  /**
   * Whose permissions decide: those of the publisher's open connection, or the current ones of a stored sender who may
   * be offline. With `caller`, the entry point has authorized its caller for the whole tenant.
   */
  authorizer: 'connection' | 'stored-sender' | 'caller'
  /** True if the broker itself is the publisher, and may therefore publish to reserved topics. */
  isBroker: boolean
  /** Whether a prefix that stores messages, such as `$delayed/`, is applied, refused or read as an ordinary topic. */
  prefixes: 'apply' | 'refuse' | 'ignore'
  /**
   * What happens when the tenant exceeds a rate quota: the connection's reads pause, the message is refused, or it
   * waits because it was accepted earlier. An `exempt` message is never held back.
   */
  rates: 'pause' | 'refuse' | 'wait' | 'exempt'
  /** True if a full receiver may refuse the message. Otherwise only that receiver misses it. */
  isRefusable: boolean
  /** True if its messages are routed while the tenant is suspended, because a refusal would lose them. */
  passesSuspension: boolean
  /** What the acknowledgement waits for: what the tenant's `durability` says, or always the commit of every write. */
  durability: 'tenant' | 'commit'
}

const CALLER = { authorizer: 'caller', isRefusable: true, passesSuspension: false, durability: 'commit' } as const
/** A message that was accepted earlier has no publisher left to receive a refusal. */
const ACCEPTED = { isRefusable: false, passesSuspension: true, durability: 'commit', prefixes: 'ignore' } as const

/** Every origin of a message. */
export const ORIGINS = {
  /** A PUBLISH packet. */
  client: {
    authorizer: 'connection',
    isBroker: false,
    prefixes: 'apply',
    rates: 'pause',
    isRefusable: true,
    passesSuspension: false,
    durability: 'tenant',
  },
  /** A POST to a listener of type `http` or `https`. Waiting for the commit bounds a connection to one pending message. */
  device: {
    authorizer: 'connection',
    isBroker: false,
    prefixes: 'apply',
    rates: 'refuse',
    isRefusable: true,
    passesSuspension: false,
    durability: 'commit',
  },
  /** The HTTP API, gRPC and the library. */
  api: { ...CALLER, isBroker: false, prefixes: 'apply', rates: 'refuse' },
  /** A delayed message does not record its connector, and could loop back to it. Storing prefixes are therefore refused. */
  connector: { ...CALLER, isBroker: false, prefixes: 'refuse', rates: 'refuse', passesSuspension: true },
  /** A plugin's broker access, which also publishes the events of the topic sink. */
  plugin: { ...CALLER, isBroker: true, prefixes: 'apply', rates: 'exempt' },
  sys: { ...CALLER, isBroker: true, prefixes: 'ignore', rates: 'exempt' },
  will: { ...ACCEPTED, authorizer: 'stored-sender', isBroker: false, rates: 'wait' },
  /** A delayed message that is due. */
  delayed: { ...ACCEPTED, authorizer: 'stored-sender', isBroker: false, rates: 'wait' },
  presence: { ...ACCEPTED, authorizer: 'caller', isBroker: true, rates: 'exempt' },
} as const satisfies Record<string, Origin>

export type OriginName = keyof typeof ORIGINS
