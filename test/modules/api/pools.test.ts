/** The pools that single routes charge. Each test holds work in progress behind a barrier, and then counts refusals. */

import { expect, test, vi } from 'vitest'
import type { ApiRequest, ApiRoute } from '../../../src/api/index.ts'
import type { BrokerError } from '../../../src/base/errors.ts'
import type { Member } from '../../../src/cluster/member-list.ts'
import type { Message } from '../../../src/domain/message.ts'
import { ApiPublisher } from '../../../src/features/messages/publisher.ts'
import { publishRoutes } from '../../../src/features/messages/routes.ts'
import type { LiveMessages } from '../../../src/features/messages/subscribe-sse.ts'
import { userRoutes } from '../../../src/features/users/routes.ts'
import { MQTT_SERVICE, MqttServiceClient, type MqttServiceParts, MqttServiceServer } from '../../../src/mqtt/index.ts'
import { fromMessageJson } from '../../../src/mqtt/message-json.ts'
import { CallerMemory } from '../../../src/rpc/access/caller-memory.ts'
import { holderOf } from '../../../src/rpc/access/fair-pool.ts'
import type { CallContext } from '../../../src/rpc/index.ts'
import { until } from '../../support/wait.ts'
import { ManualClock } from '../plugin/helpers.ts'
import { InProcessServices } from '../rpc/service-rig.ts'

const MIB = 1024 * 1024
/** It is charged 16 MiB. */
const MESSAGE = { topic: 'a', payload: 'x'.repeat(16 * MIB - 257) }

function barrier(): { passed: Promise<void>; open(): void } {
  let open = () => {}
  const passed = new Promise<void>((resolve) => (open = resolve))
  return { passed, open }
}

/** Calls a route's handler, and resolves with `ok` or the code of its failure. */
async function call(routes: ApiRoute[], path: string, tenant: string, by: 'tenant' | 'operator', rest: object) {
  const route = routes.find((each) => each.path === `/tenants/:tenant/${path}`)!
  if (!('handle' in route)) throw new Error(`${path} has no handler`)
  const caller = { name: by, role: 'admin', tenant: by === 'tenant' ? tenant : null } as const
  const holder = holderOf(caller, tenant)
  const charge: ApiRequest['charge'] = new CallerMemory().open(holder)
  const request = { params: { tenant }, query: {}, caller, holder, charge, ...rest } as ApiRequest
  try {
    const { outcomes } = (await route.handle(request)) as { outcomes?: { code?: string }[] }
    return outcomes?.[0]?.code ?? 'ok'
  } catch (error) {
    return (error as BrokerError).code
  }
}

/** A node whose storage is stalled. */
function stalledNode(memory = new CallerMemory()) {
  const clock = new ManualClock()
  const storage = barrier()
  const publishMessage = vi.fn(() => storage.passed.then(() => 1))
  const asBatch = (_tenant: string, admit: () => unknown) => admit()
  const publisher = new ApiPublisher({ router: { publish: publishMessage, asBatch }, memory, clock } as never)
  publisher.accept = () => ({}) as Message
  const hub = new InProcessServices(() => [{ id: 'n', state: 'alive', roles: ['mqtt'] }] as unknown as Member[]).hub(
    'n',
  )
  const server = new MqttServiceServer({ publisher } as unknown as MqttServiceParts)
  hub.serve(MQTT_SERVICE, server)
  const routes = publishRoutes(new MqttServiceClient(hub), {} as LiveMessages, MIB)
  return { storage, server, routes, clock, publishMessage }
}

test.each([
  ['publish', MESSAGE],
  ['publish/batch', { messages: [MESSAGE] }],
])("tenants' pending calls of %s leave room for each other, and a reserve for the operator", async (path, body) => {
  const { storage, routes } = stalledNode()
  const publish = (tenant: string, by: 'tenant' | 'operator') => call(routes, path, tenant, by, { body })
  const pending = [...'aaaabbbcd'].map((tenant) => publish(tenant, 'tenant'))
  const operators = [...'abc'].map((tenant) => publish(tenant, 'operator'))
  expect(await operators[2]).toBe('OVERLOADED')
  storage.open()
  expect((await Promise.all(pending)).join(' ')).toBe('ok ok ok OVERLOADED ok ok OVERLOADED ok OVERLOADED')
  expect(await Promise.all(operators)).toEqual(['ok', 'ok', 'OVERLOADED'])
  expect(await publish('a', 'tenant')).toBe('ok')
})

test.each([
  ['is published once there is some', 0, 'ok', 2_000],
  ['is refused as a whole if it has waited too long', 5_000, 'OVERLOADED', 1_000],
])('a batch without memory %s', async (_, waitMs, result, published) => {
  const memory = new CallerMemory(16 * MIB)
  const { storage, routes, clock, publishMessage } = stalledNode(memory)
  const route = routes.find(({ path }) => path.endsWith('/batch')) as Extract<ApiRoute, { handle: unknown }>
  const request = { params: { tenant: 'a' }, holder: {}, body: { messages: Array(1_000).fill({ topic: 'a' }) } }
  const publish = () =>
    Promise.resolve(route.handle(request as never)).then(
      (response) => ((response as { failed: number }).failed === 0 ? 'ok' : 'partial'),
      (error: BrokerError) => error.code,
    )
  const batches = [publish(), publish()]
  await until(() => expect(memory.heldBytes).toBeGreaterThan(3 * MIB))
  expect(publishMessage).toHaveBeenCalledTimes(1_000)
  clock.advance(waitMs)
  storage.open()
  expect(await Promise.all(batches)).toEqual(['ok', result])
  expect(publishMessage).toHaveBeenCalledTimes(published)
  await until(() => expect(memory.heldBytes).toBe(0))
})

test("an operator's pending publishes to one tenant leave half for the others", async () => {
  const { storage, routes } = stalledNode()
  const pending = [...'aaaaab'].map((tenant) => call(routes, 'publish', tenant, 'operator', { body: MESSAGE }))
  expect(await pending[4]).toBe('OVERLOADED')
  storage.open()
  expect((await Promise.all(pending)).join(' ')).toBe('ok ok ok ok OVERLOADED ok')
})

test("over gRPC, the caller's token decides whether a publish may use the reserve", async () => {
  const { storage, server } = stalledNode()
  const context = { caller: { name: 't', role: 'publish', tenant: 'a' } } as CallContext
  const request = { tenant: 'a', message: fromMessageJson(MESSAGE), byTenantToken: false }
  const results = Promise.allSettled([1, 2, 3, 4].map(() => server.publish(request, context)))
  storage.open()
  expect((await results).map(({ status }) => status)).toEqual(['fulfilled', 'fulfilled', 'fulfilled', 'rejected'])
})

test("a tenant's imports leave room for another tenant, and a reserve for the operator", async () => {
  const writes = barrier()
  const write = vi.fn(() => writes.passed.then(() => ({})))
  const routes = userRoutes({
    users: { import: write, importCounter: async () => () => {} },
    settings: { of: () => ({}) },
  } as never)
  const body = Buffer.alloc(4 * MIB, `${' '.repeat(4_000)}\n`)
  body.write('{"name":"anna","password":"secret"}\n')
  const rest = { body, checkpoint: async () => {} }
  const upload = (tenant: string, by: 'tenant' | 'operator') => call(routes, 'user-import', tenant, by, rest)
  const pending: Promise<string>[] = []
  const admit = async (tenant: string, by: 'tenant' | 'operator') => {
    pending.push(upload(tenant, by))
    await until(() => expect(write).toHaveBeenCalledTimes(pending.length))
  }
  await admit('a', 'tenant')
  expect(await upload('a', 'tenant')).toBe('OVERLOADED')
  await admit('b', 'tenant')
  expect(await upload('c', 'tenant')).toBe('OVERLOADED')
  await admit('a', 'operator')
  writes.open()
  expect(await Promise.all(pending)).toEqual(['ok', 'ok', 'ok'])
  expect(await upload('c', 'tenant')).toBe('ok')
})
