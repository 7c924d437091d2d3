/** A publish that a storage quota refuses reaches no subscriber. Each test has its own tenant on one simulated cluster. */

import { beforeAll, describe, expect, test, vi } from 'vitest'
import type { TenantId } from '../../../src/domain/ids.ts'
import { NO_BYTES, NO_EXPIRY } from '../../../src/domain/message.ts'
import { deadLetterKey } from '../../../src/features/delayed/dead-letters.ts'
import type { TenantSettings } from '../../../src/plugin/index.ts'
import { parseStreamDefinition } from '../../../src/stream/definition.ts'
import { CLOSED, connected, PERSISTENT_SESSION } from './scripted-client.ts'
import { settledCluster } from './settled-cluster.ts'
import type { BrokerWorld } from './world.ts'

let it: BrokerWorld
let tenants = 0

beforeAll(async () => {
  it = await settledCluster(5, 3)
})

const range = (length: number) => Array.from({ length }, (_, i) => i)
const partsOf = (index: number) => it.machines[index]!.node!.dataPlane.parts
const resolve = <Result>(promise: Promise<Result>): Promise<Result> => it.world.resolve(promise)
const RETAIN = { retain: true }

/** Returns a new tenant with a clean subscriber to `t/#`. */
async function tenantWith(settings: Partial<TenantSettings>) {
  const tenant = `t${tenants++}` as TenantId
  const configure = (values: Partial<TenantSettings>) => {
    for (const { node } of it.up) node!.settings.set(tenant, values)
    return it.world.run(1_100)
  }
  const client = (index: number, id: string, fields: Partial<Parameters<typeof connected>[2]> = {}) =>
    connected(it, it.machines[index]!, { id, username: `${tenant}/u`, ...fields })
  await configure(settings)
  const watcher = await client(0, 'watcher', { filters: ['t/#'] })
  const received = async () => {
    await it.world.run(500)
    return watcher.got
  }
  const viaApi = (topic: string, payload: string, retain: boolean) => {
    const fields = { qos: 1, properties: NO_BYTES, expirySeconds: NO_EXPIRY, publisher: 'api' } as const
    const timestamp = partsOf(1).hlc.next(it.machines[1]!.node!.clock.now())
    return partsOf(1)
      .router.publish('api', tenant, { ...fields, topic, payload: Buffer.from(payload), retain, timestamp })
      .then(
        () => 'accepted',
        (error) => error.code,
      )
  }
  return { tenant, configure, client, received, viaApi, usage: () => resolve(partsOf(0).retain.usage(tenant)) }
}

describe.each(['retainBytesMax', 'retainTopicsMax', 'persistentSessionBytesMax', 'streamBytesMax'])(
  'at %s',
  (quota) => {
    const payload = 'x'.repeat(600)

    /** Returns a tenant whose quota has no space for a second message. */
    async function fullTenant() {
      const full = await tenantWith({ [quota]: quota === 'retainTopicsMax' ? 1 : 1_000 })
      const offline = await full.client(2, 'offline', { ...PERSISTENT_SESSION, filters: ['t/#'] })
      offline.leave('disconnect')
      await resolve(partsOf(0).streams.catalog.create(parseStreamDefinition(full.tenant, 's', { filters: ['t/#'] })))
      expect(await resolve(full.viaApi('t/first', payload, true))).toBe('accepted')
      await it.world.run(1_000)
      return full
    }

    test('no subscriber, queue or topic gets a refused publish', async () => {
      const { tenant, client, received, viaApi, usage } = await fullTenant()
      const current = await client(2, 'current', PERSISTENT_SESSION)
      for (const qos of [1, 2] as const) {
        expect((await resolve(current.publish('t/a', payload, { qos, retain: true }))).code).toBe(0x97)
        const old = await client(0, 'old', { protocolVersion: 4 })
        expect((await resolve(old.publish('t/a', payload, { qos, retain: true }))).code).toBe(CLOSED)
      }
      expect(await resolve(viaApi('t/a', payload, true))).toBe('QUOTA_EXCEEDED')
      expect(await received()).toHaveLength(1)
      expect((await usage()).topics).toBe(1)
      expect(range(3).reduce((sum, i) => sum + partsOf(i).traffic.of(tenant).queued, 0)).toBe(1)
    })

    test('a refused QoS 2 publish is delivered once when it is retransmitted under a higher quota', async () => {
      const { client, configure, received } = await fullTenant()
      const send = async (dup: boolean) => {
        const device = await client(1, 'device', { protocolVersion: 4, clean: false })
        return (await resolve(device.publish('t/a', payload, { qos: 2, retain: true, messageId: 7, dup }))).code
      }
      expect([await send(false), await send(true)]).toEqual([CLOSED, CLOSED])
      expect(await received()).toHaveLength(1)
      await configure({ [quota]: 100_000 })
      expect(await send(true)).toBeLessThan(0x80)
      expect(await received()).toHaveLength(2)
    })
  },
)

test('a message that no queue stores is accepted at persistentSessionBytesMax', async () => {
  const { client, received } = await tenantWith({ persistentSessionBytesMax: 1 })
  const device = await client(2, 'device', PERSISTENT_SESSION)
  await resolve(device.subscribe('t/#', 0))
  expect((await resolve(device.publish('t/a', 'live'))).code).toBe(0)
  expect([await received(), device.got]).toEqual([['live'], ['live']])
})

test.each([
  ['precedes its next message', 100, ['offline', 'online']],
  ['is dropped beyond the reserve', 900, ['online']],
])('at persistentSessionBytesMax, the will of a device that returns %s', async (_name, willBytes, expected) => {
  const { client } = await tenantWith({ persistentSessionBytesMax: 1_000, queueDropPolicy: 'refuse' })
  const first = await client(2, 'back-end', { ...PERSISTENT_SESSION, filters: ['t/#'] })
  await it.world.run(1_500)
  first.leave('disconnect')
  const will = { topic: 't/state', payload: Buffer.from('offline'.padEnd(willBytes)), qos: 1, retain: true } as const
  const device = await client(1, 'device', { will })
  expect((await resolve(device.publish('t/a', 'reading'.padEnd(950)))).code).toBe(0)
  await it.world.run(1_100)
  device.leave('cut')
  await it.world.run(1_000)
  const returned = await client(1, 'device')
  await it.world.run(6_000)
  const drained = await client(2, 'back-end', PERSISTENT_SESSION)
  await it.world.run(3_000)
  expect((await resolve(returned.publish('t/state', 'online', RETAIN))).code).toBe(0)
  const dashboard = await client(1, 'dashboard', { filters: ['t/state'] })
  await it.world.run(35_000)
  expect(dashboard.got).toEqual(['online'])
  expect(drained.got.map((each) => each.trim())).toEqual(['reading', ...expected])
})

describe('at a quota of retained messages', () => {
  test.each(['will', 'QoS 0', 'delayed'])('a value that does not fit deletes its predecessor: %s', async (origin) => {
    const { client, received, usage } = await tenantWith({ retainBytesMax: 500, delayedPublish: true })
    const message = { topic: 't/state', payload: Buffer.alloc(600, 'x'), retain: true }
    const device = await client(1, 'device', origin === 'will' ? { will: { ...message, qos: 1 } } : {})
    expect((await resolve(device.publish('t/state', 'old', RETAIN))).code).toBe(0)
    // A refused publish reaches no subscriber, so the old value is still the current one.
    expect((await resolve(device.publish('t/state', String(message.payload), RETAIN))).code).toBe(0x97)
    expect((await usage()).topics).toBe(1)
    if (origin === 'will') device.leave('cut')
    else if (origin === 'QoS 0') device.send({ cmd: 'publish', qos: 0, dup: false, ...message })
    else await resolve(device.publish('$delayed/1/t/state', String(message.payload), RETAIN))
    await it.world.run(3_000)
    expect([await received(), (await usage()).topics]).toEqual([['old', String(message.payload)], 0])
  })

  test.each([{ retainTopicsMax: 1 }, { retainBytesMax: 500 }])(
    'a due delayed message is a dead letter at %j',
    async (quota) => {
      const { tenant, client, received } = await tenantWith({ ...quota, delayedPublish: true })
      const device = await client(1, 'device')
      const value = 'x'.repeat(600)
      expect((await resolve(device.publish('t/other', 'old', RETAIN))).code).toBe(0)
      expect((await resolve(device.publish('$delayed/1/t/state', value, RETAIN))).code).toBe(0)
      await it.world.run(3_000)
      expect(await received()).toEqual(['old', value])
      const { entries } = await resolve(
        partsOf(0).inbox.deadLetters.list(deadLetterKey(tenant), { after: 0, limit: 9 }),
      )
      expect(entries).toMatchObject([
        { retain: true, message: { topic: 't/state' }, failure: { reason: 'unpublishable' } },
      ])
    },
  )

  /** Topic, payload, RETAIN, and whether it is accepted under a quota of two topics. */
  const STEPS = [
    ['t/a', '1', true, true],
    ['t/b', '2', true, true],
    ['t/c', '3', true, false],
    ['t/a', '4', true, true],
    ['t/a', '5', false, true],
    ['t/b', '', true, true],
    ['t/c', '6', true, true],
    ['t/c', '7', false, true],
    ['t/b', '8', true, false],
  ] as const
  const ACCEPTED = STEPS.filter((step) => step[3]).map((step) => step[1])

  test.each([1, 2] as const)('replacements and deletions at QoS %i are accepted, in order', async (qos) => {
    const { client, received, usage } = await tenantWith({ retainTopicsMax: 2 })
    const device = await client(1, 'device', PERSISTENT_SESSION)
    const sent = STEPS.map(([topic, payload, retain]) => device.publish(topic, payload, { qos, retain }))
    const codes = (await resolve(Promise.all(sent))).map(({ code }) => code)
    expect(codes).toEqual(STEPS.map((step) => (step[3] ? 0 : 0x97)))
    expect([await received(), (await usage()).topics]).toEqual([ACCEPTED, 2])
  })

  test('so are those of an API batch', async () => {
    const { viaApi, received } = await tenantWith({ retainTopicsMax: 2 })
    const outcomes = await resolve(Promise.all(STEPS.map(([topic, payload, retain]) => viaApi(topic, payload, retain))))
    expect(outcomes).toEqual(STEPS.map((step) => (step[3] ? 'accepted' : 'QUOTA_EXCEEDED')))
    expect(await received()).toEqual(ACCEPTED)
  })

  test('if the store cannot be read, a publish that needs the read fails temporarily, undelivered', async () => {
    const { client, viaApi, received } = await tenantWith({ retainTopicsMax: 2 })
    const device = await client(1, 'device')
    const usage = vi.spyOn(partsOf(1).retain, 'usage').mockRejectedValue(new Error('no quorum'))
    const outcomes = await resolve(Promise.all([viaApi('t/a', '1', true), viaApi('t/a', '2', false)]))
    const { code } = await resolve(device.publish('t/a', '3', RETAIN))
    usage.mockRestore()
    expect([outcomes, code]).toEqual([['UNAVAILABLE', 'accepted'], 0x83])
    expect((await resolve(device.publish('t/a', '4', RETAIN))).code).toBe(0)
    expect(await received()).toEqual(['2', '4'])
  })

  test('a publish that is followed by a DISCONNECT is not lost', async () => {
    const { client, received } = await tenantWith({ retainTopicsMax: 2 })
    const device = await client(1, 'device')
    void device.publish('t/a', 'last', RETAIN)
    device.leave('disconnect')
    expect(await received()).toEqual(['last'])
  })

  test('of a burst through all nodes, exactly the accepted messages are delivered and retained', async () => {
    const { client, received, usage } = await tenantWith({ retainTopicsMax: 200 })
    const devices = []
    for (const i of range(6)) devices.push(await client(i % 3, `d${i}`))
    const sent = devices.flatMap((device, d) =>
      range(60).map(async (i) =>
        (await device.publish(`t/${d}/${i}`, `${d}/${i}`, RETAIN)).code ? [] : [`${d}/${i}`],
      ),
    )
    const accepted = (await resolve(Promise.all(sent))).flat()
    expect((await received()).toSorted()).toEqual(accepted.toSorted())
    expect((await usage()).topics).toBe(accepted.length)
    expect(accepted.length).toBeGreaterThanOrEqual(200)
    // This is the bound of docs/reference/limits.md#quotas.
    expect(accepted.length).toBeLessThanOrEqual(200 + 3 * 2 + devices.length)
  })

  test('a node that has not seen the tenant fill its quota accepts only what is in flight', async () => {
    const { client, received, viaApi } = await tenantWith({ retainBytesMax: 100_000 })
    for (let bytes = 65_536; bytes >= 1; bytes /= 2) await resolve(viaApi(`t/${bytes}`, 'x'.repeat(bytes), true))
    const before = (await received()).length
    const device = await client(2, 'device')
    const codes = []
    for (const i of range(3)) codes.push((await resolve(device.publish(`t/new/${i}`, 'x', RETAIN))).code)
    expect(codes).toEqual([0, 0x97, 0x97])
    expect(await received()).toHaveLength(before + 1)
  })
})
