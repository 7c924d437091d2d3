/** One real broker, and tenants that record what a user can observe of it. */
import { once } from 'node:events'
import { Client, credentials } from '@grpc/grpc-js'
import { connect, type IClientOptions, type MqttClient } from 'mqtt'
import { expect } from 'vitest'
import type { TenantId } from '../../../../src/domain/ids.ts'
import { type AuthPlugin, type Broker, type BrokerEvent, startBroker } from '../../../../src/index.ts'
import { until } from '../../../support/wait.ts'

/** The only tenant that receives the `$SYS` topics. */
export const SYS_TENANT = 'sys'

/** A listener for a per-message event would turn off the raw path of QoS 0, so those are read from a trace. */
const EVENT_TYPES = ['publish.denied', 'message.dropped', 'retain.failed', 'subscribe.acknowledged'] as const
const FILTERS = ['#', '$SYS/#', '$events/#', '$presence/other', '$dead-letter/#']

/**
 * User names are `TENANT/USER`, and the user `async` is authorized asynchronously. No user may publish to `denied/#`.
 * A connection loses its permission for `revoked/#` after the first check.
 */
const AUTH: AuthPlugin = {
  name: 'origins',
  generation: 0,
  authenticate({ username }) {
    const [tenant, user] = username!.split('/') as [TenantId, string]
    let checks = 0
    const mayPublish = (topic: string) => (topic.startsWith('revoked/') ? ++checks === 1 : !topic.startsWith('denied/'))
    const permissions = {
      all: false,
      // Only rules that are evaluated locally are applied to a will again.
      atHand: user === 'device',
      publish: user === 'async' ? async (topic: string) => mayPublish(topic) : mayPublish,
      subscribe: () => true,
      receive: () => true,
    }
    return { result: 'accepted', identity: { tenant, user, attributes: {}, permissions } }
  },
  mayPublishWill: (_client, { topic }) => !topic.startsWith('revoked/'),
}

export class Rig {
  readonly broker: Broker
  readonly grpc: Client
  readonly events: readonly BrokerEvent[]
  #tenants = 0

  private constructor(broker: Broker, events: readonly BrokerEvent[]) {
    this.broker = broker
    this.events = events
    this.grpc = new Client(broker.addresses.rpc!.replace(/^\w+:\/\//, ''), credentials.createInsecure())
  }

  static async start(): Promise<Rig> {
    const events: BrokerEvent[] = []
    const recorder = { name: 'recorder', types: EVENT_TYPES, report: (event: BrokerEvent) => void events.push(event) }
    const broker = await startBroker({
      log: { level: 'error' },
      api: { insecure: true },
      mqtt: {
        listeners: { http: { type: 'http', port: 0 } },
        sys: { enabled: true, periodSeconds: 1, tenant: SYS_TENANT },
      },
      plugins: {
        auth: AUTH,
        events: [recorder],
        sinks: { topic: { type: 'topic', types: ['unsubscribe.acknowledged'] } },
      },
    })
    return new Rig(broker, events)
  }

  /** Returns a new tenant, with a clean session that subscribes to its topics. */
  async tenant(settings?: object, name = `t${++this.#tenants}`): Promise<Tenant> {
    const tenant = new Tenant(this, name)
    // A changed quota takes up to a second to apply to an active tenant, so the settings precede the first client.
    if (settings !== undefined) await tenant.set(settings)
    const observer = await tenant.connect('observer')
    observer.on('message', (topic, payload, { properties }) => {
      if (topic.startsWith('$dead-letter/')) {
        tenant.deadLetters.push(String(properties?.userProperties?.['dead-letter-reason']))
      } else tenant.received.push({ topic, payload: payload.toString() })
    })
    await observer.subscribeAsync(FILTERS, { qos: 1 })
    return tenant
  }

  stop(): Promise<void> {
    this.grpc.close()
    return this.broker.stop()
  }
}

export class Tenant {
  readonly rig: Rig
  readonly name: string
  /** The messages that the tenant's subscriber has received, except dead letters. */
  readonly received: { topic: string; payload: string }[] = []
  /** The reason of each dead letter. */
  readonly deadLetters: string[] = []
  readonly #cleanups: (() => unknown)[] = []
  readonly #shared = new Map<string, Promise<unknown>>()

  constructor(rig: Rig, name: string) {
    this.rig = rig
    this.name = name
  }

  /** Rejects with an error whose `code` is the reason code if the broker refuses the CONNECT. */
  async connect(user: string, options: IClientOptions = {}): Promise<MqttClient> {
    const username = `${this.name}/${user}`
    const client = connect(this.rig.broker.url, { protocolVersion: 5, reconnectPeriod: 0, username, ...options })
    client.on('error', () => {})
    this.onClose(() => client.end(true))
    await once(client as never, 'connect')
    return client
  }

  /** Creates a resource, such as a connection, at its first use in this tenant. */
  shared<Value>(key: string, create: () => Promise<Value>): Promise<Value> {
    if (!this.#shared.has(key)) this.#shared.set(key, create())
    return this.#shared.get(key) as Promise<Value>
  }

  fetch(method: string, path: string, body?: object, signal?: AbortSignal): Promise<Response> {
    return fetch(`${this.rig.broker.addresses.api}/api/v1/tenants/${this.name}${path}`, {
      method,
      signal: signal ?? null,
      ...(body && { headers: { 'content-type': 'application/json' }, body: JSON.stringify(body) }),
    })
  }

  /** Calls a route of this tenant that must succeed. */
  async api<Result>(method: string, path: string, body?: object): Promise<Result> {
    const response = await this.fetch(method, path, body)
    const text = await response.text()
    if (!response.ok) throw new Error(`${method} ${path} failed: ${text}`)
    return JSON.parse(text) as Result
  }

  async set(settings: object): Promise<void> {
    await this.api('PUT', '/settings', { settings })
  }

  async setRules(...rules: object[]): Promise<void> {
    await this.api('PUT', '/rules', { rules })
  }

  /** The events about a topic, each as its type followed by its reason. */
  eventsAbout(topic: string): string[] {
    return this.rig.events
      .filter(({ tenant, detail }) => tenant === this.name && String(detail.topic).endsWith(topic))
      .map(({ type, detail }) => (detail.reason === undefined ? type : `${type} ${detail.reason}`))
  }

  countOf(topic: string): number {
    return this.received.filter((message) => message.topic === topic).length
  }

  untilReceived(topic: string): Promise<void> {
    return until(() => expect(this.received.map((message) => message.topic)).toContain(topic))
  }

  /** Resolves when the subscriber has received every message that was routed to it before the call. */
  async flush(): Promise<void> {
    const topic = `flush/${this.received.length}`
    await this.rig.broker.publish(topic, '', { tenant: this.name, qos: 1 })
    await this.untilReceived(topic)
  }

  onClose(cleanup: () => unknown): void {
    this.#cleanups.push(cleanup)
  }

  async close(): Promise<void> {
    for (const cleanup of this.#cleanups.toReversed()) await cleanup()
  }
}
