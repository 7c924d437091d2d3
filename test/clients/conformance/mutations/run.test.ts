/** Checks that `npm run conformance:mutations` works, with one of its mutations. */
import { execFile } from 'node:child_process'
import { promisify, stripVTControlCharacters } from 'node:util'
import { expect, test } from 'vitest'

test('the runner finds that a mutation is caught', { tags: 'long' }, async ({ signal }) => {
  const args = ['run', '--silent', 'conformance:mutations', '--', '-t', 'ws-frames.ts']
  const { stdout } = await promisify(execFile)('npm', args, { signal })
  expect(stripVTControlCharacters(stdout)).toMatch(/Tests +1 passed/)
})
