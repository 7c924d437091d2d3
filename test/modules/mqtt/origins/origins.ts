/** Every way in which a message enters the publish stage. */
import type { ServiceError } from '@grpc/grpc-js'
import { loadSync, type ServiceDefinition } from '@grpc/proto-loader'
import type { IClientOptions } from 'mqtt'
import { until } from '../../../support/wait.ts'
import { SYS_TENANT, Tenant } from './rig.ts'

export interface Message {
  topic: string
  payload: string
  retain?: boolean
}

/**
 * What the sender learns: `accepted`, a reason code such as `0x87`, or an error code such as `QUOTA_EXCEEDED`. It is
 * `sent` if the origin has no acknowledgement. For a will, it is the result of the CONNECT, and for a delayed message
 * that of storing it.
 */
export type Outcome = string

/** A key of the stage's table of origins, or `qos0` for a client without acknowledgements. Its rows behave alike. */
export type Kind = 'qos0' | 'client' | 'device' | 'will' | 'api' | 'connector' | 'delayed'

export interface Origin {
  name: string
  kind: Kind
  /** A tenant's messages share one connection, except wills. */
  send(tenant: Tenant, message: Message): Promise<Outcome>
}

const PERSISTENT = { clientId: 'persistent', clean: false, properties: { sessionExpiryInterval: 600 } }
const MQTT_SERVICE = loadSync('flockmq/mqtt/v1/mqtt.proto', { includeDirs: ['proto'] })[
  'flockmq.mqtt.v1.Mqtt'
] as ServiceDefinition

export const ORIGINS: readonly Origin[] = [
  { name: 'PUBLISH at QoS 0, on the raw path', kind: 'qos0', send: publisher(0) },
  { name: 'PUBLISH at QoS 1', kind: 'client', send: publisher(1) },
  { name: 'PUBLISH at QoS 2, clean session', kind: 'client', send: publisher(2) },
  { name: 'PUBLISH at QoS 2, persistent session', kind: 'client', send: publisher(2, 'device', PERSISTENT) },
  {
    name: 'PUBLISH with RETAIN',
    kind: 'client',
    send: (tenant, message) => publisher(1)(tenant, { ...message, retain: true }),
  },
  { name: 'PUBLISH behind an asynchronous authorizer', kind: 'client', send: publisher(1, 'async') },
  { name: 'will', kind: 'will', send: sendWill },
  { name: 'POST of a device', kind: 'device', send: sendPost },
  { name: 'HTTP', kind: 'api', send: sendHttp },
  { name: 'gRPC', kind: 'api', send: sendGrpc },
  { name: 'library', kind: 'api', send: sendFromLibrary },
  { name: 'inbound connector', kind: 'connector', send: sendThroughBridge },
  {
    name: 'due delayed publish',
    kind: 'delayed',
    send: (tenant, message) => publisher(1)(tenant, { ...message, topic: `$delayed/1/${message.topic}` }),
  },
]

/** An origin whose messages the broker writes itself. A test can cause one, but cannot choose its topic or payload. */
export interface BrokerOrigin {
  name: string
  topic: string
  tenant?: string
  settings?: object
  cause(tenant: Tenant): Promise<unknown>
}

export const BROKER_ORIGINS: readonly BrokerOrigin[] = [
  {
    // The topic sink publishes through the same interface as a user's plugin.
    name: 'plugin',
    topic: '$events/unsubscribe/acknowledged',
    cause: async (tenant) => {
      const client = await tenant.connect('device')
      await client.subscribeAsync('a')
      await client.unsubscribeAsync('a')
    },
  },
  // The broker publishes its uptime every second.
  { name: 'sys', topic: '$SYS/broker/uptime', tenant: SYS_TENANT, cause: async () => {} },
  {
    name: 'presence',
    topic: '$presence/other',
    settings: { presence: true },
    cause: (tenant) => tenant.connect('device', { clientId: 'other' }),
  },
]

function publisher(qos: 0 | 1 | 2, user = 'device', options: IClientOptions = {}): Origin['send'] {
  return async (tenant, { topic, payload, retain = false }) => {
    const client = await tenant.shared('publisher', () => tenant.connect(user, options))
    return await outcomeOf(client.publishAsync(topic, payload, { qos, retain }), qos === 0 ? 'sent' : 'accepted')
  }
}

function sendWill(tenant: Tenant, { topic, payload, retain = false }: Message): Promise<Outcome> {
  const connecting = tenant.connect('device', { will: { topic, payload: Buffer.from(payload), qos: 1, retain } })
  return outcomeOf(connecting.then((client) => client.stream.destroy()))
}

async function sendPost({ rig, name }: Tenant, { topic, payload, retain = false }: Message): Promise<Outcome> {
  const response = await fetch(`http://${rig.broker.addresses.http}/${topic}?retain=${retain}`, {
    method: 'POST',
    headers: { authorization: `Basic ${btoa(`${name}/device:`)}` },
    body: payload,
  })
  const { reasonCode } = (await response.json()) as { reasonCode: number }
  return response.ok ? 'accepted' : `0x${reasonCode.toString(16)}`
}

async function sendHttp(tenant: Tenant, message: Message): Promise<Outcome> {
  const response = await tenant.fetch('POST', '/publish', { ...message, qos: 1 })
  const { code } = (await response.json()) as { code: string }
  return response.ok ? 'accepted' : code
}

function sendGrpc({ rig, name }: Tenant, message: Message): Promise<Outcome> {
  const { path, requestSerialize, responseDeserialize } = MQTT_SERVICE.Publish!
  const request = { tenant: name, message: { ...message, payload: Buffer.from(message.payload), qos: 1 } }
  return new Promise((resolve) => {
    rig.grpc.makeUnaryRequest(path, requestSerialize, responseDeserialize, request, (error: ServiceError | null) =>
      resolve(error === null ? 'accepted' : String(error.metadata.get('flockmq-error-code')[0] ?? error)),
    )
  })
}

function sendFromLibrary({ rig, name }: Tenant, { topic, payload, retain = false }: Message): Promise<Outcome> {
  return outcomeOf(rig.broker.publish(topic, payload, { tenant: name, qos: 1, retain }))
}

/** The bridge's remote broker is another tenant of the same broker. Its prefix makes any topic an ordinary one there. */
async function sendThroughBridge(tenant: Tenant, message: Message): Promise<Outcome> {
  const { rig } = tenant
  const remote = new Tenant(rig, `${tenant.name}-remote`)
  await tenant.shared('bridge', async () => {
    const definition = {
      type: 'mqtt',
      url: rig.broker.url,
      username: `${remote.name}/bridge`,
      in: [{ filter: '#', remotePrefix: 'remote/' }],
    }
    await tenant.api('POST', '/connectors', { name: 'bridge', definition })
    tenant.onClose(() => tenant.api('DELETE', '/connectors/bridge?force=true'))
    await until('the bridge has subscribed', () =>
      rig.events.some((event) => event.tenant === remote.name && event.type === 'subscribe.acknowledged'),
    )
  })
  const outcome = await sendFromLibrary(remote, { ...message, topic: `remote/${message.topic}` })
  return outcome === 'accepted' ? 'sent' : outcome
}

function outcomeOf(sending: Promise<unknown>, success = 'accepted'): Promise<Outcome> {
  return sending.then(
    () => success,
    (error: Error & { code?: number | string }) =>
      typeof error.code === 'number' ? `0x${error.code.toString(16)}` : (error.code ?? error.message),
  )
}
