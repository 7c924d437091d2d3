/** Who may use a client id and its session, on two real nodes whose listeners have different providers. */

import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { SignJWT } from 'jose'
import { afterAll, beforeAll, expect, test } from 'vitest'
import { hashPasswordForMosquitto } from '../../../src/auth/password.ts'
import { Client, type ConnectOptions } from '../../compat/client.ts'
import { numbered } from '../../compat/data-directory.ts'
import { Installation } from '../../compat/installation.ts'
import { builtMain } from '../../support/build.ts'
import { killNodes, type NodeProcess } from '../../support/node-process.ts'
import { ALLOW_ALL } from '../../support/roles.ts'
import { until } from '../../support/wait.ts'

const SECRET = 'a-secret-of-more-than-thirty-two-bytes'
const BOUND = { service: 'billing', blue: 'rotating', green: 'rotating', idle: 'unused', alice: '', bob: '' }
const QUEUED = numbered('m', 50)
const flockmq = new Installation('.')
const scratch = mkdtempSync(join(tmpdir(), 'flockmq-owners-'))
const command = (args: string[], input = '') => flockmq.output([...args, '--data', join(scratch, 'n1')], { input })
let first: NodeProcess
/** This node stores no sessions. */
let second: NodeProcess

type Login = ConnectOptions & { port: number }
const user = (username: string, node = first): Login => ({ port: node.mqttPort, username, password: Buffer.from('pw') })
const anonymous = (): Login => ({ port: first.port('open') })
const connect = (id: string, login: Login) => Client.connect(login.port, id, login)
const codeOf = async (id: string, login: Login) => (await new Client(login.port, id, login).next('connack')).reasonCode

async function token(sub: string, id: string): Promise<Login> {
  const jwt = new SignJWT({ sub, id, acl: 'all' }).setProtectedHeader({ alg: 'HS256' }).setExpirationTime('1h')
  return { port: first.port('tokens'), username: sub, password: Buffer.from(await jwt.sign(Buffer.from(SECRET))) }
}

async function leaveBacklog(id: string, login: Login, payloads = QUEUED, filter = id): Promise<void> {
  const client = await connect(id, login)
  await client.subscribe(filter, 1)
  await client.disconnect()
  const publisher = await connect('publisher', { ...anonymous(), clean: true })
  await Promise.all(payloads.map((payload) => publisher.publish(id, payload)))
}

async function expectBacklog(id: string, login: Login, sessionPresent: boolean): Promise<Client> {
  const client = await connect(id, login)
  expect(client.connack.sessionPresent).toBe(sessionPresent)
  for (const payload of QUEUED) expect(String((await client.next('publish')).payload)).toBe(payload)
  return client
}

async function expectReserved(id: string, owner: string): Promise<void> {
  for (const login of [user('bob'), user('bob', second), anonymous(), { ...anonymous(), username: owner }]) {
    for (const clean of [true, false])
      expect(await codeOf(id, { ...login, clean }), JSON.stringify({ login, clean })).toBe(0x87)
  }
}

beforeAll(async () => {
  await builtMain()
  const listener = (name: string, auth: string) =>
    ['type=tcp', 'host=127.0.0.1', 'port=0', `auth=${auth}`].map((each) => `mqtt.listeners.${name}.${each}`)
  const common = [
    'plugins.auth=builtin',
    ...listener('open', 'none'),
    ...listener('tokens', 'jwt'),
    ...[`secret=${SECRET}`, 'algorithms=HS256', 'clientIdClaim=id', 'permissionsClaim=acl'].map(
      (each) => `plugins.authJwt.${each}`,
    ),
  ]
  first = await flockmq.start(join(scratch, 'n1'), [...common, 'node.name=n1'])
  await first.ready()
  await first.call('PUT', '/tenants/default/roles/default', ALLOW_ALL)
  const hash = await hashPasswordForMosquitto('pw', 1)
  const rows = Object.entries(BOUND).map(([name, id]) => `${name},${hash},${id}\n`)
  await command(['users', 'import', '-', '--format', 'csv'], `name,password_hash,client_id\n${rows.join('')}`)
  const joining = ['node.name=n2', 'node.roles=mqtt,api', `cluster.seeds=${first.address}`]
  second = await flockmq.start(join(scratch, 'n2'), [...common, ...joining])
  await second.ready()
  await until('the users', async () => (await codeOf('probe', user('bob', second))) === 0)
})
afterAll(async () => {
  await killNodes()
  rmSync(scratch, { recursive: true, force: true })
})

test('a bound client id is refused to others, whether its owner is offline, online or has never connected', async () => {
  await expectReserved('unused', 'idle')
  await leaveBacklog('billing', user('service'))
  await expectReserved('billing', 'service')
  const owner = await expectBacklog('billing', user('service', second), true)
  await expectReserved('billing', 'service')
  await owner.publish('still', 'connected')
  expect(await codeOf('billing', { ...anonymous(), username: 'other-tenant/bob' })).toBe(0)
})

test("a token's client id is reserved by its session, also after a restore", async () => {
  await leaveBacklog('signed', await token('t1', 'signed'))
  await expectReserved('signed', 't1')
  const file = join(scratch, 'backup')
  await command(['backup', file])
  await first.call('DELETE', '/tenants/default/sessions/signed?remove=true')
  await command(['restore', file, '--on-conflict', 'skip'])
  // A restore waits only 2 s for the other nodes, which refuse all clients until they have applied its end.
  await until('n2 to accept clients', async () => (await codeOf('probe', user('bob', second))) === 0)
  await expectReserved('signed', 't1')
  const owner = await expectBacklog('signed', await token('t1', 'signed'), true)
  await expectReserved('signed', 't1')
  await owner.publish('still', 'connected')
  await expectBacklog('signed', await token('t2', 'signed'), false)
})

test("a stored user does not get the session of a token's user of the same name, also after a restore", async () => {
  await leaveBacklog('namesake', await token('alice', 'namesake'))
  expect(await codeOf('namesake', user('alice', second))).toBe(0x87)
  const file = join(scratch, 'namesake')
  await command(['backup', file])
  await first.call('DELETE', '/tenants/default/sessions/namesake?remove=true')
  await command(['restore', file, '--on-conflict', 'skip'])
  await until('n2 to accept clients', async () => (await codeOf('probe', user('bob', second))) === 0)
  expect(await codeOf('namesake', user('alice', second))).toBe(0x87)
  await expectBacklog('namesake', await token('alice', 'namesake'), true)
})

test("a client of an open listener does not get a verified user's session by claiming its name", async () => {
  await leaveBacklog('claimed', user('alice'))
  for (const clean of [true, false])
    expect(await codeOf('claimed', { ...anonymous(), username: 'alice', clean })).toBe(0x87)
  await expectBacklog('claimed', user('alice'), true)
})

test("a session that was resumed without an expiry is not discarded by another provider's user", async () => {
  const login = await token('alice', 'draining')
  await leaveBacklog('draining', login)
  const owner = await expectBacklog('draining', { ...login, properties: { sessionExpiryInterval: 0 } }, true)
  expect(await codeOf('draining', { ...user('alice'), clean: true })).toBe(0x87)
  await owner.publish('still', 'connected')
})

test('new credentials for a bound id, and the first user of an anonymous client, inherit the queue', async () => {
  await leaveBacklog('rotating', user('blue'))
  await expectBacklog('rotating', user('green', second), false)
  await expectBacklog('rotating', user('green'), true)
  await leaveBacklog('migrating', anonymous())
  await expectBacklog('migrating', user('alice'), false)
})

test('a user that inherits a session can reuse the packet id of an unfinished QoS 2 publish', async () => {
  const watcher = await connect('watcher', user('alice'))
  await watcher.subscribe('once', 1)
  for (const payload of ['blue', 'green']) {
    const client = await connect('rotating', user(payload))
    client.send({ cmd: 'publish', topic: 'once', payload, qos: 2, messageId: 1, dup: false, retain: false })
    await client.next('pubrec')
    expect(String((await watcher.next('publish')).payload)).toBe(payload)
  }
})

test.each([
  ['own', 'own'],
  ['member', '$share/g/member'],
])('another user neither resumes nor replaces the session %s, which holds messages', async (id, filter) => {
  await leaveBacklog(id, user('alice'), QUEUED, filter)
  for (const login of [user('bob', second), anonymous()])
    for (const clean of [false, true]) expect(await codeOf(id, { ...login, clean })).toBe(0x87)
  const owner = await connect(id, user('alice'))
  expect(owner.connack.sessionPresent).toBe(true)
  expect(String((await owner.next('publish')).payload)).toBe(QUEUED[0])
})

test('Clean Start discards a backlog only for its own user, and a refused client leaves the owner connected', async () => {
  await leaveBacklog('back-end', user('alice'))
  const owner = await expectBacklog('back-end', user('alice'), true)
  expect(await codeOf('back-end', { ...user('bob'), clean: true })).toBe(0x87)
  await owner.publish('still', 'connected')
  await connect('back-end', { ...user('alice', second), clean: true })
  expect(await codeOf('back-end', { ...user('bob'), clean: true })).toBe(0)
})

test('each change of user replaces an empty session', async () => {
  await leaveBacklog('empty', user('alice'), [])
  for (const name of ['bob', 'alice']) expect((await connect('empty', user(name))).connack.sessionPresent).toBe(false)
  expect(await first.call('GET', '/tenants/default/sessions/empty')).toMatchObject({ subscriptions: 0 })
})

test('with sessionOwner client-id, any user resumes a session whose id is not bound', async () => {
  await command(['settings', 'set', 'default', 'sessionOwner=client-id'])
  await leaveBacklog('shared', user('alice'))
  await expectBacklog('shared', user('bob'), true)
  expect(await codeOf('shared', { ...user('alice'), clean: true })).toBe(0)
  await expectReserved('billing', 'service')
})
