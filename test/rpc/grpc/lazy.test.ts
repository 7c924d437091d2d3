import { expect, test } from 'vitest'
import { runCli } from '../../cli/run-cli.ts'

/** Detects gRPC through `node:http2`, because the bundled program does not show which packages it has loaded. */
const preload = "process.on('exit', () => console.log(process.moduleLoadList.includes('NativeModule http2')))"

test('gRPC is loaded only when RPC is started', async () => {
  const { stdout } = await runCli(['config', 'check'], { preload })
  expect(stdout.trimEnd().endsWith('false')).toBe(true)
})
