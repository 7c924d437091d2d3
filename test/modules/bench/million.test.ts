import { execFile } from 'node:child_process'
import { promisify } from 'node:util'
import { expect, test } from 'vitest'
import { builtMain } from '../../support/build.ts'

async function million(options: string): Promise<string> {
  await builtMain()
  const args = ['bench/main.ts', 'million', ...options.split(' ')]
  return (await promisify(execFile)(process.execPath, args)).stdout
}

test('a broadcast reaches the stored sessions and the in-memory devices, which reply', async () => {
  const output = await million('--sessions 300 --devices 100 --parts broadcast --messages 2')
  expect(output).toContain('leaves out the kernel and TLS')
  expect(output).toContain('The back end received 200 of 200 replies.')
  expect(output).toContain('Each of 300 stored sessions and 100 devices has every broadcast once.')
}, 120_000)

test.for(['', ' --clean', ' --nodes 3'])('every part completes%s', { tags: 'long' }, async (more) => {
  // Balancing three nodes can take two cool-downs of 30 s.
  const output = await million(`--sessions 300 --devices 100 --seconds 1 --limit 240${more}`)
  for (const part of ['arrival', 'keep-alives', 'gc', 'reload', 'wills', 'suspension', 'restart', 'drain', 'expiry'])
    expect(output).toMatch(new RegExp(`^${part} +\\d`, 'm'))
})
