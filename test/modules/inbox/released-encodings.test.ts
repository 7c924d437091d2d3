/** Golden bytes for each row of the table in src/inbox/store/released-encodings.ts. */
import { decodeCommands, encodeCommands } from '../../../src/inbox/store/codec.ts'
import type { Command } from '../../../src/inbox/store/tables.ts'
import { frozen } from '../../support/formats.ts'

const key = Buffer.from('k')
const none = Buffer.alloc(0)
const message = {
  topic: 't',
  payload: none,
  qos: 1,
  retain: false,
  properties: none,
  expirySeconds: 1,
  timestamp: 2,
  publisher: 'p',
} as const
const delivery = { qos: 1, retain: false, subscriptionIds: [] } as const
const insert = { type: 'insert', key, incarnation: 7, ...delivery, standing: false, message, dedup: null } as const
const counting = { ...insert, countsDrops: true } as const
const timed = { ...counting, limitsAtMs: 9 }
const trimmed = { number: 1, ranges: [2, 3], messages: 2, bytes: 50, floor: 4, window: 60 }
const trim = { type: 'trim', key, incarnation: 7, connection: 'c', ...trimmed } as const
const options = { qos: 1, noLocal: false, retainAsPublished: false, subscriptionId: 0 } as const
const limits = { messagesMax: 1, bytesMax: 2, dropPolicy: 'oldest', queueQos0: false, filtersMax: 3 } as const
const join = { type: 'join', key, member: 'm', incarnation: 7, options, limits } as const
const member = { key, member: 'm', connection: 'c' }
const opener = { incarnation: 7, attachment: 1, node: 'n', nodeIncarnation: 2, credit: 5 }
const open = { type: 'member-open', ...member, ...opener } as const
const handover = { timeoutMs: 8, packetBytesMax: 9 }

frozen<Command[]>(
  'a field inside another number',
  { encode: encodeCommands, decode: decodeCommands },
  {
    'insert: countsDrops': [[counting], '01011a01014000000000000000000000010001000100000000000074700180016b010700'],
    'insert: limitsAtMs of 0': [
      [{ ...counting, limitsAtMs: 0 }],
      '01011a010140000000000000000000000100010001000000000000747001a0016b010700',
    ],
    'insert: limitsAtMs, new and repeated': [
      [timed, timed],
      '01011a010140000000000000000000000100010001000000000000747002c009016b010700a0016b010700',
    ],
    'insert: depth': [
      [
        { ...counting, depth: 1 },
        { ...timed, depth: 2 },
        { ...timed, depth: 3 },
      ],
      '01011a01014000000000000000000000010001000100000000000074700381016b010700c209016b010700a3016b010700',
    ],
    'insert: copies': [
      [{ ...insert, copies: [delivery] }],
      '01011a01014000000000000000000000010001000100000000000074700100016b03070001010100',
    ],
    'insert: allowance reserve': [
      [{ ...insert, allowance: 'reserve' }],
      '01011a01014000000000000000000000010001000100000000000074700100016b0307000500',
    ],
    'insert: allowance any': [
      [{ ...insert, allowance: 'any' }],
      '01011a01014000000000000000000000010001000100000000000074700100016b0307000900',
    ],
    'insert: allowance none': [
      [{ ...insert, allowance: 'none' }],
      '01011a01014000000000000000000000010001000100000000000074700100016b0307000d00',
    ],
    'trim: lag': [[{ ...trim, lag: { keepsUp: true, excused: 6 } }], '01000101016b070163018280808010020301060232043c'],
    'member-trim: demand': [
      [{ type: 'member-trim', ...member, sequences: [2], demand: { credit: 5, progress: 'stalled', returned: [3] } }],
      '01000110016b016d016381808080100205020103',
    ],
    'join: evicts': [[{ ...join, evicts: true }], '0100010c016b016d07060101000000000102008380808010'],
    'join: isConnected': [[{ ...join, isConnected: true }], '0100010c016b016d07060101000000000102008380808020'],
    'join: replaces': [[{ ...join, replaces: ['r'] }], '0100010c016b016d07060101000000000102008380808040010172'],
    'member-open: isListedOrdered': [[{ ...open, isListedOrdered: true }], '0100010e016b016d01630701016e028580808010'],
    'member-open: isUpToDate': [[{ ...open, isUpToDate: true }], '0100010e016b016d01630701016e028580808020'],
    'member-open: orderBy': [[{ ...open, orderBy: 3 }], '0100010e016b016d01630701016e0285808080c001'],
    'member-open: held': [[{ ...open, held: [4] }], '0100010e016b016d01630701016e0285808080808080020104'],
    'member-open: handover': [[{ ...open, handover }], '0100010e016b016d01630701016e0285808080808080040809'],
    'member-open: all': [
      [{ ...open, isListedOrdered: true, isUpToDate: true, orderBy: 65_535, held: [], handover }],
      '0100010e016b016d01630701016e0285808080f0ffff07000809',
    ],
    'member-decline: isTooLarge': [
      [{ type: 'member-decline', ...member, sequence: 2, isTooLarge: true }],
      '01000127016b016d01638280808080808008',
    ],
  },
)
