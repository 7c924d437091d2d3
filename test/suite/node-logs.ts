/** Runs before every test file. A failed test prints the logs of its real nodes, and no process outlives its file. */
import { afterAll, beforeEach } from 'vitest'
import { endAll } from '../modules/cli/run-cli.ts'
import { forgetKilledNodes, killNodes, nodeLogs } from '../support/node-process.ts'

beforeEach(({ onTestFailed }) => {
  forgetKilledNodes()
  onTestFailed(() => {
    const logs = nodeLogs()
    if (logs !== '') console.error(logs)
  })
})

afterAll(async () => {
  await killNodes()
  await endAll()
})
