import { inspect } from 'node:util'
import { expect, test, vi } from 'vitest'
import { problemOfError } from '../../../../src/api/problems.ts'
import { hashPassword, hashPasswordForMosquitto } from '../../../../src/auth/password.ts'
import { BrokerError } from '../../../../src/base/errors.ts'
import { storeEmptyDefault } from '../../../../src/features/users/default-role.ts'
import { Tokens } from '../../../../src/features/users/tokens.ts'
import { UserAdmin } from '../../../../src/features/users/user-admin.ts'
import { ANONYMOUS } from '../../../../src/rpc/access/api-access.ts'
import { MemoryRecords } from '../../../support/memory-records.ts'
import { ManualClock } from '../../plugin/helpers.ts'

const HASH = `$7$101$${'A'.repeat(16)}$${'B'.repeat(86)}==`
const SKIP = { onConflict: 'skip', dryRun: false } as const

function setUp() {
  const [records, clock] = [new MemoryRecords(), new ManualClock()]
  return { records, clock, users: new UserAdmin({ records, clock, active: true }), tokens: new Tokens(records, clock) }
}

test('concurrent changes of different fields of a user are both kept', async () => {
  const { users } = setUp()
  await users.create('t', { name: 'a' })
  await Promise.all([users.update('t', { name: 'a', disabled: true }), users.update('t', { name: 'a', clientId: 'c' })])
  expect(users.show('t', 'a')).toMatchObject({ disabled: true, clientId: 'c' })
})

test('an update that repeats the password keeps its scrypt hash, and so its clients', async () => {
  const { users } = setUp()
  const keepsHash = async (passwordHash: string, password: string) => {
    await users.import('t', [{ name: 'a', passwordHash }], { onConflict: 'update', dryRun: false })
    await users.update('t', { name: 'a', password })
    return users.compare('t', { name: 'a', passwordHash }).hasSameHash
  }
  const scrypt = await hashPassword('same', { log2Cost: 4, blockSize: 8, parallel: 1 })
  expect(await keepsHash(scrypt, 'same')).toBe(true)
  expect(await keepsHash(scrypt, 'other')).toBe(false)
  expect(await keepsHash(await hashPasswordForMosquitto('same', 2), 'same')).toBe(false)
})

test('a file may list all stored users, although the limit is now lower', async () => {
  const { users, records, clock } = setUp()
  const inputs = [{ name: 'a' }, { name: 'b' }]
  await users.import('t', inputs, SKIP)
  const count = await new UserAdmin({ records, clock, active: true, usersMax: 1 }).importCounter('t', SKIP)
  inputs.forEach(count)
  expect(() => count({ name: 'c' })).toThrow('Cannot add 1 or more to the 2 users')
})

test('an import spans batches, is repeatable, and updates only the fields that it has', async () => {
  const { users } = setUp()
  await users.create('t', { name: 'u0', disabled: true })
  const inputs = Array.from({ length: 1_100 }, (_, index) => ({ name: `u${index}`, passwordHash: HASH }))
  await expect(users.import('t', [...inputs, { name: 'x', roles: ['typo'] }], SKIP)).rejects.toThrow('no role "typo"')
  expect(await users.import('t', inputs, { ...SKIP, dryRun: true })).toEqual({
    created: 1_099,
    updated: 0,
    unchanged: 0,
    skipped: 1,
  })
  expect(users.list('t', { limit: 1 }).total).toBe(1)
  const [first, second] = await Promise.all([users.import('t', inputs, SKIP), users.import('t', inputs, SKIP)])
  expect([first.created + second.created, first.skipped + second.skipped]).toEqual([1_099, 1_101])
  expect(await users.import('t', inputs, { ...SKIP, onConflict: 'update' })).toMatchObject({
    updated: 1,
    unchanged: 1_099,
  })
  expect(users.show('t', 'u0')).toMatchObject({ disabled: true, hasPassword: true })
  let exported = 0
  for await (const page of users.export('t')) exported += page.length
  expect(exported).toBe(1_100)
})

test.each([true, false])(
  'an import counts a plaintext password as unchanged if it is the stored one (dry run: %s)',
  async (dryRun) => {
    const { users } = setUp()
    const passwordHash = await hashPasswordForMosquitto('same', 1)
    await users.import(
      't',
      ['a', 'b', 'c'].map((name) => ({ name, passwordHash })),
      SKIP,
    )
    const inputs = [
      { name: 'a', password: 'same' },
      { name: 'b', password: 'other' },
      { name: 'c', password: 'same', disabled: true },
    ]
    expect(await users.import('t', inputs, { onConflict: 'update', dryRun })).toMatchObject({
      updated: 2,
      unchanged: 1,
    })
    expect(inputs.map(({ name }) => users.compare('t', { name, passwordHash }).hasSameHash)).toEqual([
      true,
      dryRun,
      true,
    ])
  },
)

test('concurrent imports each return only the secrets that they stored', async () => {
  const { users } = setUp()
  const run = () => users.import('t', [{ name: 'a' }], { ...SKIP, generate: true })
  const secrets = (await Promise.all([run(), run()])).flatMap((result) => result.secrets!)
  expect(secrets.map(({ passwordHash }) => users.compare('t', { name: 'a', passwordHash }).hasSameHash)).toEqual([true])
})

test('a failed import returns its secrets, including those of a write with an unknown outcome', async () => {
  const { users, records } = setUp()
  const inputs = Array.from({ length: 10_001 }, (_, index) => ({ name: `u${index}` }))
  const options = { ...SKIP, generate: true }
  await expect(users.import('default', inputs, options)).rejects.toThrow('at most 10000 secrets')
  await storeEmptyDefault(records, 'default')
  const write = records.write.bind(records)
  vi.spyOn(records, 'write')
    .mockImplementationOnce(write)
    .mockImplementationOnce(async (...input) => {
      await write(...input)
      throw new BrokerError('TIMEOUT', 'No response')
    })
  const error = await users.import('default', inputs.slice(0, 1_100), options).catch((cause) => cause)
  const { status, secrets = [] } = problemOfError(error)!
  const stored = secrets.filter(
    ({ username: name, passwordHash }) => users.compare('default', { name, passwordHash }).hasSameHash,
  )
  expect([status, stored.length, records.count('users', 'default')]).toEqual([504, 1_000, 1_000])
  expect(inspect(error) + JSON.stringify(error)).not.toContain(secrets[0]!.password)
})

test('a token works only with its exact secret, and until it expires', async () => {
  const { tokens, clock, records } = setUp()
  const { token } = await tokens.create({ tenant: 't', name: 'ci', role: 'read', expiresSeconds: 10 }, ANONYMOUS)
  expect(tokens.find(token)).toEqual({ tenant: 't', name: 'ci', role: 'read' })
  const altered = token.replace(/^fmq_./, (start) => (start === 'fmq_A' ? 'fmq_B' : 'fmq_A'))
  expect([tokens.find(altered), tokens.find('fmq_')]).toEqual([null, null])
  const revoked = vi.fn()
  tokens.watch(token, revoked)
  records.setLoaded(false)
  clock.advance(9_000)
  expect(() => tokens.find(token)).toThrow(expect.objectContaining({ code: 'UNAVAILABLE' }))
  expect(revoked).not.toHaveBeenCalled()
  records.setLoaded(true)
  clock.advance(5_000)
  expect([tokens.find(token), revoked.mock.calls.length]).toEqual([null, 1])
})

test("a token cannot exceed its creator's role or pass for a configured one", async () => {
  const { tokens } = setUp()
  const request = { tenant: null, name: 'ci', role: 'admin' } as const
  await expect(tokens.create(request, { ...ANONYMOUS, role: 'operate' })).rejects.toThrow(
    'requires the API role "admin"',
  )
  await expect(tokens.create({ ...request, name: 'api.token' }, ANONYMOUS)).rejects.toThrow('Invalid token name')
})

test('a tenant has a limit on users, which an import checks before it writes any', async () => {
  const records = new MemoryRecords()
  const users = new UserAdmin({ records, clock: new ManualClock(), active: true, usersMax: 3 })
  const named = (...names: string[]) => names.map((name) => ({ name }))
  await users.import('t', named('a', 'b'), SKIP)
  for (const dryRun of [true, false]) {
    await expect(users.import('t', named('a', 'c', 'd'), { ...SKIP, dryRun })).rejects.toThrow(
      'Cannot add 2 to the 2 users of tenant "t": the limit is 3 (api.usersPerTenantMax)',
    )
  }
  expect(await users.import('t', named('a', 'b', 'c'), SKIP)).toEqual({
    created: 1,
    updated: 0,
    unchanged: 0,
    skipped: 2,
  })
  await expect(users.create('t', { name: 'd' })).rejects.toMatchObject({ code: 'QUOTA_EXCEEDED' })
  await users.update('t', { name: 'a', disabled: true })
  await users.create('other', { name: 'd' })
  expect(records.count('users')).toBe(4)
})
