import * as fc from 'fast-check'
import { describe, expect, test } from 'vitest'
import { BrokerError } from '../../../../src/base/errors.ts'
import type { Entry, Message } from '../../../../src/kv/raft/index.ts'
import { FrameWriter, type GroupMessage, readFrame } from '../../../../src/kv/raft/wire.ts'
import { expectFrozen } from '../../../support/formats.ts'

const ends = { from: 1, to: 2, term: 3 }
const commit = { commit: 7, commitTerm: 2 }
const head = { type: 'append', answer: 'stored', previousIndex: 1, previousTerm: 1, commit: 1 } as const
const bytes = (text: string) => new Uint8Array(Buffer.from(text))

function frameOf(...messages: GroupMessage[]): Uint8Array {
  const writer = new FrameWriter()
  for (const { group, message } of messages) writer.add(group, message)
  return new Uint8Array(writer.written)
}

function inGroup(...messages: Message[]): GroupMessage[] {
  return messages.map((message) => ({ group: 'r1', message }))
}

/** Every frame starts with version 1, the kind, group "r1", from 1, to 2 and term 3. */
describe('bytes of', () => {
  const table: [string, Message, string][] = [
    [
      'an append of two entries',
      {
        ...ends,
        type: 'append',
        answer: 'stored',
        previousIndex: 300,
        previousTerm: 1,
        commit: 5,
        entries: [
          { index: 301, term: 1, type: 'command', data: bytes('ab'), change: null },
          { index: 302, term: 3, type: 'empty', data: bytes(''), change: null },
        ],
      },
      '01 01 027231 010203 00 ac02 01 05 02 00 026162 0a 00',
    ],
    [
      'an append with a change',
      {
        ...ends,
        type: 'append',
        answer: 'none',
        previousIndex: 1,
        previousTerm: 3,
        commit: 1,
        entries: [
          {
            index: 2,
            term: 3,
            type: 'config',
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
        ],
      },
      '01 01 027231 010203 01 01 03 01 01 01 01 03 0004 0105 0206 0178',
    ],
    [
      'an append acknowledgement',
      { ...ends, type: 'append-answer', accepted: true, index: 9, hintIndex: 0, hintTerm: 0 },
      '01 02 027231 010203 01 09',
    ],
    [
      'an append rejection',
      { ...ends, type: 'append-answer', accepted: false, index: 9, hintIndex: 4, hintTerm: 2 },
      '01 02 027231 010203 00 09 04 02',
    ],
    ['a heartbeat', { ...ends, type: 'heartbeat', commit: 7, round: 8, quiesce: true }, '01 03 027231 010203 07 08 01'],
    ['a heartbeat response', { ...ends, type: 'heartbeat-answer', round: 8 }, '01 04 027231 010203 08'],
    [
      'a vote request',
      { ...ends, ...commit, type: 'vote-request', pre: true, transfer: false, lastIndex: 9, lastTerm: 2 },
      '01 05 027231 010203 01 09 02 07 02',
    ],
    ['a vote', { ...ends, ...commit, type: 'vote-answer', pre: false, granted: true }, '01 06 027231 010203 02 07 02'],
    [
      'a snapshot',
      {
        ...ends,
        type: 'snapshot',
        snapshot: {
          index: 20,
          term: 2,
          config: { voters: [1, 2], outgoing: [1, 3], learners: [4], learnersNext: [3], autoLeave: true },
        },
      },
      '01 07 027231 010203 14 02 020102 020103 0104 0103 01',
    ],
    ['a timeout-now message', { ...ends, type: 'timeout-now' }, '01 08 027231 010203'],
    ['a received message', { ...ends, type: 'received', index: 300 }, '01 0a 027231 010203 ac02'],
    ['a wake message', { ...ends, type: 'wake' }, '01 09 027231 010203'],
  ]
  test.each(table)('%s', (_, message, hex) => {
    expectFrozen(inGroup(message), hex, { encode: (messages) => frameOf(...messages), decode: readFrame })
  })

  test('a repeated group name is written once', () => {
    const wake: Message = { ...ends, type: 'wake' }
    const messages = [...inGroup(wake, wake), { group: 'ü2', message: wake }, ...inGroup(wake)]
    const frame = frameOf(...messages)
    expect(Buffer.from(frame).toString('hex')).toBe('0109027231010203890102030903c3bc3201020309027231010203')
    expect(readFrame(frame)).toEqual(messages)
  })
})

describe('a frame', () => {
  test('names its group again after it is cleared', () => {
    const writer = new FrameWriter()
    expect(writer.written).toHaveLength(0)
    writer.add('r1', { ...ends, type: 'wake' })
    expect(readFrame(writer.written)[0]!.message.type).toBe('wake')
    writer.clear()
    expect(writer.written).toHaveLength(0)
    writer.add('r1', { ...ends, type: 'timeout-now' })
    expect(readFrame(writer.written).map(({ group, message }) => [group, message.type])).toEqual([
      ['r1', 'timeout-now'],
    ])
  })

  test('returns entry data as views', () => {
    const data = new Uint8Array(5_000).fill(7)
    const entries: Entry[] = [{ index: 2, term: 3, type: 'command', data, change: null }]
    const frame = frameOf(...inGroup({ ...ends, ...head, entries }))
    const { message } = readFrame(frame)[0]!
    const read = (message as Extract<Message, { type: 'append' }>).entries[0]!.data
    expect(read).toEqual(data)
    expect(read.buffer).toBe(frame.buffer)
  })

  test('of heartbeats takes few bytes per group', () => {
    const heartbeat: Message = { from: 3, to: 1, term: 9, type: 'heartbeat', commit: 100_000, round: 5, quiesce: false }
    const groups = Array.from({ length: 1_000 }, (_, at) => ({ group: `inbox-${1000 + at}`, message: heartbeat }))
    const frame = frameOf(...groups)
    expect(frame.length).toBeLessThanOrEqual(21 * 1_000)
    expect(readFrame(frame)).toEqual(groups)
  })

  test('rejects entries that are out of sequence', () => {
    const entries: Entry[] = [{ index: 5, term: 3, type: 'command', data: bytes(''), change: null }]
    const message: Message = { ...ends, ...head, entries }
    expect(() => frameOf(...inGroup(message))).toThrow('out of sequence')
  })
})

describe('the decoder rejects', () => {
  const cases: [string, string, string][] = [
    ['nothing', '', 'unexpected end of data'],
    ['another version', '02', 'version 2'],
    ['a message without a group', '0189010203', 'names no Raft group'],
    ['a group without a name', '010900010203', 'a name'],
    ['a group name that is not UTF-8', '010901ff010203', 'not UTF-8'],
    ['an unknown kind', '010b027231010203', 'unknown message kind'],
    ['replica 0', '0109027231000203', 'found 0'],
    ['a truncated message', '01030272310102', 'unexpected end of data'],
    ['a number above 2^53', '010902723101ffffffffffffff7f03', 'too large'],
    ['an unterminated varint', '0109027231ffffffffffffffffffffff', 'too large'],
    ['data beyond the end', '01010272310102030001010101007f61', 'unexpected end of data'],
    ['an append with an unknown acknowledgement mode', '010102723101020309', 'unknown acknowledgement mode'],
    ['an entry of an unknown type', '010102723101020300010101010300', 'type'],
    ['a change of an unknown kind', '010102723101020300010101010100010904', 'unknown type of Raft membership change'],
    ['a change with too many members', '0101027231010203000101010101008104', '513 members'],
    ['an invalid boolean', '0103027231010203010105', 'not a boolean'],
    ['unknown bits', '010602723101020304', 'bits'],
    ['a snapshot at index 0', '01070272310102030002', 'found 0'],
    ['a configuration with too many members', '010702723101020301028104', 'too many'],
  ]
  test.each(cases)('%s', (_, hex, why) => {
    const read = () => readFrame(new Uint8Array(Buffer.from(hex, 'hex')))
    expect(read).toThrow(BrokerError)
    expect(read).toThrow(why)
  })
})

const index = fc.integer({ min: 0, max: 2 ** 52 })
const id = fc.integer({ min: 1, max: 2 ** 40 })
const ids = fc.array(id, { maxLength: 5 })
const change = fc.record({
  members: fc.array(fc.record({ type: fc.constantFrom('add-voter', 'add-learner', 'remove' as const), id }), {
    maxLength: 5,
  }),
  leave: fc.constantFrom('auto', 'explicit' as const),
})
const parts = fc.array(
  fc.record({ up: fc.nat(5), change: fc.option(change), empty: fc.boolean(), data: fc.uint8Array({ maxLength: 300 }) }),
  { maxLength: 4 },
)
const envelope = fc.record({ from: id, to: id, term: index })
const append = fc
  .record({
    answer: fc.constantFrom('stored', 'received', 'none' as const),
    previousIndex: index,
    previousTerm: index,
    commit: index,
    parts,
  })
  .map((made) => {
    const { answer, previousIndex, previousTerm, commit: upTo } = made
    let term = previousTerm
    const entries = made.parts.map((part, at): Entry => {
      term += part.up
      const type = part.change !== null ? 'config' : part.empty ? 'empty' : 'command'
      return { index: previousIndex + 1 + at, term, type, data: part.data, change: part.change as Entry['change'] }
    })
    return { type: 'append' as const, answer, previousIndex, previousTerm, commit: upTo, entries }
  })
const config = fc.record({ voters: ids, outgoing: ids, learners: ids, learnersNext: ids, autoLeave: fc.boolean() })
const bodies = fc.oneof(
  append,
  fc.record({ type: fc.constant('heartbeat'), commit: index, round: index, quiesce: fc.boolean() }),
  fc.record({
    type: fc.constant('append-answer'),
    accepted: fc.constant(false),
    index,
    hintIndex: index,
    hintTerm: index,
  }),
  fc.record({
    type: fc.constant('vote-request'),
    pre: fc.boolean(),
    transfer: fc.boolean(),
    lastIndex: index,
    lastTerm: index,
    commit: index,
    commitTerm: index,
  }),
  fc.record({ type: fc.constant('snapshot'), snapshot: fc.record({ index: id, term: index, config }) }),
)
const messages = fc.array(
  fc.record({ group: fc.constantFrom('r1', 'inbox-2', 'größe'), ends: envelope, body: bodies }).map((made) => ({
    group: made.group,
    message: { ...made.ends, ...made.body } as Message,
  })),
  { minLength: 1, maxLength: 6 },
)

describe('fuzz', () => {
  const comparable = (list: GroupMessage[]) =>
    JSON.stringify(list, (_, value) =>
      value instanceof Uint8Array ? Buffer.from(value).toString('hex') : sorted(value),
    )

  test('messages round-trip', async () => {
    await fc.assert(
      fc.property(messages, (list) => {
        expect(comparable(readFrame(frameOf(...list)))).toBe(comparable(list))
      }),
    )
  })

  test('a corrupt frame is either decoded or rejected with a BrokerError', async () => {
    const damage = fc.array(fc.tuple(fc.nat(), fc.nat(255)), { maxLength: 4 })
    await fc.assert(
      fc.property(messages, damage, fc.nat(), (list, changes, cut) => {
        const frame = new Uint8Array(frameOf(...list))
        for (const [at, value] of changes) frame[at % frame.length] = value
        expectHarmless(frame.subarray(0, frame.length - (cut % 3 === 0 ? cut % frame.length : 0)))
      }),
      { numRuns: 2_000 },
    )
  })

  test('random bytes are either decoded or rejected', async () => {
    await fc.assert(
      fc.property(fc.uint8Array({ maxLength: 60 }), (noise) => expectHarmless(new Uint8Array([1, ...noise]))),
      { numRuns: 2_000 },
    )
  })
})

function expectHarmless(frame: Uint8Array): void {
  try {
    readFrame(frame)
  } catch (error) {
    expect(error).toBeInstanceOf(BrokerError)
  }
}

function sorted(value: unknown): unknown {
  if (value === null || typeof value !== 'object' || Array.isArray(value)) return value
  return Object.fromEntries(Object.entries(value).sort(([a], [b]) => (a < b ? -1 : 1)))
}
