/**
 * One plugin of every kind, written against the types of release a8d99db. It is compiled and never run. The minimal
 * plugins fail if a member becomes required; the others fail if the type of an argument or a result changes.
 */
import type {
  AuthPlugin,
  AuthRequest,
  BalancerPlugin,
  BrokerAccess,
  DeliveryResult,
  EventPlugin,
  Identity,
  PluginContext,
  SettingsPlugin,
  SubBrokerPlugin,
  ThrottlePlugin,
  UserPropertiesPlugin,
} from 'flockmq/plugin'

type Pairs = readonly (readonly [string, string])[]
/** Compiles only if `values` have the given types. */
declare function read<Types extends unknown[]>(...values: Types): boolean

const tenant = 'acme' as Identity['tenant']

const minimalIdentity: Identity = {
  tenant,
  user: '',
  attributes: {},
  permissions: { all: true, publish: () => true, subscribe: () => true, receive: () => true },
}

const fullIdentity: Identity = {
  tenant,
  user: 'alice',
  attributes: { site: 'north' },
  responseInformation: null,
  expiresAtMs: 1,
  permissions: {
    all: false,
    atHand: true,
    revoked: false,
    publish: async (topic, qos, retain) => read<[string, 0 | 1 | 2, boolean]>(topic, qos, retain),
    subscribe: async (filter, qos) => read<[string, 0 | 1 | 2]>(filter, qos) || 0x87,
    receive: (topic) => read<[string]>(topic),
  },
}

function readRequest(request: AuthRequest): void {
  const { protocol, clientId, username, password, address, listener, certificate, userProperties } = request
  read<[3 | 4 | 5, string, string | null, Uint8Array | null]>(protocol, clientId, username, password)
  read<[string, string, Pairs]>(address, listener, userProperties)
  if (certificate === null) return
  read<[string, Record<string, string>, string]>(certificate.commonName, certificate.subject, certificate.fingerprint)
}

export const minimalAuth: AuthPlugin = {
  name: 'minimal',
  generation: 0,
  authenticate: () => ({ result: 'accepted', identity: minimalIdentity }),
}

export function auth({ clock, logger }: PluginContext): AuthPlugin {
  read<[number, number, () => void]>(
    clock.now(),
    clock.monotonic(),
    clock.after(1, () => {}),
  )
  for (const level of ['debug', 'info', 'warn', 'error'] as const) logger[level]({ field: 1 }, 'text')
  return {
    name: 'full',
    generation: 1,
    async authenticate(request) {
      readRequest(request)
      return { result: 'refused', reasonCode: 0x86, reason: 'bad password' }
    },
    async authenticateExtended(request) {
      readRequest(request)
      const { method, data, exchange, reauthentication } = request
      if (read<[string, object]>(method, exchange)) return { result: 'continue', data }
      if (read<[boolean]>(reauthentication)) return { result: 'accepted', identity: fullIdentity, data: null }
      return { result: 'refused', reasonCode: 0x8c, reason: 'bad method' }
    },
    mayPublishWill: (client, will) =>
      read<[string, string, string]>(client.tenant, client.user, client.clientId) &&
      read<[string, 0 | 1 | 2, boolean]>(will.topic, will.qos, will.retain),
    async start() {},
    async stop() {},
  }
}

export const settings: SettingsPlugin = {
  provide: (id) =>
    read<[string]>(id) ? { maximumQos: 1, retainEnabled: false, queueBytesMax: 1024, durability: 'quorum-sync' } : null,
}

export const minimalEvents: EventPlugin = { name: 'minimal', types: null, report() {} }

export const events: EventPlugin = {
  name: 'full',
  types: ['client.connected'],
  report({ type, tenant, clientId, timeMs, reasonCode, detail }) {
    read<[string, string, string, number, number]>(type, tenant, clientId, timeMs, reasonCode)
    read<[Readonly<Record<string, string | number | boolean>>]>(detail)
  },
  async stop() {},
}

export const throttle: ThrottlePlugin = { hasResource: (id, resource) => read<[string, string]>(id, resource) }

export const minimalBalancer: BalancerPlugin = { redirect: () => ({ permanent: true, reference: null }) }

export const balancer: BalancerPlugin = {
  redirect: ({ protocol, tenant, clientId, address }) =>
    read<[3 | 4 | 5, string, string, string]>(protocol, tenant, clientId, address)
      ? { permanent: false, reference: 'other:1883' }
      : null,
  places: (id) => read<[string]>(id),
}

const results: DeliveryResult[] = ['ok', 'no-receiver', 'overloaded', 'failed']

export const minimalSubBroker: SubBrokerPlugin = {
  name: 'minimal',
  acknowledges: false,
  start() {},
  deliver: () => results,
}

export const subBroker: SubBrokerPlugin = {
  name: 'full',
  acknowledges: true,
  async start(receivers) {
    await receivers.add('acme', 'a/#', 'table')
    await receivers.remove('acme', 'a/#', 'table')
  },
  async deliver(deliveries) {
    for (const { tenant, filter, receiver, message } of deliveries) {
      const { topic, payload, qos, retain, properties, expirySeconds, timestamp, publisher } = message
      read<[string, string, string, string, string]>(tenant, filter, receiver, topic, publisher)
      read<[Uint8Array, Uint8Array, 0 | 1 | 2, boolean]>(payload, properties, qos, retain)
      read<[number, number]>(expirySeconds, timestamp)
    }
    return results
  },
  async stop() {},
}

export const userProperties: UserPropertiesPlugin = {
  name: 'stamp',
  userProperties: ({ tenant, clientId, user, topic, timeMs, userProperties }) =>
    read<[string, string, string, string, number]>(tenant, clientId, user, topic, timeMs)
      ? [...userProperties, ['name', 'value']]
      : null,
}

export async function useBroker(broker: BrokerAccess): Promise<number> {
  await broker.route({ op: 'add', tenant, filter: 'a/#', broker: 'full', receiver: 'table' })
  await broker.route({ op: 'remove', tenant, filter: 'a/#', broker: 'full', receiver: 'table', incarnation: 2 })
  return await broker.publish(tenant, 'a/b', new Uint8Array(1))
}
