/** What a tenant's own tokens can do to the limits of its users and roles, through the API's routes. */

import { expect, test } from 'vitest'
import type { ApiRequest, ApiRoute } from '../../../../src/api/routes.ts'
import { decodeUser, encodeUser } from '../../../../src/auth/builtin/records.ts'
import type { TenantId } from '../../../../src/domain/ids.ts'
import { RoleAdmin } from '../../../../src/features/users/role-admin.ts'
import { userRoutes } from '../../../../src/features/users/routes.ts'
import { UserAdmin } from '../../../../src/features/users/user-admin.ts'
import { CallerMemory } from '../../../../src/rpc/access/caller-memory.ts'
import { holderOf } from '../../../../src/rpc/access/fair-pool.ts'
import { defaultSettings } from '../../../../src/tenant/settings.ts'
import { MemoryRecords } from '../../../support/memory-records.ts'
import { ManualClock } from '../../plugin/helpers.ts'

const HASH = `$7$101$${'A'.repeat(16)}$${'B'.repeat(86)}==`
const rate = (publishesPerSecondMax: number) => ({ limits: { publishesPerSecondMax } })

function setUp(publishesPerSecondMax: number) {
  const records = new MemoryRecords()
  const tenant = {
    settings: { ...defaultSettings(), publishesPerSecondMax, queueMessagesMax: 10_000, queueBytesMax: 2 ** 26 },
  }
  const users = new UserAdmin({ records, clock: new ManualClock(), active: true })
  const settings = { of: () => tenant.settings }
  const services = {
    records,
    users,
    roles: new RoleAdmin(records),
    settings,
    isDeclared: () => false,
  }
  const routes: readonly ApiRoute[] = userRoutes(services as never)
  const as =
    (scope: string | null) =>
    async (operation: string, body: unknown = null, query = {}) => {
      const [method, kind, name] = operation.split(/[ /]/)
      const path = `/tenants/:tenant/${kind}${name === undefined ? '' : '/:name'}`
      const route = routes.find((each) => each.method === method && each.path === path)!
      const caller = { name: 'token', role: 'admin', tenant: scope as TenantId | null } as const
      const request = {
        params: { tenant: 't', name },
        query,
        body,
        caller,
        holder: holderOf(caller, 't'),
        charge: new CallerMemory().open(holderOf(caller, 't')),
        checkpoint: async () => {},
      }
      return 'handle' in route && (await route.handle(request as unknown as ApiRequest))
    }
  const rateOf = (name: string) => users.show('t', name, tenant.settings).effectiveLimits?.publishesPerSecondMax
  return { records, tenant, users, admin: as('t'), operator: as(null), rateOf }
}

test.each([
  { publishesPerSecondMax: 0 },
  { publishesPerSecondMax: 6 },
  { queueMessagesMax: 10_001 },
  { queueMessagesMax: 0 },
  { queueBytesMax: '1GiB' },
  { queueBytesMax: 0 },
])("only an operator may exceed the tenant's settings with %o", async (limits) => {
  const { admin, operator, records } = setUp(5)
  await admin('POST users', { name: 'old' })
  const file = Buffer.from(JSON.stringify({ name: 'imported', passwordHash: HASH, limits }))
  const changes = [
    ['POST users', { name: 'new', limits }],
    ['PUT users/old', { limits }],
    ['PUT roles/default', { limits }],
    ['POST user-batch', { users: [{ name: 'plain' }, { name: 'batched', limits }] }],
    ['POST user-import', file],
  ] as const
  for (const [operation, body] of changes)
    await expect(admin(operation, body)).rejects.toMatchObject({ code: 'NOT_AUTHORIZED' })
  expect(records.count('users', 't')).toBe(1)
  expect(await admin('GET roles/default')).not.toHaveProperty('limits')
  for (const [operation, body] of changes) await operator(operation, body)
  expect([records.count('users', 't'), records.count('roles', 't')]).toEqual([5, 1])
})

test('a tenant without queue limits may set any, and a later setting caps them', async () => {
  const { admin, tenant, users } = setUp(0)
  tenant.settings = defaultSettings()
  const limits = { queueMessagesMax: 0, queueBytesMax: 2 ** 30 }
  await admin('POST users', { name: 'own', limits })
  expect(users.show('t', 'own', tenant.settings).effectiveLimits).toEqual(limits)
  const lowered = { queueMessagesMax: 5, queueBytesMax: 2 ** 20 }
  expect(users.show('t', 'own', { ...tenant.settings, ...lowered }).effectiveLimits).toEqual(lowered)
})

test("a setting that is lowered later caps the tenant's own limits, and not the operator's", async () => {
  const { admin, operator, tenant, rateOf, records } = setUp(0)
  await admin('PUT roles/fast', rate(1_000))
  await admin('POST users', { name: 'own', ...rate(0) })
  await admin('POST users', { name: 'low', ...rate(2) })
  await admin('POST users', { name: 'member', roles: ['fast'], limits: { connectionsMax: 1 } })
  await operator('POST users', { name: 'granted', roles: ['fast'], ...rate(0) })
  tenant.settings = { ...tenant.settings, publishesPerSecondMax: 5 }
  // Neither caller changes a limit by sending it back.
  await admin('PUT users/granted', { limits: { publishesPerSecondMax: 0, connectionsMax: 3 } })
  await admin('PUT roles/fast', { rules: [], cappedLimits: [] })
  await operator('PUT users/own', { limits: { publishesPerSecondMax: 0, connectionsMax: 3 } })
  expect(['own', 'low', 'member', 'granted'].map(rateOf)).toEqual([5, 2, 5, 0])

  // A restore encodes each row again.
  const stored = records.get({ table: 'users', tenant: 't', name: 'own' })!
  expect(decodeUser(encodeUser(decodeUser(stored))).cappedLimits).toEqual(['publishesPerSecondMax'])
  await operator('PUT users/own', rate(50))
  expect(rateOf('own')).toBe(50)
})

test.each([
  ['site', ['open', 'site']],
  ['default', []],
])('the role %s is not deleted while a user gets its networks from it', async (role, roles) => {
  const { admin } = setUp(0)
  const limits = { networks: ['10.0.0.0/8'] }
  await admin('PUT roles/open', { rules: [] })
  await admin(`PUT roles/${role}`, { limits })
  await admin('POST users', { name: 'device', roles })
  await expect(admin(`DELETE roles/${role}`, null, { force: true })).rejects.toThrow(
    'would lift the network limit of its users, such as "device"',
  )
  await admin('PUT users/device', { limits })
  await expect(admin(`DELETE roles/${role}`)).rejects.toThrow('users have it, such as "device"')
  expect(await admin(`DELETE roles/${role}`, null, { force: true })).toEqual({ deleted: role })
})
