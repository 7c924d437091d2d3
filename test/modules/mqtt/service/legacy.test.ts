import { describe, expect, test, vi } from 'vitest'
import { BrokerError } from '../../../../src/base/errors.ts'
import type { NodeId, TenantId } from '../../../../src/domain/ids.ts'
import {
  MQTT_SERVICE,
  MqttServiceClient,
  type MqttServiceParts,
  MqttServiceServer,
  serveLegacyMqtt,
} from '../../../../src/mqtt/index.ts'
import { fromMessageJson, type MessageInput } from '../../../../src/mqtt/message-json.ts'
import type { Message } from '../../../../src/rpc/generated/message.ts'
import { localAdminCluster } from '../../features/clients/local-cluster.ts'

const tenant = 'acme' as TenantId
const client = 'c'
const N2 = 'id-n2' as NodeId
const session = {
  client,
  user: 'alice',
  address: '::1',
  listener: 'tcp',
  protocol: 5,
  persistent: true,
  connectedAtMs: 1_700_000_000_000,
  keepAliveSeconds: 60,
  expirySeconds: 600,
  subscriptions: 1,
  waitingMessages: 2,
  waitingBytes: 3,
  inFlight: 4,
  bytesIn: 5,
  bytesOut: 6,
  lost: 7,
}
const options = { qos: 1, noLocal: true, retainAsPublished: false, subscriptionId: 9 } as const
const wish = { filter: 'a/#', retainHandling: 2, ...options }
const elsewhere = { reference: 'other:1883', permanent: true }
const page = { after: 'a', limit: 5 }
const traffic = { tenant, client, waitingBytes: 1, bytesIn: 2.5, bytesOut: 3, lost: 0 }
const busy = {
  clients: [traffic],
  slow: [traffic],
  tenants: [{ tenant, connections: 1, messagesIn: 2, messagesOut: 3 }],
}
const message: MessageInput = {
  topic: 'a',
  payloadBase64: 'AP8=',
  qos: 1,
  retain: true,
  expirySeconds: 0,
  payloadFormatIndicator: 0,
  contentType: 'x/y',
  responseTopic: 'r',
  correlationDataBase64: '/w==',
  userProperties: { k: ['1', '2'] },
  clientId: 'p',
}
const overQuota = { topic: 'over', payloadBase64: '', qos: 0, retain: false } as const
const SUCCESS = { reasonCode: 0, reason: 'success' }

/** Each exchange as release a8d99db has it on the wire, with the client call that causes it. */
const EXCHANGES: [
  ask: string,
  request: object,
  response: object,
  call: (mqtt: MqttServiceClient) => Promise<unknown>,
][] = [
  ['session', { tenant, client }, { session }, (mqtt) => mqtt.find(tenant, client)],
  [
    'sessions',
    { tenant, prefix: 'c', ...page },
    { sessions: [session], until: client },
    (mqtt) => mqtt.pages(tenant, { prefix: 'c', ...page }, N2),
  ],
  ['session-end', { tenant, client, elsewhere }, { ended: true }, (mqtt) => mqtt.disconnect(tenant, client, elsewhere)],
  [
    'session-filters',
    { tenant, client, ...page },
    { page: { subscriptions: [{ filter: 'a/#', options }], next: null } },
    (mqtt) => mqtt.subscriptions(tenant, client, page),
  ],
  ['session-subscribe', { tenant, client, wish }, { reasonCode: 1 }, (mqtt) => mqtt.subscribe(tenant, client, wish)],
  [
    'session-unsubscribe',
    { tenant, client, filter: 'x' },
    { existed: false },
    (mqtt) => mqtt.unsubscribe(tenant, client, 'x'),
  ],
  [
    'subscribers',
    { tenant, filters: ['x'], limit: 20 },
    { subscribers: [{ total: 30, clients: [client] }] },
    (mqtt) => mqtt.subscribers(N2, tenant, ['x'], 20),
  ],
  ['tenants', page, { tenants: [{ tenant, connections: 1 }], until: null }, (mqtt) => mqtt.tenants(page)],
  ['busiest', { tenant: null, limit: 10 }, busy, (mqtt) => mqtt.sample(null, 10)],
  [
    'publish',
    { tenant, messages: [message, overQuota] },
    { outcomes: [SUCCESS, { reasonCode: 0x97, reason: 'quota exceeded', error: 'Too many', code: 'QUOTA_EXCEEDED' }] },
    (mqtt) => mqtt.publishAll(tenant, [message, overQuota]),
  ],
]

/** Creates n1, which has no mqtt role, and n2, which has not registered any handler yet. */
function twoNodes() {
  const [n1, n2] = localAdminCluster('n1', 'n2')
  n1!.roles = ['api']
  return { n1: n1!, n2: n2!, mqtt: new MqttServiceClient(n1!.services, n1!.control) }
}

/** Like {@link twoNodes}, with the service on n2. */
function currentNodes() {
  const { n1, n2, mqtt } = twoNodes()
  // The JSON requests carry no message counts or certificates.
  const open = { ...session, messagesIn: null, messagesOut: null, certificate: null, backpressure: null }
  const sessions = {
    find: () => open,
    hasBacklog: () => false,
    page: async () => ({ sessions: [open], until: client }),
    end: vi.fn(async () => true),
    subscriptions: () => [{ filter: 'a/#', options }],
    subscribe: vi.fn(async () => 1),
    unsubscribe: async () => false,
    subscribers: () => ({ total: 30, clients: [client] }),
    tenants: () => ({ tenants: [{ tenant, connections: 1 }], until: null }),
    busiest: async () => busy,
  }
  const publish = vi.fn(async (_: TenantId, { topic }: Message, _byTenantToken: boolean) => {
    if (topic === 'over') throw new BrokerError('QUOTA_EXCEEDED', 'Too many')
    return SUCCESS
  })
  const publishAll = (owner: TenantId, messages: Message[], byTenantToken: boolean) =>
    messages.map((message) => publish(owner, message, byTenantToken))
  n2.services.serve(
    MQTT_SERVICE,
    new MqttServiceServer({ sessions, publisher: { publish, publishAll } } as unknown as MqttServiceParts),
  )
  serveLegacyMqtt(n2.control, n2.services.client(MQTT_SERVICE).on(N2))
  return { n1, mqtt, sessions, publish, send: (request: { ask: string }) => n1.control.request(N2, request) }
}

describe.each(EXCHANGES)('%s', (ask, request, response, call) => {
  test('an older node gets its usual response', async () => {
    expect(await currentNodes().send({ ask, ...request })).toEqual(response)
  })

  test('an older node gets its usual request, and the result equals that of a current node', async () => {
    const old = twoNodes()
    const handler = vi.fn(() => response)
    old.n2.control.handle('session', () => ({ session }))
    old.n2.control.handle(ask, handler)
    const current = currentNodes()
    const channel = vi.spyOn(current.n1.control, 'request')
    expect(await call(old.mqtt)).toEqual(await call(current.mqtt))
    expect(handler.mock.calls).toEqual([[{ ask, ...request }]])
    expect(channel).not.toHaveBeenCalled()
  })
})

test("an older node's arguments reach the front end and the publisher", async () => {
  const { send, sessions, publish } = currentNodes()
  for (const [ask, request] of EXCHANGES) await send({ ask, ...request })
  expect(sessions.end).toHaveBeenCalledWith(tenant, client, elsewhere)
  expect(sessions.subscribe).toHaveBeenCalledWith(tenant, client, wish)
  expect(publish).toHaveBeenCalledWith(tenant, fromMessageJson(message), false)
})

test('a publish that an older node rejects fails with its error', async () => {
  const { n2, mqtt } = twoNodes()
  n2.control.handle('publish', () => ({ outcomes: [{ reasonCode: 0x97, error: 'Too many', code: 'QUOTA_EXCEEDED' }] }))
  await expect(mqtt.publish(tenant, message)).rejects.toMatchObject({ code: 'QUOTA_EXCEEDED', message: 'Too many' })
})

test.each([{ tenant: 1 }, { tenant, prefix: 1 }, { tenant, limit: 1_001 }, { tenant, limit: '5' }])(
  'the JSON request %j is rejected',
  async (fields) => {
    await expect(currentNodes().send({ ask: 'sessions', ...fields })).rejects.toMatchObject({
      code: 'INVALID_ARGUMENT',
    })
  },
)
