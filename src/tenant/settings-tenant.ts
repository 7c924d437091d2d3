import { ORDER_KEY_PATTERN } from '../domain/group-order.ts'
import { CLIENT_SETTINGS } from './settings-client.ts'
import type { SettingTable } from './settings-table.ts'

const GIB = 1024 ** 3

/**
 * Settings that apply to a tenant as a whole, not to each client: quotas, fan-out, shared subscriptions and durability.
 */
export const TENANT_SETTINGS = {
  connectionsMax: {
    type: 'integer',
    default: 1_000_000,
    min: 0,
    max: 10_000_000,
    unit: 'count',
    live: true,
    sentence: 'Maximum concurrent connections of the tenant across all nodes; 0 = none are accepted.',
  },
  retainTopicsMax: {
    type: 'integer',
    default: 2_000_000,
    min: 0,
    max: 100_000_000,
    unit: 'count',
    live: true,
    sentence: 'Maximum topics with a retained message.',
  },
  retainBytesMax: {
    type: 'integer',
    default: GIB,
    min: 0,
    max: 1024 * GIB,
    unit: 'bytes',
    live: true,
    sentence: 'Maximum total size of retained messages, including their topics.',
  },
  changedTopicsMax: {
    type: 'integer',
    default: 2_000_000,
    min: 0,
    max: 100_000_000,
    unit: 'count',
    live: true,
    sentence: 'Maximum values that message rules with `changed` remember; 0 = none. Further topics are not filtered.',
  },
  streamReplay: {
    type: 'boolean',
    default: true,
    live: true,
    sentence: 'Replays a stream to a client that subscribes to $stream/NAME. If false, such filters are ordinary ones.',
  },
  delayedPublish: {
    type: 'boolean',
    default: true,
    live: true,
    sentence:
      'Stores a message for $delayed/SECONDS/TOPIC and publishes it to TOPIC when due. If false, such topics are ordinary ones.',
  },
  delayedMessagesMax: {
    type: 'integer',
    default: 100_000,
    min: 0,
    max: 100_000_000,
    unit: 'count',
    live: true,
    sentence: 'Maximum pending delayed messages; 0 = none are accepted.',
  },
  delayedBytesMax: {
    type: 'integer',
    default: GIB / 4,
    min: 0,
    max: 16 * GIB,
    unit: 'bytes',
    live: true,
    sentence: 'Maximum total size of pending delayed messages, including their topics and properties.',
  },
  queueFanoutMax: {
    type: 'integer',
    default: 0,
    min: 0,
    max: 10_000_000,
    unit: 'count',
    live: true,
    sentence:
      'Maximum persistent sessions that one message may be queued for. Above it, a QoS 1 or 2 message is rejected (0x97) and a QoS 0 message is not queued; 0 = no limit.',
  },
  queueFanoutBytesMax: {
    type: 'integer',
    default: 0,
    min: 0,
    max: 1024 * GIB,
    unit: 'bytes',
    live: true,
    sentence:
      'Maximum bytes that one message may add to session queues: its payload size times the number of queues. Above it, a QoS 1 or 2 message is rejected (0x97) and a QoS 0 message is not queued; 0 = no limit.',
  },
  groupFanoutMax: {
    type: 'integer',
    default: 0,
    min: 0,
    max: 1_000_000,
    unit: 'count',
    live: true,
    sentence:
      'Maximum shared subscriptions that one message may be delivered to. Above it, a QoS 1 or 2 message is rejected (0x97) and a QoS 0 message is not queued; 0 = no limit.',
  },
  groupMembersMax: {
    type: 'integer',
    default: 1_000,
    min: 0,
    max: 100_000,
    unit: 'count',
    live: true,
    sentence:
      'Maximum persistent sessions in one shared subscription. Idle offline ones make room for new ones, and join again when they connect. Large groups are slow, because the member list is written with each message; 0 = no limit.',
  },
  groupQueueMessagesMax: {
    ...CLIENT_SETTINGS.queueMessagesMax,
    sentence:
      'Maximum messages queued for one shared subscription; 0 = no limit. If only queueMessagesMax is set, that applies.',
  },
  groupQueueBytesMax: {
    ...CLIENT_SETTINGS.queueBytesMax,
    sentence:
      'Maximum bytes queued for one shared subscription; 0 = no limit. If only queueBytesMax is set, that applies.',
  },
  groupQueueDropPolicy: {
    ...CLIENT_SETTINGS.queueDropPolicy,
    sentence:
      "What an undeclared group's full queue does. 'auto' is 'oldest'. If only queueDropPolicy is set, that applies.",
  },
  groupSilenceSecondsMax: {
    type: 'integer',
    default: 60,
    min: 0,
    max: 86_400,
    unit: 'seconds',
    live: true,
    sentence:
      'How long a member of an ordered shared subscription ($oshare) may go without acknowledging a message. After that, its pending messages and the publishers assigned to it move to other members until it acknowledges again; 0 = no limit.',
  },
  ackTimeoutSeconds: {
    type: 'integer',
    default: 0,
    min: 0,
    max: 86_400,
    unit: 'seconds',
    live: true,
    sentence:
      'How long a member of any shared subscription may be silent before its unacknowledged QoS 1 messages go to other members. Set it above your longest job, because those messages can be processed twice; 0 = no limit.',
  },
  groupStrategy: {
    type: 'choice',
    default: 'local',
    choices: ['local', 'even'],
    live: true,
    sentence:
      "How a shared subscription picks a member: 'local' prefers members on the publisher's node while they have capacity, and 'even' treats all nodes alike.",
  },
  orderedGroups: {
    type: 'list',
    default: [],
    pattern: '^[^/+#]{1,128}$',
    itemsMax: 100,
    allowed:
      'a list of up to 100 group names, such as jobs for $share/jobs/#, each of up to 128 characters without /, + and #',
    live: true,
    sentence:
      "Names of $share groups that behave like $oshare: all messages of one publisher go to one member. A change applies to a group's current members and queue.",
  },
  groupOrderKeys: {
    type: 'list',
    default: [],
    pattern: ORDER_KEY_PATTERN,
    itemsMax: 100,
    allowed: 'a list of up to 100 entries GROUP:KEY, where KEY is publisher, topic, or one of level1 to level99',
    live: true,
    sentence:
      'What groups order by, such as jobs:topic or meters:level2. All messages with one key go to one member, also in a $share group.',
  },
  queueOrderedGroups: {
    type: 'boolean',
    default: true,
    live: true,
    sentence:
      'Whether an ordered group of only clean sessions gets a queue, which keeps its order when members change.',
  },
  groupRequireAcks: {
    type: 'boolean',
    default: true,
    live: true,
    sentence:
      'Whether a newly declared group requires acknowledgements, unless its definition says otherwise or maximumQos is 0.',
  },
  groupPartitionsMax: {
    type: 'integer',
    default: 32,
    min: 1,
    max: 32,
    unit: 'count',
    live: true,
    sentence: "Maximum partitions into which a busy group's queue is divided. Lowering it merges none.",
  },
  sessionOwner: {
    type: 'choice',
    default: 'user',
    choices: ['user', 'client-id'],
    live: true,
    sentence:
      "Who may resume a stored session: only its 'user', or with 'client-id' any user who may use its client id and its subscriptions. Use 'client-id' if a client's user name changes between logins. An upgraded cluster may have that as its default.",
  },
  overlappingSubscriptions: {
    type: 'choice',
    default: 'single',
    choices: ['single', 'copy-each'],
    live: true,
    sentence:
      "What a client receives if several of its subscriptions match a message: 'single' sends one copy with all subscription identifiers, and 'copy-each' one copy per identifier, up to 32. Node-RED with MQTT 5 needs 'copy-each'.",
  },
  durability: {
    type: 'choice',
    default: 'quorum-sync',
    choices: ['quorum-sync', 'quorum-mem', 'none'],
    live: true,
    sentence:
      "When a QoS 1 or 2 publish is acknowledged: 'quorum-sync' once a majority of replicas has it on disk; 'quorum-mem' once a majority has it in memory, which survives a node failure but not a power cut; 'none' without waiting for replication.",
  },
  presence: {
    type: 'boolean',
    default: false,
    live: true,
    sentence:
      "Keeps each client's online state in a retained message at $presence/CLIENT_ID. A change applies to a client from its next CONNECT.",
  },
  presenceClientIds: {
    type: 'list',
    default: [],
    pattern: '^.{1,128}$',
    itemsMax: 32,
    allowed: 'a list of up to 32 client id patterns, such as meter-*, each of up to 128 characters',
    live: true,
    sentence:
      'Limits presence to the client ids that match one of these patterns, in which * matches any text; empty = all clients. Other clients leave the lists and counts immediately. Subscribers still get their states for 15 minutes, so that a mistake can be corrected. A client that is added gets a state at its next CONNECT.',
  },
  presenceRetentionSeconds: {
    type: 'integer',
    default: 7 * 86_400,
    min: 60,
    max: 3_650 * 86_400,
    unit: 'seconds',
    retains: true,
    live: true,
    sentence:
      'How long the presence state of an offline client is kept. A change applies to a client from its next CONNECT.',
  },
  sparkplugAware: {
    type: 'boolean',
    default: false,
    live: true,
    sentence:
      'Keeps the latest Sparkplug B NBIRTH and DBIRTH messages as retained copies under $sparkplug/certificates/, and reserves $sparkplug/ for the broker.',
  },
} as const satisfies SettingTable
