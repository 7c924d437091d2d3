import { expect, test } from 'vitest'
import { NO_BYTES, NO_EXPIRY } from '../../../src/domain/message.ts'
import { spaceBelowCeiling } from '../../../src/inbox/queue/store/ceiling.ts'
import { newQueueState, type QueueState } from '../../../src/inbox/queue/store/queue-record.ts'
import { spaceOf } from '../../../src/inbox/queue/store/refusal.ts'
import type { InsertCommand } from '../../../src/inbox/queue/store/types.ts'
import { decodeCommands, encodeCommands } from '../../../src/inbox/store/codec.ts'

function queueOf(bytes: number, bytesMax: number, refuses: boolean): QueueState {
  const limits = { messagesMax: 1e9, bytesMax, dropNewest: refuses, queueQos0: false, ...(refuses && { refuses }) }
  return { ...newQueueState(1, limits), messages: 1, tail: 1, bytes }
}

test.each<[string, QueueState, number | undefined, object | null]>([
  ['without a ceiling', queueOf(900, 1e9, false), undefined, null],
  ['far below the ceiling', queueOf(900, 1e9, false), 1e8, null],
  ['near the ceiling, whatever the policy', queueOf(900, 1e9, false), 1_000, { bytes: 100, isCeiling: true }],
  [
    'with its dead letters',
    { ...queueOf(900, 1e9, false), deadLetterBytes: 200 },
    1_000,
    { bytes: -100, isCeiling: true },
  ],
  ['nearer to its own limit', queueOf(900, 950, true), 1_000, { bytes: 50, isCeiling: undefined }],
  ['at its own limit and above the ceiling', queueOf(900, 900, true), 0, { bytes: 0, isCeiling: undefined }],
])('the space of a queue %s', (_, queue, ceilingBytes, expected) => {
  const space = spaceBelowCeiling(queue, spaceOf(queue, false), ceilingBytes)
  expect(space && { bytes: space.bytes, isCeiling: space.isCeiling }).toEqual(expected)
})

test('an insert keeps a ceiling of 0 in the log', () => {
  const fields = { topic: 't', qos: 1, retain: false, publisher: 'p', timestamp: 0, expirySeconds: NO_EXPIRY } as const
  const command: InsertCommand = {
    type: 'insert',
    key: Buffer.from('t\0c\0'),
    incarnation: 1,
    qos: 1,
    retain: false,
    standing: false,
    subscriptionIds: [],
    message: { ...fields, payload: NO_BYTES, properties: NO_BYTES },
    dedup: null,
    countsDrops: true,
    limitsAtMs: 0,
    extension: { ceilingBytes: 0 },
  }
  const bytes = encodeCommands([command])
  expect(Buffer.from(bytes).toString('hex')).toContain('7f03c00200')
  expect(decodeCommands(bytes)).toMatchObject([{ extension: { ceilingBytes: 0 }, limitsAtMs: 0 }])
})
