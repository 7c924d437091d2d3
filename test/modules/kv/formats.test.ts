import { expect, test } from 'vitest'
import type { NodeId } from '../../../src/domain/ids.ts'
import type { CommandBatch } from '../../../src/kv/client/transport.ts'
import { decodeFirstVoters, encodeFirstVoters, type FirstVoter } from '../../../src/kv/controller/key-space-record.ts'
import { decodeSplits, encodeSplits } from '../../../src/kv/controller/split-points.ts'
import { encodeNumber, writesOf } from '../../../src/kv/engine/disk/layout.ts'
import { decodeCommands, encodeCommands } from '../../../src/kv/meta/codec.ts'
import type { MetaChange, MetaCommand, MetaQuery, MetaQueryResult, MetaResponse } from '../../../src/kv/meta/index.ts'
import {
  clusterKey,
  clusterValue,
  gateKey,
  gateValue,
  goneKey,
  goneValue,
  memberKey,
  memberValue,
  originKey,
  originValue,
  readRecord,
  readTotals,
  settingKey,
  settingValue,
  totalsValue,
} from '../../../src/kv/meta/schema.ts'
import { createFrameReader } from '../../../src/kv/raft/frame-bytes.ts'
import { hashWrites, joinHashes } from '../../../src/kv/range/checksum.ts'
import type { KeySpaceName, RangeDescriptor } from '../../../src/kv/range/coprocessor.ts'
import { decodeEntry, type Entry, encodeEntry } from '../../../src/kv/range/entry.ts'
import { decodeMergeState, encodeMergeState } from '../../../src/kv/range/merge.ts'
import * as rangeSchema from '../../../src/kv/range/schema.ts'
import { countKey, numberValue, recordKey, recordValue, revisionKey } from '../../../src/kv/records/schema.ts'
import {
  decodeBatch,
  decodeRequest,
  decodeResponses,
  encodeBatch,
  encodeRequest,
  encodeResponses,
  keySpaceOf,
} from '../../../src/kv/remote/call-codec.ts'
import { decodeLeaseMessages, encodeLeaseMessages } from '../../../src/kv/remote/lease-links.ts'
import { RECEIPT } from '../../../src/kv/remote/memory-acks.ts'
import { decodePackets, encodePackets } from '../../../src/kv/remote/packet-codec.ts'
import type { Pair } from '../../../src/kv/snapshot/chunker.ts'
import { Packer, Unpacker } from '../../../src/kv/snapshot/chunker.ts'
import { decodeMarker, encodeMarker } from '../../../src/kv/snapshot/schema.ts'
import * as raftSchema from '../../../src/kv/store/replica/raft-schema.ts'
import type { Packet } from '../../../src/kv/store/transport/packet.ts'
import { RESPONSE_CODEC } from '../../../src/kv/store/transport/response-codec.ts'
import { type EachType, type Format, frozen, onChannel, STRUCTURED } from '../../support/formats.ts'
import { bytes, LIMITS } from './snapshot/fixture.ts'

const DESCRIPTOR: RangeDescriptor = {
  id: 'r1',
  service: 'inbox',
  epoch: { version: 2, confVersion: 300 },
  start: bytes('b'),
  end: undefined,
  replicas: [
    { store: 's1', replica: 1, role: 'voter' },
    { store: 's2', replica: 2, role: 'learner' },
  ],
}
const CONFIG = { voters: [1, 2], outgoing: [1, 3], learners: [4], learnersNext: [3], autoLeave: true }

/** Copies a frame, because the encoder reuses its buffer. */
const copied = (frame: Uint8Array) => new Uint8Array(frame)
/** Keys are only looked up, so they have no decoder. */
const KEY: Format<Uint8Array> = { encode: copied, decode: null }

// Messages between stores. Raft and snapshot messages have their own tables, in the tests of their codecs.

const packets: EachType<Packet> = {
  raft: [{ type: 'raft', range: 'r1', message: { type: 'wake', from: 1, to: 2, term: 3 } }, '01080109027231010203'],
  'descriptor-request': [{ type: 'descriptor-request', range: 'r1', replica: 300 }, '010001027231ac02'],
  descriptor: [
    { type: 'descriptor', descriptor: DESCRIPTOR },
    '0100021b02723105696e626f7802ac02010162000202733101010273320202',
  ],
  gone: [{ type: 'gone', range: 'r1', replica: 2 }, '01000302723102'],
  merged: [{ type: 'merged', range: 'r2', into: 'r1', version: 5 }, '01000502723202723105'],
  'merge-ask': [
    { type: 'merge-ask', range: 'r2', left: 'r1', version: 5, stores: ['s1', 's2'], thaw: true },
    '010006027232027231050102027331027332',
  ],
  'merge-answer': [
    {
      type: 'merge-answer',
      range: 'r1',
      right: 'r2',
      version: 5,
      state: 'refused',
      descriptor: DESCRIPTOR,
      index: 300,
      term: 7,
      reason: 'no',
    },
    '0100070272310272320502011b02723105696e626f7802ac02010162000202733101010273320202ac0207026e6f',
  ],
  checksum: [{ type: 'checksum', range: 'r1', index: 9, hash: 0xdeadbeef }, '01000802723109effdb6f50d'],
  'replicated-index': [{ type: 'replicated-index', range: 'r1', index: 300 }, '01000a027231ac02'],
  'scrub-request': [
    {
      type: 'scrub-request',
      range: 'r1',
      term: 3,
      round: 4,
      index: 300,
      urgent: true,
      segment: {
        spans: [
          { start: Uint8Array.of(1), end: Uint8Array.of(2) },
          { start: Uint8Array.of(3), end: undefined },
        ],
        recordsMax: 8,
        bytesMax: 9,
      },
    },
    '010014027231000304ac02010201010101020103000809',
  ],
  'scrub-vote': [
    { type: 'scrub-vote', range: 'r1', term: 3, round: 4, vote: { records: 5, hash: 0xdeadbeef }, restMs: 6 },
    '0100140272310103040005deadbeef06',
  ],
  'scrub-verdict': [
    { type: 'scrub-verdict', range: 'r1', replica: 2, verdict: { type: 'outvoted', index: 9 } },
    '01001402723102020109',
  ],
  'scrub-wanted': [{ type: 'scrub-wanted', range: 'r1', urgent: true }, '0100140272310301'],
  damaged: [{ type: 'damaged', range: 'r1', replica: 2 }, '01000902723102'],
  'store-heartbeat': [{ type: 'store-heartbeat', round: 2 ** 49, revision: 0 }, '01000b808080808080800100'],
  'store-heartbeat-answer': [
    { type: 'store-heartbeat-answer', round: 300, revision: 7, ranges: [{ range: 'r1', replica: 2, term: 3 }] },
    '01000cac0207020272310203',
  ],
  snapshot: [
    { type: 'snapshot', service: 'retain', toSender: true, message: { type: 'credit', stream: 1, upTo: 9 } },
    '010004050401040109',
  ],
}
frozen<Packet>(
  'store packets',
  { encode: (packet) => encodePackets([packet]), decode: (frame) => decodePackets(frame)[0] },
  {
    ...packets,
    'frozen for a merge': [
      {
        type: 'merge-answer',
        range: 'r1',
        right: 'r2',
        version: 5,
        state: 'frozen',
        descriptor: null,
        index: 300,
        term: 7,
        reason: '',
      },
      '010007027231027232050000ac0207',
    ],
    thawed: [
      {
        type: 'merge-answer',
        range: 'r1',
        right: 'r2',
        version: 5,
        state: 'thawed',
        descriptor: null,
        index: 300,
        term: 7,
        reason: '',
      },
      '010007027231027232050100ac0207',
    ],
    'vote missed': [
      { type: 'scrub-vote', range: 'r1', term: 3, round: 4, vote: 'missed', restMs: 6 },
      '0100140272310103040106',
    ],
    'no vote': [
      { type: 'scrub-vote', range: 'r1', term: 3, round: 4, vote: 'none', restMs: 6 },
      '0100140272310103040206',
    ],
    passed: [
      { type: 'scrub-verdict', range: 'r1', replica: 2, verdict: { type: 'passed', tookMs: 300 } },
      '010014027231020200ac02',
    ],
    disputed: [
      { type: 'scrub-verdict', range: 'r1', replica: 2, verdict: { type: 'disputed', key: bytes('k') } },
      '010014027231020202016b',
    ],
    settled: [{ type: 'scrub-verdict', range: 'r1', replica: 2, verdict: { type: 'settled' } }, '010014027231020203'],
    'unchanged ranges': [{ type: 'store-heartbeat-answer', round: 300, revision: 7, ranges: null }, '01000cac020700'],
  },
)

const META = { encode: encodeCommands, decode: decodeCommands, values: RESPONSE_CODEC }
const gone: MetaCommand = { type: 'gone', host: 'h1' as NodeId }
const run = { stream: 'h1.2', previous: 6, first: 9, count: 1, answered: 5 }
const batch = { range: 'r1', epochVersion: 2, keys: [bytes('k')], commands: [gone], bytes: 300, early: true }
type Batch = CommandBatch<MetaCommand> & { receipt: number }
frozen<Batch>(
  'a batch of commands for a range',
  {
    encode: (value) => encodeBatch('cluster', value, META, value.receipt),
    decode: (frame) => {
      const cursor = createFrameReader(frame, 'a batch')
      return keySpaceOf(cursor) === 'cluster' ? decodeBatch(cursor, META) : null
    },
  },
  {
    plain: [{ ...batch, run, receipt: 7 }, '010302723102070468312e3206090105ac0201016b06010107026831'],
    'after a split': [
      { ...batch, run: { ...run, apart: [[7, 8]] }, receipt: 7 },
      '010302723102070468312e3206090105ac0201016b060101070268310708',
    ],
  },
)
frozen<{ replica: number; term: number }>(
  'a range query behind the gate read-witness',
  {
    encode: (witness) =>
      encodeRequest(
        'inbox',
        { range: 'r1', epochVersion: 2, key: bytes('k'), linearizable: true, query: 1, witness },
        RESPONSE_CODEC,
      ),
    decode: (frame) => {
      const cursor = createFrameReader(frame, 'a query')
      keySpaceOf(cursor)
      return decodeRequest(cursor, RESPONSE_CODEC).witness!
    },
  },
  { witnessed: [{ replica: 3, term: 7 }, '010102723102016b0104010104010307'] },
)
frozen<{ service: KeySpaceName; query: unknown }>(
  'a range query',
  {
    encode: ({ service, query }) =>
      encodeRequest(
        service,
        { range: 'r1', epochVersion: 2, key: bytes('k'), linearizable: true, query },
        RESPONSE_CODEC,
      ),
    decode: (frame) => {
      const cursor = createFrameReader(frame, 'a question')
      return { service: keySpaceOf(cursor), query: decodeRequest(cursor, RESPONSE_CODEC).query }
    },
  },
  {
    dist: [{ service: 'dist', query: 1 }, '010002723102016b010401010401'],
    inbox: [{ service: 'inbox', query: 1 }, '010102723102016b010401010401'],
    retain: [{ service: 'retain', query: 1 }, '010202723102016b010401010401'],
    cluster: [{ service: 'cluster', query: 1 }, '010302723102016b010401010401'],
    delayed: [{ service: 'delayed', query: 1 }, '010402723102016b010401010401'],
  },
)
frozen<FirstVoter[]>(
  'the record of a key space',
  { encode: encodeFirstVoters, decode: decodeFirstVoters },
  {
    two: [
      [
        { store: 's1', incarnation: 300 },
        { store: 's2', incarnation: 0 },
      ],
      '02 027331 ac02 027332 00',
    ],
  },
)
frozen(
  'supplied split keys',
  { encode: encodeSplits, decode: decodeSplits },
  {
    pending: [{ keys: [], pending: true }, '01'],
    keys: [{ keys: [bytes('a'), bytes('bc')], pending: false }, '00 0161 026263'],
  },
)
frozen<readonly unknown[]>(
  'range responses',
  {
    encode: (values) => encodeResponses(values, RESPONSE_CODEC),
    decode: (frame) => decodeResponses(frame, RESPONSE_CODEC),
  },
  {
    plain: [
      [undefined, null, false, true, 300, -1.5, 'é', Uint8Array.of(1, 2), [1], { a: 'b' }],
      '0026010a0001020304ac020508bff80000000000000602c3a9070201020801040109010161060162',
    ],
  },
)
frozen('an early acknowledgement', onChannel(RECEIPT), {
  receipt: [{ stream: 'h1.2', number: 2 ** 40 }, '01000000000068312e32'],
})

type Envelopes = Parameters<typeof encodeLeaseMessages>[0]
const who = { holder: 'h2', incarnation: 7 }
frozen<Envelopes>(
  'lease messages',
  { encode: encodeLeaseMessages, decode: (frame) => decodeLeaseMessages(Buffer.from(frame)) },
  {
    requests: [
      [
        {
          kind: 'match',
          range: 'r1',
          message: { type: 'request', request: { ...who, sequence: 3, applied: 9, version: 2 } },
        },
        { kind: 'node', range: 'r2', message: { type: 'applied', report: { ...who, applied: 10 } } },
      ],
      '010000000002723100000000026832401c0000000000004008000000000000402200000000000040000000000000000100000002723201000000026832401c0000000000004024000000000000',
    ],
    answers: [
      [
        {
          kind: 'match',
          range: 'r1',
          message: { type: 'answer', answer: { type: 'granted', ...who, sequence: 3, index: 9, forMs: 2_500 } },
        },
        {
          kind: 'node',
          range: 'r2',
          message: { type: 'answer', answer: { type: 'refused', ...who, sequence: 4, reason: 'fenced' } },
        },
      ],
      '010000000002723102000000026832401c0000000000004008000000000000402200000000000040a38800000000000100000002723203000000026832401c000000000000401000000000000002',
    ],
  },
)
frozen<readonly Pair[]>(
  'keys and values in a snapshot',
  {
    encode: (pairs) => {
      const left = [...pairs]
      return new Packer(() => left.shift() ?? null, 100).chunk()!
    },
    decode: (chunk) => {
      const pairs: Pair[] = []
      new Unpacker(LIMITS).push(chunk, (pair) => pairs.push(pair))
      return pairs
    },
  },
  {
    pairs: [
      [
        { of: 'data', key: bytes('key'), value: bytes('v') },
        { of: 'record', key: bytes('r'), value: bytes('') },
      ],
      '0003016b65797601010072',
    ],
  },
)

// A range's log and metadata.

const head = { logic: 1, nowMs: 1_700_000_000_000, epochVersion: 2 }
const entries: EachType<Entry<MetaCommand>> = {
  commands: [
    { type: 'commands', ...head, runs: [run, { ...run, apart: [[7, 8]] }], commands: [gone, gone] },
    '01000180d095ffbc3102020468312e32060901050468312e32060901050a0102070268310702683101010708',
  ],
  split: [{ type: 'split', ...head, key: bytes('m'), child: 'r2' }, '01010180d095ffbc3102016d027232'],
  'merge-begin': [
    { type: 'merge-begin', ...head, right: 'r2', version: 5, confVersion: 6, stores: ['s1', 's2'] },
    '01020180d095ffbc3102027232050602027331027332',
  ],
  'merge-commit': [
    { type: 'merge-commit', ...head, right: DESCRIPTOR, index: 300, term: 7 },
    '01030180d095ffbc31021b02723105696e626f7802ac02010162000202733101010273320202ac0207',
  ],
  'merge-cancel': [{ type: 'merge-cancel', ...head, right: 'r2', version: 5 }, '01040180d095ffbc310202723205'],
  'merge-end': [{ type: 'merge-end', ...head, right: 'r2', version: 5 }, '01050180d095ffbc310202723205'],
  freeze: [{ type: 'freeze', ...head, left: 'r1', confVersion: 6 }, '01060180d095ffbc310202723106'],
  thaw: [{ type: 'thaw', ...head }, '01070180d095ffbc3102'],
}
frozen<Entry<MetaCommand>>(
  'an entry of a range',
  { encode: (entry) => encodeEntry(entry, encodeCommands), decode: (entry) => decodeEntry(entry, decodeCommands) },
  entries,
)

type LogEntry = Parameters<typeof raftSchema.encodeLogEntry>[0]
const logEntries: EachType<LogEntry> = {
  command: [{ type: 'command', index: 9, term: 300, data: bytes('ab'), change: null }, '01ac0200026162'],
  config: [
    {
      type: 'config',
      index: 9,
      term: 3,
      data: bytes('x'),
      change: {
        members: [
          { type: 'add-voter', id: 4 },
          { type: 'add-learner', id: 5 },
          { type: 'remove', id: 6 },
        ],
        leave: 'explicit',
      },
    },
    '01030101030004010502060178',
  ],
  empty: [{ type: 'empty', index: 9, term: 3, data: bytes(''), change: null }, '01030200'],
}
frozen<LogEntry>(
  'the log on disk',
  { encode: raftSchema.encodeLogEntry, decode: (entry) => raftSchema.decodeLogEntry(9, entry) },
  logEntries,
)
frozen(
  'the state of a log on disk',
  { encode: raftSchema.encodeState, decode: raftSchema.decodeState },
  { state: [{ hardState: { term: 3, vote: 2, commit: 300 }, compacted: { index: 200, term: 1 } }, '010302ac02c80101'] },
)
frozen<{ config: typeof CONFIG; next: number }>(
  'the configuration of a group on disk',
  { encode: ({ config, next }) => raftSchema.encodeConfig(config, next), decode: raftSchema.decodeConfig },
  { config: [{ config: CONFIG, next: 5 }, '01020102020103010401030105'] },
)
frozen<raftSchema.ReplicaTombstone>(
  'a replica tombstone',
  {
    encode: ({ replica, absorption }) => raftSchema.encodeTombstone(replica, absorption),
    decode: raftSchema.decodeTombstone,
  },
  {
    removed: [{ replica: 300, absorption: null }, 'ac02'],
    merged: [{ replica: 2, absorption: { into: 'r1', version: 5 } }, '0202723105'],
  },
)
frozen(
  'an uninitialized replica',
  { encode: raftSchema.encodeUninitialized, decode: raftSchema.decodeUninitialized },
  {
    newcomer: [
      { replica: 3, emptiedFor: { index: 300, term: 2 }, descriptor: DESCRIPTOR },
      '0103ac02021b02723105696e626f7802ac02010162000202733101010273320202',
    ],
  },
)
frozen<readonly raftSchema.Place[]>(
  'the replica placements of a configuration change',
  { encode: raftSchema.encodePlaces, decode: raftSchema.decodePlaces },
  { places: [[{ replica: 3, store: 's3' }], '0103027333'] },
)
frozen(
  'a snapshot install marker',
  { encode: encodeMarker, decode: decodeMarker },
  {
    marker: [
      { replica: 2, snapshot: { index: 300, term: 1 }, boundaries: [{ start: bytes('a'), end: undefined }] },
      '0102ac02010101016100',
    ],
  },
)
frozen(
  'a descriptor',
  { encode: rangeSchema.encodeDescriptor, decode: rangeSchema.decodeDescriptor },
  {
    descriptor: [DESCRIPTOR, '02723105696e626f7802ac02010162000202733101010273320202'],
  },
)
frozen(
  'the applied state',
  { encode: rangeSchema.encodeApplied, decode: rangeSchema.decodeApplied },
  {
    applied: [{ index: 300, nowMs: 1_700_000_000_000, hash: 0xdeadbeef }, 'ac0280d095ffbc31effdb6f50d'],
  },
)
frozen<rangeSchema.Mark>(
  'the mark of a stream',
  { encode: rangeSchema.encodeMark, decode: rangeSchema.decodeMark },
  {
    plain: [{ number: 300, nowMs: 1_700_000_000_000 }, 'ac0280d095ffbc31'],
    'after a split': [{ number: 9, nowMs: 5, open: [[7, 8]] }, '09050708'],
  },
)
frozen(
  'the merge state',
  { encode: encodeMergeState, decode: decodeMergeState },
  {
    both: [
      {
        taking: { right: 'r2', version: 5, stores: ['s1', 's2'], cancelled: true },
        frozen: { left: 'r0', index: 300 },
      },
      '01070272320502027331027332027230ac02',
    ],
  },
)
frozen('keys of a range and of its log', KEY, {
  descriptor: [rangeSchema.descriptorKey('inbox', 'r1'), '696e626f780072310064'],
  applied: [rangeSchema.appliedKey('inbox', 'r1'), '696e626f780072310061'],
  configuration: [rangeSchema.configKey('inbox', 'r1'), '696e626f780072310063'],
  newcomer: [rangeSchema.uninitializedKey('inbox', 'r1'), '696e626f78007231006e'],
  merge: [rangeSchema.mergeKey('inbox', 'r1'), '696e626f78007231006d'],
  mark: [rangeSchema.markKey('inbox', 'r1', 'h1.2'), '696e626f78007231007368312e32'],
  answers: [rangeSchema.answersKey('inbox', 'r1', 'h1.2', 300), '696e626f78007231007768312e3200000000000000012c'],
  entry: [raftSchema.entryKey('r1', 300), '72310065000000000000012c'],
  'state of the log': [raftSchema.stateKey('r1'), '72310073'],
  gone: [raftSchema.tombstoneKey('r1'), '72310067'],
  'lost writes': [raftSchema.LOSS_KEY, '0067'],
})

test('the replica checksum is the same across versions', () => {
  const writes = [
    { type: 'put', key: bytes('key'), value: bytes('value') },
    { type: 'delete', key: bytes('k') },
    { type: 'deleteRange', start: bytes('a'), end: bytes('b') },
  ] as const
  expect([hashWrites(7, writes), joinHashes(7, 8)]).toEqual([2166538605, 1244272528])
})

// The records of the meta range.

const changes = [{ section: 'tenants', name: 't1', value: bytes('v'), expected: 7 }]
const commands: EachType<MetaCommand> = {
  found: [
    { type: 'found', id: 'c1', name: 'flock', founder: 'h1' as NodeId, services: ['dist', 'inbox'] },
    '01010002633105666c6f636b02683102046469737405696e626f78',
  ],
  assign: [
    { type: 'assign', service: 'dist', store: 'h2' as NodeId, expected: 'h1' as NodeId },
    '0101010464697374026832026831',
  ],
  created: [{ type: 'created', service: 'dist', store: 'h2' as NodeId }, '0101020464697374026832'],
  set: [{ type: 'set', changes }, '010103010774656e616e747302743101017608'],
  register: [
    { type: 'register', host: 'h1' as NodeId, incarnation: 300, features: ['f1'] },
    '010104026831ac0201026631',
  ],
  fence: [{ type: 'fence', host: 'h1' as NodeId, incarnation: 300 }, '010105026831ac02'],
  leave: [{ type: 'leave', host: 'h1' as NodeId, leaving: true }, '01010602683101'],
  gone: [gone, '010107026831'],
  'write-records': [
    {
      type: 'write-records',
      skipConflicts: true,
      writes: [
        { table: 'users', tenant: 't', name: 'u', value: bytes('v'), expected: 7 },
        { table: 'markers', tenant: '', name: 'm', value: null },
      ],
    },
    '010108 01 02 | 00 0174 0175 01 0176 08 | 05 00 016d 00 00',
  ],
  'append-records': [
    { type: 'append-records', keep: 300, entries: [{ table: 'audit', tenant: 't', value: bytes('v') }] },
    '010109 ac02 01 | 04 0174 0176',
  ],
}
frozen<MetaCommand>(
  'a meta command',
  { encode: (command) => encodeCommands([command]), decode: (entry) => decodeCommands(entry)[0] },
  {
    ...commands,
    'set with limits': [
      {
        type: 'set',
        limits: [
          { section: 's', prefix: 'p', countMax: 300 },
          { section: 's', prefix: '', countMax: 1, bytesMax: 9 },
        ],
        changes: [{ section: 's', name: 'n', value: null, expected: null }],
      },
      '0101830201730170ac02000173000109010173016e0000',
    ],
    'write-records with a limit': [
      { type: 'write-records', countMax: 300, skipConflicts: false, writes: [] },
      '010188ac020000',
    ],
  },
)

/** Encodes the record that a change writes, preceded by its length-prefixed key. */
function recordOf(change: MetaChange): Uint8Array {
  const [key, value] = keyAndValueOf(change)
  return Buffer.concat([Buffer.of(key.length), key, value])
}

function keyAndValueOf(change: MetaChange): [Uint8Array, Uint8Array] {
  switch (change.type) {
    case 'cluster':
      return [clusterKey, clusterValue(change.cluster)]
    case 'origin':
      return [originKey(change.origin.service), originValue(change.origin)]
    case 'setting':
      return [settingKey(change.setting.section, change.setting.name), settingValue(change.setting)]
    case 'gate':
      return [gateKey(change.gate), gateValue()]
    case 'member':
      return [memberKey(change.member.host), memberValue(change.member)]
    case 'gone':
      return [goneKey(change.gone.host), goneValue(change.gone)]
    case 'setting-removed':
      throw new Error('The change wrote no record')
  }
}

const records: Omit<EachType<MetaChange>, 'setting-removed'> = {
  cluster: [
    { type: 'cluster', cluster: { id: 'c1', name: 'flock', founder: 'h1' as NodeId, foundedMs: 1_700_000_000_000 } },
    '01010102633105666c6f636b02683180d095ffbc31',
  ],
  origin: [
    { type: 'origin', origin: { service: 'dist', store: 'h1' as NodeId, created: true } },
    '0502646973740102683101',
  ],
  setting: [
    { type: 'setting', setting: { section: 'tenants', name: 't1', value: bytes('v'), version: 300 } },
    '0b0374656e616e747300743101ac020176',
  ],
  gate: [{ type: 'gate', gate: 'f1' }, '0304663101'],
  member: [
    {
      type: 'member',
      member: { host: 'h1' as NodeId, incarnation: 300, fenced: true, leaving: true, features: ['f1'] },
    },
    '0305683101ac020301026631',
  ],
  gone: [{ type: 'gone', gone: { host: 'h1' as NodeId, goneMs: 1_700_000_000_000 } }, '030668310180d095ffbc31'],
}
frozen<MetaChange>(
  'a meta record',
  {
    encode: recordOf,
    decode: (record) => readRecord(record.subarray(1, 1 + record[0]!), record.subarray(1 + record[0]!)),
  },
  records,
)
frozen(
  'the meta index records',
  { encode: totalsValue, decode: readTotals },
  {
    books: [{ revision: 300, settings: 2, bytes: 4_000 }, '01ac0202a01f'],
  },
)

const setting = { section: 'tenants', name: 't1', value: bytes('v'), version: 300 }
const responses: EachType<MetaResponse> = {
  done: [{ type: 'done', revision: 300 }, '0101090204747970650604646f6e65087265766973696f6e04ac02'],
  refused: [
    { type: 'refused', reason: 'conflict', detail: 'd', revision: 300, current: setting },
    '01010905047479706506077265667573656406726561736f6e0608636f6e666c6963740664657461696c060164087265766973696f6e04ac020763757272656e7409040773656374696f6e060774656e616e7473046e616d65060274310576616c75650701760776657273696f6e04ac02',
  ],
}
frozen('the response to a meta command', STRUCTURED, responses)
const queries: EachType<MetaQuery> = {
  'records-revision': [{ type: 'records-revision' }, '01010901047479706506107265636f7264732d7265766973696f6e'],
  snapshot: [
    { type: 'snapshot', from: bytes('k'), bytesMax: 4_000, unless: 300 },
    '0101090404747970650608736e617073686f740466726f6d07016b0862797465734d617804a01f06756e6c65737304ac02',
  ],
  setting: [
    { type: 'setting', section: 'tenants', name: 't1' },
    '010109030474797065060773657474696e670773656374696f6e060774656e616e7473046e616d6506027431',
  ],
}
frozen('a meta query', STRUCTURED, queries)
const answers: EachType<MetaQueryResult> = {
  'records-revision': [
    { type: 'records-revision', revision: 300 },
    '01010902047479706506107265636f7264732d7265766973696f6e087265766973696f6e04ac02',
  ],
  same: [{ type: 'same', revision: 300 }, '010109020474797065060473616d65087265766973696f6e04ac02'],
  page: [
    { type: 'page', revision: 300, changes: [{ type: 'gate', gate: 'f1' }], next: bytes('k') },
    '010109040474797065060470616765087265766973696f6e04ac02076368616e676573080109020474797065060467617465046761746506026631046e65787407016b',
  ],
  setting: [
    { type: 'setting', revision: 300, setting },
    '010109030474797065060773657474696e67087265766973696f6e04ac020773657474696e6709040773656374696f6e060774656e616e7473046e616d65060274310576616c75650701760776657273696f6e04ac02',
  ],
}
frozen('the response to a meta query', STRUCTURED, answers)
frozen<Uint8Array[]>(
  'the record store',
  { encode: (parts) => Buffer.concat(parts), decode: null },
  {
    revision: [[revisionKey, numberValue(300)], '10 | 01ac02'],
    'table count': [[countKey('roles'), numberValue(2)], '1101 | 0102'],
    'tenant count': [[countKey('tokens', 't'), numberValue(2)], '1102 7400 | 0102'],
    record: [
      [recordKey({ table: 'bans', tenant: 't', name: 'n' }), recordValue(300, bytes('v'))],
      '1203 7400 6e | 01ac02 0176',
    ],
  },
)

// The engine's own records.

frozen('the number of a batch', { encode: encodeNumber, decode: null }, { number: [2 ** 40, '0000010000000000'] })
frozen<null>(
  'a batch that a crash left pending',
  { encode: null, decode: (group) => ([...writesOf(group, 0, group.length)].length === 2 ? null : 'not two writes') },
  { batch: [null, '0003 01000000 01000000 6b 76 | 02ff 01000000 01000000 61 62'] },
)
