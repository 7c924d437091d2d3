import { expect, test } from 'vitest'
import { RecordSequence } from '../../../../src/features/backup/format/validation.ts'
import { FORMAT } from './sample.ts'

test('each session of a backup may have 1,000,000 subscriptions', () => {
  const sequence = new RecordSequence(FORMAT, { id: 'b', createdAtMs: 0, tenant: null } as never)
  const add = (type: string, clientId: string) => sequence.add({ type, tenant: 't', clientId } as never)
  for (const clientId of ['a', 'b']) {
    add('session', clientId)
    for (let i = 0; i < 1_000_000; i++) add('subscription', clientId)
  }
  expect(() => add('subscription', 'b')).toThrow('a session has more than 1000000 subscriptions')
})

test('a value may have 1 MiB, and a message 17 MiB', () => {
  const row = (bytes: number) => ({ type: 'row', table: 'users', tenant: 't', name: 'a', value: Buffer.alloc(bytes) })
  const retained = (bytes: number) => ({
    type: 'retained',
    tenant: 't',
    message: {
      topic: 'a',
      qos: 1,
      timestamp: 0,
      publisher: '',
      payload: Buffer.alloc(bytes),
      properties: Buffer.alloc(0),
    },
  })
  const records = [row(2 ** 20), row(2 ** 20 + 1), retained(17 * 2 ** 20), retained(17 * 2 ** 20 + 1)]
  expect(records.map((record) => FORMAT.problemOf(record as never))).toEqual([
    null,
    'a value of more than 1048576 bytes',
    null,
    'a message of more than 17825792 bytes',
  ])
})
