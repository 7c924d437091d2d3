import {
  type DelayedCommand,
  type DelayedResponse,
  decodeCommands,
  encodeCommands,
} from '../../../src/delayed/store/codec.ts'
import type { DelayedQuery, DelayedQueryResult } from '../../../src/delayed/store/queries.ts'
import * as schema from '../../../src/delayed/store/schema.ts'
import type { TenantId } from '../../../src/domain/ids.ts'
import { type EachType, frozen, STRUCTURED } from '../../support/formats.ts'

const tenant = 't' as TenantId
const dueMs = 1_700_000_000_000
const firstNumber = dueMs * 1_024
const summary = {
  topic: 'a/b',
  qos: 1,
  retain: true,
  expirySeconds: 300,
  timestamp: firstNumber,
  publisher: 'p',
} as const
const message = { ...summary, payload: Buffer.from('hi'), properties: Buffer.of(1, 1) }
const sender = { user: 'u', listener: 'l', address: '::1', fingerprint: 'f' }
const record = schema.encodeRecord({ message, sender: null })
const id = schema.createId(dueMs, firstNumber, record)
const civilId = schema.createId(schema.CIVIL_DUE + dueMs, firstNumber, record)
const limits = { messagesMax: 8, bytesMax: 300 }
const rows = [{ tenant, id, record }]

frozen(
  'delayed key',
  { encode: (key: Uint8Array) => key, decode: null },
  {
    batch: [schema.partKey(tenant, schema.PART.batch), '740062'],
    head: [schema.partKey(tenant, schema.PART.head), '740068'],
    message: [schema.partKey(tenant, schema.PART.message, id), '74006d018bcfe5680000062f3f95a00000c3c2a363'],
    marks: [schema.marksKey(tenant, 'p'), '740071a18b8ae270'],
  },
)
frozen(
  'delayed message',
  { encode: schema.encodeRecord, decode: schema.decodeRecord },
  {
    client: [
      { message, sender },
      '01010175016c033a3a3101662001054318bcfe568000000000012c00030001000000020000612f627001016869',
    ],
    api: [{ message, sender: null }, '01002001054318bcfe568000000000012c00030001000000020000612f627001016869'],
  },
)
frozen(
  'delayed head',
  { encode: schema.encodeHead, decode: schema.decodeHead },
  {
    used: [
      { messages: 1, bytes: 300, lastNumber: firstNumber, from: id },
      '0101ac02808080adf9e78b0312018bcfe5680000062f3f95a00000c3c2a363',
    ],
    civil: [
      { messages: 1, bytes: 300, lastNumber: firstNumber, from: civilId, civilFrom: civilId },
      '0201ac02808080adf9e78b0312818bcfe5680000062f3f95a00000c3c2a36312818bcfe5680000062f3f95a00000c3c2a363',
    ],
    empty: [{ messages: 0, bytes: 0, lastNumber: firstNumber, from: null }, '010000808080adf9e78b0300'],
  },
)
frozen(
  'delayed batch',
  { encode: schema.encodeBatch, decode: schema.decodeBatch },
  { one: [{ firstNumber, ids: [id] }, '01808080adf9e78b0301018bcfe5680000062f3f95a00000c3c2a363'] },
)
frozen(
  'delayed marks',
  { encode: schema.encodeMarks, decode: schema.decodeMarks },
  { two: [{ floor: 5, lastMs: dueMs, seen: [5, 7] }, '010580d095ffbc31020507'] },
)

const dedup = { publisher: 'p', number: 7, floor: 5 }
const commands: EachType<DelayedCommand> = {
  add: [
    { type: 'add', tenant, record, delayMs: 1_000, notBeforeMs: dueMs, ...limits, dedup },
    '01010001742301002001054318bcfe568000000000012c00030001000000020000612f627001016869e80780d095ffbc3108ac020101700705',
  ],
  restore: [
    { type: 'restore', tenant, id, record },
    '0101010174018bcfe5680000062f3f95a00000c3c2a3632301002001054318bcfe568000000000012c00030001000000020000612f627001016869',
  ],
  cancel: [{ type: 'cancel', tenant, ids: [id] }, '010102017401018bcfe5680000062f3f95a00000c3c2a363'],
  claim: [{ type: 'claim', tenant, ...limits }, '010103017408ac02'],
  'remove-tenant': [{ type: 'remove-tenant', tenant }, '0101060174'],
  finish: [{ type: 'finish', tenant, firstNumber }, '0101040174808080adf9e78b03'],
}
frozen<DelayedCommand>(
  'delayed command',
  { encode: (command) => encodeCommands([command]), decode: (bytes) => decodeCommands(bytes)[0] },
  {
    ...commands,
    'civil claim': [
      { type: 'claim', tenant, ...limits, now: { clusterMs: 1_000, civilMs: dueMs } },
      '010105017408ac02e80780d095ffbc31',
    ],
  },
)

const responses: EachType<DelayedResponse> = {
  add: [{ type: 'add', outcome: 'stored' }, '0101090204747970650603616464076f7574636f6d65060673746f726564'],
  restore: [
    { type: 'restore', outcome: 'present' },
    '0101090204747970650607726573746f7265076f7574636f6d65060770726573656e74',
  ],
  cancel: [
    { type: 'cancel', outcomes: ['cancelled'] },
    '010109020474797065060663616e63656c086f7574636f6d65730801060963616e63656c6c6564',
  ],
  claim: [
    { type: 'claim', outcome: 'claimed', firstNumber },
    '0101090304747970650605636c61696d076f7574636f6d650607636c61696d65640b66697273744e756d62657204808080adf9e78b03',
  ],
  finish: [{ type: 'finish' }, '010109010474797065060666696e697368'],
}
frozen('delayed response', STRUCTURED, responses)

const queries: EachType<DelayedQuery> = {
  list: [
    { type: 'list', tenant, filter: '#', after: id, limit: 5 },
    '01010905047479706506046c6973740674656e616e740601740666696c7465720601230561667465720712018bcfe5680000062f3f95a00000c3c2a363056c696d69740405',
  ],
  get: [
    { type: 'get', tenant, id },
    '01010903047479706506036765740674656e616e740601740269640712018bcfe5680000062f3f95a00000c3c2a363',
  ],
  has: [
    { type: 'has', tenant, ids: [id] },
    '01010903047479706506036861730674656e616e740601740369647308010712018bcfe5680000062f3f95a00000c3c2a363',
  ],
  usage: [{ type: 'usage', tenant }, '010109020474797065060575736167650674656e616e74060174'],
  batch: [
    { type: 'batch', tenant, firstNumber },
    '010109030474797065060562617463680674656e616e740601740b66697273744e756d62657204808080adf9e78b03',
  ],
  export: [
    { type: 'export', from: Buffer.of(1), to: Buffer.of(255) },
    '01010903047479706506066578706f72740466726f6d07010102746f0701ff',
  ],
}
frozen('delayed query', STRUCTURED, queries)

const listed = { tenant, id: schema.formatId(id), dueMs, message: summary, sender, payloadBytes: 2 }
const results: EachType<DelayedQueryResult> = {
  list: [
    { type: 'list', messages: [listed], next: null },
    '01010903047479706506046c697374086d65737361676573080109060674656e616e740601740269640624303138626366653536383030303030363266336639356130303030306333633261333633056475654d730480d095ffbc31076d657373616765090605746f7069630603612f6203716f7304010672657461696e030d6578706972795365636f6e647304ac020974696d657374616d7004808080adf9e78b03097075626c69736865720601700673656e64657209040475736572060175086c697374656e657206016c076164647265737306033a3a310b66696e6765727072696e740601660c7061796c6f616442797465730402046e65787401',
  ],
  get: [
    { type: 'get', rows },
    '010109020474797065060367657404726f7773080109030674656e616e740601740269640712018bcfe5680000062f3f95a00000c3c2a363067265636f7264072301002001054318bcfe568000000000012c00030001000000020000612f627001016869',
  ],
  has: [{ type: 'has', found: [true] }, '010109020474797065060368617305666f756e64080103'],
  usage: [
    { type: 'usage', usage: { messages: 1, bytes: 300 } },
    '010109020474797065060575736167650575736167650902086d65737361676573040105627974657304ac02',
  ],
  batch: [
    { type: 'batch', rows },
    '0101090204747970650605626174636804726f7773080109030674656e616e740601740269640712018bcfe5680000062f3f95a00000c3c2a363067265636f7264072301002001054318bcfe568000000000012c00030001000000020000612f627001016869',
  ],
  export: [
    { type: 'export', rows, next: null },
    '01010903047479706506066578706f727404726f7773080109030674656e616e740601740269640712018bcfe5680000062f3f95a00000c3c2a363067265636f7264072301002001054318bcfe568000000000012c00030001000000020000612f627001016869046e65787401',
  ],
}
frozen('delayed query result', STRUCTURED, results)
