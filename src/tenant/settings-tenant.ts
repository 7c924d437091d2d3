import type { SettingTable } from './settings-table.ts'

const GIB = 1024 ** 3

/** What all clients of a tenant may use together, and what it is promised. */
export const TENANT_SETTINGS = {
  connectionsMax: {
    type: 'integer',
    default: 1_000_000,
    min: 0,
    max: 10_000_000,
    unit: 'count',
    live: true,
    sentence: "Connections of the tenant at a time, on all nodes together; the default is a cluster's whole capacity.",
  },
  retainTopicsMax: {
    type: 'integer',
    default: 2_000_000,
    min: 0,
    max: 100_000_000,
    unit: 'count',
    live: true,
    sentence: 'Topics with a retained message.',
  },
  retainBytesMax: {
    type: 'integer',
    default: GIB,
    min: 0,
    max: 1024 * GIB,
    unit: 'bytes',
    live: true,
    sentence: 'Bytes of all retained messages, topics included.',
  },
  queueFanoutMax: {
    type: 'integer',
    default: 0,
    min: 0,
    max: 10_000_000,
    unit: 'count',
    live: true,
    sentence:
      'Queues of sessions that one message may go to; above, it goes to nobody and its publisher is told (0x97), or with QoS 0 just to no queue; 0 = any number.',
  },
  queueFanoutBytesMax: {
    type: 'integer',
    default: 0,
    min: 0,
    max: 1024 * GIB,
    unit: 'bytes',
    live: true,
    sentence: 'The same by bytes: the payload times the queues; 0 = any number.',
  },
  groupFanoutMax: {
    type: 'integer',
    default: 0,
    min: 0,
    max: 1_000_000,
    unit: 'count',
    live: true,
    sentence: 'Shared groups that one message may go to; above, as with queues; 0 = any number.',
  },
  groupMembersMax: {
    type: 'integer',
    default: 1_000,
    min: 0,
    max: 100_000,
    unit: 'count',
    live: true,
    sentence: 'Persistent sessions in one shared group, whose list is written with each message; 0 = any number.',
  },
  groupSilenceSecondsMax: {
    type: 'integer',
    default: 60,
    min: 0,
    max: 86_400,
    unit: 'seconds',
    live: true,
    sentence:
      'How long a client in an ordered group ($oshare) may acknowledge nothing of what it has; then others get that, and what its publishers send, until it acknowledges something; 0 = any time.',
  },
  groupStrategy: {
    type: 'choice',
    default: 'local',
    choices: ['local', 'even'],
    live: true,
    sentence:
      "Who of a shared group gets a message: clients on its publisher's node as long as they have room, the shortest way (local), or those of all nodes alike (even).",
  },
  durability: {
    type: 'choice',
    default: 'quorum-sync',
    choices: ['quorum-sync', 'quorum-mem', 'none'],
    live: true,
    sentence:
      'When a publisher of QoS 1 or 2 is answered: when its message is on the disks of a majority (quorum-sync), when a majority has it in memory, so that it outlives one node and no power cut (quorum-mem), or as soon as it is handed over (none).',
  },
} as const satisfies SettingTable
