import { afterEach, expect, test, vi } from 'vitest'
import { BrokerError } from '../../../src/base/errors.ts'
import type { InboxId, TenantId } from '../../../src/domain/ids.ts'
import { encodePresence, isPresenceState, type PresenceState, presenceTopic } from '../../../src/domain/presence.ts'
import { PresenceAdmin } from '../../../src/features/presence/admin.ts'
import { REASON } from '../../../src/mqtt/codec/index.ts'
import { Router } from '../../../src/mqtt/routing/router.ts'
import type { TenantSettings } from '../../../src/plugin/index.ts'
import { Presence } from '../../../src/presence/publisher.ts'
import { PRESENCE_GRACE_MS } from '../../../src/tenant/index.ts'
import { checkDisk } from './disks.ts'
import { run } from './run.ts'
import { connected, PERSISTENT_SESSION, ScriptedClient, TENANT } from './scripted-client.ts'
import { settledCluster } from './settled-cluster.ts'
import { STORING_MS } from './setup.ts'
import { BrokerWorld } from './world.ts'

const tenant = TENANT as TenantId
const ALL = '$presence/+'

afterEach(() => void vi.restoreAllMocks())

async function configure(it: BrokerWorld, settings: Partial<TenantSettings>): Promise<void> {
  for (const { node } of it.up) node!.configure({ [TENANT]: settings })
  await it.world.run(STORING_MS)
}

async function single(settings: Partial<TenantSettings> = {}) {
  const it = new BrokerWorld({ seed: 1, nodes: 1 })
  const machine = it.machines[0]!
  it.start(machine)
  await it.untilReady()
  await it.world.run(10_000)
  await configure(it, { presence: true, ...settings })
  const watcher = await connected(it, machine, { id: 'watcher', filters: [ALL] })
  const retained = async (id: string): Promise<PresenceState | null> => {
    await it.world.run(500)
    const message = await it.world.resolve(machine.node!.dataPlane.parts.retain.get(tenant, presenceTopic(id)))
    return message && JSON.parse(Buffer.from(message.payload).toString())
  }
  return { it, world: it.world, machine, watcher, retained }
}

function statesOf({ got }: ScriptedClient, id: string): PresenceState[] {
  return got.map((text) => JSON.parse(text) as PresenceState).filter(({ clientId }) => clientId === id)
}

const seen = (watcher: ScriptedClient, id: string) => statesOf(watcher, id).map(({ reason }) => reason ?? 'online')

test('the checker passes under faults', async () => {
  expect((await run(1, { presence: true })).counts['presence states']).toBeGreaterThan(20)
})

test('a topic encodes the characters that would split it or act as wildcards', () => {
  expect(presenceTopic('a/b+c#d%2F é')).toBe('$presence/a%2Fb%2Bc%23d%252F é')
})

test('versions rise through every way of leaving, and after the offline state has expired', async () => {
  const { it, world, machine, watcher, retained } = await single({ presenceRetentionSeconds: 60 })
  const arrive = async (fields = {}) => {
    const client = await connected(it, machine, { id: 'd', ...fields })
    await world.run(500)
    return client
  }
  ;(await arrive()).leave('disconnect')
  expect(await retained('d')).toEqual({
    clientId: 'd',
    online: false,
    version: expect.any(Number),
    timeMs: expect.any(Number),
    user: expect.any(String),
    reason: 'by-client',
  })
  await arrive({ keepalive: 1 })
  await world.run(3_000)
  await arrive(PERSISTENT_SESSION)
  await world.resolve(machine.node!.dataPlane.parts.inbox.remove({ tenant, inbox: 'd' as InboxId }))
  await world.run(500)
  ;(await arrive()).leave('cut')
  await world.run(58_000)
  expect(await retained('d')).toMatchObject({ online: false })
  await world.run(2_000)
  expect(await retained('d')).toBeNull()
  await world.run(300_000)
  await arrive()
  const reasons = ['by-client', 'keep-alive', 'session-deleted', 'connection-lost']
  expect(seen(watcher, 'd')).toEqual([...reasons.flatMap((reason) => ['online', reason]), 'online'])
  const versions = statesOf(watcher, 'd').map(({ version }) => version)
  expect(versions).toEqual([...new Set(versions)].sort((a, b) => a - b))
  expect(checkDisk(machine)).toBeNull()
})

test('a move shows no offline state, and the clean clients of a dead node go offline', async () => {
  const it = await settledCluster(1, 3)
  await configure(it, { presence: true })
  const leader = it.machines.find(({ node }) => node!.ranges.led('inbox').length > 0)!
  const other = it.machines.find((machine) => machine !== leader)!
  const watcher = await connected(it, other, { id: 'watcher', filters: [ALL] })
  for (const machine of [other, leader]) {
    await connected(it, machine, { id: 'd' })
    await it.world.run(3_000)
  }
  expect(seen(watcher, 'd')).toEqual(['online', 'online'])
  it.crash(leader)
  await it.world.run(30_000)
  expect(seen(watcher, 'd')).toEqual(['online', 'online', 'node-lost'])
})

test('a shutdown marks its clients offline, and the state survives the restart', async () => {
  const { it, machine, retained } = await single()
  await connected(it, machine, { id: 'd' })
  await it.stop(machine)
  it.start(machine)
  await it.untilReady()
  expect(await retained('d')).toMatchObject({ online: false, reason: 'stopping' })
})

test('after a crash and a clock that went back to 1970, every client goes offline with a higher version', async () => {
  const { it, world, machine } = await single()
  const backend = { id: 'backend', ...PERSISTENT_SESSION }
  const before = await connected(it, machine, { ...backend, filters: [ALL] })
  // More than a node publishes at a time.
  const ids = Array.from({ length: 300 }, (_, i) => `d${i}`)
  await world.resolve(Promise.all(ids.map((id) => new ScriptedClient(it, machine).connect(id))))
  await world.run(2_000)
  it.crash(machine)
  machine.time.powerOff()
  machine.time.resetTo1970()
  it.start(machine)
  await it.untilReady()
  const after = await connected(it, machine, backend)
  await world.run(20_000)
  for (const id of ids) {
    const [online, offline] = [statesOf(before, id).at(-1)!, statesOf(after, id).at(-1)!]
    expect([online.online, offline.reason], id).toEqual([true, 'node-lost'])
    expect(offline.version).toBeGreaterThan(online.version)
  }
})

test('an older state that a deposed leader publishes late reaches no subscriber that has the newer one', async () => {
  const { it, world, machine, watcher, retained } = await single()
  const queued = await connected(it, machine, { id: 'queued', filters: [`$share/g/${ALL}`], ...PERSISTENT_SESSION })
  await world.run(500)
  const announce = vi.spyOn(Presence.prototype, 'announce')
  const route = vi.spyOn(Router.prototype, 'publish')
  const device = await connected(it, machine, { id: 'd' })
  await world.run(500)
  device.leave('cut')
  await world.run(500)
  const [online] = announce.mock.calls[0]!
  // Before it is retained:
  ;(announce.mock.contexts[0] as Presence).announce(online)
  expect(await retained('d')).toMatchObject({ online: false })
  // And after. A subscriber that has no state yet gets the older one, and then the current one again.
  const late = await connected(it, machine, { id: 'late', filters: ['$share/late/$presence/d'] })
  queued.leave('cut')
  await world.resolve((route.mock.contexts[0] as Router).publish(...route.mock.calls[0]!))
  const resumed = await connected(it, machine, { id: 'queued', ...PERSISTENT_SESSION })
  await world.run(500)
  expect([seen(watcher, 'd'), seen(resumed, 'd')]).toEqual([['online', 'connection-lost'], []])
  online.confirm()
  await world.run(500)
  expect(seen(late, 'd')).toEqual(['online', 'connection-lost'])
})

test('a state is published again until that succeeds', async () => {
  const { it, world, machine, watcher } = await single()
  await world.run(500)
  vi.spyOn(Router.prototype, 'publish').mockRejectedValueOnce(new BrokerError('NO_QUORUM', 'Injected'))
  await connected(it, machine, { id: 'd' })
  await world.run(5_000)
  expect(seen(watcher, 'd')).toEqual([])
  await world.run(60_000)
  expect(seen(watcher, 'd')).toEqual(['online'])
})

test('clients, wills, refused logins and clearing retained messages change no state', async () => {
  const { it, world, machine, watcher, retained } = await single()
  await connected(it, machine, { id: 'd' })
  const before = await retained('d')
  const { inbox, retain, router } = machine.node!.dataPlane.parts
  const forger = await connected(it, machine, { id: 'forger' })
  expect((await world.resolve(forger.publish('$presence/d', '', { retain: true }))).code).toBe(REASON.NOT_AUTHORIZED)
  expect((await world.resolve(forger.publish('$delayed/1/$presence/d', 'x'))).code).toBe(REASON.TOPIC_NAME_INVALID)
  // Connectors, plugins and embedding programs publish this way.
  const stored = (await world.resolve(retain.get(tenant, '$presence/d')))!
  const forged = router.publish('plugin', tenant, { ...stored, timestamp: stored.timestamp + 1 })
  await expect(forged).rejects.toMatchObject({ code: 'INVALID_ARGUMENT' })
  const will = { topic: '$presence/d', payload: Buffer.from('x'), qos: 1, retain: true } as const
  const refused = await world.resolve(new ScriptedClient(it, machine).connect('d', { will }))
  expect(refused.code).toBe(REASON.NOT_AUTHORIZED)
  expect(await world.resolve(retain.expire(tenant, 0))).toBe(0)
  expect(await world.resolve(inbox.remove({ tenant, inbox: 'd' as InboxId }))).toBe(false)
  expect([await retained('d'), seen(watcher, 'd')]).toEqual([before, ['online']])
})

test('the prefix is ordinary while presence is off, and turning it on also stops what was accepted before', async () => {
  const { it, world, machine, watcher } = await single({ presence: false })
  const { retain, router } = machine.node!.dataPlane.parts
  const topic = '$presence/d'
  const will = { topic, payload: Buffer.from('will'), qos: 1, retain: true } as const
  ;(await connected(it, machine, { id: 'first', will })).leave('cut')
  await world.run(500)
  const client = await connected(it, machine, { id: 'second', will })
  expect((await world.resolve(client.publish(topic, 'live', { retain: true }))).code).toBe(0)
  const stored = (await world.resolve(retain.get(tenant, topic)))!
  expect(String(stored.payload)).toBe('live')
  const older = { ...stored, payload: Buffer.from('older'), timestamp: stored.timestamp - 1 }
  await world.resolve(router.publish('plugin', tenant, older))
  await world.resolve(client.publish(`$delayed/1/${topic}`, 'soon'))
  await world.resolve(client.publish(`$delayed/60/${topic}`, 'late'))
  await world.run(10_000)
  expect(watcher.got).toEqual(['will', 'live', 'older', 'soon'])
  expect(await world.resolve(retain.expire(tenant, 0))).toBe(1)

  await configure(it, { presence: true })
  expect((await world.resolve(client.publish(topic, 'cached'))).code).toBe(REASON.NOT_AUTHORIZED)
  void router.pass('client', tenant, stored, {}, () => {})
  client.leave('cut')
  await world.run(70_000)
  expect([watcher.got.length, await world.resolve(retain.get(tenant, topic))]).toEqual([4, null])
})

test('an ordinary retained message is never listed as a state, and a state replaces it even if it is newer', async () => {
  const { it, world, machine, watcher } = await single()
  const { retain, router } = machine.node!.dataPlane.parts
  const admin = new PresenceAdmin({
    retain,
    settings: machine.node!.settings,
    clock: machine.node!.clock,
  })
  const listed = async () => {
    const page = admin.list(tenant, { online: null, prefix: 'd', after: '', limit: 10 }, async () => {})
    return (await world.resolve(page)).clients.map(({ user, online }) => (user === 'forged' ? user : online))
  }
  const announce = vi.spyOn(Presence.prototype, 'announce')
  const device = await connected(it, machine, { id: 'd' })
  await world.run(500)
  const online = (await world.resolve(retain.get(tenant, '$presence/d')))!
  await configure(it, {})
  announce.mockImplementation(() => {})
  device.leave('cut')
  await world.run(1_000)
  const version = announce.mock.lastCall![0].state.version + 1_024
  const payload = encodePresence({ clientId: 'd', online: true, version, timeMs: 0, user: 'forged' })
  await world.resolve(router.publish('plugin', tenant, { ...online, payload, timestamp: version }))
  const ordinary = (await world.resolve(retain.get(tenant, '$presence/d')))!
  expect([String(ordinary.payload), isPresenceState(ordinary)]).toEqual([String(payload), false])
  await configure(it, { presence: true })
  expect(await listed()).toEqual([])

  await configure(it, {})
  announce.mockRestore()
  const late = await connected(it, machine, { id: 'late', filters: ['$presence/d'] })
  await world.run(60_000)
  expect([seen(watcher, 'd').at(-1), seen(late, 'd')]).toEqual(['connection-lost', ['online', 'connection-lost']])
  await configure(it, { presence: true })
  expect(await listed()).toEqual([false])
})

test("the tenant's limits on retained messages and topics do not apply, but the protocol's limit does", async () => {
  const { it, world, machine, watcher, retained } = await single({
    retainEnabled: false,
    retainTopicsMax: 0,
    topicBytesMax: 20,
  })
  const id = '/'.repeat(100)
  await connected(it, machine, { id })
  expect([(await retained(id))?.online, seen(watcher, id)]).toEqual([true, ['online']])
  const { code } = await world.resolve(new ScriptedClient(it, machine).connect('/'.repeat(22_000)))
  expect(code).toBe(REASON.CLIENT_IDENTIFIER_NOT_VALID)
  await connected(it, machine, { id: '' })
  await world.run(500)
  expect(new Set(watcher.got.map((text) => JSON.parse(text).clientId)).size).toBe(3)
})

test('a client that was online when presence was turned off still goes offline, and later ones have no state', async () => {
  const { it, machine, retained } = await single()
  const device = await connected(it, machine, { id: 'd' })
  await configure(it, {})
  await connected(it, machine, { id: 'later', ...PERSISTENT_SESSION })
  device.leave('cut')
  expect([(await retained('d'))?.online, await retained('later')]).toEqual([false, null])
})

test('a narrower pattern deletes the offline states of other clients after the grace period', async () => {
  const { it, world, machine, watcher, retained } = await single()
  const staying = await connected(it, machine, { id: 'staying' })
  for (const id of ['script', 'meter-1']) (await connected(it, machine, { id })).leave('disconnect')
  await configure(it, { presence: true, presenceClientIds: ['meter-*'] })
  await world.run(PRESENCE_GRACE_MS + 600_000)
  const before = seen(watcher, 'script')
  await connected(it, machine, { id: 'script' })
  expect(await retained('script')).toBeNull()
  expect(seen(watcher, 'script')).toEqual(before)
  expect([(await retained('meter-1'))?.online, (await retained('staying'))?.online]).toEqual([false, true])

  staying.leave('cut')
  await world.run(1_800_000)
  expect([seen(watcher, 'staying'), await retained('staying')]).toEqual([['online', 'connection-lost'], null])
  expect(checkDisk(machine)).toBeNull()
})

test('wrong patterns that are corrected within the grace period lose nothing', async () => {
  const { it, world, machine, retained } = await single({ presenceClientIds: ['meter-*'] })
  const connect = (id: string) => connected(it, machine, { id })
  await connect('meter-on')
  const leaving = await connect('meter-leaving')
  for (const id of ['meter-off', 'meter-back']) (await connect(id)).leave('disconnect')
  const off = await retained('meter-off')
  for (const pattern of ['metre-*', 'meter-.*']) {
    await configure(it, { presence: true, presenceClientIds: [pattern] })
    await world.run(PRESENCE_GRACE_MS / 2 - 10_000)
  }
  leaving.leave('cut')
  for (const id of ['meter-back', 'meter-new', 'script']) await connect(id)
  await world.run(1_000)
  await configure(it, { presence: true, presenceClientIds: ['meter-*'] })
  await world.run(PRESENCE_GRACE_MS + 600_000)
  expect([off?.online, await retained('meter-off'), await retained('script')]).toEqual([false, off, null])
  expect((await retained('meter-leaving'))?.reason).toBe('connection-lost')
  for (const id of ['meter-on', 'meter-back', 'meter-new']) expect((await retained(id))?.online, id).toBe(true)
})

test('after a wider pattern, a connected client has no state until it connects again', async () => {
  const { it, world, machine, watcher, retained } = await single({ presenceClientIds: ['meter-*'] })
  await connected(it, machine, { id: 'pump' })
  await configure(it, { presence: true, presenceClientIds: ['meter-*', 'pump'] })
  await world.run(60_000)
  expect(await retained('pump')).toBeNull()
  await connected(it, machine, { id: 'pump' })
  await world.run(5_000)
  expect(seen(watcher, 'pump')).toEqual(['online'])
})

test('an excluded clean client writes nothing, and connects without a quorum', async () => {
  const it = await settledCluster(1, 3)
  await configure(it, { presence: true, presenceClientIds: ['meter-*'] })
  const machine = it.machines[0]!
  const attach = vi.spyOn(machine.node!.dataPlane.parts.inbox, 'attach')
  await connected(it, machine, { id: 'script' })
  expect(attach).not.toHaveBeenCalled()
  await connected(it, machine, { id: 'meter-1' })
  expect(attach).toHaveBeenCalledOnce()
  it.isolate(machine)
  await it.world.run(30_000)
  const codeOf = async (id: string) => (await it.world.resolve(new ScriptedClient(it, machine).connect(id))).code
  expect([await codeOf('script-2'), await codeOf('meter-2')]).toEqual([0, REASON.SERVER_UNAVAILABLE])
})

test('a state is published even if its leader has not learned a wider pattern yet', async () => {
  const it = await settledCluster(1, 3)
  const leader = it.machines.find(({ node }) => node!.ranges.led('inbox').length > 0)!
  const other = it.machines.find((machine) => machine !== leader)!
  const narrow = { presence: true, presenceClientIds: ['meter-*'] }
  const stored = () => it.world.resolve(other.node!.dataPlane.parts.retain.get(tenant, '$presence/pump'))
  await configure(it, { presence: true })
  leader.node!.settings.set(tenant, narrow)
  await connected(it, other, { id: 'pump' })
  await it.world.run(3_000)
  expect(isPresenceState((await stored())!)).toBe(true)
})
