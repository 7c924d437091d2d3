/**
 * Translates between the Mqtt service and the JSON control requests of nodes that predate it, in both directions. The
 * request names and fields are fixed by those nodes.
 */
import { BrokerError, type ErrorCode } from '../base/errors.ts'
import type { QoS } from '../domain/message.ts'
import type { Message } from '../rpc/generated/message.ts'
import type { Client, MqttRpc, Subscribers } from '../rpc/generated/mqtt.ts'
import type { CallContext, LegacyAdapter, Stub } from '../rpc/index.ts'
import type { ControlRequest, LegacyControl } from '../rpc/legacy-control.ts'
import { fromClient, fromSample, toClient, toSample, toSubscribeRequest } from './conversions.ts'
import type { OpenSession, RedirectTarget } from './lifecycle/open-sessions.ts'
import { type BatchPublishResult, type MessageInput, publishJsonBatch, toMessageJson } from './message-json.ts'
import type { Busy } from './metrics/top-clients.ts'
import type { AdminSubscription } from './session/subscriptions.ts'
import type { Subscribed } from './subscriptions/subscriptions.ts'

/** All fields that occur in the JSON requests of older releases. Each request type uses only some of them. */
interface Fields {
  tenant: string
  client: string
  after: string
  prefix: string
  limit: number
  filter: string
  filters: readonly string[]
  elsewhere: RedirectTarget | null
  wish: AdminSubscription
  messages: readonly MessageInput[]
}

type LegacySession = Omit<OpenSession, 'messagesIn' | 'messagesOut' | 'certificate' | 'backpressure'>

function toLegacySession(client: Client): LegacySession {
  const {
    messagesIn: _in,
    messagesOut: _out,
    certificate: _certificate,
    backpressure: _held,
    ...session
  } = fromClient(client)
  return session
}

function fromLegacySession(session: LegacySession): Client {
  return toClient({ messagesIn: null, messagesOut: null, certificate: null, backpressure: null, ...session })
}

/** Maps the name of each legacy JSON request to the type of its response. */
interface Responses {
  session: { session: LegacySession | null }
  sessions: { sessions: LegacySession[]; until: string | null }
  'session-end': { ended: boolean }
  'session-filters': { page: { subscriptions: Subscribed[]; next: string | null } | null }
  'session-subscribe': { reasonCode: number | null }
  'session-unsubscribe': { existed: boolean | null }
  subscribers: { subscribers: readonly Subscribers[] }
  tenants: { tenants: readonly { tenant: string; connections: number }[]; until: string | null }
  busiest: Busy
  publish: { outcomes: BatchPublishResult[] }
}

/** Returns an adapter that sends Mqtt service calls as JSON requests, for nodes that run an older release. */
export function legacyMqttAdapter(control: Pick<LegacyControl, 'request'>): LegacyAdapter<MqttRpc> {
  return (node) => {
    const send = <Name extends keyof Responses>(ask: Name, fields: object, call: CallContext) =>
      control.request(node, { ask, ...fields }, call.deadlineMs) as Promise<Responses[Name]>
    const publish = async (tenant: string, messages: readonly Message[], call: CallContext) => {
      const { outcomes } = await send('publish', { tenant, messages: messages.map(toMessageJson) }, call)
      return outcomes.map((outcome) => ({ error: null, code: null, ...outcome }))
    }
    return {
      async getLocalClient({ tenant, clientId: client }, call) {
        const { session } = await send('session', { tenant, client }, call)
        return { client: session === null ? null : fromLegacySession(session), hasBacklog: false }
      },
      async listLocalClients(request, call) {
        const { sessions, until } = await send('sessions', request, call)
        return { clients: sessions.map(fromLegacySession), until }
      },
      disconnectLocalClient: ({ tenant, clientId: client, redirect: elsewhere }, call) =>
        send('session-end', { tenant, client, elsewhere }, call),
      async listLocalSubscriptions({ clientId: client, ...rest }, call) {
        const { page } = await send('session-filters', { client, ...rest }, call)
        if (page === null) return { page }
        const subscriptions = page.subscriptions.map(({ filter, options }) => ({ filter, ...options }))
        return { page: { subscriptions, next: page.next } }
      },
      subscribeLocal: ({ tenant, clientId: client, subscription, retainHandling }, call) =>
        send('session-subscribe', { tenant, client, wish: { ...subscription, retainHandling } }, call),
      unsubscribeLocal: ({ tenant, clientId: client, filter }, call) =>
        send('session-unsubscribe', { tenant, client, filter }, call),
      listLocalSubscribers: async ({ tenant, filters, limit }, call) => {
        const { subscribers } = await send('subscribers', { tenant, filters, limit }, call)
        return { subscribers, withheld: [], checked: 0 }
      },
      listLocalTenants: (request, call) => send('tenants', request, call),
      sampleLocalTraffic: async (request, call) => toSample(await send('busiest', request, call)),
      publishBatch: async ({ tenant, messages }, call) => ({ outcomes: await publish(tenant, messages, call) }),
      async publish({ tenant, message }, call) {
        const [outcome] = await publish(tenant, [message], call)
        const { reasonCode, reason, error, code } = outcome!
        if (error !== null) throw new BrokerError(code as ErrorCode, error)
        return { reasonCode, reason }
      },
    }
  }
}

/**
 * Serves the JSON requests of nodes that run an older release, by calling the local Mqtt service. That service
 * validates the requests.
 */
export function serveLegacyMqtt(control: Pick<LegacyControl, 'handle'>, local: Stub<MqttRpc>): void {
  const on = <Name extends keyof Responses>(ask: Name, handler: (fields: Fields) => Promise<Responses[Name]>) =>
    control.handle(ask, (request) => handler(request as ControlRequest & Fields))
  on('session', async ({ tenant, client: clientId }) => {
    const { client } = await local.getLocalClient({ tenant, clientId })
    return { session: client === null ? null : toLegacySession(client) }
  })
  on('sessions', async (fields) => {
    const { clients, until } = await local.listLocalClients(fields)
    return { sessions: clients.map(toLegacySession), until }
  })
  on('session-end', ({ tenant, client: clientId, elsewhere: redirect }) =>
    local.disconnectLocalClient({ tenant, clientId, redirect }),
  )
  on('session-filters', async ({ tenant, client: clientId, after, limit }) => {
    const { page } = await local.listLocalSubscriptions({ tenant, clientId, after, limit })
    if (page === null) return { page }
    const subscriptions = page.subscriptions.map(({ filter, qos, ...rest }) => {
      return { filter, options: { qos: qos as QoS, ...rest } }
    })
    return { page: { subscriptions, next: page.next } }
  })
  on('session-subscribe', ({ tenant, client, wish }) => local.subscribeLocal(toSubscribeRequest(tenant, client, wish)))
  on('session-unsubscribe', ({ tenant, client: clientId, filter }) =>
    local.unsubscribeLocal({ tenant, clientId, filter }),
  )
  on('subscribers', async (fields) => ({ subscribers: (await local.listLocalSubscribers(fields)).subscribers }))
  on('tenants', (fields) => local.listLocalTenants(fields))
  on('busiest', async (fields) => fromSample(await local.sampleLocalTraffic(fields)))
  on('publish', async ({ tenant, messages: given }) => ({
    outcomes: await publishJsonBatch(given, (messages) => local.publishBatch({ tenant, messages })),
  }))
}
