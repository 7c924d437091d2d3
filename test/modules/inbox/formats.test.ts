import { expect, test } from 'vitest'
import { connectorInbox, partitionOf } from '../../../src/domain/connector-inbox.ts'
import type { InboxId, TenantId } from '../../../src/domain/ids.ts'
import type { Message } from '../../../src/domain/message.ts'
import { decodeRestoreMark, encodeRestoreMark, type RestoreMark } from '../../../src/inbox/backup/store/restore-mark.ts'
import { CONNECTOR_RECORD, type ConnectorRecord } from '../../../src/inbox/connectors/store/connector-record.ts'
import type { FeedEntry, InboxHead } from '../../../src/inbox/contract.ts'
import { FEED } from '../../../src/inbox/feed/remote/channels.ts'
import {
  type FeedUpdate,
  FeedUpdateWriter,
  readFeedUpdates,
  readWatchRequests,
  type WatchRequest,
  WatchRequestWriter,
} from '../../../src/inbox/feed/remote/codec.ts'
import { decodeNode, encodeNode, type NodeRecord } from '../../../src/inbox/fencing/store/fencing.ts'
import {
  decodeGroup,
  encodeGroup,
  type SharedGroupRecord,
  TOMBSTONE_RECORD,
} from '../../../src/inbox/groups/store/group-record.ts'
import { rendezvous } from '../../../src/inbox/groups/store/rendezvous.ts'
import { partitionInbox } from '../../../src/inbox/partitions/store/partitions.ts'
import {
  decodePresenceRecord,
  encodePresenceRecord,
  type PresenceRecord,
} from '../../../src/inbox/presence/store/presence-record.ts'
import { type DedupMarks, decodeMarks, encodeMarks } from '../../../src/inbox/queue/store/dedup.ts'
import { decodePack, encodePack } from '../../../src/inbox/queue/store/entry-pack.ts'
import { decodeEntry, encodeEntry, RELEASED_VALUE } from '../../../src/inbox/queue/store/queue-entry-codec.ts'
import {
  decodeQueueState,
  encodeQueueState,
  newQueueState,
  type QueueState,
} from '../../../src/inbox/queue/store/queue-record.ts'
import type { InsertCommand } from '../../../src/inbox/queue/store/types.ts'
import { decodeNumbers, encodeNumbers, type PublishNumbers } from '../../../src/inbox/sessions/store/numbers-record.ts'
import { decodeSession, encodeSession, type Session } from '../../../src/inbox/sessions/store/session-record.ts'
import {
  decodeSubscription,
  encodePending,
  encodeSubscription,
} from '../../../src/inbox/sessions/store/subscription-record.ts'
import { decodeCommands, encodeCommands } from '../../../src/inbox/store/codec.ts'
import { open } from '../../../src/inbox/store/records.ts'
import * as schema from '../../../src/inbox/store/schema.ts'
import {
  COMMAND_TABLE,
  type Command,
  type InboxQueryResult,
  type Query,
  type Response,
} from '../../../src/inbox/store/tables.ts'
import { decodeHead, encodeHead } from '../../../src/inbox/timers/store/timer-head.ts'
import { decodeWill, encodeWill, type StoredWill } from '../../../src/inbox/wills/store/will-record.ts'
import { type EachType, type Format, frozen, onChannel, STRUCTURED } from '../../support/formats.ts'

const MS = 1_700_000_000_000
const message: Message = {
  topic: 'a/b',
  payload: Buffer.from('hi'),
  qos: 1,
  retain: true,
  properties: Buffer.of(1, 1),
  expirySeconds: 300,
  timestamp: MS * 1_024,
  publisher: 'p1',
}
const key = schema.inboxStart('t' as TenantId, 'c1' as InboxId)
const owner = { key, incarnation: 300, connection: 'x1' }
const member = { key, member: 'c2', connection: 'x2' }
const limits = { messagesMax: 300, bytesMax: 4_000, dropPolicy: 'newest', queueQos0: true, filtersMax: 9 } as const
const options = { qos: 2, noLocal: true, retainAsPublished: true, subscriptionId: 5 } as const
const declared = { version: 2, window: 32, ackTimeoutSeconds: 300, attemptsMax: 5 }
const position = { id: 's1', offsets: [0, 300] }

// --- the log

const commands: EachType<Command> = {
  divide: [{ type: 'divide', key, step: 'cut', depth: 2 }, '010001 28 057400633100 01 02'],
  'dead-letters': [
    { type: 'dead-letters', key, incarnation: 300, action: 'return', from: 2, to: 9 },
    '010001 2a 057400633100 01 ac02 02 09',
  ],
  'add-dead-letter': [
    { type: 'add-dead-letter', key, value: Buffer.of(1, 2), id: 'a' },
    '010001 45 057400633100 07 0a020102 120161',
  ],
  'remove-dead-letters': [{ type: 'remove-dead-letters', key }, '010001 46 057400633100'],
  'begin-pause': [{ type: 'begin-pause', key }, '010001 31 057400633100'],
  'end-pause': [{ type: 'end-pause', key }, '010001 32 057400633100'],
  'member-fail': [
    {
      type: 'member-fail',
      ...member,
      reason: 'ack-timeout',
      deliveries: [{ sequence: 3, earlier: 2, ageMs: 300, wasIsolated: true, hasStalled: false, isSingledOut: true }],
    },
    '010001 2e 057400633100 026332 027832 01 01 03 02 ac02 01 00 01',
  ],
  declare: [
    { type: 'declare', key, declared, limits, orderBy: 3 },
    '010001 2c 057400633100 0220ac0205 ac02a01f0309 04',
  ],
  undeclare: [{ type: 'undeclare', key, version: 3, limits }, '010001 2d 057400633100 03 ac02a01f0309'],
  'set-share': [{ type: 'set-share', key, share: 300 }, '010001 29 057400633100 ac02'],
  'member-decline': [{ type: 'member-decline', ...member, sequence: 3 }, '010001 27 057400633100 026332 027832 03'],
  insert: [
    {
      type: 'insert',
      key,
      incarnation: 300,
      qos: 1,
      retain: true,
      standing: true,
      subscriptionIds: [5, 300],
      message,
      dedup: { publisher: 'p1' as InboxId, number: 400, floor: 350 },
    },
    '01012101054318bcfe568000000000012c00030002000000020000612f6270310101686901000574006331007dac02000205ac020270319003de02',
  ],
  'insert that keeps recent publishers': [
    {
      type: 'insert',
      key,
      incarnation: 300,
      qos: 1,
      retain: true,
      standing: true,
      subscriptionIds: [5, 300],
      message,
      dedup: { publisher: 'p1' as InboxId, number: 400, floor: 350, keepsRecent: true },
    },
    '01012101054318bcfe568000000000012c00030002000000020000612f627031010168690100057400633100fdac02000205ac020270319003de02',
  ],
  trim: [
    { type: 'trim', ...owner, number: 2, ranges: [1, 3, 5, 300], messages: 4, bytes: 500, floor: 3, window: 600 },
    '01000101057400633100ac020278310204010305ac0204f40303d804',
  ],
  received: [{ type: 'received', ...owner, sequence: 400 }, '01000102057400633100ac020278319003'],
  receive: [{ type: 'receive', ...owner, packetId: 400 }, '01000103057400633100ac020278319003'],
  release: [{ type: 'release', ...owner, packetId: 400 }, '01000104057400633100ac020278319003'],
  again: [
    { type: 'again', ...owner, packetId: 400, digest: 0xdeadbeef },
    '0100011a057400633100ac020278319003effdb6f50d',
  ],
  'receive-digest': [
    { type: 'receive-digest', ...owner, packetId: 400, digest: 0xdeadbeef, dup: true },
    '0100013e057400633100ac020278319003effdb6f50d01',
  ],
  'receive-digest with a sound digest': [
    { type: 'receive-digest', ...owner, packetId: 400, digest: 0, dup: true, extension: { soundDigest: 0xdeadbeef } },
    '010001 7f05 25efbeadde 3e057400633100ac020278319003 00 01',
  ],
  'lift-expiry': [{ type: 'lift-expiry', key, expirySeconds: 604_800 }, '010001 41057400633100 04 0880f524'],
  'mark-routed': [
    { type: 'mark-routed', key, numbers: [400, 2 ** 50] },
    '010001 3f057400633100 0c 0a0a 9003 8080808080808002',
  ],
  'note-progress': [
    {
      type: 'note-progress',
      ...owner,
      filters: [{ filter: 'a/#', sentUpTo: 'a/b', runs: [{ earlierUpTo: 0, lastSequence: 300 }] }],
    },
    '010001 40057400633100ac02027831 13 0a11 0a03612f23 1203612f62 1a05 0800 10ac02',
  ],
  refuse: [
    { type: 'refuse', ...owner, packetId: 400, digest: 0xdeadbeef },
    '0100011b057400633100ac020278319003effdb6f50d',
  ],
  attach: [
    {
      type: 'attach',
      key,
      connection: 'x1',
      node: 'n1',
      nodeIncarnation: 3,
      cleanStart: true,
      expirySeconds: 0xffffffff,
      will: { message, delaySeconds: 60 },
      user: 'u',
      address: '::1',
      protocol: 5,
      limits,
    },
    '01012101054318bcfe568000000000012c00030002000000020000612f627031010168690105057400633100027831026e310301ffffffff0f01003c0175033a3a3105ac02a01f0309',
  ],
  "attach with the will's listener": [
    {
      type: 'attach',
      key,
      connection: 'x1',
      node: 'n1',
      nodeIncarnation: 3,
      cleanStart: true,
      expirySeconds: 0xffffffff,
      will: { message, delaySeconds: 60, listener: 'ws' },
      user: 'u',
      address: '::1',
      protocol: 5,
      limits,
    },
    '01012101054318bcfe568000000000012c00030002000000020000612f627031010168690105057400633100027831026e310301ffffffff0f02003c0277730175033a3a3105ac02a01f0309',
  ],
  "attach with the will's sender": [
    {
      type: 'attach',
      key,
      connection: 'x1',
      node: 'n1',
      nodeIncarnation: 3,
      cleanStart: true,
      expirySeconds: 0xffffffff,
      will: { message, delaySeconds: 60, sender: 'u' },
      user: 'u',
      address: '::1',
      protocol: 5,
      limits,
    },
    '01012101054318bcfe568000000000012c00030002000000020000612f627031010168690105057400633100027831026e310303ffffffff0f01003c0175033a3a3105ac02a01f0309',
  ],
  'attach with presence': [
    {
      type: 'attach',
      key,
      connection: 'x1',
      node: 'n1',
      nodeIncarnation: 3,
      cleanStart: true,
      expirySeconds: 0,
      will: null,
      user: 'u',
      address: '::1',
      protocol: 5,
      limits,
      presenceRetentionSeconds: 300,
    },
    '0100010505740063310002783102 6e31 03 05 00 00 0175033a3a3105ac02a01f0309 ac02',
  ],
  'detach with a reason': [
    { type: 'detach', ...owner, expirySeconds: 60, discardWill: true, sentUpTo: 400, reason: 'kicked' },
    '01000106057400633100ac020278313d 05 9003 04',
  ],
  'presence-published': [{ type: 'presence-published', key, version: 300 }, '010001 20 057400633100 ac02'],
  'due presence': [{ type: 'due', key, kind: 'presence', dueMs: 300, number: 0 }, '010001 12 057400633100 03 ac02 00'],
  detach: [
    { type: 'detach', ...owner, expirySeconds: 60, discardWill: true, sentUpTo: 400 },
    '01000106057400633100ac020278313d019003',
  ],
  'detach with its age and overtaken entries': [
    {
      type: 'detach',
      ...owner,
      expirySeconds: 60,
      discardWill: true,
      sentUpTo: 400,
      extension: { overtakenAfter: 0, ageMs: 300 },
    },
    '010001 7f05 2800 68ac02 06057400633100ac020278313d019003',
  ],
  configure: [
    {
      type: 'configure',
      key,
      version: 300,
      routed: true,
      limits,
      subscriptions: [{ filter: 'a/+', options, pending: true }],
    },
    '0100011c057400633100 ac02 01 ac02a01f0309 0103612f2b06011e00000005',
  ],
  retire: [{ type: 'retire', key }, '0100011d057400633100'],
  remove: [{ type: 'remove', key, incarnation: 300 }, '01000107057400633100ad02'],
  expire: [{ type: 'expire', key, incarnation: 300, sinceMs: MS }, '01000119057400633100ac0280d095ffbc31'],
  subscribe: [
    { type: 'subscribe', ...owner, subscriptions: [{ filter: 'a/+', options, pending: true }] },
    '01000108057400633100ac020278310103612f2b06011e00000005',
  ],
  'subscribe to a stream': [
    { type: 'subscribe', ...owner, subscriptions: [{ filter: 'a/+', options, pending: false, position }] },
    '01000108057400633100ac020278310103612f2b 0d 012e00000005 027331 02 00 ac02',
  ],
  advance: [
    { type: 'advance', ...owner, filter: 'a/+', position },
    '010001 21 057400633100ac02027831 03612f2b 027331 02 00 ac02',
  ],
  confirm: [{ type: 'confirm', ...owner, filters: ['a/+', 'b'] }, '01000109057400633100ac020278310203612f2b0162'],
  unsubscribe: [
    { type: 'unsubscribe', ...owner, filters: ['a/+', 'b'] },
    '0100010a057400633100ac020278310203612f2b0162',
  ],
  fired: [{ type: 'fired', key, number: 400 }, '0100010b0574006331009003'],
  join: [
    { type: 'join', key, member: 'c2', incarnation: 300, options, limits },
    '0100010c057400633100026332ac0206010e00000005ac02a01f0309',
  ],
  leave: [{ type: 'leave', key, member: 'c2', incarnation: 300 }, '0100010d057400633100026332ad02'],
  'member-open': [
    {
      type: 'member-open',
      ...member,
      incarnation: 300,
      attachment: 2,
      node: 'n1',
      nodeIncarnation: 3,
      credit: 400,
    },
    '0100010e057400633100026332027832ac0202026e31039003',
  ],
  'member-close': [{ type: 'member-close', ...member }, '0100010f057400633100026332027832'],
  'member-trim': [{ type: 'member-trim', ...member, sequences: [1, 300] }, '010001100574006331000263320278320201ac02'],
  'member-bind': [
    { type: 'member-bind', ...member, sequence: 300, packetId: 400, released: true },
    '01000111057400633100026332027832ac02900301',
  ],
  due: [{ type: 'due', key, kind: 'firing', dueMs: MS, number: 400 }, '010001120574006331000280d095ffbc319003'],
  index: [{ type: 'index', key }, '01000113057400633100'],
  sweep: [{ type: 'sweep', key }, '01000118057400633100'],
  'remove-tenant': [{ type: 'remove-tenant', key }, '01000133057400633100'],
  'prune-timers': [{ type: 'prune-timers', key }, '01000134057400633100'],
  'sweep-inbox': [{ type: 'sweep-inbox', key }, '01000122057400633100'],
  swept: [{ type: 'swept', key, node: 'n1', incarnation: 3 }, '01000123057400633100026e3103'],
  discard: [{ type: 'discard', key, incarnation: 300, sequence: 4 }, '01000125057400633100ac0205'],
  enter: [{ type: 'enter', key, node: 'n1', incarnation: 3 }, '01000114057400633100026e3103'],
  fence: [{ type: 'fence', key, node: 'n1', incarnation: 3 }, '01000115057400633100026e3103'],
  exit: [{ type: 'exit', key, node: 'n1', incarnation: 3 }, '01000116057400633100026e3103'],
  routed: [{ type: 'routed', key, node: 'n1', incarnation: 3 }, '01000117057400633100026e3103'],
  restore: [
    {
      type: 'restore',
      key,
      backup: 'b1',
      replace: true,
      isFirst: true,
      isLast: true,
      session: {
        user: 'u',
        address: '::1',
        protocol: 5,
        expirySeconds: 60,
        disconnectedAtMs: MS,
        limits,
        receivedPacketIds: [300],
      },
      subscriptions: [{ filter: 'a/+', options, pending: true }],
      entries: [{ sequence: 300, packetId: 301, member: 'c2', value: Buffer.of(18) }],
    },
    '0100011e0574006331000262310f0175033a3a31053c81d095ffbc31ac02a01f030901ac020103612f2b06011e0000000501ac02ad020263320112',
  ],
  'set-limits': [{ type: 'set-limits', ...owner, limits }, '01000124057400633100ac02027831ac02a01f0309'],
  'confirm-refusal': [{ type: 'confirm-refusal', key, incarnation: 300 }, '01000126057400633100ac02'],
  'review-limits': [
    { type: 'review-limits', key, incarnation: 300, attachment: 2, tail: 3, limitsAtMs: 4, limits },
    '0100012f057400633100ac02020304ac02a01f0309',
  ],
  'drop-expired': [{ type: 'drop-expired', key }, '01000130057400633100'],
  'member-timeout': [{ type: 'member-timeout', ...member }, '0100012b057400633100026332027832'],
  'finish-restore': [{ type: 'finish-restore', key, incarnation: 300 }, '0100011f057400633100ac02'],
}
frozen<Command>(
  'a command in the log',
  { encode: (command) => encodeCommands([command]), decode: (entry) => decodeCommands(entry)[0] },
  commands,
)

test('every command has golden bytes', () => {
  expect(new Set(Object.values(commands).map(([{ type }]) => type))).toEqual(new Set(COMMAND_TABLE.keys()))
})

test('every release assigns a publisher to the same member', () => {
  const members = ['c1', 'c2', 'c3', 'c4'].map((inbox) => ({ inbox }))
  expect(['p1', 'p2', 'p3', 'p4', 'p5'].map((publisher) => rendezvous(publisher, members).inbox)).toEqual([
    'c2',
    'c2',
    'c4',
    'c2',
    'c2',
  ])
})

frozen<Command>(
  'a command behind the gate packed-queues',
  { encode: (command) => encodeCommands([command]), decode: (bytes) => decodeCommands(bytes)[0] },
  {
    insert: [
      { ...(commands.insert![0] as InsertCommand), mayPack: true },
      '01012101054318bcfe568000000000012c00030002000000020000612f62703101016869 01 7e 00 0574006331007dac02000205ac020270319003de02',
    ],
  },
)

// --- records on disk

frozen<Uint8Array[]>(
  'a pack of queue entries',
  { encode: encodePack, decode: decodePack },
  {
    short: [
      Array.from({ length: 16 }, (_, i) => Buffer.alloc(1 + (i % 2), i)),
      `83 ${'0001 0002'.repeat(8)} 00 0101 02 0303 04 0505 06 0707 08 0909 0a 0b0b 0c 0d0d 0e 0f0f`,
    ],
  },
)

test('a record of another version is refused', () => {
  expect(() => open(Uint8Array.of(2, 0))).toThrow('it has version 2')
})

frozen<Command>(
  'a command behind the gate subscription-settings',
  { encode: (command) => encodeCommands([command]), decode: (bytes) => decodeCommands(bytes)[0] },
  {
    'insert with copies': [
      { ...commands.insert[0], copies: [{ qos: 2, retain: true, subscriptionIds: [7] }] },
      `${commands.insert[1].replace('7dac02', '7fac02')} 01 01 06 0107`,
    ],
    'member-open of a listed group': [
      { ...commands['member-open'][0], isListedOrdered: true },
      '0100010e057400633100026332027832ac0202026e3103 9083808010',
    ],
  },
)

frozen<Command>(
  'a command behind the gate queue-admin',
  { encode: (command) => encodeCommands([command]), decode: (bytes) => decodeCommands(bytes)[0] },
  {
    'insert that counts drops': [
      { ...commands.insert[0], countsDrops: true },
      commands.insert[1].replace('0100057400633100', '0180057400633100'),
    ],
  },
)

const session: Session = {
  incarnation: 300,
  connection: 'x1',
  attached: false,
  attachment: 2,
  resumed: true,
  node: 'n1',
  nodeIncarnation: 3,
  user: 'u',
  address: '::1',
  protocol: 5,
  expirySeconds: 60,
  detachedAtMs: MS,
  filters: 4,
  filtersMax: 9,
}
frozen(
  'a session on disk',
  { encode: encodeSession, decode: decodeSession },
  {
    session: [session, '0102ac02027831026e310175033a3a31053c80d095ffbc3104090203'],
    'with overtaken entries': [
      { ...session, overtakenAfter: 300, limitsSource: 's' },
      '0182ac02027831026e310175033a3a31053c80d095ffbc3104090203 ac02 0173',
    ],
    'with presence': [{ ...session, hasPresence: true }, '0106ac02027831026e310175033a3a31053c80d095ffbc3104090203'],
  },
)
const presence = { version: 300, timeMs: MS, user: 'u', retentionSeconds: 60, dueMs: 7 }
frozen<PresenceRecord>(
  'a presence record',
  { encode: encodePresenceRecord, decode: decodePresenceRecord },
  {
    online: [{ ...presence, reason: null, isPublished: true }, '01 01 ac02 80d095ffbc31 0175 3c 07'],
    offline: [{ ...presence, reason: 'node-lost', isPublished: false }, '01 02 ac02 80d095ffbc31 0175 0d 3c 07'],
  },
)
frozen<QueueState>(
  'the state of a queue on disk',
  { encode: encodeQueueState, decode: decodeQueueState },
  {
    'with separate limits for dead letters, behind the gate job-rules': [
      {
        ...newQueueState(0, { messagesMax: 0, bytesMax: 0, dropNewest: false, queueQos0: false }),
        head: 0,
        hasJobRules: true,
      },
      `02 00 ${'00'.repeat(100)}`,
    ],
    'with dead letters, behind the gate declared-groups': [
      {
        ...newQueueState(0, { messagesMax: 0, bytesMax: 0, dropNewest: false, queueQos0: false }),
        head: 0,
        deadLetters: 2,
        deadLetterBytes: 300,
      },
      `01 80 ${'00'.repeat(100)} 4000000000000000 4072c00000000000`,
    ],
    tally: [
      {
        incarnation: 300,
        attached: true,
        head: 1,
        tail: 2,
        window: 3,
        droppedTo: 4,
        sentUpTo: 5,
        messages: 6,
        limits: { messagesMax: 300, bytesMax: 4_000, dropNewest: true, queueQos0: true },
        bytes: 7,
        trim: 8,
        publishers: 9,
        dropped: 0,
      },
      '01074072c000000000004072c0000000000040af4000000000003ff000000000000040000000000000004008000000000000401000000000000040140000000000004018000000000000401c0000000000004020000000000000402200000000000000000000',
    ],
  },
)
frozen<ConnectorRecord>('a connector record', CONNECTOR_RECORD, {
  all: [{ retired: true, version: 300, dropped: 5, refusingUntilMs: MS }, '01 01 ac02 05 80d095ffbc31'],
})
test("the name of a connector's inbox and the partition of a topic are unchanged", () => {
  expect(connectorInbox({ name: 'lake', id: 'x1' }, 2, 3)).toBe('\u0001clake/x1/2/3')
  expect(['a', 'sensors/1', 'ü/x'].map((topic) => partitionOf(topic, 64))).toEqual([51, 51, 16])
})
frozen<RestoreMark>(
  'a restore mark on disk',
  { encode: encodeRestoreMark, decode: decodeRestoreMark },
  {
    mark: [{ backup: 'b1', sequence: 300, heldUntilMs: MS, isComplete: true }, '01026231ac0280d095ffbc3101'],
    'of a group': [
      { backup: 'b1', sequence: 300, heldUntilMs: 0, isComplete: false, placedTo: 7 },
      '01026231ac02000007',
    ],
  },
)
frozen<StoredWill>(
  'a will on disk',
  { encode: encodeWill, decode: decodeWill },
  {
    will: [
      { delaySeconds: 60, dueMs: MS, message },
      '013c80d095ffbc312101054318bcfe568000000000012c00030002000000020000612f62703101016869',
    ],
    'with its listener': [
      { listener: 'ws', delaySeconds: 60, dueMs: MS, message },
      '020277733c80d095ffbc312101054318bcfe568000000000012c00030002000000020000612f62703101016869',
    ],
    'with its sender': [
      { sender: 'u', delaySeconds: 60, dueMs: MS, message },
      '030175003c80d095ffbc312101054318bcfe568000000000012c00030002000000020000612f62703101016869',
    ],
    'with its sender and listener': [
      { sender: 'u', listener: 'ws', delaySeconds: 60, dueMs: MS, message },
      '0301750277733c80d095ffbc312101054318bcfe568000000000012c00030002000000020000612f62703101016869',
    ],
  },
)
frozen<PublishNumbers>(
  'publish numbers on disk',
  { encode: encodeNumbers, decode: decodeNumbers },
  {
    numbers: [
      {
        next: 500,
        received: [
          { packetId: 1, number: 100, refused: null },
          { packetId: 300, number: 450, refused: 0xdeadbeef },
        ],
        firing: [470],
      },
      '01f40302019003ac0232011e01effdb6f50d',
    ],
    'with digests': [
      {
        next: 500,
        received: [
          { packetId: 1, number: 100, refused: null },
          { packetId: 300, number: 450, refused: 7, digest: 7 },
        ],
        firing: [470],
      },
      '02f40302 01900300 ac023208 011e 0107',
    ],
    'with sound digests and marks': [
      {
        next: 500,
        received: [
          { packetId: 1, number: 100, refused: null, isRouted: true },
          { packetId: 300, number: 450, refused: 7, digest: 7, soundDigest: 0 },
        ],
        firing: [470],
      },
      '03f40302 019003000001 ac0232080100 011e 0107',
    ],
  },
)
frozen<DedupMarks>(
  'deduplication marks on disk',
  { encode: encodeMarks, decode: decodeMarks },
  { marks: [{ floor: 300, lastMs: MS, seen: [301, 700] }, '01ac0280d095ffbc3102018f03'] },
)
frozen(
  'a subscription on disk',
  {
    encode: (value) => encodeSubscription(value.options, value.pending, value.position),
    decode: (value) => decodeSubscription('a/+', value),
  },
  {
    subscription: [{ filter: 'a/+', options, pending: true }, '011e00000005'],
    'with a position': [{ filter: 'a/+', options, pending: false, position }, '012e00000005 027331 02 00 ac02'],
  },
)
frozen<ReturnType<typeof decodeSubscription>>(
  'a pending subscription with its extension',
  { encode: (value) => encodePending(value.options, value), decode: (value) => decodeSubscription('a/+', value) },
  {
    'in a command': [{ filter: 'a/+', options, pending: true, retainHandling: 0 }, '015e00000005 02 0800'],
    'that owes nothing': [{ filter: 'a/+', options, pending: true, owed: null }, '015e00000005 00'],
    'that owes retained messages': [
      { filter: 'a/+', options, pending: true, owed: { options, earlierUpTo: 300 } },
      '015e00000005 05 105e 18ac02',
    ],
  },
)
const groupMember = {
  inbox: 'c2',
  incarnation: 300,
  options,
  connection: 'x2',
  attachment: 2,
  node: 'n1',
  nodeIncarnation: 3,
  credit: 400,
  assigned: 5,
}
frozen<SharedGroupRecord>(
  'a group on disk',
  { encode: encodeGroup, decode: decodeGroup },
  {
    group: [
      { turn: 1, returned: 300, members: [{ ...groupMember, waiting: 0, waitsFrom: 0 }] },
      '0101ac0201026332ac0206010e0000000502783202026e3190030503',
    ],
    'group with a pinned suspect, behind the gate declared-groups': [
      {
        turn: 1,
        returned: 300,
        members: [{ ...groupMember, waiting: 0, waitsFrom: 0, openedAtMs: 9 }],
        pins: [{ sequence: 3, keyHash: 4, openedFromMs: 5, dueMs: 300, connection: 'x2' }],
      },
      '0101ac0201026332ac0206010e0000000502783202026e3190030503 0000 80 09 01 03 04 05 ac02 027832',
    ],
    'group with a backlog': [
      { turn: 1, returned: 300, members: [{ ...groupMember, waiting: 7, waitsFrom: 301 }] },
      '0101ac0201026332ac0206010e0000000502783202026e319003050307ad02',
    ],
  },
)
frozen<SharedGroupRecord>(
  'a group behind the gate subscription-settings',
  { encode: encodeGroup, decode: decodeGroup },
  { listed: [{ turn: 0, returned: 0, members: [], isListedOrdered: true }, '01 00 00 00 01'] },
)
frozen<SharedGroupRecord>(
  'a group behind the gate delivery-windows',
  { encode: encodeGroup, decode: decodeGroup },
  {
    stalled: [
      {
        turn: 1,
        returned: 300,
        followsDemand: true,
        members: [
          { ...groupMember, waiting: 0, waitsFrom: 0, progress: 'stalled', stalledCredit: 7, awaitedAcks: 300 },
        ],
      },
      '0101ac0201026332ac0206010e0000000502783202026e3190030503 0000 02 02 07 ac02',
    ],
  },
)
frozen<SharedGroupRecord>(
  'a group behind the gate key-handover',
  { encode: encodeGroup, decode: decodeGroup },
  {
    'with a moving key': [
      {
        turn: 1,
        returned: 300,
        members: [{ ...groupMember, waiting: 0, waitsFrom: 0, packetBytesMax: 400 }],
        handover: {
          needsReview: false,
          needsPlacement: true,
          timeoutMs: 300,
          dueMs: 400,
          holds: [{ member: 'c2', cut: 9, progressAtMs: 100, entries: [{ sequence: 7, keyHash: 0xf1020304 }] }],
          largeEntries: [{ bucket: 15, bytes: 300, sequence: 8, atMs: 5 }],
        },
      },
      '0101ac0201026332ac0206010e0000000502783202026e3190030503 0000 20 02 ac02 9003 01 026332 09 64 01 02 f1020304 01 0f ac02 08 05 9003',
    ],
  },
)
frozen<Command>(
  'a command with an extension',
  { encode: (command) => encodeCommands([command]), decode: (bytes) => decodeCommands(bytes)[0] },
  {
    'member-timeout': [
      { type: 'member-timeout', ...member, extension: { staysConnected: true } },
      '010001 7f 02 1801 2b 057400633100 026332 027832',
    ],
    'fields that are set to their default values': [
      { type: 'member-timeout', ...member, extension: { staysConnected: false, ageMs: 0 } },
      '010001 7f 04 1800 6800 2b 057400633100 026332 027832',
    ],
  },
)
frozen<SharedGroupRecord>(
  'a group with an extension',
  { encode: encodeGroup, decode: decodeGroup },
  {
    counted: [
      { turn: 0, returned: 0, members: [], extension: { requireAcks: true, sentAtQos0: 300, qos0AtMs: 5 } },
      '01 00 00 00 40 07 0801 10ac02 1805',
    ],
    'a field that is set to its default value': [
      { turn: 0, returned: 0, members: [], extension: { requireAcks: false } },
      '01 00 00 00 40 02 0800',
    ],
    'with jobs that have stepped aside, behind the gate aside-jobs': [
      {
        turn: 0,
        returned: 0,
        members: [],
        aside: [
          { sequence: 1, keyHash: 0, isProbe: true },
          { sequence: 2, keyHash: 3, isReleased: true },
        ],
        extension: { skipsPause: true, probeAtMs: 5 },
      },
      '01 00 00 00 40 14 6001 6a06 0801 1000 1801 6a06 0802 1003 2001 7005',
    ],
  },
)
frozen<Command>(
  'a command behind the gate key-handover',
  { encode: (command) => encodeCommands([command]), decode: (bytes) => decodeCommands(bytes)[0] },
  {
    'member-open': [
      {
        type: 'member-open',
        ...member,
        incarnation: 300,
        attachment: 2,
        node: 'n1',
        nodeIncarnation: 3,
        credit: 1,
        held: [5],
        handover: { timeoutMs: 300, packetBytesMax: 400 },
      },
      '010001 0e 057400633100 026332 027832 ac02 02 026e31 03 8180808080808006 0105 ac02 9003',
    ],
    'member-timeout': [{ type: 'member-timeout', ...member }, '010001 2b 057400633100 026332 027832'],
    'member-decline': [
      { type: 'member-decline', ...member, sequence: 3, isTooLarge: true },
      '010001 27 057400633100 026332 027832 8380808080808008',
    ],
    due: [{ type: 'due', key, kind: 'handover', dueMs: 300, number: 0 }, '010001 12 057400633100 04 ac02 00'],
  },
)
frozen<Command>(
  'a command behind the gate delivery-windows',
  { encode: (command) => encodeCommands([command]), decode: (bytes) => decodeCommands(bytes)[0] },
  {
    'trim with a lag report': [
      {
        type: 'trim',
        key,
        incarnation: 1,
        connection: 'x',
        number: 2,
        ranges: [3, 4],
        messages: 2,
        bytes: 9,
        floor: 5,
        window: 6,
        lag: { keepsUp: true, excused: 7 },
      },
      '010001 01 057400633100 01 0178 02 8280808010 0304 01 07 02 09 05 06',
    ],
    'member-open that has missed nothing': [
      { ...commands['member-open'][0], isListedOrdered: true, isUpToDate: true },
      '0100010e057400633100026332027832ac0202026e3103 9083808030',
    ],
    'member-open with an ordering key': [
      { ...commands['member-open'][0], orderBy: 1 },
      '0100010e057400633100026332027832ac0202026e3103 9083808040',
    ],
    'member-open with held entries': [
      { ...commands['member-open'][0], orderBy: 1, held: [5, 300] },
      '0100010e057400633100026332027832ac0202026e3103 90838080c0808002 02 05 ac02',
    ],
    'member-trim with a demand': [
      {
        type: 'member-trim',
        key,
        member: 'm',
        connection: 'x',
        sequences: [3],
        demand: { credit: 9, progress: 'batching', returned: [4] },
      },
      '010001 10 057400633100 016d 0178 8180808010 03 09 01 0104',
    ],
  },
)
frozen<SharedGroupRecord>(
  'the record of a partition that orders by topic',
  { encode: encodeGroup, decode: decodeGroup },
  {
    group: [
      {
        turn: 0,
        returned: 0,
        members: [],
        orderBy: 1,
        division: {
          plannedDepth: 3,
          depth: 2,
          readableDepth: 1,
          cut: 4,
          assignedAtMs: 5,
          share: 6,
          messagesMax: 7,
          bytesMax: 8,
        },
      },
      '01 00 00 00 0c 01 03 02 01 04 05 06 07 08',
    ],
  },
)
test("the names of a group's partitions, and the depth in an insert", () => {
  expect([0, 5].map((partition) => partitionInbox('\u0001sg/a/#' as InboxId, partition))).toEqual([
    '\u0001sg/a/#',
    '\u0001sg/a/#\u0001+05',
  ])
  const insert = { ...commands.insert[0], countsDrops: true } as InsertCommand
  const [plain, deep] = [insert, { ...insert, depth: 5 }].map((command) => Buffer.from(encodeCommands([command])))
  expect([...deep!].filter((byte, i) => byte !== plain![i])).toEqual([133])
  expect(decodeCommands(deep!)).toMatchObject([{ type: 'insert', countsDrops: true, depth: 5 }])
})
frozen<NodeRecord>(
  'a node record on disk',
  { encode: encodeNode, decode: decodeNode },
  { node: [{ present: 4, fenced: 3, swept: key, owesRoutes: true }, '01040303057400633100'] },
)
frozen<SharedGroupRecord>(
  'a declared group',
  { encode: encodeGroup, decode: decodeGroup },
  { unused: [{ members: [], turn: 0, returned: 0, declared }, '01000000 10 0220ac0205'] },
)
frozen("a declared group's tombstone", TOMBSTONE_RECORD, {
  divided: [{ version: 3, incarnation: 300, depth: 1 }, '01 03 ac02 01'],
})
frozen<Command[]>(
  'a join that makes room',
  { encode: encodeCommands, decode: decodeCommands },
  {
    connected: [
      [{ ...commands.join[0], evicts: true, isConnected: true }],
      `${commands.join[1].slice(0, -2)} 8980808030`,
    ],
    divided: [
      [{ ...commands.join[0], evicts: true, replaces: ['a'] }],
      `${commands.join[1].slice(0, -2)} 8980808050 01 0161`,
    ],
  },
)
frozen(
  'the head of the time index',
  { encode: encodeHead, decode: decodeHead },
  {
    pruned: [
      { incarnation: 300, covered: null, sweeping: false, pruned: { endHash: 7, next: key } },
      '02ac02050007057400633100',
    ],
    head: [{ incarnation: 300, covered: key, sweeping: true }, '02ac0202057400633100'],
  },
)
frozen(
  'the head of the time index, version 1',
  { encode: null, decode: decodeHead },
  {
    head: [{ incarnation: 300, covered: Buffer.alloc(0), sweeping: false }, '01 ac02 01 00'],
  },
)

const entry: FeedEntry = {
  sequence: 300,
  packetId: 0,
  qos: 1,
  dup: false,
  released: false,
  message,
  retain: true,
  standing: true,
  subscriptionIds: [5, 300],
}
const released = { ...entry, qos: 2, released: true, message: null, retain: false, standing: false } as const
frozen<FeedEntry>(
  'a queue entry on disk',
  {
    encode: (value) => (value.message === null ? RELEASED_VALUE : encodeEntry(value.message, value)),
    decode: (value) => decodeEntry(300, 0, false, value),
  },
  {
    message: [entry, '2d0205ac0201054318bcfe568000000000012c00030002000000020000612f62703101016869'],
    released: [{ ...released, subscriptionIds: [] }, '12'],
    'with a failure, behind the gate declared-groups': [
      {
        ...entry,
        failure: {
          deliveries: 3,
          attempts: 2,
          stalls: 4,
          isSingledOut: false,
          needsNewConnection: true,
          reason: 'rejected',
          client: 'c2',
          sentAtMs: 5,
          failedAtMs: 300,
        },
      },
      '6d0205ac02 03 02 04 00 01 02 026332 05 ac02 01054318bcfe568000000000012c00030002000000020000612f62703101016869',
    ],
  },
)

const KEY: Format<Uint8Array> = { encode: (bytes) => bytes, decode: null }
const start = Buffer.from('s')
const group = { tenant: 't' as TenantId, group: 'g', filter: 'a/+' }
frozen('keys', KEY, {
  session: [schema.withKind(key, schema.KIND_SESSION), '740063310001'],
  tally: [schema.withKind(key, schema.KIND_QUEUE_STATE), '740063310002'],
  will: [schema.withKind(key, schema.KIND_WILL), '740063310003'],
  deadLetters: [schema.partStart(key, 300, schema.PART_DEAD), '740063310010000000000000012c08'],
  restoreMark: [schema.withKind(key, schema.KIND_RESTORE), '740063310008'],
  numbers: [schema.withKind(key, schema.KIND_NUMBERS), '740063310004'],
  group: [schema.withKind(key, schema.KIND_GROUP), '740063310005'],
  firing: [schema.firingKey(key, 300), '740063310006000000000000012c'],
  entry: [
    schema.sequenceKey(schema.partStart(key, 300, schema.PART_ENTRY), 2 ** 40),
    '740063310010000000000000012c010000010000000000',
  ],
  filter: [
    schema.textKey(schema.partStart(key, 300, schema.PART_FILTER), 'a/+'),
    '740063310010000000000000012c02612f2b',
  ],
  marks: [schema.textKey(schema.partStart(key, 300, schema.PART_MARKS), 'p1'), '740063310010000000000000012c037031'],
  assigned: [schema.partStart(key, 300, schema.PART_ASSIGNED), '740063310010000000000000012c04'],
  returned: [schema.partStart(key, 300, schema.PART_RETURNED), '740063310010000000000000012c05'],
  'time index': [schema.timerHeadKey(start), '730000'],
  timer: [
    schema.timerKey(start, { dueMs: MS, kind: 'firing', number: 300, start: key }),
    '7300010000018bcfe5680002000000000000012c7400633100',
  ],
  node: [schema.nodeKey(start, 'n1'), '7300026e31'],
  "group's inbox": [Buffer.from(schema.groupInbox({ ...group, ordered: false })), '0173672f612f2b'],
  "ordered group's inbox": [Buffer.from(schema.groupInbox({ ...group, ordered: true })), '016f672f612f2b'],
})

// --- queries and responses

const subscriptions = [{ filter: 'a/+', options, pending: true }]
const attached = { attachment: 2, sessionPresent: true, subscriptions, previous: { connection: 'x0', node: 'n2' } }
const responses: EachType<Extract<Response, { type: string }>> = {
  attached: [
    {
      type: 'attached',
      incarnation: 300,
      ...attached,
      received: [{ packetId: 1, number: 400 }],
      ended: { incarnation: 299, subscriptions },
    },
    '010109080474797065060861747461636865640b696e6361726e6174696f6e04ac020a6174746163686d656e7404020e73657373696f6e50726573656e74030d737562736372697074696f6e73080109030666696c7465720603612f2b076f7074696f6e73090403716f730402076e6f4c6f63616c031172657461696e41735075626c6973686564030e737562736372697074696f6e496404050770656e64696e67030870726576696f757309020a636f6e6e656374696f6e06027830046e6f646506026e3208726563656976656408010902087061636b657449640401066e756d62657204900305656e64656409020b696e6361726e6174696f6e04ab020d737562736372697074696f6e73080109030666696c7465720603612f2b076f7074696f6e73090403716f730402076e6f4c6f63616c031172657461696e41735075626c6973686564030e737562736372697074696f6e496404050770656e64696e6703',
  ],
  subscribed: [
    { type: 'subscribed', outcomes: ['new', 'replaced', 'quota'] },
    '010109020474797065060a73756273637269626564086f7574636f6d6573080306036e657706087265706c61636564060571756f7461',
  ],
  unsubscribed: [
    { type: 'unsubscribed', existed: [true, false] },
    '010109020474797065060c756e73756273637269626564076578697374656408020302',
  ],
  number: [
    { type: 'number', number: 400, repeated: true, floor: 350 },
    '01010904047479706506066e756d626572066e756d6265720490030872657065617465640305666c6f6f7204de02',
  ],
  discarded: [
    { type: 'discarded', messages: 5, more: true },
    '0101090304747970650609646973636172646564086d657373616765730405046d6f726503',
  ],
  trimmed: [{ type: 'trimmed', droppedTo: 300 }, '01010902047479706506077472696d6d65640964726f70706564546f04ac02'],
  joined: [
    { type: 'joined', incarnation: 300, created: true },
    '01010903047479706506066a6f696e65640b696e6361726e6174696f6e04ac02076372656174656403',
  ],
  left: [
    { type: 'left', endedIncarnation: 300 },
    '01010902047479706506046c65667410656e646564496e6361726e6174696f6e04ac02',
  ],
  opened: [
    { type: 'opened', owed: [entry] },
    '01010902047479706506066f70656e6564046f776564080109090873657175656e636504ac02087061636b65744964040003716f73040103647570020872656c656173656402076d657373616765090805746f7069630603612f62077061796c6f61640702686903716f7304010672657461696e030a70726f70657274696573070201010d6578706972795365636f6e647304ac020974696d657374616d7004808080adf9e78b03097075626c6973686572060270310672657461696e03087374616e64696e67030f737562736372697074696f6e4964730802040504ac02',
  ],
  declared: [
    { type: 'declared', incarnation: 3 },
    '01010902047479706506086465636c617265640b696e6361726e6174696f6e0403',
  ],
  outdated: [{ type: 'outdated', versionMin: 3 }, '01010902047479706506086f757464617465640a76657273696f6e4d696e0403'],
  undeclared: [
    { type: 'undeclared', endedIncarnation: 3, incarnation: 4 },
    '010109030474797065060a756e6465636c6172656410656e646564496e6361726e6174696f6e04030b696e6361726e6174696f6e0404',
  ],
  configured: [
    { type: 'configured', version: 2, incarnation: 300, subscriptions: [] },
    '010109040474797065060a636f6e666967757265640776657273696f6e04020b696e6361726e6174696f6e04ac020d737562736372697074696f6e730800',
  ],
  restored: [
    { type: 'restored', outcome: 'replaced', incarnation: 300, unrouted: [{ filter: 'a/+', options, pending: true }] },
    '0101090404747970650608726573746f726564076f7574636f6d6506087265706c616365640b696e6361726e6174696f6e04ac0208756e726f75746564080109030666696c7465720603612f2b076f7074696f6e73090403716f730402076e6f4c6f63616c031172657461696e41735075626c6973686564030e737562736372697074696f6e496404050770656e64696e6703',
  ],
}
frozen('a command response', STRUCTURED, responses)
const queries: EachType<Query> = {
  export: [
    {
      type: 'export',
      kind: 'sessions',
      to: Buffer.of(116, 1),
      from: key,
      inside: { incarnation: 300, tail: 9, sentUpTo: 4, filter: 'a/#', sequence: 3 },
    },
    '01010905047479706506066578706f7274046b696e64060873657373696f6e7302746f070274010466726f6d0705740063310006696e7369646509050b696e6361726e6174696f6e04ac02047461696c04090873656e745570546f04040666696c7465720603612f230873657175656e63650403',
  ],
  head: [{ type: 'head', key }, '010109020474797065060468656164036b657907057400633100'],
  open: [
    { type: 'open', ...owner },
    '01010904047479706506046f70656e036b6579070574006331000b696e6361726e6174696f6e04ac020a636f6e6e656374696f6e06027831',
  ],
  entries: [
    { type: 'entries', key, incarnation: 300, from: 1, to: 400, limit: 50, bytesMax: 6_000 },
    '0101090704747970650607656e7472696573036b6579070574006331000b696e6361726e6174696f6e04ac020466726f6d040102746f049003056c696d697404320862797465734d617804f02e',
  ],
  qos0: [
    { type: 'qos0', key, incarnation: 300 },
    '0101090304747970650604716f7330036b6579070574006331000b696e6361726e6174696f6e04ac02',
  ],
  list: [
    { type: 'list', from: key, to: key, limit: 50, detached: true },
    '01010905047479706506046c6973740466726f6d0705740063310002746f07057400633100056c696d6974043208646574616368656403',
  ],
  stored: [{ type: 'stored', keys: [key] }, '010109020474797065060673746f726564046b657973080107057400633100'],
  problems: [{ type: 'problems', tenant: 't' }, '010109020474797065060870726f626c656d730674656e616e74060174'],
  report: [{ type: 'report', key }, '01010902047479706506067265706f7274036b657907057400633100'],
  queues: [
    { type: 'queues', tenant: 't', kind: 'group', sort: 'age', limit: 5 },
    '01010905047479706506067175657565730674656e616e74060174046b696e64060567726f757004736f72740603616765056c696d69740405',
  ],
  filters: [{ type: 'filters', key }, '010109020474797065060766696c74657273036b657907057400633100'],
  queue: [{ type: 'queue', key }, '01010902047479706506057175657565036b657907057400633100'],
  backlog: [{ type: 'backlog', key }, '01010902047479706506076261636b6c6f67036b657907057400633100'],
  'preview-restore': [
    { type: 'preview-restore', keys: [key], backup: 'b1' },
    '010109030474797065060f707265766965772d726573746f7265046b657973080107057400633100066261636b757006026231',
  ],
}
frozen('a query', STRUCTURED, queries)
const head: InboxHead = {
  tenant: 't' as TenantId,
  inbox: 'c1' as InboxId,
  incarnation: 300,
  connection: 'x1',
  node: 'n1',
  user: 'u',
  address: '::1',
  protocol: 5,
  expirySeconds: 60,
  detachedAtMs: MS,
  subscriptions: 4,
  queuedMessages: 5,
  queuedBytes: 600,
}
const answers: EachType<Extract<InboxQueryResult, { type: string }>> = {
  export: [
    {
      type: 'export',
      parts: [
        {
          key,
          start: {
            session: {
              incarnation: 300,
              connection: 'x1',
              attached: true,
              attachment: 2,
              resumed: true,
              node: 'n1',
              nodeIncarnation: 3,
              user: 'u',
              address: '::1',
              protocol: 5,
              expirySeconds: 60,
              detachedAtMs: 7,
              filters: 1,
              filtersMax: 9,
            },
            limits: { messagesMax: 5, bytesMax: 600, dropNewest: true, queueQos0: true },
            receivedPacketIds: [7],
          },
          subscriptions: [
            {
              filter: 'a',
              options: { qos: 1, noLocal: true, retainAsPublished: true, subscriptionId: 2 },
              pending: true,
            },
          ],
          entries: [[3, 4, 'm', Buffer.of(18)]],
        },
      ],
      next: { from: key, inside: { incarnation: 300, tail: 9, sentUpTo: 4, filter: 'a/#', sequence: 3 } },
    },
    '01010903047479706506066578706f727405706172747308010904036b65790705740063310005737461727409030773657373696f6e090e0b696e6361726e6174696f6e04ac020a636f6e6e656374696f6e06027831086174746163686564030a6174746163686d656e74040207726573756d656403046e6f646506026e310f6e6f6465496e6361726e6174696f6e04030475736572060175076164647265737306033a3a310870726f746f636f6c04050d6578706972795365636f6e6473043c0c646574616368656441744d7304070766696c7465727304010a66696c746572734d61780409066c696d69747309040b6d657373616765734d617804050862797465734d617804d8040a64726f704e657765737403097175657565516f7330031172656365697665645061636b6574496473080104070d737562736372697074696f6e73080109030666696c746572060161076f7074696f6e73090403716f730401076e6f4c6f63616c031172657461696e41735075626c6973686564030e737562736372697074696f6e496404020770656e64696e670307656e7472696573080108040403040406016d070112046e65787409020466726f6d0705740063310006696e7369646509050b696e6361726e6174696f6e04ac02047461696c04090873656e745570546f04040666696c7465720603612f230873657175656e63650403',
  ],
  backlog: [
    { type: 'backlog', messages: 3, bytes: 300, oldestTimestamp: MS, dropped: 5, refuses: true },
    '01010906047479706506076261636b6c6f67086d65737361676573040305627974657304ac020f6f6c6465737454696d657374616d700480d095ffbc310764726f707065640405077265667573657303',
  ],
  feed: [
    { type: 'feed', head: 1, tail: 300, window: 200, sentUpTo: 100, messagesMax: 1_000, queueQos0: true },
    '01010907047479706506046665656404686561640401047461696c04ac020677696e646f7704c8010873656e745570546f04640b6d657373616765734d617804e807097175657565516f733003',
  ],
  entries: [
    { type: 'entries', sequences: [300], values: [RELEASED_VALUE], examined: 400 },
    '0101090404747970650607656e74726965730973657175656e636573080104ac020676616c7565730801070112086578616d696e6564049003',
  ],
  locations: [
    {
      type: 'locations',
      locations: ['absent', null, { receivers: [{ inbox: 'c2', node: 'n1', after: 300 }], queue: true }],
    },
    '01010902047479706506096c6f636174696f6e73096c6f636174696f6e7308030606616273656e74010902097265636569766572730801090305696e626f7806026332046e6f646506026e3105616674657204ac0205717565756503',
  ],
  online: [
    { type: 'online', nodes: ['n1'], queue: true },
    '01010903047479706506066f6e6c696e65056e6f646573080106026e3105717565756503',
  ],
  list: [
    { type: 'list', heads: [head], next: key, last: 'c1' as InboxId },
    '01010904047479706506046c6973740568656164730801090d0674656e616e7406017405696e626f78060263310b696e6361726e6174696f6e04ac020a636f6e6e656374696f6e06027831046e6f646506026e310475736572060175076164647265737306033a3a310870726f746f636f6c04050d6578706972795365636f6e6473043c0c646574616368656441744d730480d095ffbc310d737562736372697074696f6e7304040e7175657565644d6573736167657304050b717565756564427974657304d804046e65787407057400633100046c61737406026331',
  ],
  stored: [{ type: 'stored', indexes: [0, 300] }, '010109020474797065060673746f72656407696e64657865730802040004ac02'],
  filters: [
    { type: 'filters', subscriptions },
    '010109020474797065060766696c746572730d737562736372697074696f6e73080109030666696c7465720603612f2b076f7074696f6e73090403716f730402076e6f4c6f63616c031172657461696e41735075626c6973686564030e737562736372697074696f6e496404050770656e64696e6703',
  ],
  queue: [
    { type: 'queue', messages: 5, bytes: 600 },
    '01010903047479706506057175657565086d65737361676573040505627974657304d804',
  ],
  problems: [
    { type: 'problems', queues: [], more: true },
    '010109030474797065060870726f626c656d73067175657565730800046d6f726503',
  ],
  queues: [
    { type: 'queues', queues: [], more: true, indexing: true, end: key },
    '0101090504747970650606717565756573067175657565730800046d6f72650308696e646578696e670303656e6407057400633100',
  ],
  'preview-restore': [
    { type: 'preview-restore', outcomes: ['present'] },
    '010109020474797065060f707265766965772d726573746f7265086f7574636f6d65730801060770726573656e74',
  ],
}
frozen('a query result', STRUCTURED, answers)

// --- between nodes

const name = schema.nameOf(key)
const requests: EachType<WatchRequest> = {
  watch: [{ type: 'watch', name, connection: 'x1' }, '01ac0200057400633100027831'],
  unwatch: [{ type: 'unwatch', name, connection: 'x1' }, '01ac0201057400633100027831'],
  limit: [{ type: 'limit', name, upTo: 300 }, '01ac0202057400633100ac02'],
  pass: [
    { type: 'pass', name, incarnation: 300, hops: 1, message, retain: true, subscriptionIds: [5, 300] },
    '01ac0203057400633100ac0201010205ac022101054318bcfe568000000000012c00030002000000020000612f62703101016869',
  ],
}
frozen<WatchRequest>(
  'a watch request',
  {
    encode: (request) => {
      const writer = new WatchRequestWriter()
      writer.write(300, request)
      return writer.finish()
    },
    decode: (bytes) => readWatchRequests(bytes).requests[0],
  },
  {
    ...requests,
    'pass with a position': [
      { ...requests.pass[0], position: { inbox: 'c2', after: 300 } },
      '01ac0204057400633100ac0201010205ac022101054318bcfe568000000000012c00030002000000020000612f62703101016869 026332 ac02',
    ],
    'pass with an identity': [
      {
        ...requests.pass[0],
        position: { inbox: 'c2', after: 300 },
        identity: { publisher: 'p1', number: 400, floor: 350 },
      },
      '01ac0205057400633100ac0201010205ac022101054318bcfe568000000000012c00030002000000020000612f62703101016869 026332 ac02 027031 9003 de02',
    ],
  },
)

const ended = { incarnation: 300, reason: 'replaced' } as const
const updates: EachType<FeedUpdate> = {
  watching: [{ type: 'watching', name, connection: 'x1' }, '0100057400633100027831'],
  lost: [{ type: 'lost', name, connection: 'x1' }, '0101057400633100027831'],
  tail: [{ type: 'tail', name, sequence: 300, incarnation: undefined }, '0102057400633100ac02'],
  grown: [
    { type: 'grown', name, entry: { ...entry, packetId: 301 }, bytes: 38, incarnation: undefined },
    '0103057400633100ac02262d0205ac0201054318bcfe568000000000012c00030002000000020000612f62703101016869',
  ],
  assigned: [
    { type: 'assigned', name, member: 'c2', connection: 'x2', entry },
    '0104057400633100026332027832ac02262d0205ac0201054318bcfe568000000000012c00030002000000020000612f62703101016869',
  ],
  attached: [
    { type: 'attached', name, incarnation: 300, connection: 'x1', attachment: undefined },
    '0105057400633100ac02027831',
  ],
  edited: [{ type: 'edited', name, connection: 'x1' }, '0107057400633100027831'],
  ended: [{ type: 'ended', name, ...ended }, '0106057400633100ac0202'],
}
const updatesOf = (format: number): Format<FeedUpdate> => ({
  encode: (each) => {
    const writer = new FeedUpdateWriter(format)
    writeUpdate(writer, each)
    return writer.finish()
  },
  decode: (bytes) => readFeedUpdates(bytes)[0],
})
frozen('feed updates in format 1', updatesOf(1), updates)
frozen('feed updates in format 2', updatesOf(2), {
  tail: [{ ...updates.tail[0], incarnation: 7 }, '0202057400633100ac0207'],
  grown: [{ ...updates.grown[0], incarnation: 7 }, `02${updates.grown[1].slice(2)}07`],
})
frozen('feed updates in format 3', updatesOf(3), {
  attached: [{ ...updates.attached[0], attachment: 7 }, `03${updates.attached[1].slice(2)}07`],
})
const asking = onChannel({ ...FEED.request })
frozen(
  'a feed stream request',
  { ...asking, encode: null },
  { first: [{ number: 2 ** 40, format: 1 }, '010000000000'] },
)
frozen('a feed stream request', asking, { second: [{ number: 2 ** 40, format: 2 }, '010000000000 02'] })

function writeUpdate(writer: FeedUpdateWriter, each: FeedUpdate): void {
  switch (each.type) {
    case 'watching':
    case 'lost':
      return writer.watch(each.type, each.name, each.connection)
    case 'tail':
      return writer.tail(each.name, each.sequence, each.incarnation ?? 1)
    case 'grown':
      return writer.grown(each.name, each.entry, each.incarnation ?? 1)
    case 'assigned':
      return writer.assigned(each.name, each.member, each.connection, each.entry)
    case 'attached':
      return writer.attached(each.name, each.incarnation, each.connection, each.attachment ?? 1)
    case 'edited':
      return writer.edited(each.name, each.connection)
    case 'ended':
      return writer.ended(each.name, each.incarnation, each.reason)
  }
}
