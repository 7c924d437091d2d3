import { expect, test } from 'vitest'
import type { Permissions } from '../../../../src/plugin/index.ts'
import { tenant } from '../../plugin/helpers.ts'
import { Harness } from './harness.ts'

const PERSISTENT = { clientId: 'c', cleanStart: false, properties: { sessionExpiryInterval: 60 } }

/** Connects a client with this `unsubscribe` check, and subscribes it to `keep` and `drop`. */
async function subscribed(unsubscribe: unknown, wish: Parameters<Harness['connect']>[0] = PERSISTENT, all = false) {
  const allow = () => true
  const permissions = { all, publish: allow, subscribe: allow, receive: allow, unsubscribe } as Permissions
  const identity = { tenant: tenant('default'), user: 'u', attributes: {}, permissions }
  const auth = { authenticate: () => ({ result: 'accepted', identity }) as const }
  const harness = await new Harness({ auth, settings: { filtersPerSubscribeMax: 2 } }).start()
  const client = await harness.connect(wish)
  for (const filter of ['keep', 'drop']) await client.subscribe(filter, 1)
  const packet = (...filters: string[]) => ({ type: 'unsubscribe', packetId: 9, filters, properties: {} }) as const
  const remaining = () => harness.server.sessions.subscriptions(identity.tenant, 'c')!.map(({ filter }) => filter)
  return { harness, client, packet, remaining }
}

test.each([
  ['a clean session', { clientId: 'c' }, [0x11, 0x87, 0]],
  ['a persistent session', PERSISTENT, [0x11, 0x87, 0]],
  ['MQTT 3.1.1', { clientId: 'c', version: 4 }, []],
] as const)('a denied filter stays subscribed: %s', async (_name, wish, reasonCodes) => {
  const { harness, client, packet, remaining } = await subscribed((filter: string) => filter !== 'keep', wish)
  client.send(packet('unknown', 'keep', 'drop'))
  expect(await client.expect('unsuback')).toMatchObject({ reasonCodes })
  expect(remaining()).toEqual(['keep'])
  expect(harness.eventsOf('unsubscribe.denied')).toMatchObject([{ reasonCode: 0x87, detail: { filter: 'keep' } }])
  expect(harness.eventsOf('unsubscribe.acknowledged')).toMatchObject([{ detail: { filter: 'drop' } }])
})

test('a SUBSCRIBE does not overtake a slow check', async () => {
  let allow = (_allowed: boolean) => {}
  const { harness, client, packet, remaining } = await subscribed(() => new Promise((resolve) => (allow = resolve)))
  const options = { qos: 1, noLocal: false, retainAsPublished: false, retainHandling: 0 } as const
  client.send(packet('drop'), {
    type: 'subscribe',
    packetId: 10,
    subscriptions: [{ filter: 'drop', ...options }],
    properties: {},
  })
  await harness.settle()
  allow(true)
  await client.expect('unsuback')
  await client.expect('suback')
  expect(remaining()).toEqual(['keep', 'drop'])
})

test.each([
  ['throws', () => JSON.parse('{')],
  ['is unavailable', () => null],
  ['returns nonsense', async () => 'yes'],
  ['hangs', () => new Promise(() => {})],
])('a check that %s removes nothing and closes the connection', async (_name, fail) => {
  const { harness, client, packet } = await subscribed((filter: string) => filter === 'drop' || fail())
  client.send(packet('drop', 'keep'))
  for (let round = 0; round < 2; round++) {
    await harness.settle()
    await harness.world.run(6_000)
  }
  expect(await client.expect('disconnect')).toMatchObject({ reasonCode: 0x89 })
  expect(client.arrived()).toEqual([])
  expect(harness.eventsOf('unsubscribe.acknowledged')).toEqual([])
})

test('an operator, and a client with all permissions, are not checked', async () => {
  const { harness } = await subscribed(() => false)
  expect(await harness.server.sessions.unsubscribe(tenant('default'), 'c', 'keep')).toBe(true)
  const { client, packet } = await subscribed(() => false, PERSISTENT, true)
  client.send(packet('keep'))
  expect(await client.expect('unsuback')).toMatchObject({ reasonCodes: [0] })
})
