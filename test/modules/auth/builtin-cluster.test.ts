import { connectAsync, type MqttClient } from 'mqtt'
import { afterAll, beforeAll, expect, test, vi } from 'vitest'
import { BuiltinAuth } from '../../../src/auth/builtin/auth.ts'
import { encodeRole, encodeUser, type User } from '../../../src/auth/builtin/records.ts'
import { hashPasswordForMosquitto } from '../../../src/auth/password.ts'
import type { RecordStore } from '../../../src/kv/client/record-store.ts'
import { startBroker, type TestBroker } from '../../support/broker.ts'
import { ALLOW_ALL } from '../../support/roles.ts'
import { until } from '../../support/wait.ts'

const passwordHash = await hashPasswordForMosquitto('secret', 1)

/** The first node is the only voter. The others store only the cluster metadata, which they receive as a snapshot. */
let nodes: TestBroker[] = []
let stores: RecordStore[] = []
const clients: MqttClient[] = []

const user = (name: string, fields: Partial<User> = {}) =>
  encodeUser({
    tenant: 'default',
    name,
    passwordHash,
    roles: [],
    disabled: false,
    clientId: null,
    createdMs: 0,
    ...fields,
  })

async function connect({ port }: TestBroker, username: string): Promise<MqttClient> {
  const client = await connectAsync({
    host: '127.0.0.1',
    port,
    username,
    password: 'secret',
    protocolVersion: 5,
    reconnectPeriod: 0,
  })
  clients.push(client)
  return client
}

beforeAll(async () => {
  const attach = vi.spyOn(BuiltinAuth.prototype, 'attach')
  const attached = () => attach.mock.calls.map(([records]) => records as RecordStore)
  const first = await startBroker({ set: ['plugins.auth=builtin', 'node.name=n1'] })
  nodes = [first]
  await attached()[0]!.write([user('early'), encodeRole({ tenant: 'default', name: 'default', ...ALLOW_ALL })])
  const seed = first.listeners.find(({ name }) => name === 'cluster')!.address
  const joining = ['plugins.auth=builtin', `cluster.seeds=${seed}`, 'node.roles=mqtt,api', 'node.stopSecondsMax=1']
  nodes.push(
    ...(await Promise.all(['n2', 'n3'].map((name) => startBroker({ set: [...joining, `node.name=${name}`] })))),
  )
  stores = attached()
  attach.mockRestore()
  for (const { api } of nodes) await until('the node is ready', async () => (await fetch(`${api}/readyz`)).ok)
})

afterAll(async () => {
  await Promise.all(clients.map((client) => client.endAsync(true)))
  await Promise.all(nodes.map((node) => node.stop()))
})

test('a user that is added or disabled through one node is accepted or disconnected on all', async () => {
  await stores[1]!.write([user('alice')])
  expect(stores[1]!.count('users')).toBe(2)
  await Promise.all(stores.map((store) => store.sync()))
  const connected = await Promise.all(nodes.map((node) => connect(node, 'alice')))
  const reasons = connected.map(
    (client) => new Promise((end) => client.on('disconnect', ({ reasonCode }) => end(reasonCode))),
  )
  await stores[2]!.write([user('alice', { disabled: true })])
  expect(await Promise.all(reasons)).toEqual([0x87, 0x87, 0x87])
  await expect(connect(nodes[1]!, 'alice')).rejects.toMatchObject({ code: 0x87 })
})

test('a partly allowed subscription is granted and filtered', async () => {
  const guard = encodeRole({
    tenant: 'default',
    name: 'guard',
    rules: [{ effect: 'deny', action: 'subscribe', topics: ['secret/#'] }],
  })
  await stores[0]!.write([guard, user('bob', { roles: ['guard', 'default'] })])
  await Promise.all(stores.map((store) => store.sync()))
  const [subscriber, publisher] = await Promise.all([connect(nodes[1]!, 'bob'), connect(nodes[2]!, 'bob')])
  await subscriber.subscribeAsync('#', { qos: 1 })
  const first = new Promise((received) => subscriber.once('message', received))
  for (const topic of ['secret/a', 'open/a']) await publisher.publishAsync(topic, '', { qos: 1 })
  expect(await first).toBe('open/a')
  await Promise.all([subscriber.endAsync(), publisher.endAsync()])
})

test('a user that came with the snapshot logs in without a quorum', async () => {
  await nodes.shift()!.stop()
  expect((await connect(nodes[0]!, 'early')).connected).toBe(true)
})
