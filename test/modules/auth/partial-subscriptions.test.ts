import { mkdtempSync, renameSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterAll, afterEach, beforeAll, expect, test } from 'vitest'
import { type Acl, AclIndex } from '../../../src/auth/acl.ts'
import { hashPasswordForMosquitto } from '../../../src/auth/password.ts'
import { parseAclFile } from '../../../src/auth/users-file.ts'
import type { RawClient } from '../../clients/conformance/client.ts'
import * as wire from '../../clients/conformance/wire.ts'
import { startBroker, type TestBroker } from '../../support/broker.ts'
import { rawConnect } from '../../support/raw-connect.ts'
import { until } from '../../support/wait.ts'

const KEPT = { clean: false, properties: { sessionExpiry: 60 } }
const directory = mkdtempSync(join(tmpdir(), 'flockmq-partial-'))
const clients: RawClient[] = []
let broker: TestBroker
let root: RawClient

/** Replaces the ACL. Alice may read everything but `+/secret` and `denied`, and one `$SYS` topic. */
function writeAcl(denied: string): void {
  const alice = ['topic read #', 'topic deny +/secret', `topic deny ${denied}`, 'topic read $SYS/broker/version']
  writeFileSync(join(directory, 'acl.new'), ['user root', 'topic #', 'user alice', ...alice].join('\n'))
  renameSync(join(directory, 'acl.new'), join(directory, 'acl'))
}

async function connect(username: string, clientId: string, fields: wire.ConnectFields = {}): Promise<RawClient> {
  const client = await rawConnect(broker.port, { username, password: 'pw', clientId, ...fields })
  if (clientId !== 'root') clients.push(client)
  return client
}

/** Publishes a denied and then an allowed message. A subscriber that first gets the second was not sent the first. */
async function publishBoth(prefix: string, fields: wire.PublishFields): Promise<void> {
  await root.publish(`${prefix}/secret`, 'x', fields)
  await root.publish(`${prefix}/visible`, 'x', fields)
}

beforeAll(async () => {
  const hash = await hashPasswordForMosquitto('pw', 101)
  writeFileSync(join(directory, 'users'), `root:${hash}\nalice:${hash}\n`)
  writeAcl('reload/b')
  const files = [`plugins.authFile.path=${directory}/users`, `plugins.authFile.acl=${directory}/acl`]
  broker = await startBroker({
    set: [
      'plugins.auth=file',
      ...files,
      'mqtt.sys.enabled=true',
      'mqtt.sys.periodSeconds=1',
      'tenants.default.sessionOwner=client-id',
    ],
  })
  root = await connect('root', 'root')
})

afterEach(() => {
  for (const client of clients.splice(0)) client.drop()
})

afterAll(async () => {
  await broker.stop()
  rmSync(directory, { recursive: true })
})

test.each([
  ['deny', '', { '#': false, '+/status': false, 'a/#': true, 'secret/+': false, '$SYS/#': false }],
  ['deny', 'refuse', { '#': false, '+/status': false }],
  ['deny', 'filter', { '#': true, '+/status': true, '$share/g/#': true, 'secret/+': false, '$SYS/#': false }],
  ['allow', 'filter', { '#': true, 'secret/#': false, secret: false, '$SYS/#': true }],
])('YAML rules with default %s and partialSubscriptions "%s"', (byDefault, mode, expected) => {
  const rules = 'rules: [{ deny: both, topics: "secret/#" }, { allow: both, topics: "#" }]'
  const text = `acl: { default: ${byDefault}, ${mode && `partialSubscriptions: ${mode},`} ${rules} }`
  const { acl } = new AclIndex(parseAclFile(text, 'acl.yml') as Acl).compile({ tenant: 't', user: 'u', clientId: 'c' })
  expect(Object.fromEntries(Object.keys(expected).map((filter) => [filter, acl.subscribe(filter)]))).toEqual(expected)
  expect([acl.filtersDeliveries, acl.receive('secret/status')]).toEqual([mode === 'filter', false])
})

test.each([
  ['clean', '', {}],
  ['persistent', '', KEPT],
  ['clean-shared', '$share/g/', {}],
  ['clean-ordered', '$oshare/g/', {}],
  ['persistent-shared', '$share/g/', KEPT],
])('a %s subscription delivers only the allowed topics', async (name, share, fields) => {
  const alice = await connect('alice', name, fields)
  const other = await connect('root', `${name}-root`)
  expect([await alice.subscribe(`${share}${name}/#`, 2), await other.subscribe(`${name}/#`)]).toEqual([2, 0])
  for (const qos of [0, 1, 2]) {
    await publishBoth(name, { qos })
    await alice.receive({ topic: `${name}/visible`, qos })
    await other.receive({ topic: `${name}/secret` })
    await other.receive({ topic: `${name}/visible` })
  }
  await alice.expectSilence()
})

test("a clean member is filtered when it reads the group's stored queue", async () => {
  const offline = await connect('root', 'offline-member', KEPT)
  await offline.subscribe('$share/g/queue/#', 1)
  await offline.disconnect()
  await publishBoth('queue', { qos: 1 })
  const alice = await connect('alice', 'member')
  alice.sendSubscribe([['$share/g/queue/#', 1]], { packetId: 1 })
  const packets = [await alice.next(), await alice.next()]
  expect(packets.map(({ type, topic }) => topic ?? type).sort()).toEqual(['queue/visible', 'suback'])
})

test('messages queued while the client was offline are filtered', async () => {
  const before = await connect('alice', 'offline', KEPT)
  await before.subscribe('offline/#', 2)
  await before.disconnect()
  await publishBoth('offline', { qos: 2 })
  await (await connect('alice', 'offline', KEPT)).receive({ topic: 'offline/visible' })
})

test('a denied QoS 2 message in flight is released instead of being sent again', async () => {
  const before = await connect('root', 'handed-over', KEPT)
  await before.subscribe('flight/#', 2)
  await publishBoth('flight', { qos: 2 })
  const { packetId } = await before.expect('publish', { topic: 'flight/secret' })
  await before.expect('publish', { topic: 'flight/visible' })
  await before.disconnect()
  const alice = await connect('alice', 'handed-over', KEPT)
  await alice.expect('pubrel', { packetId })
  alice.send(wire.ack('pubcomp', packetId!))
  await alice.receive({ topic: 'flight/visible', dup: true })
  await alice.disconnect()
  const again = await connect('alice', 'handed-over', KEPT)
  await root.publish('flight/last', 'x', { qos: 2 })
  await again.receive({ topic: 'flight/last' })
})

test('retained messages and wills are filtered', async () => {
  await publishBoth('retained', { qos: 1, retain: true })
  const [alice, other] = [await connect('alice', 'watcher'), await connect('root', 'witness')]
  await alice.subscribe('retained/#')
  await alice.receive({ topic: 'retained/visible', retain: true })
  await alice.subscribe('will/#')
  await other.subscribe('will/#')
  for (const topic of ['will/secret', 'will/visible']) {
    ;(await connect('root', 'dying', { will: { topic } })).drop()
    await other.receive({ topic })
  }
  await alice.receive({ topic: 'will/visible' })
})

test('a client whose will is denied connects without it', async () => {
  const witness = await connect('root', 'no-will-witness')
  await witness.subscribe('denied-will/#')
  const first = await connect('alice', 'no-will', { ...KEPT, will: { topic: 'denied-will/alice' } })
  const second = await connect('root', 'no-will', { will: { topic: 'denied-will/root' } })
  await first.expectError(0x8e)
  second.drop()
  await witness.receive({ topic: 'denied-will/root' })
})

test('$SYS topics are filtered', async () => {
  const alice = await connect('alice', 'monitor')
  await alice.subscribe('$SYS/#')
  await alice.receive({ topic: '$SYS/broker/version' })
  expect((await alice.drain()).filter(({ topic }) => topic !== '$SYS/broker/version')).toEqual([])
})

test('a changed ACL applies to topics whose subscribers are already cached', async () => {
  const alice = await connect('alice', 'reload')
  await alice.subscribe('reload/#')
  const received = async () => {
    for (const topic of ['reload/a', 'reload/b']) await root.publish(topic, 'x', { qos: 1 })
    return (await alice.drain()).map(({ topic }) => topic)
  }
  expect(await received()).toEqual(['reload/a'])
  writeAcl('reload/a')
  await until(async () => expect(await received()).toEqual(['reload/b']))
})
