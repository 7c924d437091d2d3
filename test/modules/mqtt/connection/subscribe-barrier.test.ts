/** Which of a client's packets may pass those that wait for its SUBSCRIBE or UNSUBSCRIBE. */
import { describe, expect, onTestFinished, test, vi } from 'vitest'
import { encodePacket, type Packet, REASON } from '../../../../src/mqtt/codec/index.ts'
import {
  HELD_BYTES_MAX,
  HELD_PACKETS_MAX,
  PASSING_WILDCARDS_MAX,
} from '../../../../src/mqtt/connection/subscribe-barrier.ts'
import { Exclusions } from '../../../../src/mqtt/lifecycle/exclusions.ts'
import type { RulesRow, StoringPrefix } from '../../../../src/mqtt/routing/rows.ts'
import { Harness, type HarnessOptions } from './harness.ts'
import { holdRoutes, subscribeOf } from './held-routes.ts'

const PING: Packet = { type: 'pingreq' }
const PERSISTENT = { clientId: 'c', properties: { sessionExpiryInterval: 60 } }
const WILL = { topic: 'out/will', payload: Buffer.from('will'), qos: 0, retain: false, properties: {} } as const

async function start(options: HarnessOptions = {}, fields: Parameters<Harness['connect']>[0] = {}) {
  const harness = await new Harness(options).start()
  const observer = await harness.subscriber('out/#')
  const client = await harness.connect(fields)
  const routes = holdRoutes(harness)
  const send = async (...packets: Packet[]) => {
    client.send(...packets)
    await harness.settle(50)
  }
  return { harness, observer, client, routes, send }
}

test('a SUBSCRIBE and a ping pass, and each publish waits for all earlier SUBSCRIBEs and no later one', async () => {
  const { observer, client, routes, send } = await start()
  for (const id of [1, 2, 3]) await send(subscribeOf(id, `in/${id}/#`), client.publishOf(`out/${id}`, `${id}`))
  await send(PING)
  expect(routes.filters()).toEqual(['in/1/#', 'in/2/#', 'in/3/#'])
  expect(client.lines()).toEqual(['pingresp'])
  await routes.commit('in/2/#')
  expect(observer.payloads()).toEqual([])
  await routes.commit('in/1/#')
  expect(observer.payloads()).toEqual(['1', '2'])
  await routes.commit('in/3/#')
  expect(observer.payloads()).toEqual(['3'])
})

describe('a violation follows the acknowledgements of the publishes that wait before it', () => {
  const settings = { publishesPerSecondMax: 3, publishRatePolicy: 'disconnect', retainEnabled: false } as const
  test.each([
    [3, false, REASON.MESSAGE_RATE_TOO_HIGH],
    [2, true, REASON.RETAIN_NOT_SUPPORTED],
  ])('after %i publishes', async (count, retain, reasonCode) => {
    const { observer, client, routes, send } = await start({ settings })
    const ids = [1, 2, 3].slice(0, count)
    const publishes = ids.map((packetId) => client.publishOf('out/a', `${packetId}`, { qos: 1, packetId }))
    await send(subscribeOf(9, 'in'), ...publishes, client.publishOf('out/a', 'over', { retain }), PING)
    await routes.commitAll()
    expect(client.lines()).toEqual(['suback 9', ...ids.map((id) => `puback ${id}`), 'disconnect'])
    expect(client.arrived().at(-1)).toMatchObject({ reasonCode })
    expect(observer.payloads()).toEqual(ids.map(String))
  })
})

test('a ban drops the publishes for which a violation waits', async () => {
  const { harness, observer, client, routes, send } = await start(
    { settings: { retainEnabled: false } },
    { clientId: 'c' },
  )
  await send(subscribeOf(9, 'in'), client.publishOf('out/a', '1'), client.publishOf('out/a', '2', { retain: true }))
  const ban = { reasonCode: REASON.BANNED, reason: 'Banned' }
  onTestFinished(() => void vi.restoreAllMocks())
  vi.spyOn(Exclusions.prototype, 'check').mockImplementation(({ clientId }) => (clientId === 'c' ? ban : null))
  vi.spyOn(Exclusions.prototype, 'generation', 'get').mockReturnValue(99)
  await harness.pass(2_000)
  expect(client.closed).toBe(true)
  await routes.commitAll()
  expect(observer.payloads()).toEqual([])
})

describe('a SUBSCRIBE does not pass a publish', () => {
  test.each(['out/a', 'out/+', '#', '$share/g/out/a', '$oshare/g/+/a'])('that %s matches', async (filter) => {
    const { client, routes, send } = await start()
    await send(subscribeOf(1, 'in'), client.publishOf('out/a', 'early'), subscribeOf(2, 'other', filter))
    expect(routes.filters()).toEqual(['in'])
    await routes.commitAll()
    await send(client.publishOf('out/a', 'late'))
    expect(client.payloads()).toEqual(['late'])
  })

  test.each(['handled', 'held'])('with a topic alias that a %s publish has set', async (kind) => {
    const { client, routes, send } = await start()
    const aliased = (topic: string) => client.publishOf(topic, 'early', { properties: { topicAlias: 1 } })
    await send(aliased(kind === 'held' ? 'out/old' : 'out/a'), subscribeOf(1, 'first'))
    if (kind === 'held') await send(aliased('out/a'))
    await send(subscribeOf(2, 'second'), aliased(''), subscribeOf(3, 'out/old'))
    await routes.commit('first')
    await send(subscribeOf(4, 'out/a'))
    expect(routes.filters()).toEqual(['second', 'out/old'])
    await routes.commitAll()
    expect(client.lines()).toEqual(['suback 1', 'suback 2', 'suback 3', 'suback 4'])
  })

  const matches = (_tenant: string, topic: string) => topic === 'changed'
  test.each([
    ['a rule', { rules: { matches } as unknown as RulesRow }],
    [
      'a prefix',
      {
        prefixes: [
          {
            kind: 'storing',
            matches,
            isOn: () => true,
            innerTopic: () => 'a',
            check: () => null,
          } as unknown as StoringPrefix,
        ],
      },
    ],
  ])('whose topic %s may change', async (_, router) => {
    const { client, routes, send } = await start({ router })
    await send(subscribeOf(1, 'a'), client.publishOf('plain'), subscribeOf(2, 'b'))
    await send(client.publishOf('changed'), subscribeOf(3, 'c'))
    expect(routes.filters()).toEqual(['a', 'b'])
  })

  test.each([
    ['a stream', ['$stream/s/x']],
    ['too many wildcards', Array.from({ length: PASSING_WILDCARDS_MAX + 1 }, (_, i) => `many/${i}/#`)],
  ])('if it names %s', async (_, filters) => {
    const { client, routes, send } = await start()
    await send(subscribeOf(1, 'in'), client.publishOf('out/a'), subscribeOf(2, 'other', ...filters))
    expect(routes.filters()).toEqual(['in'])
  })
})

const unsubscribeOf = (packetId: number, ...filters: string[]): Packet => ({
  type: 'unsubscribe',
  packetId,
  filters,
  properties: {},
})

test('an UNSUBSCRIBE passes a publish that it does not match', async () => {
  const { client, routes, send } = await start()
  await send(subscribeOf(1, 'in'), client.publishOf('out/a'), unsubscribeOf(2, 'old/#'), subscribeOf(3, 'other'))
  expect([routes.filters(), client.lines()]).toEqual([['in', 'other'], ['unsuback 2']])
})

test('a change waits for the last publish that it matches, and for no later one', async () => {
  const { observer, client, routes, send } = await start()
  await send(subscribeOf(1, 'a'), client.publishOf('out/a', '1'), subscribeOf(2, 'b'), client.publishOf('out/b', '2'))
  await send(subscribeOf(3, '+/a'))
  expect(routes.filters()).toEqual(['a', 'b'])
  await routes.commit('a')
  expect([routes.filters(), observer.payloads()]).toEqual([['b', '+/a'], ['1']])
  await routes.commit('b')
  expect([observer.payloads(), client.payloads()]).toEqual([['2'], []])
})

describe('a publish behind an unfinished UNSUBSCRIBE', () => {
  const many = Array.from({ length: PASSING_WILDCARDS_MAX + 1 }, (_, i) => `many/${i}/#`)
  test.each([
    ['another topic', 'passes', ['out/b']],
    ['a wildcard that does not match', 'passes', ['out/+/x']],
    ['many other topics', 'passes', many.map((filter) => filter.slice(0, -2))],
    ['its topic', 'waits', ['out/a', 'out/a']],
    ['a wildcard that matches', 'waits', ['out/+']],
    ['everything', 'waits', ['#']],
    ['a group on its topic', 'waits', ['$share/g/out/a']],
    ['too many wildcards', 'waits', many],
  ])('of %s %s', async (_, outcome, filters) => {
    const { harness, observer, client, routes, send } = await start({}, PERSISTENT)
    await send(subscribeOf(1, 'old'))
    await routes.commitAll()
    const stored = Promise.withResolvers<void>()
    const unsubscribe = harness.inbox.unsubscribe.bind(harness.inbox)
    harness.inbox.unsubscribe = (...call) => stored.promise.then(() => unsubscribe(...call))
    await send(unsubscribeOf(2, 'old', ...filters), client.publishOf('out/a', '1'))
    expect([client.lines(), observer.payloads()]).toEqual([['suback 1'], outcome === 'passes' ? ['1'] : []])
    stored.resolve()
    await harness.settle(50)
    expect([client.lines(), observer.payloads()]).toEqual([
      ['suback 1', 'unsuback 2'],
      outcome === 'passes' ? [] : ['1'],
    ])
  })
})

test('an UNSUBSCRIBE waits for a publish that it matches, and later changes keep their order', async () => {
  const { client, routes, send } = await start()
  await send(subscribeOf(1, 'in'), client.publishOf('in'), unsubscribeOf(2, 'in'), subscribeOf(3, 'other'))
  expect(routes.filters()).toEqual(['in'])
  await routes.commitAll()
  expect(client.lines()).toEqual(['suback 1', 'publish 0', 'unsuback 2', 'suback 3'])
})

test('a PUBREL keeps its place behind its publish, and a SUBSCRIBE passes both', async () => {
  const { client, routes, send } = await start()
  const pubrel: Packet = { type: 'pubrel', packetId: 9, reasonCode: 0, properties: {} }
  await send(subscribeOf(1, 'a'), client.publishOf('out/a', '', { qos: 2, packetId: 9 }), pubrel, subscribeOf(2, 'b'))
  expect(routes.filters()).toEqual(['a', 'b'])
  await routes.commitAll()
  expect(client.lines().filter((line) => line.startsWith('pub'))).toEqual(['pubrec 9', 'pubcomp 9'])
})

test.each(['DISCONNECT', 'close', 'reset', 'malformed SUBSCRIBE', 'malformed length'])(
  'held publishes are routed before a %s ends the connection',
  async (end) => {
    const { harness, observer, client, routes, send } = await start({}, { clientId: 'c', will: WILL })
    await send(subscribeOf(1, 'a'), client.publishOf('out/a', '1'), subscribeOf(2, 'b'), client.publishOf('out/b', '2'))
    if (end === 'DISCONNECT') await send({ type: 'disconnect', reasonCode: 0, properties: {} })
    else if (end === 'malformed SUBSCRIBE') client.transport.send(Buffer.from([0x82, 1, 0]))
    else if (end === 'malformed length') client.transport.send(Buffer.from([0x30, 0xff, 0xff, 0xff, 0xff, 0xff]))
    else client.transport.close(end === 'reset' ? new Error('read ECONNRESET') : null)
    await routes.commit('a')
    expect(harness.inbox.calls).not.toContain('detach c')
    await routes.commit('b')
    await harness.until(() => harness.inbox.calls.includes('detach c'))
    expect(observer.payloads()).toEqual(['1', '2'])
    expect(harness.inbox.discarded).toEqual(end === 'DISCONNECT' ? ['c'] : [])
    if (end.startsWith('malformed')) expect(await client.expectDisconnect()).toBe(REASON.MALFORMED_PACKET)
  },
)

test.each([
  ['packets', HELD_PACKETS_MAX, 0],
  ['bytes', 4, HELD_BYTES_MAX / 4 - 100],
])('reads pause above the limit on held %s, and no publish is lost', async (_, count, padding) => {
  const { harness, observer, client, routes, send } = await start()
  const payloads = Array.from({ length: count + 2 }, (_, i) => `${i}`.padEnd(padding))
  const publishes = payloads.map((payload) => client.publishOf('out/a', payload))
  await send(subscribeOf(1, 'a'), ...publishes.slice(0, count), PING)
  await client.expect('pingresp')
  await send(...publishes.slice(count), PING)
  expect([client.lines(), client.transport.paused]).toEqual([[], true])
  await routes.commitAll()
  await client.expect('pingresp')
  await harness.settle()
  expect(observer.payloads()).toEqual(payloads)
})

test('packets that arrive byte by byte are held whole, and the keep-alive does not run out meanwhile', async () => {
  const { harness, observer, client, routes } = await start({}, { keepAliveSeconds: 1 })
  const packets = [
    subscribeOf(1, 'a'),
    client.publishOf('out/a', '1'),
    subscribeOf(2, 'out/a'),
    client.publishOf('out/a', '2'),
  ]
  for (const packet of packets) {
    for (const byte of encodePacket(packet, 5)) client.transport.send(Buffer.of(byte))
    if (packet === packets[1]) await harness.pass(3_000)
  }
  await routes.commitAll()
  expect([observer.payloads(), client.payloads(), client.closed]).toEqual([['1', '2'], ['2'], false])
})
