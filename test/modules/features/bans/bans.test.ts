import { describe, expect, test } from 'vitest'
import { BanList, type BanSubject } from '../../../../src/auth/bans/ban-list.ts'
import { BAN_LIMITS, type BanKind, banKey, checkBanRecord, encodeBan } from '../../../../src/auth/bans/records.ts'
import { BanAdmin } from '../../../../src/features/bans/admin.ts'
import { Exclusions } from '../../../../src/mqtt/lifecycle/exclusions.ts'
import type { ConnectionInfo } from '../../../../src/mqtt/listener/index.ts'
import type { Identity } from '../../../../src/plugin/index.ts'
import { LOADED_METADATA } from '../../../support/cluster-of-one.ts'
import { MemoryRecords } from '../../../support/memory-records.ts'
import { ManualClock } from '../../plugin/helpers.ts'

function setUp() {
  const records = new MemoryRecords()
  const clock = new ManualClock()
  const bans = new BanList(records, clock)
  const admin = new BanAdmin(records, bans, clock)
  const identity = { tenant: 'acme', user: 'alice' }
  const match = (fields: Partial<BanSubject> = {}) =>
    bans.match({ clientId: 'c', address: '192.0.2.1', fingerprint: null, identity, ...fields })
  const ban = (kind: BanKind, value: string, seconds?: number) =>
    admin.set({ tenant: 'acme', kind, value }, { seconds })
  return { records, clock, bans, admin, match, ban }
}

describe('the stored form', () => {
  test.each([
    ['address', '10.1.2.3/8', 'address:10.0.0.0/8'],
    ['address', '10.1.2.3/32', 'address:10.1.2.3'],
    ['address', '::FFFF:10.1.2.3', 'address:10.1.2.3'],
    ['address', '::ffff:a01:203/116', 'address:10.1.0.0/20'],
    ['address', '2001:DB8:0:0:ffff::1/65', 'address:2001:db8:0:0:8000::/65'],
    ['certificate', Array(32).fill('AB').join(':'), `certificate:${'ab'.repeat(32)}`],
    ['client', 'a:B/c', 'client:a:B/c'],
  ] as const)('of %s %s is %s', (kind, value, name) => {
    expect(banKey({ tenant: null, kind, value })).toEqual({ table: 'bans', tenant: '', name })
  })

  test.each([
    ['address', '10.0.0.0/33', 'not an IP address'],
    ['address', '010.0.0.1', 'not an IP address'],
    ['address', 'example.org', 'not an IP address'],
    ['certificate', 'abcd', 'SHA-256 fingerprint'],
    ['client', 'x'.repeat(1_001), '1 to 1000 bytes'],
    ['topic', 'a', 'the kind must be one of'],
  ])('rejects an invalid %s', (kind, value, message) => {
    expect(() => banKey({ tenant: null, kind: kind as BanKind, value })).toThrow(message)
  })

  test('is frozen, and a backup must use it', () => {
    const write = encodeBan({ tenant: 'a', kind: 'address', value: '::1', reason: 'r', createdMs: 1, expiresMs: null })
    expect(Buffer.from(write.value).toString()).toBe('{"reason":"r","createdMs":1,"expiresMs":null}')
    expect(checkBanRecord(write)).toEqual(write)
    expect(() => checkBanRecord({ ...write, name: 'address:0::1' })).toThrow('must be written as "address:::1"')
    expect(() => checkBanRecord({ ...write, value: Buffer.from('{}') })).toThrow('the reason must be text')
  })
})

test('a range matches its addresses in every spelling, and only in its own family', async () => {
  const { match, ban } = setUp()
  await ban('address', '198.51.100.0/25')
  await ban('address', '2001:db8::/32')
  await ban('address', 'fe80::1')
  const banned = ['198.51.100.127', '::ffff:198.51.100.1', '::ffff:c633:6401', '2001:0DB8:ffff::1', 'fe80::1%eth0']
  expect(banned.filter((address) => match({ address }) === null)).toEqual([])
  expect(['198.51.100.128', '2001:db9::1', '::c633:6401', ''].filter((address) => match({ address }))).toEqual([])
})

test("a tenant's ban applies only to that tenant, and a cluster-wide ban also before authentication", async () => {
  const { admin, match, ban } = setUp()
  await ban('user', 'alice')
  expect([match(), match({ identity: { tenant: 'other', user: 'alice' } })]).toEqual(['user', null])
  await admin.set({ tenant: null, kind: 'certificate', value: 'ab'.repeat(32) }, {})
  expect(match({ identity: null, fingerprint: Array(32).fill('AB').join(':') })).toBe('certificate')
  await admin.remove({ tenant: 'acme', kind: 'user', value: 'alice' })
  expect(match()).toBeNull()
})

test('an expired ban has no effect, is not listed, and is deleted by the next ban', async () => {
  const { records, clock, admin, match, ban } = setUp()
  await Promise.all([ban('client', 'a'), ban('client', 'c', 10), ban('client', 'd'), ban('user', 'e')])
  clock.advance(9_999)
  expect(match()).toBe('client')
  clock.advance(1)
  expect(match()).toBeNull()
  const first = admin.list({ tenant: 'acme', limit: 2 })
  const rest = admin.list({ tenant: 'acme', limit: 2, after: first.next! })
  expect([first, rest].map(({ bans }) => bans.map(({ value }) => value))).toEqual([['a', 'd'], ['e']])
  expect(admin.list({ tenant: 'acme', kind: 'user', limit: 9 }).bans).toHaveLength(1)
  await expect(admin.remove({ tenant: 'acme', kind: 'client', value: 'c' })).rejects.toMatchObject({
    code: 'NOT_FOUND',
  })
  await ban('client', 'f')
  expect(records.count('bans')).toBe(4)
})

test('a full list refuses a new ban, but not a change', async () => {
  const { records, match, ban } = setUp()
  const terms = { tenant: 'acme', kind: 'client', reason: '', createdMs: 0, expiresMs: null } as const
  for (let at = 0; at < BAN_LIMITS.bansMax; at += 500) {
    await records.write(Array.from({ length: 500 }, (_, i) => encodeBan({ ...terms, value: `c${at + i}` })))
  }
  expect(match({ clientId: 'c9999' })).toBe('client')
  // An operator has a reserve above the tenant's quota.
  for (let at = 0; at < 1_000; at++) await ban('client', `reserve${at}`)
  await expect(ban('client', 'more')).rejects.toMatchObject({ code: 'QUOTA_EXCEEDED' })
  await expect(ban('client', 'c1', 5)).resolves.toMatchObject({ expiresMs: 1_005_000 })
})

test('a node that knows of no ban still refuses logins without a complete replica', () => {
  const { records, bans } = setUp()
  const metadata = { ...LOADED_METADATA, missing: true }
  const exclusions = new Exclusions(bans, metadata)
  const client = { clientId: 'c', socket: { remoteAddress: '', certificate: null } as ConnectionInfo }
  const admit = () => exclusions.admit(client, { tenant: 'acme', user: '' } as Identity)?.reasonCode
  expect(admit()).toBe(0x88)
  metadata.missing = false
  expect([exclusions.loading(), admit()]).toEqual([null, undefined])
  records.setLoaded(false)
  expect(admit()).toBe(0x88)
})

test('without a replica of a cluster that has bans, a login waits for it and is then refused as unavailable', async () => {
  const { records, clock, bans, ban } = setUp()
  await ban('client', 'other')
  const exclusions = new Exclusions(bans, LOADED_METADATA)
  const client = { clientId: 'c', socket: { remoteAddress: '', certificate: null } as ConnectionInfo }
  const admit = () => exclusions.admit(client, { tenant: 'acme', user: '' } as Identity)?.reasonCode
  records.setLoaded(false)
  const timedOut = exclusions.loading()
  clock.advance(4_000)
  await timedOut
  expect(admit()).toBe(0x88)
  await records.write([
    encodeBan({ tenant: 'acme', kind: 'client', value: 'c', reason: '', createdMs: 0, expiresMs: null }),
  ])
  const { generation } = exclusions
  const arrived = exclusions.loading()
  records.setLoaded(true)
  await arrived
  expect([admit(), exclusions.generation > generation, clock.pending]).toEqual([0x8a, true, 0])
})
