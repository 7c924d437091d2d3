import { expect, test } from 'vitest'
import { runCli } from '../../cli/run-cli.ts'

/** What gRPC stands on tells of it: the program is a few files, whichever packages are in them. */
const preload = "process.on('exit', () => console.log(process.moduleLoadList.includes('NativeModule http2')))"

test('gRPC is loaded by who starts rpc, not by who could', async () => {
  const { stdout } = await runCli(['config', 'check'], { preload })
  expect(stdout.trimEnd().endsWith('false')).toBe(true)
})
