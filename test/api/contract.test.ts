/** Checks the roles and the schemas of the routes of a running node. */
import { Ajv2020 } from 'ajv/dist/2020.js'
import { beforeAll, expect, test } from 'vitest'
import { type Access, accessOf, ROLE_OF } from '../../src/rpc/access/api-roles.ts'
import { startBroker } from '../support/broker.ts'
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

test('a node serves every operation of the role table, and the console gets the role of every operation', () => {
  const roles = Object.fromEntries(Array.from(operations, ([name, operation]) => [name, operation['x-role']]))
  expect(roles).toMatchObject(ROLE_OF)
  expect(Object.fromEntries(Object.entries(access).map(([name, { role }]) => [name, role]))).toEqual(roles)
  for (const name of Object.keys(ROLE_OF)) expect(access[name]).toEqual(accessOf(name))
})
