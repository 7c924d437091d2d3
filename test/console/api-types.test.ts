/** Generates the console's API types. Run it with `-u` after changing a route. */
import { execFileSync } from 'node:child_process'
import { expect, onTestFinished, test } from 'vitest'
import { fetchOperations } from '../api/response-schemas.ts'
import { startBroker } from '../support/broker.ts'
import { sourceOf } from './api-types.ts'

const FILE = 'src/console/api/operations.ts'

test("the console's API types are current", async () => {
  const broker = await startBroker()
  onTestFinished(() => broker.stop())
  const input = sourceOf(await fetchOperations(broker.api))
  const source = execFileSync('node_modules/.bin/biome', ['format', `--stdin-file-path=${FILE}`], { input })
  await expect(source.toString()).toMatchFileSnapshot(`../../${FILE}`)
})
