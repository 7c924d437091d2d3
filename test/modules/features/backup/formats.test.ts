import { type BackupCursor, decodeCursor, encodeCursor } from '../../../../src/features/backup/cursor.ts'
import { encodeBlock, encodePreamble } from '../../../../src/features/backup/format/blocks.ts'
import { type BackupRecord, decodeRecords, encodeRecords } from '../../../../src/features/backup/format/index.ts'
import { type BackupPage, decodePage, encodePage } from '../../../../src/features/backup/pages.ts'
import { decodeProgress, encodeProgress, type StreamProgress } from '../../../../src/features/stream/backup/export.ts'
import { frozen } from '../../../support/formats.ts'
import { DELAYED, FORMAT, STREAM, STREAM_MESSAGE, STREAM_SUBSCRIPTION } from './sample.ts'

frozen(
  'backup preamble',
  { encode: encodePreamble, decode: null },
  { 'version 1': [1, '464c4f434b4d5142 00000001 33ba1657'] },
)

frozen(
  'backup block',
  { encode: (body: Buffer) => encodeBlock(2, body), decode: null },
  {
    records: [Buffer.from('abc'), '02 00000003 352441c2 ebe67d8f 616263'],
  },
)

frozen<BackupPage>(
  'backup page',
  { encode: encodePage, decode: (bytes) => decodePage(Buffer.from(bytes)) },
  {
    'with a next page': [{ next: 'AQ', block: Buffer.of(9) }, '00000002 4151 09'],
    last: [{ next: null, block: Buffer.of(9) }, '00000000 09'],
  },
)

frozen<BackupRecord[]>(
  'backup records',
  { encode: (records) => encodeRecords(FORMAT, records), decode: (bytes) => decodeRecords(FORMAT, bytes) },
  {
    delayed: [
      [DELAYED],
      '0a6a 5268 0a0461636d65 1224303132333435363738396162636465663031323334353637383961626364656630313233 1900002665febc7842 22210a017412030001ff180220002a00391c008056febc1843420873656e736f722d31 2a0e0a017512016c1a033a3a31220166',
    ],
    stream: [
      [STREAM],
      '0a42 5a40 0a0461636d651201731a0c6162636465663031323334352203742f2329000000007099944131000000000000d0413a1000000000000000000000000000002240',
    ],
    'stream message': [
      [STREAM_MESSAGE],
      '0a39 6237 0801110000000000001c401900008056febc784222210a017412030001ff180220002a00391c008056febc1843420873656e736f722d31',
    ],
    'stream subscription': [
      [STREAM_SUBSCRIPTION],
      '0a47 2a45 0a0461636d651208776f726b65722d311a092473747265616d2f73200128003000380042200a0c616263646566303132333435121000000000000000000000000000002040',
    ],
  },
)

frozen<BackupRecord[]>(
  'backup records with a string that is not valid UTF-8',
  { encode: null, decode: (bytes) => decodeRecords(FORMAT, bytes) },
  {
    'a lone surrogate as the publisher': [
      [{ ...STREAM_MESSAGE, message: { ...STREAM_MESSAGE.message, publisher: '\ufffd\ufffd\ufffd' } }],
      '0a34 6232 0801110000000000001c401900008056febc7842221c0a017412030001ff180220002a00391c008056febc1843 4203eda0bd',
    ],
  },
)

frozen<StreamProgress>(
  'backup position in the streams',
  { encode: encodeProgress, decode: decodeProgress },
  {
    'inside a stream': [{ key: 'a/s', id: 'i', offset: 3, ends: [5, 9] }, '03612f73 0169 03 0509'],
    'after a stream': [{ key: 'a/s', id: 'i', offset: 0, ends: [] }, '03612f73 0169 00'],
  },
)

const from = Buffer.from('a\0b\0')
const inside = { incarnation: 2, tail: 9, sentUpTo: 4, sequence: 3, filter: 'f' }

frozen<BackupCursor>(
  'backup cursor',
  {
    encode: (cursor) => Buffer.from(encodeCursor(FORMAT, cursor), 'base64url'),
    decode: (bytes) => decodeCursor(FORMAT, Buffer.from(bytes).toString('base64url')),
  },
  {
    'start of a stage': [{ cluster: 'c', stage: 'retained', position: null }, '01 0163 08'],
    streams: [{ cluster: 'c', stage: 'streams', position: null }, '01 0163 0a'],
    'between inboxes': [{ cluster: 'c', stage: 'shared', position: { from, inside: null } }, '01 0163 07 0461006200'],
    'inside an inbox': [
      { cluster: 'c', stage: 'sessions', position: { from, inside } },
      '01 0163 06 0461006200 02090403 0166',
    ],
  },
)
