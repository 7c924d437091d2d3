/** Generates the console's API types. Run it with `-u` after changing a route. */
import { execFileSync } from 'node:child_process'
import { beforeAll, expect, test } from 'vitest'
import { type Described, eventsOf, fetchOperations, type JsonSchema } from '../api/response-schemas.ts'
import { startBroker } from '../support/broker.ts'
import { sourceOf } from './api-types.ts'

const FILE = 'src/console/api/operations.ts'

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

test("the console's API types are current", async () => {
  const input = sourceOf(operations)
  const source = execFileSync('node_modules/.bin/biome', ['format', `--stdin-file-path=${FILE}`], { input })
  await expect(source.toString()).toMatchFileSnapshot(`../../${FILE}`)
})
