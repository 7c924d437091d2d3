/** The statements of the Sparkplug Aware profile, with Eclipse Tahu as the edge node and the decoder. */
import { once } from 'node:events'
import { createRequire } from 'node:module'
import { newClient, type UPayload } from 'sparkplug-client'
import { expect, onTestFinished, test } from 'vitest'
import type { Result } from '../../../src/api-client/client.ts'
import { RULE_LIMITS } from '../../../src/rules/contract.ts'
import { until } from '../../support/wait.ts'
import { CERTIFICATES, type Client, Tenant, untilReceived, useBroker } from './rig.ts'

type List = Result<'GET /tenants/{tenant}/rules'>

const NBIRTH = 'spBv1.0/plant/NBIRTH/edge'
const DBIRTH = 'spBv1.0/plant/DBIRTH/edge/pump'
const NDEATH = 'spBv1.0/plant/NDEATH/edge'
const BUILT_IN = ['sparkplug-nbirth', 'sparkplug-dbirth']

/** The decoder is a dependency of the client, so it is resolved from there. */
const fromClient = createRequire(createRequire(import.meta.url).resolve('sparkplug-client'))
const tahu: { decodePayload(bytes: Buffer): UPayload } = fromClient('sparkplug-payload').get('spBv1.0')

useBroker()

const reading = (value: number): UPayload => ({ timestamp: 1_000, metrics: [{ name: 'rpm', type: 'Int32', value }] })
const payloadOf = ({ got }: Client, topic: string) => got.findLast((each) => each.topic === topic)!.payload as Buffer

async function startEdgeNode(tenant: Tenant) {
  const edge = newClient({
    serverUrl: tenant.url,
    username: `${tenant.name}/edge`,
    password: 'unused',
    groupId: 'plant',
    edgeNode: 'edge',
    clientId: 'edge',
    keepalive: 60,
    mqttOptions: { reconnectPeriod: 0 },
  })
  onTestFinished(() => edge.stop())
  await once(edge, 'birth')
  return edge
}

async function subscribed(tenant: Tenant, filter: string, protocolVersion: 4 | 5 = 5): Promise<Client> {
  const client = await tenant.connect('observer', { protocolVersion })
  await client.subscribe(filter)
  return client
}

/** Waits for the write of a retained message, which can end after its live subscribers have received it. */
async function untilRetained(tenant: Tenant, topic: string, expected: Buffer): Promise<void> {
  const path = `/retained/message?topic=${encodeURIComponent(topic)}`
  await until(async () => {
    const { payload, payloadBase64 } = await tenant.api<{ payload?: string; payloadBase64?: string }>('GET', path)
    expect(payloadBase64 ? Buffer.from(payloadBase64, 'base64') : Buffer.from(payload!)).toEqual(expected)
  })
}

async function countersOf(tenant: Tenant, name: string) {
  return (await tenant.api<List>('GET', '/rules')).rules.find(({ rule }) => rule.name === name)!.counters
}

test.each([4, 5] as const)('the latest births are retained as certificates (protocol level %i)', async (version) => {
  const tenant = await Tenant.aware()
  const host = await subscribed(tenant, 'spBv1.0/#', version)
  const live = await subscribed(tenant, '$sparkplug/#', version)
  const edge = await startEdgeNode(tenant)
  for (const value of [1, 2]) {
    edge.publishNodeBirth(reading(value))
    edge.publishDeviceBirth('pump', reading(10 * value))
    edge.publishNodeData(reading(0))
    edge.publishDeviceData('pump', reading(0))
  }
  await until(() => expect([host.got.length, live.got.length]).toEqual([8, 4]))
  expect(host.got.map(({ payload }) => Number(tahu.decodePayload(payload as Buffer).seq))).toEqual([
    0, 1, 2, 3, 0, 1, 2, 3,
  ])

  for (const topic of [NBIRTH, DBIRTH]) await untilRetained(tenant, CERTIFICATES + topic, payloadOf(host, topic))
  const late = await subscribed(tenant, `${CERTIFICATES}#`, version)
  await until(() => expect(late.got.map(({ retain }) => retain)).toEqual([true, true]))
  for (const [topic, value] of [
    [NBIRTH, 2],
    [DBIRTH, 20],
  ] as const) {
    const copy = payloadOf(late, CERTIFICATES + topic)
    expect(copy).toEqual(payloadOf(host, topic))
    expect(tahu.decodePayload(copy).metrics![0]).toMatchObject({ name: 'rpm', value })
  }
  expect(await tenant.retainedTopics('#')).toEqual([])
})

test('deaths arrive unchanged and delete nothing', async () => {
  const tenant = await Tenant.aware()
  const host = await subscribed(tenant, 'spBv1.0/#')
  const edge = await startEdgeNode(tenant)
  edge.publishNodeBirth(reading(1))
  edge.publishDeviceBirth('pump', reading(1))
  edge.publishDeviceDeath('pump', { timestamp: 2_000 })
  await untilReceived(host, 'spBv1.0/plant/DDEATH/edge/pump')
  // The library has no public way to break its connection, or to read its will.
  const { client } = edge as unknown as { client: Client['mqtt'] }
  client.stream.destroy()
  await untilReceived(host, NDEATH)
  expect(payloadOf(host, NDEATH)).toEqual(Buffer.from(client.options.will!.payload as Buffer))
  expect(tahu.decodePayload(payloadOf(host, NDEATH)).metrics![0]!.name).toBe('bdSeq')
  await until(async () => expect(await tenant.retainedTopics()).toEqual([CERTIFICATES + DBIRTH, CERTIFICATES + NBIRTH]))
})

test("a host application's retained STATE and its QoS 1 will work as on any topic", async () => {
  const tenant = await Tenant.aware()
  const topic = 'spBv1.0/STATE/scada'
  const observer = await subscribed(tenant, topic)
  const will = { topic, payload: Buffer.from('{"online":false}'), qos: 1, retain: true } as const
  const host = await tenant.connect('scada', { will })
  await host.publish(topic, '{"online":true}', true)
  host.mqtt.stream.destroy()
  await until(() => expect(observer.got.map(({ qos }) => qos)).toEqual([1, 1]))
  await untilRetained(tenant, topic, will.payload)
  const late = await subscribed(tenant, topic)
  await untilReceived(late, topic)
  expect(late.got).toMatchObject([{ retain: true, qos: 1, payload: will.payload }])
})

test('only the topics of births are copied, with any payload', async () => {
  const tenant = await Tenant.aware()
  const edge = await tenant.connect('edge')
  for (const topic of [`${NBIRTH}/more`, 'spBv1.0/plant/DBIRTH/edge', 'spAv1.0/plant/NBIRTH/edge', NDEATH])
    await edge.publish(topic, 'x')
  const large = Buffer.alloc(RULE_LIMITS.payloadBytes + 1, 0xff)
  await edge.publish(NBIRTH, large)
  expect(await tenant.retainedTopics()).toEqual([CERTIFICATES + NBIRTH])
  const late = await subscribed(tenant, '$sparkplug/#')
  await untilReceived(late, CERTIFICATES + NBIRTH)
  expect(large.equals(late.got[0]!.payload as Buffer)).toBe(true)
})

test.each([
  ['retained messages are off', { retainEnabled: false }],
  ['the quota is full', { retainBytesMax: 1 }],
  ['the topic of the copy is too deep', { topicLevelsMax: 5 }],
])('a failed copy is counted, and the birth is delivered and acknowledged: %s', async (_name, settings) => {
  const tenant = await Tenant.aware(settings)
  const host = await subscribed(tenant, 'spBv1.0/#')
  const edge = await tenant.connect('edge')
  await edge.mqtt.publishAsync(NBIRTH, 'at QoS 0')
  expect(await edge.publish(NBIRTH, 'at QoS 1')).toBe(0)
  await until(() => expect(host.topics()).toEqual([NBIRTH, NBIRTH]))
  await until(async () => expect(await countersOf(tenant, BUILT_IN[0]!)).toMatchObject({ errors: 2 }))
  expect(await tenant.retainedTopics()).toEqual([])
})

test('a failed copy does not fail a retained message that the API stores', async () => {
  const tenant = await Tenant.aware({ retainTopicsMax: 1 })
  await tenant.api('PUT', '/retained/message', { topic: NBIRTH, payload: 'birth' })
  expect(await tenant.retainedTopics('#')).toEqual([NBIRTH])
  expect(await countersOf(tenant, BUILT_IN[0]!)).toMatchObject({ errors: 1 })
})

test("the built-in rules see a message as the tenant's rules left it", async () => {
  const tenant = await Tenant.aware()
  const rules = [
    { name: 'legacy', filter: 'old/+', set: { topic: 'spBv1.0/plant/NBIRTH/{topic[1]}', payload: "'rewritten'" } },
    { name: 'drop', filter: 'spBv1.0/dropped/#', drop: true },
    { name: 'aside', filter: 'spBv1.0/bad/#', require: 'false', otherwise: { topic: 'spBv1.0/aside/NBIRTH/e' } },
    { name: 'refuse', filter: 'spBv1.0/refused/#', require: 'false' },
  ]
  await tenant.api('PUT', '/rules', { rules })
  const live = await subscribed(tenant, '$sparkplug/#')
  const edge = await tenant.connect('edge')
  for (const group of ['dropped', 'bad', 'refused']) await edge.publish(`spBv1.0/${group}/NBIRTH/edge`, 'birth')
  await edge.publish('old/edge', 'birth')
  await untilReceived(live, CERTIFICATES + NBIRTH)
  expect(live.got).toMatchObject([{ payload: Buffer.from('rewritten') }])

  const message = { topic: 'old/edge', payload: 'birth' }
  for (const body of [{ message }, { message, rules }]) {
    expect(await tenant.api('POST', '/rule-tests', body)).toMatchObject({
      outputs: [{ rule: BUILT_IN[0], topic: CERTIFICATES + NBIRTH, retain: true }],
    })
  }
})

test('the built-in rules are listed last, are read-only, and do not count against the limit', async () => {
  const tenant = await Tenant.aware()
  const rules = Array.from({ length: RULE_LIMITS.rulesPerTenant }, (_, i) => ({
    name: `r${i}`,
    filter: 'a',
    drop: true,
  }))
  await tenant.api('PUT', '/rules', { rules })
  await (await tenant.connect('edge')).publish(DBIRTH, 'birth')
  const listed = async () => (await tenant.api<List>('GET', '/rules')).rules.slice(rules.length)
  expect(await listed()).toMatchObject([
    { rule: { name: BUILT_IN[0] }, source: 'built-in', counters: { matched: 0 } },
    { rule: { name: BUILT_IN[1] }, source: 'built-in', counters: { matched: 1, errors: 0 } },
  ])
  expect((await tenant.fetch('DELETE', `/rules/${BUILT_IN[0]}`)).status).toBe(409)
  expect((await tenant.fetch('PUT', `/rules/${BUILT_IN[0]}`, { filter: 'a', drop: true })).status).toBe(400)
  await tenant.set({ sparkplugAware: false })
  expect(await listed()).toEqual([])
})
