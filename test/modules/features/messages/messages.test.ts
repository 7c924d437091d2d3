import { expect, test } from 'vitest'
import type { ApiRequest, ApiRoute, EventSink } from '../../../../src/api/index.ts'
import { BrokerError } from '../../../../src/base/errors.ts'
import { HybridClock } from '../../../../src/base/time/hlc.ts'
import type { Member } from '../../../../src/cluster/member-list.ts'
import type { InboxId } from '../../../../src/domain/ids.ts'
import { ReservedTopics } from '../../../../src/events/index.ts'
import { ApiPublisher } from '../../../../src/features/messages/publisher.ts'
import { wireMessages } from '../../../../src/features/messages/wiring.ts'
import { wireRetained } from '../../../../src/features/retain/wiring.ts'
import {
  MQTT_SERVICE,
  MqttServiceClient,
  type MqttServiceParts,
  MqttServiceServer,
  Router,
} from '../../../../src/mqtt/index.ts'
import type { TenantSettings, ThrottlePlugin } from '../../../../src/plugin/index.ts'
import { holderOf } from '../../../../src/rpc/access/fair-pool.ts'
import { realScheduler } from '../../../support/scheduler.ts'
import { openTestApi } from '../../api/helpers.ts'
import { Harness } from '../../mqtt/connection/harness.ts'
import { metricsOf } from '../../plugin/helpers.ts'
import { LocalRanges } from '../../retain/harness.ts'
import { InProcessServices } from '../../rpc/service-rig.ts'

const MEMBERS = [
  { id: 'n1', name: 'n1', state: 'alive', roles: ['mqtt'] },
  { id: 'n2', name: 'n2', state: 'alive', roles: ['api'] },
] as unknown as Member[]

/** An in-memory broker with the message routes. Call them as `ask('POST /publish', { body })`. */
class TestNode {
  readonly harness: Harness
  readonly ranges = new LocalRanges()
  readonly #network: InProcessServices
  readonly routes: ApiRoute[]

  /** @param through the node to forward publishes to, as a node without the `mqtt` role does */
  constructor(settings: Partial<TenantSettings> = {}, through: TestNode | null = null, throttle?: ThrottlePlugin) {
    this.harness = new Harness({ settings, ...(throttle && { throttle }) })
    const { router, table, clock } = this.harness
    this.#network = through === null ? new InProcessServices(() => MEMBERS, clock) : through.#network
    const hub = this.#network.hub(through === null ? 'n1' : 'n2')
    const limits = { settings: this.harness.settings, packetBytesMax: 1 << 20 }
    const publisher = new ApiPublisher({ router, hlc: new HybridClock(), clock, ...limits })
    if (through === null) hub.serve(MQTT_SERVICE, new MqttServiceServer({ publisher } as unknown as MqttServiceParts))
    // The retained message routes use a real store, instead of the harness's fake one.
    const { traffic, settings: source, bus: events } = this.harness
    const retain = this.ranges.client
    const rows = { reservedTopics: new ReservedTopics(), prefixes: [], receivers: [] }
    const retaining = new Router({
      scheduler: realScheduler(),
      clock,
      retain,
      table,
      traffic,
      settings: source,
      events,
      ...rows,
    } as never)
    const node = {
      config: { mqtt: { limits: { packetBytesMax: 1 << 20 } }, node: { roles: through === null ? ['mqtt'] : ['api'] } },
      dataPlane: { parts: { table, router: retaining, retain } },
      plugins: { settings: this.harness.settings, events: this.harness.bus },
      cluster: { services: hub, members: () => MEMBERS },
      ranges: { isEvicted: () => false },
      publisher,
      mqttClient: new MqttServiceClient(hub),
      clock,
    } as never
    this.routes = [...wireMessages(node), ...wireRetained(node)]
  }

  async start(): Promise<this> {
    await this.harness.start()
    this.harness.quotas.start()
    return this
  }

  /** Returns the route's response, or its error as `CODE: message`. */
  async ask(route: string, request: { body?: unknown; query?: Record<string, unknown>; role?: 'read' } = {}) {
    const found = this.#find(route)
    if (!('handle' in found)) throw new Error(`${route} is a stream`)
    try {
      return await found.handle(this.#request(request))
    } catch (error) {
      if (error instanceof BrokerError) return `${error.code}: ${error.message}`
      throw error
    }
  }

  async watch(query: Record<string, unknown>): Promise<Reader> {
    const found = this.#find('GET /messages')
    if (!('stream' in found)) throw new Error('not a stream')
    const reader = new Reader()
    reader.stop = await found.stream(this.#request({ query }), reader)
    return reader
  }

  #find(route: string): ApiRoute {
    const [method, path] = route.split(' ')
    return this.routes.find((each) => each.method === method && each.path === `/tenants/:tenant${path}`)!
  }

  #request({ body = null, query = {}, role }: { body?: unknown; query?: Record<string, unknown>; role?: 'read' }) {
    const caller = { name: 'test', role: role ?? 'publish', tenant: null }
    return { params: { tenant: 'default' }, query, body, caller, holder: holderOf(caller) } as ApiRequest
  }
}

/** Records the events that it receives, as `event topic payload`. */
class Reader implements EventSink {
  readonly told: string[] = []
  readonly data: Record<string, unknown>[] = []
  stop: () => void = () => {}
  /** If set, the send buffer counts as full until this promise resolves. */
  emptied: Promise<void> | null = null

  send(event: string, data: object): boolean {
    if (this.emptied !== null) return false
    const { topic, payload, count } = data as Record<string, unknown>
    this.told.push([event, topic, payload, count].filter((part) => part !== undefined).join(' '))
    this.data.push(data as Record<string, unknown>)
    return true
  }

  async waitForDrain(): Promise<void> {
    await this.emptied
    this.emptied = null
  }

  end(): void {}
}

const SUCCESS = { reasonCode: 0, reason: 'success' }
const NO_SUBSCRIBERS = { reasonCode: 16, reason: 'no matching subscribers' }

test('a published message reaches clients with all its properties, and streams with the same JSON fields', async () => {
  const node = await new TestNode().start()
  const client = await node.harness.subscriber('a/#', 1)
  const reader = await node.watch({ filter: 'a/#' })
  const properties = {
    payloadFormatIndicator: 1,
    contentType: 'text/plain',
    responseTopic: 'r/1',
    correlationDataBase64: '/w==',
    userProperties: { source: 'erp', tag: ['x', 'y'] },
  } as const
  const body = { topic: 'a/b', payload: 'grün', qos: 1, expirySeconds: 60, clientId: 'shop', ...properties }
  expect(await node.ask('POST /publish', { body })).toEqual(SUCCESS)

  const got = await client.expect('publish')
  expect(got).toMatchObject({ topic: 'a/b', payload: Buffer.from('grün'), qos: 1, retain: false })
  expect(got.properties).toEqual({
    payloadFormatIndicator: 1,
    contentType: 'text/plain',
    responseTopic: 'r/1',
    messageExpiryInterval: 60,
    correlationData: Buffer.from([0xff]),
    userProperties: [
      ['source', 'erp'],
      ['tag', 'x'],
      ['tag', 'y'],
    ],
  })
  expect(reader.data).toEqual([{ ...body, bytes: 5, retain: false, time: expect.stringMatching(/^\d{4}-.*Z$/) }])
})

test('a message that no client could publish is rejected with the same reason', async () => {
  const node = await new TestNode({
    maximumQos: 1,
    retainEnabled: false,
    packetBytesMax: 1024,
    topicLevelsMax: 3,
    rejectControlCharacters: true,
  }).start()
  const refusals: [object, RegExp][] = [
    [{ topic: 'a/#' }, /"a\/#": topic name invalid/],
    [{ topic: 'a/b/c/d' }, /topic name invalid/],
    [{ topic: 'a\u009b' }, /topic name invalid; the topic contains a control character/],
    [{ topic: '$SYS/broker/uptime' }, /not authorized; the topic is reserved for the broker/],
    [{ topic: 'a', qos: 2 }, /qos not supported; the tenant's maximum QoS is 1/],
    [{ topic: 'a', retain: true }, /retain not supported/],
    [
      { topic: 'a', payload: 'x'.repeat(1018) },
      /packet too large; the packet would be 1025 bytes, but the limit is 1024/,
    ],
    [{ topic: 'a', payloadBase64: '/w==', payloadFormatIndicator: 1 }, /payload format invalid/],
    [{ topic: 'a', payloadBase64: 'no!' }, /"payloadBase64" is not base64/],
    [{ topic: 'a', payload: 'x', payloadBase64: '' }, /are mutually exclusive/],
    [{ topic: 'a', contentType: 'a\0b' }, /"contentType" contains U\+0000/],
    [{ topic: 'a', contentType: 'ü'.repeat(40_000) }, /"contentType" is over 65535 bytes/],
    [{ topic: 'a', responseTopic: 'a/+' }, /"responseTopic" is not a valid topic name/],
  ]
  for (const [body, expected] of refusals) {
    expect(await node.ask('POST /publish', { body })).toMatch(expected)
  }
  expect(await node.ask('POST /publish', { body: { topic: 'a', payload: 'x'.repeat(1017) } })).toEqual(NO_SUBSCRIBERS)
})

test.each([
  ['inboundMessagesPerSecond', 8, 'POST /publish', false],
  ['inboundBytesPerSecond', 1_000, 'POST /publish', false],
  ['retainSetsPerSecond', 8, 'POST /publish', true],
  ['inboundMessagesPerSecond', 8, 'PUT /retained/message', true],
  ['retainSetsPerSecond', 8, 'PUT /retained/message', true],
  ['retainSetBytesPerSecond', 1_000, 'PUT /retained/message', true],
])('above its %s of %d, a tenant is rejected by %s until the quota refills', async (resource, limit, route, retain) => {
  const node = await new TestNode({ [`${resource}Max`]: limit }).start()
  const send = () => node.ask(route, { body: { topic: 'a', payload: 'x'.repeat(100), retain } })
  for (let i = 0; i < 3; i++) expect(await send()).toBeTypeOf('object')
  expect(await send()).toMatch(new RegExp(`^QUOTA_EXCEEDED: .* has exceeded its quota ${resource};`))
  const plain = await node.ask('POST /publish', { body: { topic: 'a' } })
  expect(typeof plain).toBe(resource.startsWith('retain') ? 'object' : 'string')
  await node.harness.run(1_100)
  expect(await send()).toBeTypeOf('object')
  expect(node.harness.eventsOf('tenant.quota')).toMatchObject([{ detail: { resource, limit } }])
})

test('the throttle plugin limits publish rates and retained messages', async () => {
  let lacking = 'retainTopics'
  const node = await new TestNode({}, null, { hasResource: (_tenant, resource) => resource !== lacking }).start()
  const body = { topic: 'a', payload: 'x' }
  expect(await node.ask('PUT /retained/message', { body })).toMatch(
    /^QUOTA_EXCEEDED: .* has reached its retained message quota/,
  )
  lacking = 'inboundBytesPerSecond'
  await node.harness.run(300)
  expect(await node.ask('POST /publish/batch', { body: { messages: [body] } })).toMatchObject({
    outcomes: [{ reasonCode: 0x97, code: 'QUOTA_EXCEEDED' }],
  })
  lacking = ''
  await node.harness.run(300)
  expect(await node.ask('POST /publish', { body })).toEqual(NO_SUBSCRIBERS)
})

test('a publish responds once it is persisted, and reports a storage failure', async () => {
  const node = await new TestNode().start()
  const { harness } = node
  await harness.subscriber('a', 1, { clientId: 'c', cleanStart: false, properties: { sessionExpiryInterval: 60 } })
  harness.inbox.inserts.shut()
  let answer: unknown = null
  const asked = node.ask('POST /publish', { body: { topic: 'a', qos: 1 } }).then((given) => {
    answer = given
  })
  await harness.until(() => harness.inbox.inserts.waiting === 1)
  await harness.settle()
  expect(answer).toBe(null)
  harness.inbox.inserts.open()
  await asked
  expect(answer).toEqual(SUCCESS)
  expect(harness.inbox.inserted[0]!.targets).toMatchObject([{ inbox: 'c' as InboxId, qos: 1 }])

  harness.inbox.insertError = new BrokerError('NO_QUORUM', 'No majority')
  expect(await node.ask('POST /publish', { body: { topic: 'a', qos: 1 } })).toBe('NO_QUORUM: No majority')
})

test('a batch is published in order, with a result per message', async () => {
  const node = await new TestNode().start()
  const client = await node.harness.subscriber('a/#')
  const messages = [{ topic: 'a/1', payload: '1' }, { topic: '#' }, { topic: 'b' }, { topic: 'a/2', payload: '2' }]
  const refused = {
    reasonCode: 0x90,
    reason: 'topic name invalid',
    code: 'INVALID_ARGUMENT',
    error: expect.any(String),
  }
  expect(await node.ask('POST /publish/batch', { body: { messages } })).toEqual({
    failed: 1,
    outcomes: [SUCCESS, refused, NO_SUBSCRIBERS, SUCCESS],
  })
  await node.harness.settle()
  expect(client.payloads()).toEqual(['1', '2'])
})

test('the body limit fits a maximum-size message and a full batch', async () => {
  const node = await new TestNode().start()
  const api = await openTestApi({ routes: node.routes })
  const post = async (path: string, body: object) => {
    const init = { method: 'POST', headers: { 'content-type': 'application/json' }, body: JSON.stringify(body) }
    const answer = await fetch(`${api.address}/api/v1/tenants/default/${path}`, init)
    return `${answer.status} ${await answer.text()}`
  }
  const payloadBase64 = Buffer.alloc((1 << 20) - 100).toString('base64')
  expect(await post('publish', { topic: 'a', payloadBase64 })).toMatch(/^200 .*"reasonCode":16/)
  const messages = Array.from({ length: 1000 }, () => ({ topic: 'a', payload: 'x'.repeat(1000) }))
  expect(await post('publish/batch', { messages })).toMatch(/^200 {"failed":0,/)
  expect(await post('publish', { topic: 'a', payload: 'x'.repeat(1 << 21) })).toMatch(/^413 /)
  await api.stop()
})

test('a node without the mqtt role forwards publishes, and names the nodes that can stream', async () => {
  const other = await new TestNode().start()
  const node = new TestNode({}, other)
  const client = await other.harness.subscriber('a/#')
  expect(await node.ask('POST /publish', { body: { topic: 'a/1', payload: '1' } })).toEqual(SUCCESS)
  expect(await node.ask('POST /publish', { body: { topic: '#' } })).toMatch(/^INVALID_ARGUMENT: .*topic name invalid/)
  const messages = [{ topic: 'a/2', payload: '2' }, { topic: 'b' }]
  expect(await node.ask('POST /publish/batch', { body: { messages } })).toEqual({
    failed: 0,
    outcomes: [SUCCESS, NO_SUBSCRIBERS],
  })
  await other.harness.settle()
  expect(client.payloads()).toEqual(['1', '2'])
  await expect(node.watch({ filter: 'a' })).rejects.toThrow('this node serves no MQTT clients; use n1')
})

test('a stream gets each message once until it closes, and above its rate limit a count of the dropped ones', async () => {
  const node = await new TestNode().start()
  const { harness } = node
  const reader = await node.watch({ filter: ['a/#', 'a/b', 'c', 'c'] })
  const publisher = await harness.connect()
  publisher.publish('a/b', '1')
  publisher.publish('c', '2', { qos: 1 })
  publisher.publish('d', '3')
  await harness.until(() => reader.told.length === 2)
  expect(reader.told).toEqual(['message a/b 1', 'message c 2'])

  const flood = Array.from({ length: 6000 }, () => publisher.publishOf('c', 'x'))
  publisher.send(...flood)
  await harness.settle(50)
  const messages = reader.told.length - 2
  expect(messages).toBeLessThanOrEqual(5000)
  expect(messages).toBeGreaterThan(4900)
  await harness.run(1000)
  expect(reader.told.at(-1)).toBe(`dropped ${6000 - messages}`)

  const { subscriptions } = harness.table
  reader.stop()
  expect(harness.table.subscriptions).toBe(subscriptions - 3)
  publisher.publish('c', 'late')
  await harness.settle()
  expect(reader.told.at(-1)).toMatch(/^dropped/)
})

test("a tenant's streams share one rate limit", async () => {
  const node = await new TestNode().start()
  const readers: Reader[] = []
  for (let i = 0; i < 10; i++) readers.push(await node.watch({ filter: 'a' }))
  const publisher = await node.harness.connect()
  publisher.send(...Array.from({ length: 3000 }, () => publisher.publishOf('a', 'x')))
  await node.harness.settle(50)
  await node.harness.run(1000)
  for (const { told } of readers) expect([told.length, told.at(-1)]).toEqual([2001, 'dropped 1000'])
})

test('a slow stream gets the dropped count once its buffer has drained', async () => {
  const node = await new TestNode().start()
  const { harness } = node
  const reader = await node.watch({ filter: 'a' })
  const publisher = await harness.connect()
  let empty = () => {}
  reader.emptied = new Promise((resolve) => (empty = resolve))
  for (let i = 0; i < 6000; i++) publisher.publish('a', '')
  await harness.run(2000)
  expect(reader.told).toEqual([])
  empty()
  await harness.settle()
  expect(reader.told).toEqual([expect.stringMatching(/^dropped \d+/)])
})

test('invalid stream filters are rejected', async () => {
  const node = await new TestNode().start()
  await expect(node.watch({})).rejects.toThrow('give at least one topic filter')
  await expect(node.watch({ filter: 'a#' })).rejects.toThrow('"a#" is not a valid topic filter')
  await expect(node.watch({ filter: '$share/g/a' })).rejects.toThrow('is a shared subscription')
  await expect(node.watch({ filter: Array.from({ length: 65 }, (_, i) => `a/${i}`) })).rejects.toThrow(
    'exceed the limit of 64',
  )
})

test('retained messages can be set, listed in pages, shown and deleted', async () => {
  const node = await new TestNode().start()
  for (const topic of ['a/1', 'a/2', 'a/3', 'b']) {
    const body = { topic, payload: `of ${topic}`, qos: 1 }
    expect(await node.ask('PUT /retained/message', { body })).toEqual({ result: 'stored' })
  }
  const first = (await node.ask('GET /retained', { query: { filter: 'a/#', limit: 2 }, role: 'read' })) as Page
  expect(first.messages.map(({ topic }) => topic)).toEqual(['a/1', 'a/2'])
  expect(first.messages[0]).toEqual({ topic: 'a/1', bytes: 6, qos: 1, retain: true, time: expect.any(String) })
  const query = { filter: 'a/#', after: first.next, payload: true }
  const second = (await node.ask('GET /retained', { query })) as Page
  expect(second).toMatchObject({ messages: [{ topic: 'a/3', payload: 'of a/3' }], next: null })
  expect(await node.ask('GET /retained', { query, role: 'read' })).toMatch(/^NOT_AUTHORIZED/)

  expect(await node.ask('GET /retained/message', { query: { topic: 'b' } })).toMatchObject({ payload: 'of b' })
  expect(await node.ask('GET /retained/message', { query: { topic: 'c' } })).toMatch(/^NOT_FOUND: .*"c"/)
  expect(await node.ask('DELETE /retained/message', { query: { topic: 'b' } })).toEqual({ cleared: 1 })
  expect(await node.ask('DELETE /retained/message', { query: { topic: 'b' } })).toEqual({ cleared: 0 })
  expect(await node.ask('DELETE /retained')).toMatch(/^INVALID_ARGUMENT: .*filter=/)
  expect(await node.ask('DELETE /retained', { query: { filter: 'a/+' } })).toEqual({ cleared: 3, next: null })
  expect(await node.ask('GET /retained')).toEqual({ messages: [], next: null })
})

test('API changes to retained messages emit the same events as client changes', async () => {
  const node = await new TestNode().start()
  for (const topic of ['a', 'b', 'c']) await node.ask('PUT /retained/message', { body: { topic, payload: 'xy' } })
  for (let i = 0; i < 2; i++) await node.ask('DELETE /retained/message', { query: { topic: 'a' } })
  await node.ask('POST /retained/expire', { body: { olderThanSeconds: 0 } })
  const details = (type: string) => node.harness.eventsOf(type).map(({ detail }) => detail)
  expect(details('retain.stored')).toEqual(['a', 'b', 'c'].map((topic) => ({ topic, bytes: 2 })))
  expect(details('retain.cleared')).toEqual([{ topic: 'a' }, { count: 2 }])
})

test.each([
  ['retainTopics', 1],
  ['retainBytes', 1_000],
])('reaching %s emits an event and is counted', async (resource, limit) => {
  const node = await new TestNode({ [`${resource}Max`]: limit }).start()
  const set = (topic: string) => node.ask('PUT /retained/message', { body: { topic, payload: 'x'.repeat(600) } })
  expect(await set('a')).toEqual({ result: 'stored' })
  expect(await set('b')).toMatch(/^QUOTA_EXCEEDED/)
  await node.harness.run(1_100)
  expect(node.harness.eventsOf('tenant.quota')).toMatchObject([{ detail: { resource, limit } }])
  expect(metricsOf(node.harness.quotas)).toEqual({
    'flockmq_quota_exceeded_seconds_total{tenant=default,resource=connections}': 0,
    'flockmq_quota_exceeded_seconds_total{tenant=default,resource=retainBytes}': 0,
    'flockmq_quota_exceeded_seconds_total{tenant=default,resource=retainTopics}': 0,
    [`flockmq_quota_exceeded_seconds_total{tenant=default,resource=${resource}}`]: 1,
  })
})

test('a stream can start with the retained messages', async () => {
  const node = await new TestNode().start()
  for (const topic of ['a/1', 'a/2']) await node.ask('PUT /retained/message', { body: { topic, payload: 'old' } })
  const reader = await node.watch({ filter: ['a/#', 'a/1'], retained: true })
  await node.harness.until(() => reader.told.length === 3)
  expect(reader.told).toEqual(['retained a/1 old', 'retained a/2 old', 'retained-end 2'])
})

interface Page {
  messages: { topic: string }[]
  next: string | null
}
