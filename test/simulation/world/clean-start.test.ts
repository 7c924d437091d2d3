import type { IConnectPacket } from 'mqtt-packet'
import { expect, test } from 'vitest'
import { encodeRole, encodeUser } from '../../../src/auth/builtin/records.ts'
import { generateSecret } from '../../../src/auth/generated-secret.ts'
import { ALLOW_ALL } from '../../support/roles.ts'
import { connected, PERSISTENT_SESSION, ScriptedClient } from './scripted-client.ts'
import { BrokerWorld } from './world.ts'

const { password, passwordHash } = generateSecret()
const login = (username: string) => ({ username, password: Buffer.from(password) })

/** The client `c` has an offline session with one queued message, and n3 is cut off. */
async function withIsolatedNode(auth: 'none' | 'builtin' = 'none', fields: Partial<IConnectPacket> = {}) {
  const it = new BrokerWorld({ seed: 1, nodes: 3 })
  const { world, machines } = it
  it.auth = auth
  for (const machine of machines) it.start(machine)
  await it.untilReady()
  await world.run(10_000)
  const owner = auth === 'none' ? {} : login('owner')
  if (auth === 'builtin') {
    const user = { tenant: 'default', passwordHash, roles: [], disabled: false, clientId: null, createdMs: 0 }
    const users = ['owner', 'other'].map((name) => encodeUser({ name, ...user }))
    const role = encodeRole({ tenant: 'default', name: 'default', ...ALLOW_ALL })
    await world.resolve(machines[0]!.node!.ranges.records.write([role, ...users]))
    await world.run(1_000)
  }
  const first = await connected(it, machines[0]!, {
    id: 'c',
    filters: ['t'],
    ...owner,
    ...PERSISTENT_SESSION,
    ...fields,
  })
  first.line.cut()
  const publisher = await connected(it, machines[0]!, { id: 'p', ...owner })
  expect((await world.resolve(publisher.publish('t', 'queued'))).code).toBe(0)
  const isolated = machines[2]!
  it.isolate(isolated)
  await world.run(3_000)
  return { it, world, isolated }
}

test('a Clean Start that was accepted without a quorum takes effect before the node resumes that session', async () => {
  const { it, world, isolated } = await withIsolatedNode()
  const clean = await connected(it, isolated, { id: 'c', protocolVersion: 4 })
  clean.line.cut()
  it.heal()
  const next = new ScriptedClient(it, isolated)
  expect(await world.resolve(next.connect('c', PERSISTENT_SESSION))).toMatchObject({ code: 0, present: false })
  await world.run(1_000)
  expect(next.got).toEqual([])
})

test("a Clean Start that was accepted without a quorum publishes the old session's delayed will", async () => {
  const will = { topic: 'will', payload: Buffer.from('gone'), qos: 1, properties: { willDelayInterval: 600 } } as const
  const { it, world, isolated } = await withIsolatedNode('none', { will })
  const watcher = await connected(it, it.machines[0]!, { id: 'watcher', filters: ['will'] })
  await connected(it, isolated, { id: 'c' })
  expect(watcher.got).toEqual([])
  it.heal()
  await world.run(20_000)
  expect(watcher.got).toEqual(['gone'])
})

test("a Clean Start that was accepted without a quorum keeps the old session's will from replacing what it retains", async () => {
  const properties = { willDelayInterval: 600 }
  const will = { topic: 'state', payload: Buffer.from('offline'), qos: 1, retain: true, properties } as const
  const { it, world, isolated } = await withIsolatedNode('none', { will })
  const watcher = await connected(it, it.machines[0]!, { id: 'watcher', filters: ['state'] })
  const client = await connected(it, isolated, { id: 'c' })
  it.heal()
  expect((await world.resolve(client.publish('state', 'online', { retain: true }))).code).toBe(0)
  await world.run(20_000)
  const later = await connected(it, it.machines[0]!, { id: 'later', filters: ['state'] })
  const resumed = await world.resolve(new ScriptedClient(it, it.machines[0]!).connect('c', PERSISTENT_SESSION))
  await world.run(1_000)
  expect([watcher.got, later.got, resumed.present]).toEqual([['online'], ['online'], false])
})

test('a client that asks to resume is refused without a quorum, even with no session expiry, and loses nothing', async () => {
  const { it, world, isolated } = await withIsolatedNode()
  expect((await world.resolve(new ScriptedClient(it, isolated).connect('c', { clean: false }))).code).toBe(0x88)
  it.heal()
  await world.run(20_000)
  const next = new ScriptedClient(it, isolated)
  expect(await world.resolve(next.connect('c', { clean: false }))).toMatchObject({ code: 0, present: true })
  await world.runUntil(() => next.got.length > 0, 5_000)
  expect(next.got).toEqual(['queued'])
})

test("a Clean Start that was accepted without a quorum never discards another user's messages", async () => {
  const { it, world, isolated } = await withIsolatedNode('builtin')
  const other = await connected(it, isolated, { id: 'c', protocolVersion: 4, ...login('other') })
  other.line.cut()
  it.heal()
  await world.run(20_000)
  const owner = await connected(it, isolated, { id: 'c', ...login('owner'), ...PERSISTENT_SESSION })
  await world.run(1_000)
  expect(owner.got).toEqual(['queued'])
})
