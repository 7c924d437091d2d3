import { describe, expect, test } from 'vitest'
import type { TenantId } from '../../../../src/domain/ids.ts'
import { REASON } from '../../../../src/mqtt/codec/index.ts'
import { identityOf, willOf } from '../session/values.ts'
import { Harness } from './harness.ts'

/** Clients belong to the tenant that their user name gives. */
const auth = {
  authenticate: ({ username }: { username: string | null }) => {
    const tenant = (username ?? 'default') as TenantId
    return { result: 'accepted' as const, identity: identityOf({ tenant }) }
  },
}
const acme = 'acme' as TenantId
const QUOTA = 0x97

describe('settings that change while clients are connected', () => {
  test('apply within a quarter of a second', async () => {
    const harness = await new Harness({ auth }).start()
    const [own, other] = [await harness.connect({ username: 'acme' }), await harness.connect({ username: 'beta' })]
    expect([await own.subscribe('a'), await other.subscribe('a')]).toEqual([0, 0])
    harness.settings.set(acme, { filtersPerSessionMax: 1 })
    await harness.run(250)
    expect([await own.subscribe('b'), await other.subscribe('b')]).toEqual([QUOTA, 0])
    harness.settings.set(acme, null)
    harness.settings.set(null, { filtersPerSessionMax: 2 })
    await harness.run(250)
    expect([await own.subscribe('b'), await other.subscribe('c')]).toEqual([0, QUOTA])
  })

  test('do not change the values announced in CONNACK until the next CONNECT', async () => {
    const harness = await new Harness({ auth }).start()
    const before = await harness.connect({ username: 'acme' })
    harness.settings.set(acme, { retainEnabled: false, filtersPerSessionMax: 1 })
    await harness.run(250)
    before.publish('t', 'x', { retain: true, qos: 1 })
    await before.expect('puback')
    expect([await before.subscribe('a'), await before.subscribe('b')]).toEqual([0, QUOTA])
    const after = harness.begin({ username: 'acme' })
    expect((await after.expect('connack')).properties.retainAvailable).toBe(false)
    after.publish('t', 'x', { retain: true })
    expect(await after.expectDisconnect()).toBe(REASON.RETAIN_NOT_SUPPORTED)
  })
})

describe('wills of clients that a node disconnects', () => {
  const stop = async (willOnShutdown: boolean) => {
    const harness = await new Harness({ settings: { willOnShutdown } }).start()
    await harness.connect({ will: willOf(), clientId: 'stays' })
    const moved = await harness.connect({ will: willOf(), clientId: 'moved' })
    const lost = await harness.connect({ will: willOf(), clientId: 'lost' })
    const kicked = await harness.connect({ will: willOf(), clientId: 'kicked' })
    lost.transport.close()
    harness.connect({ clientId: 'kicked' }).catch(() => {})
    await kicked.expectClose()
    harness.server.redirector.begin({ count: 1, keep: 0, perSecond: 1, to: [] })
    await harness.settle()
    expect(moved.closed || harness.server.connections < 4).toBe(true)
    await harness.server.stop()
    return harness.inbox.discarded.sort()
  }

  test('are published by default, as MQTT requires', async () => expect(await stop(true)).toEqual([]))

  test('are discarded if the tenant has willOnShutdown off, and others are still published', async () => {
    expect(await stop(false)).toEqual(['moved', 'stays'])
  })
})

test('a publish over a quota gets a negative ack in MQTT 5, and closes a 3.x connection', async () => {
  const harness = await new Harness({ settings: { queueFanoutMax: 1 } }).start()
  for (const clientId of ['a', 'b']) {
    await harness.subscriber('t', 1, { clientId, properties: { sessionExpiryInterval: 60 } })
  }
  const told: string[] = []
  for (const qos of [1, 2] as const) {
    const [five, three] = [await harness.connect(), await harness.connect({ version: 4 })]
    for (const client of [five, three]) client.publish('t', 'x', { qos })
    expect((await five.expect(qos === 1 ? 'puback' : 'pubrec')).reasonCode).toBe(QUOTA)
    await three.expectClose()
    told.push(five.id, three.id)
  }
  const drops = harness.eventsOf('message.dropped').map(({ clientId, detail }) => [clientId, detail.reason])
  expect(drops).toEqual(told.map((id) => [id, 'quota']))
})
