import type { OptionTable } from '../base/options/option.ts'

const KIB = 1024
const MIB = 1024 * KIB

/** Per-node limits of the MQTT server. */
export const LIMIT_OPTIONS = {
  packetBytesMax: {
    type: 'integer',
    equalOn: ['mqtt'],
    default: MIB,
    min: KIB,
    max: 16 * MIB,
    unit: 'bytes',
    sentence: 'Maximum size of a packet from a client. Sent to MQTT 5 clients as Maximum Packet Size.',
  },
  connectTimeoutSeconds: {
    type: 'integer',
    default: 10,
    min: 1,
    max: 300,
    unit: 'seconds',
    sentence:
      'Time allowed from accepting a connection to a complete CONNECT. A TLS handshake whose ClientHello has arrived may take 60 s, and extends this time.',
  },
  connectionsMax: {
    type: 'integer',
    reload: 'always',
    default: 1_000_000,
    min: 1,
    max: 10_000_000,
    unit: 'count',
    sentence:
      'Maximum concurrent connections. Also capped by the open file limit, of which 500 are reserved for other uses.',
  },
  connectionRatePerSecond: {
    type: 'integer',
    reload: 'always',
    default: 10_000,
    min: 1,
    max: 1_000_000,
    unit: 'per second',
    sentence:
      'Maximum new connections per second on each listener, with a burst of the same size. Excess connections are closed.',
  },
  handshakesMax: {
    type: 'integer',
    default: 256,
    min: 1,
    max: 100_000,
    unit: 'count',
    sentence:
      'Maximum concurrent TLS handshakes on each listener. Further connections wait. A slow handshake stops counting towards the limit after one second.',
  },
  passwordHashesMax: {
    type: 'integer',
    default: null,
    absent:
      'all cores but one, divided by node.workers, with at most one per 512 MiB of memory and at least 2 (1 below 480 MiB)',
    min: 1,
    max: 64,
    unit: 'count',
    sentence:
      'Maximum concurrent slow password hashes of each process. Each takes a thread, and by default 32 MiB and about 100 ms.',
  },
  outputBytesPerConnectionMax: {
    type: 'integer',
    reload: 'always',
    default: 4 * MIB,
    min: 64 * KIB,
    max: 1024 * MIB,
    unit: 'bytes',
    sentence:
      'Maximum unsent bytes per connection. Above it, QoS 0 messages to that client are dropped and QoS 1 and 2 messages wait.',
  },
  processBytesMax: {
    type: 'integer',
    reload: 'always',
    default: null,
    absent: '75% of the memory of the machine or container, and at least 224 MiB',
    min: 64 * MIB,
    max: 1024 * 1024 * MIB,
    unit: 'bytes',
    sentence:
      'Resident memory of the node above which new connections are refused. Cached pages of mapped files, such as the LMDB database, do not count. Connections are also refused above 75% of the JavaScript heap limit (--max-old-space-size).',
  },
  heldBytesMax: {
    type: 'integer',
    reload: 'always',
    default: null,
    absent: '25% of the memory of the machine or container',
    min: 16 * MIB,
    max: 1024 * 1024 * MIB,
    unit: 'bytes',
    sentence:
      'The memory that clients and API callers may hold: input, output, pending publishes and subscriptions. On the JavaScript heap they get at most 3/8 of --max-old-space-size. Near the limit, the largest holders are slowed and new subscriptions are refused. Above it, the largest connections are closed.',
  },
  inFlight3Max: {
    type: 'integer',
    reload: 'always',
    default: 4096,
    min: 1,
    max: 65_535,
    unit: 'count',
    sentence:
      'Maximum unacknowledged QoS 1 and 2 publishes from an MQTT 3.x client. At the limit, reads pause until one is acknowledged.',
  },
  inFlightBytesMax: {
    type: 'integer',
    reload: 'always',
    default: MIB,
    min: 16 * KIB,
    max: 1024 * MIB,
    unit: 'bytes',
    sentence:
      'Maximum payload bytes of unacknowledged QoS 1 and 2 publishes from a client. At the limit, reads pause until half are acknowledged.',
  },
  turnMsMax: {
    type: 'integer',
    default: 5,
    min: 1,
    max: 100,
    unit: 'ms',
    sentence:
      'Maximum time spent on client input and other live messages in one event loop iteration, before yielding to other work.',
  },
} as const satisfies OptionTable
