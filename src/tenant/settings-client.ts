import type { Gate } from '../cluster/feature-gates.ts'
import type { SettingTable } from './settings-table.ts'

const KIB = 1024
const MIB = 1024 * KIB
const GIB = 1024 * MIB

const UNLIMITED_GATES: Readonly<Record<string, Gate>> = { 0: 'unlimited-queues' }

/** Tenant settings that limit each client: its connection, session and queue. */
export const CLIENT_SETTINGS = {
  topicAliasMax: {
    type: 'integer',
    default: 16,
    min: 0,
    max: 65_535,
    unit: 'count',
    live: true,
    sentence: 'Maximum topic aliases per connection and direction. Each keeps a topic in memory; 0 = no aliases.',
  },
  packetBytesMax: {
    type: 'integer',
    default: MIB,
    min: KIB,
    max: 16 * MIB,
    unit: 'bytes',
    live: true,
    sentence: 'Maximum size of a packet from a client. The node has its own limit, and the smaller one applies.',
  },
  receiveMaximum: {
    type: 'integer',
    default: 128,
    min: 1,
    max: 65_535,
    unit: 'count',
    live: true,
    sentence:
      'Maximum unacknowledged QoS 1 and 2 messages from a client. The default allows 25,000 messages per second at a 5 ms round trip.',
  },
  sendMaximum: {
    type: 'integer',
    default: 65_535,
    min: 1,
    max: 65_535,
    unit: 'count',
    live: true,
    sentence:
      'Maximum unacknowledged QoS 1 and 2 messages sent to a client. An MQTT 5 client can lower it with its own Receive Maximum.',
  },
  sendWindow: {
    type: 'integer',
    default: 0,
    min: 0,
    max: 65_535,
    unit: 'count',
    live: true,
    sentence:
      "Unacknowledged messages that a client is sent, like a Receive Maximum, from its next connection. With 0, its Receive Maximum or the broker's estimate applies.",
  },
  publishesPerSecondMax: {
    type: 'integer',
    default: 0,
    min: 0,
    max: 1_000_000,
    unit: 'per second',
    live: true,
    sentence: 'Maximum publish rate of one client, with bursts of up to one second of messages; 0 = no limit.',
  },
  publishRatePolicy: {
    type: 'choice',
    default: 'delay',
    choices: ['delay', 'disconnect'],
    live: true,
    sentence:
      'What happens when a client publishes faster than publishesPerSecondMax: reads from it are delayed, or it is disconnected (0x96). MQTT 3.x clients are always delayed.',
  },
  readBytesPerSecondMax: {
    type: 'integer',
    default: 0,
    min: 0,
    max: GIB,
    unit: 'bytes per second',
    live: true,
    sentence: 'Maximum rate at which bytes are read from one client. Above it, reads are delayed; 0 = no limit.',
  },
  writtenBytesPerSecondMax: {
    type: 'integer',
    default: 0,
    min: 0,
    max: GIB,
    unit: 'bytes per second',
    live: true,
    sentence:
      'Maximum rate at which bytes are written to one client. Above it, the client is treated as a slow consumer; 0 = no limit.',
  },
  filtersPerSubscribeMax: {
    type: 'integer',
    default: 65_535,
    min: 1,
    max: 65_535,
    unit: 'count',
    live: true,
    sentence:
      'Maximum topic filters in one SUBSCRIBE. Keep it at or above filtersPerSessionMax, because some clients repeat all their subscriptions in one packet when they reconnect.',
  },
  filtersPerSessionMax: {
    type: 'integer',
    default: 20_000,
    min: 1,
    max: 1_000_000,
    unit: 'count',
    live: true,
    sentence: 'Maximum subscriptions per session. This limits the memory that one client can use.',
  },
  filterBytesPerSessionMax: {
    type: 'integer',
    default: 4 * MIB,
    min: 64 * KIB,
    max: GIB,
    unit: 'bytes',
    live: true,
    sentence:
      'Maximum total size of the topic filters of one session, which are kept in memory. The default fits 20,000 filters of 200 bytes. A client that repeats them all in one packet also needs a packetBytesMax that fits them.',
  },
  keepAliveSecondsMin: {
    type: 'integer',
    default: 0,
    min: 0,
    max: 65_535,
    unit: 'seconds',
    live: true,
    sentence:
      'Minimum keep-alive for MQTT 5 clients. A shorter one is raised to this value, but a disabled keep-alive stays disabled; 0 = no minimum.',
  },
  keepAliveSecondsMax: {
    type: 'integer',
    default: 0,
    min: 0,
    max: 65_535,
    unit: 'seconds',
    live: true,
    sentence:
      'Maximum keep-alive for MQTT 5 clients. A longer or disabled keep-alive is replaced by this value; 0 = no maximum.',
  },
  serverKeepAliveSeconds: {
    type: 'integer',
    default: 0,
    min: 0,
    max: 65_535,
    unit: 'seconds',
    live: true,
    sentence: 'Keep-alive that all MQTT 5 clients must use (Server Keep Alive); 0 = each client chooses its own.',
  },
  willOnShutdown: {
    type: 'boolean',
    default: true,
    live: true,
    sentence:
      'Publishes the wills of clients that a node disconnects because it shuts down or redirects them, as MQTT specifies. If false, those wills are discarded.',
  },
  willBytesMax: {
    type: 'integer',
    default: 65_535,
    min: 0,
    max: 65_535,
    unit: 'bytes',
    live: true,
    sentence: 'Maximum size of a will payload. The default is the protocol limit.',
  },
  forceTransient: {
    type: 'boolean',
    default: false,
    live: true,
    sentence: 'Ends every session when its connection closes, even if the client requests a persistent one.',
  },
  sessionExpirySecondsMin: {
    type: 'integer',
    default: 0,
    min: 0,
    max: 0xffff_ffff,
    unit: 'seconds',
    retains: true,
    live: true,
    sentence:
      'Minimum session expiry interval. A shorter one is raised to this value, but an interval of 0 stays 0. sessionExpirySecondsMax takes precedence.',
  },
  sessionExpirySecondsMax: {
    type: 'integer',
    default: 0xffff_ffff,
    min: 0,
    max: 0xffff_ffff,
    unit: 'seconds',
    retains: true,
    live: true,
    sentence:
      'Maximum session expiry interval, and the interval of persistent MQTT 3.x sessions. With 4294967295, a session lasts as long as its client asks, and an MQTT 3.x session never expires.',
  },
  retainMatchMax: {
    type: 'integer',
    default: 0,
    min: 0,
    max: 100_000_000,
    unit: 'count',
    live: true,
    sentence: 'Maximum retained messages sent for a new subscription; 0 = no limit.',
  },
  queueMessagesMax: {
    type: 'integer',
    default: 0,
    min: 0,
    max: 10_000_000,
    unit: 'count',
    retains: true,
    live: true,
    choiceGates: UNLIMITED_GATES,
    sentence: 'Maximum messages queued for one persistent session; 0 = no limit.',
  },
  queueBytesMax: {
    type: 'integer',
    default: 0,
    min: 64 * KIB,
    max: 64 * GIB,
    allowsZero: true,
    unit: 'bytes',
    retains: true,
    live: true,
    choiceGates: UNLIMITED_GATES,
    sentence:
      'Maximum bytes queued for one session; 0 = no limit for a persistent session, and 64 MiB of memory for a clean one.',
  },
  queueDropPolicy: {
    type: 'choice',
    default: 'auto',
    choices: ['auto', 'oldest', 'newest', 'refuse'],
    choiceGates: { auto: 'unlimited-queues' },
    live: true,
    sentence:
      "What a session's full queue does: drop its 'oldest' or 'newest' message that is not in flight, or 'refuse' QoS 1 and 2 publishes (0x97) until it has space. 'auto' is 'oldest' for a persistent session, and disconnects a clean one (0x97).",
  },
  userLimitsCapped: {
    type: 'boolean',
    default: false,
    live: true,
    sentence:
      'Lets users and user roles only lower queueMessagesMax, queueBytesMax and publishesPerSecondMax, not raise them.',
  },
  queueQos0: {
    type: 'boolean',
    default: false,
    live: true,
    sentence: 'Also queues QoS 0 messages for offline sessions.',
  },
} as const satisfies SettingTable
