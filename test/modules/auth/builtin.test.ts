import { expect, test } from 'vitest'
import { BuiltinAuth } from '../../../src/auth/builtin/auth.ts'
import {
  decodeRole,
  decodeToken,
  decodeUser,
  encodeRole,
  encodeToken,
  encodeUser,
  type RoleRule,
  type User,
} from '../../../src/auth/builtin/records.ts'
import { GuardedAuth } from '../../../src/auth/guard.ts'
import { ListenerAuth } from '../../../src/auth/listener-auth.ts'
import { ListenerProviders } from '../../../src/auth/listener-providers.ts'
import { hashPasswordForMosquitto } from '../../../src/auth/password.ts'
import { systemClock } from '../../../src/base/time/clock.ts'
import { DEFAULT_TENANT } from '../../../src/domain/ids.ts'
import { AclRevocation } from '../../../src/mqtt/subscriptions/acl-revocation.ts'
import type { AuthRequest, AuthResult, Permissions } from '../../../src/plugin/index.ts'
import { MemoryRecords } from '../../support/memory-records.ts'
import { authRequest, metricsOf } from '../plugin/helpers.ts'

const passwordHash = await hashPasswordForMosquitto('secret', 1)
const ALICE: User = {
  tenant: 'default',
  name: 'alice',
  passwordHash,
  roles: [],
  disabled: false,
  clientId: null,
  createdMs: 1,
}

const allow = (action: RoleRule['action'], ...topics: string[]): RoleRule => ({ effect: 'allow', action, topics })
const deny = (...topics: string[]): RoleRule => ({ effect: 'deny', action: 'both', topics })
const codeOf = (result: AuthResult) => (result.result === 'accepted' ? 0 : result.reasonCode)

function scene() {
  const records = new MemoryRecords()
  const certificates = () => ({ tenantFrom: 'none', userFrom: 'cn' }) as const
  const auth = new BuiltinAuth({ clock: systemClock, certificates })
  auth.attach(records)
  const login = async (username: string | null, password: string | null = 'secret', clientId = 'c1') =>
    auth.authenticate(authRequest({ username, password, clientId }))
  return {
    records,
    auth,
    login,
    setUser: (fields: Partial<User> = {}) => records.write([encodeUser({ ...ALICE, ...fields })]),
    setRole: (name: string, rules: RoleRule[], tenant = 'default') =>
      records.write([encodeRole({ tenant, name, rules })]),
    remove: (table: 'users' | 'roles', name: string) =>
      records.write([{ table, tenant: 'default', name, value: null }]),
    connect: async (username = 'alice', clientId = 'c1'): Promise<Permissions> => {
      const result = await login(username, 'secret', clientId)
      if (result.result !== 'accepted') throw new Error(result.reason)
      return result.identity.permissions
    },
  }
}

test('a login needs the password of an enabled user in the right tenant', async () => {
  const { auth, login, setUser } = scene()
  await setUser()
  await setUser({ tenant: 'acme', name: 'bob', clientId: 'pump' })
  await setUser({ name: 'off', disabled: true })
  const results = await Promise.all([
    login('alice'),
    login('acme/bob', 'secret', 'pump'),
    login('alice', 'wrong'),
    login('alice', null),
    login('acme/alice'),
    login('acme/bob', 'secret', 'other'),
    login('off'),
    login(null, null),
  ])
  expect(results.map(codeOf)).toEqual([0, 0, 0x86, 0x86, 0x86, 0x87, 0x87, 0x87])
  expect(metricsOf(auth).flockmq_auth_users).toBe(3)
})

test('a certificate logs in only a user that exists', async () => {
  const { auth, setUser } = scene()
  await setUser({ passwordHash: null })
  const login = async (commonName: string) => {
    const certificate = { commonName, subject: { CN: commonName } } as unknown as AuthRequest['certificate']
    return codeOf(await auth.authenticate({ ...authRequest({}), certificate }))
  }
  expect([await login('alice'), await login('bob')]).toEqual([0, 0x87])
})

test('a password that changes while it is checked is refused, and so are connected clients', async () => {
  const { login, connect, setUser } = scene()
  const [second, third] = await Promise.all(['secret', 'other'].map((text) => hashPasswordForMosquitto(text, 1_000)))
  await setUser()
  const permissions = await connect()
  await setUser({ passwordHash: second! })
  const pending = login('alice')
  await setUser({ passwordHash: third! })
  expect([codeOf(await pending), codeOf(await login('alice', 'other')), permissions.revoked]).toEqual([0x86, 0, true])
})

test('a new password ends only the logins by the old one, also on a node that gets it in a snapshot', async () => {
  const { auth, records, connect, setUser } = scene()
  await setUser()
  const thief = await connect()
  const certificate = { commonName: 'alice', subject: { CN: 'alice' } } as unknown as AuthRequest['certificate']
  const certified = await auth.authenticate({ ...authRequest({}), certificate })
  await setUser({ roles: ['other'] })
  expect(thief.revoked).toBe(false)
  const { generation } = auth
  records.setLoaded(false)
  await setUser({ passwordHash: await hashPasswordForMosquitto('secret', 2) })
  records.setLoaded(true)
  expect([thief.revoked, auth.hasChanged('default', generation), (await connect()).revoked]).toEqual([
    true,
    true,
    false,
  ])
  expect(certified.result === 'accepted' && certified.identity.permissions.revoked === false).toBe(true)
})

test('roles apply in order, with placeholders, and changes reach connected clients', async () => {
  const { auth, connect, setUser, setRole, remove } = scene()
  await setRole('guard', [deny('data/alice/secret')])
  await setRole('device', [allow('both', 'data/%u/#'), allow('publish', 'status/%c')])
  await setUser({ roles: ['guard', 'missing', 'device'] })
  const [one, two] = [await connect(), await connect('alice', 'c2')]
  const may = (topic: string) => [one, two].map((each) => each.publish(topic, 0, false))
  expect(['data/alice/x', 'data/alice/secret', 'data/bob/x', 'status/c2'].map(may)).toEqual([
    [true, true],
    [false, false],
    [false, false],
    [false, true],
  ])
  expect([one.subscribe('data/#', 0), one.receive('data/alice/x'), one.receive('data/bob/x')]).toEqual([
    true,
    true,
    false,
  ])
  const { generation } = auth
  await remove('roles', 'device')
  expect([auth.generation > generation, may('status/c2'), one.all]).toEqual([true, [false, false], false])
})

test("the default role allows nothing until the user's tenant defines it, or has kept its full access", async () => {
  const { auth, records, connect, setUser, setRole, remove } = scene()
  await setUser()
  const permissions = await connect()
  const may = () => [permissions.all, permissions.publish('a', 0, false), permissions.subscribe('a', 0)]
  const { generation } = auth
  await setRole('default', [allow('both', '#')], 'acme')
  await setUser({ name: 'somebody-else' })
  expect([may(), auth.generation]).toEqual([[false, false, false], generation])
  await setRole('default', [allow('subscribe', '#')])
  expect(may()).toEqual([false, false, true])
  await remove('roles', 'default')
  expect(may()).toEqual([false, false, false])
  await records.write([encodeRole({ tenant: 'default', name: 'default', rules: [], initial: true })])
  expect(permissions.all).toBe(true)
  await setRole('guard', [deny('secret')])
  await setUser({ roles: ['guard', 'default'] })
  expect(['a', 'secret'].map((topic) => permissions.publish(topic, 0, false))).toEqual([true, false])
})

test('disabling or deleting a user revokes its connections and wills, even if it is created again', async () => {
  const { auth, connect, setUser, setRole, remove } = scene()
  await setRole('default', [allow('both', '#')])
  const mayPublishWill = () =>
    auth.mayPublishWill({ tenant: DEFAULT_TENANT, user: 'alice', clientId: 'c1' }, { topic: 'a' })
  await setUser()
  const first = await connect()
  const { generation } = auth
  await setUser({ disabled: true })
  expect([first.revoked, first.publish('a', 0, false), mayPublishWill()]).toEqual([true, false, false])
  expect(auth.generation).toBeGreaterThan(generation)
  await remove('users', 'alice')
  await setUser()
  const second = await connect()
  expect([first.revoked, second.revoked, mayPublishWill()]).toEqual([true, false, true])
  await remove('users', 'alice')
  expect([second.revoked, mayPublishWill()]).toEqual([true, false])
})

test('while a snapshot is installed, logins are unavailable and connected clients keep their rules', async () => {
  const { records, auth, login, connect, setUser, setRole } = scene()
  await setRole('device', [allow('publish', 'a')])
  await setUser({ roles: ['device'] })
  const permissions = await connect()
  records.setLoaded(false)
  await setUser({ disabled: true })
  expect([codeOf(await login('alice')), codeOf(await login('nobody'))]).toEqual([0x88, 0x88])
  expect([permissions.revoked, permissions.publish('a', 0, false), permissions.publish('b', 0, false)]).toEqual([
    false,
    true,
    false,
  ])
  const { generation } = auth
  records.setLoaded(true)
  expect([auth.generation > generation, permissions.revoked]).toEqual([true, true])
})

test('users, roles and tokens keep their stored form', () => {
  const user = { ...ALICE, passwordHash: null, roles: ['r'] }
  const role = { tenant: 'acme', name: 'r', rules: [allow('both', 'a/%u')] }
  const token = {
    tenant: null,
    name: 't',
    role: 'read',
    secretHash: 'a'.repeat(64),
    createdMs: 1,
    expiresMs: null,
  } as const
  const puts = [encodeUser(user), encodeRole(role), encodeToken(token)] as const
  expect(puts.map(({ value }) => Buffer.from(value).toString())).toEqual([
    '{"passwordHash":null,"roles":["r"],"disabled":false,"clientId":null,"createdMs":1}',
    '{"rules":[{"effect":"allow","action":"both","topics":["a/%u"]}]}',
    `{"role":"read","secretHash":"${'a'.repeat(64)}","createdMs":1,"expiresMs":null}`,
  ])
  expect([decodeUser(puts[0]), decodeRole(puts[1]), decodeToken(puts[2])]).toEqual([user, role, token])
})

test('an invalid user or role is refused with its cause, and a password is never quoted', () => {
  expect(() => encodeUser({ ...ALICE, passwordHash: 'hunter2' })).toThrow(
    /^Invalid user "alice": the password hash [a-z ]+$/,
  )
  expect(() => encodeUser({ ...ALICE, name: 'a\nb' })).toThrow('without control characters')
  expect(() => encodeUser({ ...ALICE, tenant: 'a/b' })).toThrow('not a valid tenant name')
  expect(() => encodeRole({ tenant: 'acme', name: 'r', rules: [deny('a/#/b')] })).toThrow(
    'Invalid ACL entry 1 of role "r": topic pattern "a/#/b" is not a valid topic filter',
  )
})

test("a changed user or role rechecks the subscriptions of only its tenant's clients", async () => {
  const { auth: plugin, connect, setRole, setUser } = scene()
  const checked: string[] = []
  const connections = []
  for (const tenant of ['a', 'b', 'c']) {
    await setUser({ tenant })
    const permissions = await connect(`${tenant}/alice`)
    connections.push({ tenant, permissions, enforceAcl: () => void checked.push(tenant), enforceExclusions: () => {} })
  }
  const fallback = new GuardedAuth(plugin, { trusted: true, clock: systemClock } as never)
  const auth = new ListenerAuth({ providers: new ListenerProviders([fallback]), passwords: null, tenantFromUser: true })
  const scheduler = { forEach: async (_: string, all: unknown[], visit: () => void) => all.forEach(visit) }
  const revocation = new AclRevocation(connections, { auth, scheduler, exclusions: { generation: 0 } } as never)
  await setRole('default', [deny('#')], 'b')
  revocation.check()
  await setUser({ tenant: 'c', disabled: true })
  revocation.check()
  expect(checked).toEqual(['b', 'c'])
})
