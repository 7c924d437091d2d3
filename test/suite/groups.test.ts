import { execFile } from 'node:child_process'
import { promisify } from 'node:util'
import { expect, test } from 'vitest'
import { filesOf, groupOf, SMOKE_TESTS } from './groups.ts'

const CONFIG = ['--config', 'test/vitest.config.ts']

/** Returns the files that Vitest would run with these arguments. */
async function listed(...args: string[]): Promise<string[]> {
  const command = ['node_modules/vitest/vitest.mjs', 'list', '--filesOnly', ...args]
  const { stdout } = await promisify(execFile)(process.execPath, command)
  return stdout.trim().split('\n').sort()
}

test('the two groups together are exactly the test files that Vitest finds by default', async () => {
  const quick = await listed(...CONFIG, '--mode=quick')
  const slow = await listed(...CONFIG, '--mode=slow')
  expect([...quick, ...slow].sort()).toEqual(await listed())
  expect(quick).toEqual(expect.arrayContaining([...SMOKE_TESTS, 'test/tidy.test.ts']))
  expect(slow).toContain('test/chaos/chaos.test.ts')
})

test('a file that is named on the command line runs, whatever its group', async () => {
  const slow = filesOf('slow')[0]!
  expect(await listed(...CONFIG, '--mode=quick', '--reporter', 'dot', slow)).toEqual([slow])
})

test.each([
  ['test/base/topic.test.ts', 'quick'],
  ['test/cluster/node/leases.test.ts', 'slow'],
  ['test/world/delivery.test.ts', 'slow'],
])('without a recorded duration, %s is %s because of its imports', (path, group) => {
  expect(groupOf(path, {})).toBe(group)
})

test('a recorded duration overrides the imports', () => {
  const durations = { 'test/base/topic.test.ts': 4, 'test/world/delivery.test.ts': 3 }
  expect(Object.keys(durations).map((path) => groupOf(path, durations))).toEqual(['slow', 'quick'])
})
