/** Checks the routes of a running node against the role table. */
import { beforeAll, expect, test } from 'vitest'
import { ROLE_OF } from '../../src/base/api-roles.ts'
import { startBroker } from '../support/broker.ts'
import { type Described, eventsOf, fetchOperations, type JsonSchema } from './response-schemas.ts'

let operations: Map<string, Described>

beforeAll(async () => {
  const broker = await startBroker()
  operations = await fetchOperations(broker.api).finally(() => broker.stop())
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

test('a node serves exactly the operations of the role table, with their roles', () => {
  expect(Object.fromEntries(Array.from(operations, ([name, operation]) => [name, operation['x-role']]))).toEqual(
    ROLE_OF,
  )
})
