import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { createServer } from 'node:net'
import { expect, onTestFinished, test } from 'vitest'
import { type Handle, handleOf } from '../../../src/base/io/node-internals/handles.ts'
import { pipelinedSender } from '../../../src/base/io/node-internals/ipc.ts'
import { until } from '../../support/wait.ts'

const ECHO_PORTS = `process.on('message', ({ port }, handle) => {
  const bound = {}
  handle.getsockname(bound)
  process.send([port, bound.port])
})`

test.runIf(process.platform === 'linux')(
  'handles are sent before the child acknowledges any, each with its message',
  async () => {
    const child = spawn(process.execPath, ['-e', ECHO_PORTS], { stdio: ['ignore', 'ignore', 'inherit', 'ipc'] })
    onTestFinished(() => void child.kill('SIGKILL'))
    child.kill('SIGSTOP')
    const send = pipelinedSender(child)
    const [expected, received]: unknown[][] = [[], []]
    child.on('message', (ports) => received.push(ports))
    for (let i = 0; i < 20; i++) {
      const server = createServer().listen(0, '127.0.0.1')
      await once(server, 'listening')
      const { port } = server.address() as { port: number }
      expected.push([port, port])
      send({ port }, handleOf(server) as Handle, () => server.close())
      await until(() => !server.listening)
    }
    child.kill('SIGCONT')
    await until(() => expect(received).toEqual(expected))
  },
)
