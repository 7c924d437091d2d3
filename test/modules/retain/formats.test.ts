import type { TenantId } from '../../../src/domain/ids.ts'
import type { Message } from '../../../src/domain/message.ts'
import {
  decodeCommands,
  encodeCommands,
  type LastValueCommand,
  type RetainCommand,
  type RetainResponse,
} from '../../../src/retain/store/codec.ts'
import type { RetainQuery, RetainQueryResult } from '../../../src/retain/store/coprocessor.ts'
import {
  type LastValue,
  type LastValueStep,
  readLastValue,
  writeLastValue,
} from '../../../src/retain/store/last-value.ts'
import * as schema from '../../../src/retain/store/schema.ts'
import { decodeHead, decodeUsage, encodeHead, encodeUsage } from '../../../src/retain/store/usage-index.ts'
import { type EachType, type Format, frozen, STRUCTURED } from '../../support/formats.ts'

const TIMESTAMP = 1_700_000_000_000 * 1_024
const message: Message = {
  topic: 'a/b',
  payload: Buffer.from('hi'),
  qos: 1,
  retain: true,
  properties: Buffer.of(1, 1),
  expirySeconds: 300,
  timestamp: TIMESTAMP,
  publisher: 'p1',
}
const key = schema.topicKey('t' as TenantId, 'a/b')
const slot = schema.messageSlot(message)

const commands: EachType<RetainCommand> = {
  set: [
    { type: 'set', key, slot, topicsMax: Number.POSITIVE_INFINITY, bytesMax: 300 },
    '010100067401610162012f014318bcfe568000004278bcfe9fbe000001054318bcfe568000000000012c0000000200000002000070310101686900ad02',
  ],
  clear: [{ type: 'clear', key, timestamp: TIMESTAMP }, '01010106740161016201084318bcfe56800000'],
  purge: [{ type: 'purge', from: key, olderThanSeconds: 300 }, '01010206740161016201ac02'],
  expire: [{ type: 'expire', deadlineMs: 1_700_000_000_000, key }, '01010380d095ffbc3106740161016201'],
  'last-value': [
    { type: 'last-value', key, step: { op: 'ensure', value: 'v' }, topicsMax: 2 },
    '0101060674016101620102017603',
  ],
  'remove-tenant': [{ type: 'remove-tenant', from: key }, '01010706740161016201'],
  rebuild: [{ type: 'rebuild' }, '010104'],
  restore: [
    { type: 'restore', key, slot, replace: true },
    '010105067401610162012f014318bcfe568000004278bcfe9fbe000001054318bcfe568000000000012c0000000200000002000070310101686901',
  ],
}
frozen<RetainCommand>(
  'a command in the log',
  { encode: (command) => encodeCommands([command]), decode: (entry) => decodeCommands(entry)[0] },
  commands,
)

frozen<LastValueStep>(
  'a step on a last value',
  {
    encode: (step) => encodeCommands([{ type: 'last-value', key, step, topicsMax: 2 }]),
    decode: (entry) => (decodeCommands(entry)[0] as LastValueCommand).step,
  },
  {
    claim: [
      { op: 'claim', id: 'i', value: 'v', traits: 3, everyMs: 1_000 },
      '01010606740161016201000176016903408f40000000000003',
    ],
    settle: [
      { op: 'settle', id: 'i', value: 'v', last: 'v', traits: 3, isPending: true },
      '0101060674016101620101017601690301760103',
    ],
  },
)
frozen<LastValue>(
  'a last value on disk',
  { encode: (record) => writeLastValue(record, 0), decode: readLastValue },
  {
    claimed: [
      { value: 'v', traits: 3, publishedMs: 1, claims: [{ id: 'i', value: 'v', sinceMs: 2, isContested: true }] },
      '03000000000000000041c20642000000000176033ff00000000000000101690176400000000000000001',
    ],
  },
)

frozen<Message>(
  'a retained message on disk',
  { encode: schema.messageSlot, decode: (value) => schema.readSlotMessage(key, value) },
  {
    message: [
      message,
      '014318bcfe568000004278bcfe9fbe000001054318bcfe568000000000012c00000002000000020000703101016869',
    ],
  },
)
frozen(
  'the header of a slot on disk',
  {
    encode: ({ timestamp, deadlineMs }) => schema.tombstoneSlot(timestamp, deadlineMs),
    decode: schema.readSlot,
  },
  {
    tombstone: [
      { message: false, timestamp: TIMESTAMP, deadlineMs: 1_700_000_030_000 },
      '024318bcfe568000004278bcfe5dd30000',
    ],
  },
)
frozen(
  'the head of the usage index',
  { encode: encodeHead, decode: decodeHead },
  {
    head: [
      { end: Buffer.from('e'), position: Buffer.from('p'), total: { topics: 2, bytes: 300 } },
      '010302ac0201650170',
    ],
  },
)
frozen(
  'the usage of a tenant',
  { encode: encodeUsage, decode: decodeUsage },
  { usage: [{ topics: 2, bytes: 300 }, '02ac02'] },
)

const KEY: Format<Uint8Array> = { encode: (bytes) => bytes, decode: null }
const usageIndex = schema.usageIndexStart({ start: Buffer.from('s'), end: undefined })!
frozen('keys', KEY, {
  topic: [schema.topicKey('t\x01' as TenantId, 'a//\x02'), '74020201610101020301'],
  usageIndex: [schema.headKey(usageIndex), '730000'],
  usage: [schema.usageKey(usageIndex, schema.tenantStart('t' as TenantId)), '7300017401'],
  time: [schema.timeKey(usageIndex, 1_700_000_000_000, key), '7300020000018bcfe56800740161016201'],
})

// --- queries and responses

const usage = { topics: 2, bytes: 300 }
const responses: EachType<RetainResponse> = {
  set: [
    { type: 'set', result: 'quota-topics', usage },
    '010109030474797065060373657406726573756c74060c71756f74612d746f70696373057573616765090206746f70696373040205627974657304ac02',
  ],
  purge: [
    { type: 'purge', cleared: 3, next: key },
    '0101090304747970650605707572676507636c65617265640403046e6578740706740161016201',
  ],
  'last-value': [
    { type: 'last-value', result: { outcome: 'done', value: 'v', traits: 3, ageMs: 2 }, usage },
    '010109030474797065060a6c6173742d76616c756506726573756c740904076f7574636f6d650604646f6e650576616c7565060176067472616974730403056167654d730402057573616765090206746f70696373040205627974657304ac02',
  ],
  none: [{ type: 'none' }, '01010901047479706506046e6f6e65'],
  restore: [
    { type: 'restore', outcome: 'replaced' },
    '0101090204747970650607726573746f7265076f7574636f6d6506087265706c61636564',
  ],
}
frozen('a command response', STRUCTURED, responses)
const queries: EachType<RetainQuery> = {
  export: [
    { type: 'export', from: key, to: Buffer.of(116, 2) },
    '01010903047479706506066578706f72740466726f6d070674016101620102746f07027402',
  ],
  get: [{ type: 'get', key }, '0101090204747970650603676574036b65790706740161016201'],
  match: [
    { type: 'match', tenant: 't' as TenantId, filter: 'a/#', from: key, messagesMax: 300, bytesMax: 4_000 },
    '01010906047479706506056d617463680674656e616e740601740666696c7465720603612f230466726f6d07067401610162010b6d657373616765734d617804ac020862797465734d617804a01f',
  ],
  usage: [{ type: 'usage', tenant: 't' as TenantId }, '010109020474797065060575736167650674656e616e74060174'],
  digests: [{ type: 'digests', keys: [key] }, '010109020474797065060764696765737473046b65797308010706740161016201'],
}
frozen('a query', STRUCTURED, queries)
const answers: EachType<RetainQueryResult> = {
  export: [
    { type: 'export', slots: [[key, Buffer.of(1, 2)]], next: key },
    '01010903047479706506066578706f727405736c6f747308010802070674016101620107020102046e6578740706740161016201',
  ],
  page: [
    { type: 'page', messages: [message], next: key },
    '010109030474797065060470616765086d657373616765730801090805746f7069630603612f62077061796c6f61640702686903716f7304010672657461696e030a70726f70657274696573070201010d6578706972795365636f6e647304ac020974696d657374616d7004808080adf9e78b03097075626c697368657206027031046e6578740706740161016201',
  ],
  usage: [
    { type: 'usage', usage },
    '01010902047479706506057573616765057573616765090206746f70696373040205627974657304ac02',
  ],
  digests: [
    { type: 'digests', digests: [schema.slotDigest(slot), null] },
    '01010902047479706506076469676573747307646967657374730802060d34373a2d33353832353431393701',
  ],
}
frozen('a query result', STRUCTURED, answers)
