import type { TenantId } from '../../../../src/domain/ids.ts'
import { decodeBlock, decodePage, encodeBlock, packMessage } from '../../../../src/stream/store/block.ts'
import { decodeCommands, encodeCommands, type StreamCommand } from '../../../../src/stream/store/codec.ts'
import type { Results, StreamQuery } from '../../../../src/stream/store/queries.ts'
import * as schema from '../../../../src/stream/store/schema.ts'
import { type EachType, frozen, STRUCTURED } from '../../../support/formats.ts'
import { messageOf } from './harness.ts'

const name = schema.partitionName({ tenant: 't' as TenantId, id: 'abcdefghijkl' }, 2)
const timeMs = 1_700_000_000_000
const message = packMessage(messageOf('a/b', 'hi'))
const totals = { messages: 3, bytes: 300 }
const times = { oldestMs: timeMs, newestMs: timeMs + 1 }
const segment = { number: 4, start: 5, end: 9, ...times, ...totals, purgedMessages: 1, purgedBytes: 100 }
const head: schema.Head = {
  version: 1,
  retentionMs: 2,
  retentionBytes: 3,
  removedMs: 4,
  firstOffset: 5,
  nextOffset: 9,
  ...totals,
  lastMs: 10,
  ...times,
  expiryBaseMs: 11,
  closed: 12,
  nextSegment: 13,
  dropFrom: 14,
  dropTo: 15,
  generation: 16,
  generationMs: 17,
  publishers: 18,
  open: segment,
}
const segmentPart = (part: keyof typeof schema.SEGMENT_PART) =>
  schema.segmentPartKey(name, 4, schema.SEGMENT_PART[part])

frozen(
  'stream key',
  { encode: (key: Uint8Array) => key, decode: null },
  {
    block: [schema.withNumber(segmentPart('block'), 9), '74006162636465666768696a6b6c027300000000000462000000000009'],
    index: [
      schema.indexKey(segmentPart('index'), 'a/b', 9),
      '74006162636465666768696a6b6c027300000000000469612f6200000000000009',
    ],
    purged: [segmentPart('purged'), '74006162636465666768696a6b6c027300000000000470'],
    directory: [
      schema.withNumber(schema.headPartKey(name, schema.HEAD_PART.directory), 9),
      '74006162636465666768696a6b6c027a64000000000009',
    ],
    head: [schema.headKey(name), '74006162636465666768696a6b6c027a68'],
    marks: [schema.withText(schema.generationKey(name, 1), 'p'), '74006162636465666768696a6b6c027a7100000000000170'],
  },
)
frozen(
  'stream head',
  { encode: schema.encodeHead, decode: schema.decodeHead },
  {
    'with a jump': [
      { ...head, open: null, jumps: [{ start: 6, end: 8 }] },
      '0101020304050903ac020a80d095ffbc3181d095ffbc310b0c0d0e0f101112000608',
    ],
    'with counted marks': [
      { ...head, marks: { current: 19, previous: 20 }, open: null, jumps: [{ start: 6, end: 8 }] },
      '0201020304050903ac020a80d095ffbc3181d095ffbc310b0c0d0e0f1011121314000608',
    ],
    open: [
      head,
      '0101020304050903ac020a80d095ffbc3181d095ffbc310b0c0d0e0f1011120104050980d095ffbc3181d095ffbc3103ac020164',
    ],
  },
)
frozen(
  'stream segment',
  { encode: schema.encodeSegment, decode: schema.decodeSegment },
  { closed: [segment, '0104050980d095ffbc3181d095ffbc3103ac020164'] },
)
frozen('purged totals', { encode: schema.encodePurged, decode: schema.decodePurged }, { some: [totals, '0103ac02'] })
frozen(
  'stream marks',
  { encode: schema.encodeMarks, decode: schema.decodeMarks },
  { two: [{ floor: 5, seen: [6, 9] }, '0105020103'] },
)
frozen(
  'stream block',
  { encode: encodeBlock, decode: decodeBlock },
  {
    'with a hole': [
      { timeMs, offsets: [5, 8], messages: [message, message] },
      '0180d095ffbc31051e01013ff0000000000000ffffffff00030001000000000000612f62706869031e01013ff0000000000000ffffffff00030001000000000000612f62706869',
    ],
  },
)
frozen(
  'stream page',
  { encode: null, decode: (bytes) => decodePage(bytes, 2) },
  {
    one: [
      [{ partition: 2, offset: 5, timeMs: 7, message: messageOf('a/b', 'hi') }],
      '05 07 1e 01013ff0000000000000ffffffff00030001000000000000 612f62 70 6869',
    ],
  },
)

const commands: EachType<StreamCommand> = {
  append: [
    { type: 'append', name, message, dedup: { publisher: 'p', number: 9, floor: 7 } },
    '010100000f74006162636465666768696a6b6c021e01013ff0000000000000ffffffff00030001000000000000612f627068690201700907',
  ],
  configure: [
    { type: 'configure', name, version: 1, retentionMs: 2, retentionBytes: 3 },
    '010101000f74006162636465666768696a6b6c02010203',
  ],
  repair: [
    { type: 'repair', name, version: 1, retentionMs: 2, retentionBytes: 3 },
    '01010b000f74006162636465666768696a6b6c02010203',
  ],
  recovered: [{ type: 'recovered', name: '' }, '01010c0000'],
  remove: [{ type: 'remove', name }, '010102000f74006162636465666768696a6b6c02'],
  restore: [
    { type: 'restore', name, after: 4, offset: 5, timeMs, message },
    '010103000f74006162636465666768696a6b6c02040580d095ffbc311e01013ff0000000000000ffffffff00030001000000000000612f62706869',
  ],
  advance: [{ type: 'advance', name, after: 4, offset: 5 }, '010104000f74006162636465666768696a6b6c020405'],
  'remove-tenant': [{ type: 'remove-tenant', name: 't' as TenantId }, '01010e000174'],
  countMarks: [{ type: 'countMarks', name }, '01010d000f74006162636465666768696a6b6c02'],
  expire: [{ type: 'expire', name }, '010105000f74006162636465666768696a6b6c02'],
  dropped: [{ type: 'dropped', name, segment: 4 }, '010106000f74006162636465666768696a6b6c0204'],
  seal: [{ type: 'seal', name, start: 5, end: 9 }, '010107000f74006162636465666768696a6b6c020509'],
  purged: [
    { type: 'purged', name, end: 9, ...totals, ...times },
    '010108000f74006162636465666768696a6b6c020903ac0280d095ffbc3181d095ffbc31',
  ],
  drop: [{ type: 'drop', name, segment: 4, end: 6 }, '010109000f74006162636465666768696a6b6c020406'],
  purge: [
    { type: 'purge', name, segment: 4, start: 5, end: 9, filter: 'a/#' },
    '01010a000f74006162636465666768696a6b6c0204050903612f23',
  ],
}
frozen<StreamCommand>(
  'stream command',
  { encode: (command) => encodeCommands([command]), decode: (bytes) => decodeCommands(bytes)[0] },
  commands,
)
frozen<StreamCommand[]>(
  'stream entry',
  { encode: encodeCommands, decode: decodeCommands },
  {
    'two appends to one partition': [
      [
        { type: 'append', name, message, dedup: null },
        { type: 'append', name, message, dedup: { publisher: 'p', number: 9 } },
      ],
      '010200000f74006162636465666768696a6b6c021e01013ff0000000000000ffffffff00030001000000000000612f627068690000001e01013ff0000000000000ffffffff00030001000000000000612f6270686901017009',
    ],
  },
)

const read = { filter: 'a', start: 5, end: null, reverse: true, messagesMax: 1, bytesMax: 2 }
const queries: EachType<StreamQuery> = {
  status: [{ type: 'status', name }, '0101090204747970650606737461747573046e616d65060f74006162636465666768696a6b6c02'],
  read: [
    { type: 'read', name, read, prefetch: 4 },
    '010109040474797065060472656164046e616d65060f74006162636465666768696a6b6c02047265616409060666696c746572060161057374617274040503656e64010772657665727365030b6d657373616765734d617804010862797465734d617804020870726566657463680404',
  ],
  readSegment: [
    { type: 'readSegment', name, read, prefetch: null, segment, fromMs: 1 },
    '010109060474797065060b726561645365676d656e74046e616d65060f74006162636465666768696a6b6c02047265616409060666696c746572060161057374617274040503656e64010772657665727365030b6d657373616765734d617804010862797465734d6178040208707265666574636801077365676d656e740909066e756d6265720404057374617274040503656e640409086f6c646573744d730480d095ffbc31086e65776573744d730481d095ffbc31086d65737361676573040305627974657304ac020e7075726765644d6573736167657304010b707572676564427974657304640666726f6d4d730401',
  ],
  seek: [
    { type: 'seek', name, timeMs },
    '01010903047479706506047365656b046e616d65060f74006162636465666768696a6b6c020674696d654d730480d095ffbc31',
  ],
  seekSegment: [
    { type: 'seekSegment', name, timeMs, segment },
    '010109040474797065060b7365656b5365676d656e74046e616d65060f74006162636465666768696a6b6c020674696d654d730480d095ffbc31077365676d656e740909066e756d6265720404057374617274040503656e640409086f6c646573744d730480d095ffbc31086e65776573744d730481d095ffbc31086d65737361676573040305627974657304ac020e7075726765644d6573736167657304010b70757267656442797465730464',
  ],
}
frozen('stream query', STRUCTURED, queries)

const page = { records: Buffer.of(1), next: 6, examinedMs: 7, firstOffset: 5, scanned: 4 }
frozen('stream result', STRUCTURED, {
  status: [
    schema.statusOf(head),
    '010109060b66697273744f666673657404050a6e6578744f66667365740409086d65737361676573040305627974657304ac02086f6c646573744d730480d095ffbc31086e65776573744d730481d095ffbc31',
  ],
  read: [
    { ...page, nextOffset: 9, elsewhere: { segment, fromMs: 1 } } satisfies Results['read'],
    '01010907077265636f726473070101046e65787404060a6578616d696e65644d7304070b66697273744f66667365740405077363616e6e656404040a6e6578744f6666736574040909656c736577686572650902077365676d656e740909066e756d6265720404057374617274040503656e640409086f6c646573744d730480d095ffbc31086e65776573744d730481d095ffbc31086d65737361676573040305627974657304ac020e7075726765644d6573736167657304010b707572676564427974657304640666726f6d4d730401',
  ],
  purge: [
    { count: 1, next: 9, purged: { ...totals, ...times } },
    '0101090305636f756e740401046e6578740409067075726765640904086d65737361676573040305627974657304ac02086f6c646573744d730480d095ffbc31086e65776573744d730481d095ffbc31',
  ],
})
