import { expect, test } from 'vitest'
import { BanList } from '../../../../src/auth/bans/ban-list.ts'
import type { DelayedMessage } from '../../../../src/delayed/index.ts'
import type { TenantId } from '../../../../src/domain/ids.ts'
import { BanAdmin } from '../../../../src/features/bans/admin.ts'
import { delayedOutlet } from '../../../../src/features/delayed/outlet.ts'
import { MemoryRecords } from '../../../support/memory-records.ts'
import { realScheduler } from '../../../support/scheduler.ts'
import { ManualClock } from '../../plugin/helpers.ts'

const tenant = 'acme' as TenantId
const sender = { user: 'alice', listener: '', address: '192.0.2.1', fingerprint: 'ab'.repeat(32) }
const due = { tenant, sender, message: { publisher: 'c', topic: 't' } } as DelayedMessage

function setUp(overrides: object = {}) {
  const records = new MemoryRecords()
  const clock = new ManualClock()
  const bans = new BanList(records, clock)
  const dist = { hasMatchLease: () => true, awaitMatchLease: () => {} }
  const outlet = delayedOutlet({
    scheduler: realScheduler({ monotonic: () => 0 }),
    bans,
    dist,
    router: { authorize: () => true },
    ...overrides,
  } as unknown as Parameters<typeof delayedOutlet>[0])
  return { records, outlet, admin: new BanAdmin(records, bans, clock) }
}

test.each([
  ['client', 'c'],
  ['user', sender.user],
  ['address', '192.0.2.0/24'],
  ['certificate', sender.fingerprint],
] as const)('a due message is refused if its %s has been banned', async (kind, value) => {
  const { outlet, admin } = setUp()
  expect(outlet.refusal(due)).toBeNull()
  await admin.set({ tenant, kind, value }, {})
  expect(outlet.refusal(due)).toBe('banned')
  expect(outlet.refusal({ ...due, tenant: 'other' as TenantId })).toBeNull()
})

test('due messages wait until the bans are loaded', async () => {
  const { records, outlet, admin } = setUp()
  await admin.set({ tenant, kind: 'client', value: 'c' }, {})
  records.setLoaded(false)
  const refusal = Promise.resolve(outlet.whenReady(tenant)).then(() => outlet.refusal(due))
  await new Promise(setImmediate)
  records.setLoaded(true)
  expect(await refusal).toBe('banned')
  expect(outlet.whenReady(tenant)).toBeNull()
})

test('after the wait for the metadata, due messages still need a match lease', async () => {
  const { outlet } = setUp({
    states: { catchUp: () => Promise.resolve() },
    dist: {
      hasMatchLease: () => false,
      awaitMatchLease: (_tenant: string, _bytes: number, done: (error: Error) => void) => done(new Error('No lease')),
    },
  })
  await expect(outlet.whenReady(tenant)).rejects.toThrow('No lease')
})
