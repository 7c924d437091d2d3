/** Checks the roles and the schemas of the routes of a running node. */
import { Ajv2020 } from 'ajv/dist/2020.js'
import { beforeAll, expect, test } from 'vitest'
import { DIST_SERVICE } from '../../../src/dist/index.ts'
import { NODE_SERVICE } from '../../../src/features/cluster/node-service/service.ts'
import { INBOX_SERVICE } from '../../../src/inbox/index.ts'
import { MQTT_SERVICE } from '../../../src/mqtt/index.ts'
import { RETAIN_SERVICE } from '../../../src/retain/index.ts'
import type { Access } from '../../../src/rpc/access/api-roles.ts'
import { startBroker } from '../../support/broker.ts'
import { type Described, eventsOf, fetchOperations, type JsonSchema } from './response-schemas.ts'

let operations: Map<string, Described>
let access: Record<string, Access>

beforeAll(async () => {
  const broker = await startBroker()
  try {
    operations = await fetchOperations(broker.api)
    access = (await (await fetch(`${broker.api}/console/access.json`)).json()) as typeof access
  } finally {
    await broker.stop()
  }
})

function hasFields({ properties = {}, anyOf }: JsonSchema): boolean {
  return Object.keys(properties).length > 0 || (anyOf?.every(hasFields) ?? false)
}

test('every operation that responds with JSON or events describes their fields', () => {
  const undescribed = [...operations].filter(([, { responses }]) => {
    const { 'application/json': json, 'text/event-stream': stream } = responses[200].content
    const schema = stream === undefined ? json?.schema : eventsOf(stream.schema)
    return schema !== undefined && !hasFields(schema)
  })
  expect(operations.size).toBeGreaterThan(80)
  expect(undescribed.map(([name]) => name)).toEqual([])
})

test('the schema of every parameter and request body is a valid JSON Schema', () => {
  const ajv = new Ajv2020()
  const schemas = [...operations].flatMap(([name, { parameters, requestBody }]) =>
    [...parameters, ...Object.values(requestBody?.content ?? {})].map(({ schema = {} }) => ({ name, schema })),
  )
  expect(schemas.length).toBeGreaterThan(operations.size)
  for (const { name, schema } of schemas) expect(ajv.validateSchema(schema) || ajv.errors, name).toBe(true)
})

test('the console gets the role of every operation', () => {
  const roles = Object.fromEntries(Array.from(operations, ([name, operation]) => [name, operation['x-role']]))
  expect(Object.fromEntries(Object.entries(access).map(([name, { role }]) => [name, role]))).toEqual(roles)
})

test("a tenant's token changes neither settings, connectors nor the state of its tenant", () => {
  const guarded =
    /^(POST|PUT|DELETE) (\/tenants\/\{tenant\})?\/(settings|connectors)\b|^\w+ \/tenants\/\{tenant\}(\/(state|suspend|resume|deletion))?$/
  const names = Object.keys(access)
  expect(names.filter((name) => guarded.test(name) && !access[name]!.clusterWide)).toEqual([])
  expect(names.filter((name) => access[name]!.anyTenant)).toEqual(['GET /whoami'])
})

test.each([
  ['GET /tenants/{tenant}/sessions/{client}', MQTT_SERVICE.methods.getClient],
  ['GET /tenants/{tenant}/sessions', MQTT_SERVICE.methods.listClients],
  ['DELETE /tenants/{tenant}/sessions/{client}', MQTT_SERVICE.methods.disconnectClient],
  ['GET /tenants/{tenant}/sessions/{client}/subscriptions', MQTT_SERVICE.methods.listSubscriptions],
  ['POST /tenants/{tenant}/sessions/{client}/subscriptions', MQTT_SERVICE.methods.subscribe],
  ['DELETE /tenants/{tenant}/sessions/{client}/subscriptions', MQTT_SERVICE.methods.unsubscribe],
  ['POST /tenants/{tenant}/publish', MQTT_SERVICE.methods.publish],
  ['POST /tenants/{tenant}/publish/batch', MQTT_SERVICE.methods.publishBatch],
  ['GET /status', NODE_SERVICE.methods.getStatus],
  ['GET /overview', NODE_SERVICE.methods.getStatistics],
  ['GET /ranges', NODE_SERVICE.methods.listRanges],
  ['GET /ranges/{id}', NODE_SERVICE.methods.getRange],
  ['POST /ranges/{id}/{act}', NODE_SERVICE.methods.changeRange],
  ['GET /drain/{node}', NODE_SERVICE.methods.getDrain],
  ['POST /drain/{node}', NODE_SERVICE.methods.startDrain],
  ['DELETE /drain/{node}', NODE_SERVICE.methods.cancelDrain],
  ['GET /log-level', NODE_SERVICE.methods.listLogLevels],
  ['PUT /log-level', NODE_SERVICE.methods.setLogLevel],
  ['GET /rebalance', NODE_SERVICE.methods.getRebalance],
  ['POST /rebalance', NODE_SERVICE.methods.startRebalance],
  ['DELETE /rebalance', NODE_SERVICE.methods.cancelRebalance],
  ['GET /tenants/{tenant}/quotas', NODE_SERVICE.methods.listQuotas],
  ['GET /tenants/{tenant}/explain', DIST_SERVICE.methods.match],
  ['GET /tenants/{tenant}/explain', DIST_SERVICE.methods.listRoutes],
  ['GET /tenants/{tenant}/explain', DIST_SERVICE.methods.watchRoutes],
  ['GET /tenants/{tenant}/retained/message', RETAIN_SERVICE.methods.get],
  ['GET /tenants/{tenant}/retained', RETAIN_SERVICE.methods.list],
  ['PUT /tenants/{tenant}/retained/message', RETAIN_SERVICE.methods.set],
  ['DELETE /tenants/{tenant}/retained/message', RETAIN_SERVICE.methods.clear],
  ['DELETE /tenants/{tenant}/retained', RETAIN_SERVICE.methods.clearMatching],
  ['POST /tenants/{tenant}/retained/expire', RETAIN_SERVICE.methods.expire],
  ['GET /tenants/{tenant}/sessions/{client}', INBOX_SERVICE.methods.getSession],
  ['GET /tenants/{tenant}/sessions', INBOX_SERVICE.methods.listSessions],
  ['POST /tenants/{tenant}/sessions/expire', INBOX_SERVICE.methods.expireSessions],
  ['DELETE /tenants/{tenant}/sessions/{client}', INBOX_SERVICE.methods.deleteSession],
  ['GET /tenants/{tenant}/sessions/{client}/subscriptions', INBOX_SERVICE.methods.listSubscriptions],
  ['POST /tenants/{tenant}/sessions/{client}/subscriptions', INBOX_SERVICE.methods.subscribe],
  ['DELETE /tenants/{tenant}/sessions/{client}/subscriptions', INBOX_SERVICE.methods.unsubscribe],
  ['GET /tenants/{tenant}/groups', INBOX_SERVICE.methods.getGroupQueue],
])('the gRPC method for %s needs the same role', (name, method) => {
  expect(method.access).toBe(access[name]!.role)
})
