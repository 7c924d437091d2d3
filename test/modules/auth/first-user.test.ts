import { expect, test } from 'vitest'
import { FirstUser } from '../../../src/auth/builtin/first-user.ts'
import { decodeUser } from '../../../src/auth/builtin/records.ts'
import { hashPasswordForMosquitto } from '../../../src/auth/password.ts'
import { silentLogger } from '../../../src/base/logging.ts'
import { systemClock } from '../../../src/base/time/clock.ts'
import { MemoryRecords } from '../../support/memory-records.ts'
import { until } from '../../support/wait.ts'

const KEY = { table: 'users', tenant: 'acme', name: 'alice' } as const
const options = { name: 'acme/alice', passwordHash: await hashPasswordForMosquitto('pw', 101) }

async function startNode(records: MemoryRecords, name = options.name): Promise<void> {
  const firstUser = new FirstUser({ ...options, name }, records, systemClock, silentLogger)
  await firstUser.start(30_000)
  firstUser.stop()
}

test('nodes that start together create the user once, and it stays deleted', async () => {
  const records = new MemoryRecords()
  await Promise.all([startNode(records), startNode(records)])
  expect(decodeUser(records.get(KEY)!).passwordHash).toBe(options.passwordHash)
  await records.write([{ ...KEY, value: null }])
  await startNode(records)
  await startNode(records, 'bob')
  expect(records.count('users')).toBe(0)
})

test('an existing user of that name is kept, and stays deleted too', async () => {
  const records = new MemoryRecords()
  const { version } = await records.write([{ ...KEY, value: Buffer.from('{}') }])
  await startNode(records)
  expect(records.get(KEY)?.version).toBe(version)
  await records.write([{ ...KEY, value: null }])
  await startNode(records)
  expect(records.get(KEY)).toBeNull()
})

test('the user is created after the start if the feature gate opens late', async () => {
  const records = new MemoryRecords()
  records.writable = false
  const firstUser = new FirstUser(options, records, systemClock, silentLogger)
  await firstUser.start(0)
  expect(records.get(KEY)).toBeNull()
  records.writable = true
  await until(() => expect(records.get(KEY)).not.toBeNull())
  firstUser.stop()
})
