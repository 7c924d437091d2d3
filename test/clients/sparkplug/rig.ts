/** One broker whose users' read permissions a test can change, with a new tenant for each test. */
import { once } from 'node:events'
import { connect, type IClientOptions, type IPublishPacket, type MqttClient } from 'mqtt'
import { afterAll, beforeAll, expect, onTestFinished } from 'vitest'
import { type AclMode, ClientAcl } from '../../../src/auth/acl.ts'
import type { TenantId } from '../../../src/domain/ids.ts'
import { type Broker, type Permissions, startBroker } from '../../../src/index.ts'
import { repeatIfAllowed } from '../../support/repeat.ts'
import { until } from '../../support/wait.ts'

export const PERSISTENT = { clean: false, properties: { sessionExpiryInterval: 600 } }
export const CERTIFICATES = '$sparkplug/certificates/'

/** A mode of the ACL, or a provider that decides remotely and only at SUBSCRIBE, as the webhook does. */
export type Provider = AclMode['subscriptions'] | 'remote'

export interface Client {
  mqtt: MqttClient
  got: IPublishPacket[]
  /** Resolves with the SUBACK's reason code. */
  subscribe(filter: string): Promise<number>
  /** Publishes at QoS 1, and resolves with the PUBACK's reason code. */
  publish(topic: string, payload: string | Buffer, retain?: boolean): Promise<number>
  topics(): string[]
}

/** The restricted users, by `TENANT/USER`. Every other user has all permissions. */
const readers = new Map<string, { provider: Provider; acl: ClientAcl }>()
const auth = {
  name: 'sparkplug-test',
  generation: 0,
  authenticate({ username }: { username: string | null }) {
    const [tenant, user] = username!.split('/') as [TenantId, string]
    return {
      result: 'accepted',
      identity: { tenant, user, attributes: {}, permissions: permissionsOf(username!) },
    } as const
  },
}
let broker: Broker
let tenants = 0

function permissionsOf(username: string): Permissions {
  const open = { all: false, publish: () => true, subscribe: () => true, receive: () => true }
  const provider = readers.get(username)?.provider
  if (provider === undefined) return { ...open, all: true }
  const acl = () => readers.get(username)!.acl
  if (provider === 'remote') return { ...open, subscribe: async (filter) => acl().subscribe(filter) }
  return {
    ...open,
    atHand: true,
    filtersDeliveries: acl().filtersDeliveries,
    subscribe: (filter) => acl().subscribe(filter),
    replay: (stream, filter) => acl().replay(stream, filter),
    receive: (topic) => acl().receive(topic),
  }
}

/** Runs the broker for the tests of the calling file. */
export function useBroker(): void {
  beforeAll(async () => {
    broker = await startBroker({ log: { level: 'error' }, api: { insecure: true }, plugins: { auth } })
  })
  afterAll(() => broker.stop())
}

export class Tenant {
  readonly name = `t${++tenants}`
  readonly url = `mqtt://127.0.0.1:${new URL(broker.url).port}`

  static async aware(settings: object = {}): Promise<Tenant> {
    const tenant = new Tenant()
    await tenant.set({ sparkplugAware: true, ...settings })
    return tenant
  }

  /** Replaces the filters that the user `host` may read. */
  allow(provider: Provider, filters: readonly string[]): void {
    const entries = filters.map((filter, order) => ({ order, allow: true, filter }))
    const subscriptions = provider === 'remote' ? 'full' : provider
    const mode = { allowByDefault: false, subscriptions, denyMatchesDollar: true, dropsDeniedWill: false }
    readers.set(`${this.name}/host`, { provider, acl: new ClientAcl([], entries, mode) })
    auth.generation++
  }

  async connect(user: string, options: IClientOptions = {}): Promise<Client> {
    const username = `${this.name}/${user}`
    const mqtt = connect(this.url, { protocolVersion: 5, reconnectPeriod: 0, username, ...options })
    const got: IPublishPacket[] = []
    mqtt.on('packetreceive', (packet) => packet.cmd === 'publish' && got.push(packet))
    mqtt.on('error', () => {})
    onTestFinished(() => void mqtt.end(true))
    await once(mqtt as never, 'connect')
    return {
      mqtt,
      got,
      subscribe: (filter) =>
        new Promise((resolve) =>
          mqtt.subscribe(filter, { qos: 1 }, (_error, _granted, packet) => resolve(packet!.granted[0] as number)),
        ),
      publish: (topic, payload, retain = false) =>
        mqtt.publishAsync(topic, payload, { qos: 1, retain }).then(
          () => 0,
          (error: { code: number }) => error.code,
        ),
      topics: () => got.map(({ topic }) => topic),
    }
  }

  fetch(method: string, path: string, body?: object): Promise<Response> {
    return fetch(`${broker.addresses.api}/api/v1/tenants/${this.name}${path}`, {
      method,
      ...(body && { headers: { 'content-type': 'application/json' }, body: JSON.stringify(body) }),
    })
  }

  /** Calls a route of this tenant that must succeed. */
  async api<Body>(method: string, path: string, body?: object): Promise<Body> {
    const response = await this.fetch(method, path, body)
    const text = await response.text()
    if (!response.ok) throw new Error(`${method} ${path} failed: ${text}`)
    return (text === '' ? null : JSON.parse(text)) as Body
  }

  /** Retries, because a new broker opens its feature gates just after its start. */
  async set(settings: object): Promise<void> {
    await repeatIfAllowed(() => this.api('PUT', '/settings', { settings }))
  }

  async retainedTopics(filter = '$sparkplug/#'): Promise<string[]> {
    const path = `/retained?filter=${encodeURIComponent(filter)}`
    return (await this.api<{ messages: { topic: string }[] }>('GET', path)).messages.map(({ topic }) => topic)
  }
}

export function untilReceived(client: Client, topic: string): Promise<void> {
  return until(() => expect(client.topics()).toContain(topic))
}
