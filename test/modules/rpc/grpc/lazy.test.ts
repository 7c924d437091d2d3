import { expect, test } from 'vitest'
import { runCli } from '../../cli/run-cli.ts'

/** Prints whether gRPC was loaded. It is a CommonJS package, so it is in the `require` cache however it was imported. */
const preload = `
  import { createRequire } from 'node:module'
  const require = createRequire(process.cwd() + '/')
  process.on('exit', () => console.log(Object.keys(require.cache).some((path) => path.includes('grpc-js'))))`

test('gRPC is loaded only when RPC is started', async () => {
  expect((await runCli(['config', 'check'], { preload })).stdout).toMatch(/false\n$/)
  const control = await runCli(['config', 'check'], { preload: `${preload}\nrequire('@grpc/grpc-js')` })
  expect(control.stdout).toMatch(/true\n$/)
})
