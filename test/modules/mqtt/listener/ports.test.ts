/** A drained node closes its ports, and opens them again if the drain is cancelled. */
import { once } from 'node:events'
import { chmodSync, statSync } from 'node:fs'
import { connect, createServer, type NetConnectOpts } from 'node:net'
import { join } from 'node:path'
import { expect, test } from 'vitest'
import { ListenerPorts } from '../../../../src/mqtt/listener/index.ts'
import { until } from '../../../support/wait.ts'
import { recordingLogger } from '../../plugin/helpers.ts'
import { cleanup, open, temporaryDirectory } from './harness.ts'

async function dial(to: NetConnectOpts) {
  const socket = connect(to)
  cleanup(() => socket.destroy())
  await once(socket, 'connect')
  return socket.on('error', () => {})
}

test.each([
  ['tcp', true],
  ['tcp', false],
  ['unix', true],
] as const)(
  'a %s listener keeps its connections while its port is closed (bare handles: %s)',
  async (type, bareHandles) => {
    const path = type === 'unix' ? join(temporaryDirectory(), 'mqtt.sock') : null
    const { listener, seen } = await open({ type, path }, { bareHandles })
    const to = path === null ? { host: '127.0.0.1', port: listener.port } : { path }
    const earlier = await dial(to)
    await until(() => seen.length === 1)
    await listener.setListening(false)
    await expect(dial(to)).rejects.toThrow(/ECONNREFUSED|ENOENT/)
    earlier.write('still')
    await until(() => seen[0]!.text() === 'still')
    await listener.setListening(true)
    await dial(to)
    await until(() => expect(listener.counters).toMatchObject({ accepted: 2, open: 2 }))
  },
)

test('a unix socket has the same mode when it is opened again', async () => {
  const path = join(temporaryDirectory(), 'mqtt.sock')
  const { listener } = await open({ type: 'unix', path })
  chmodSync(path, 0o770)
  await listener.setListening(false)
  await listener.setListening(true)
  expect(statSync(path).mode & 0o777).toBe(0o770)
})

test('a port is open when its opening resolves, also if it was still being closed', async () => {
  const { listener, context } = await open()
  const ports = new ListenerPorts([listener], context.clock, recordingLogger())
  void ports.set(false)
  await ports.set(true)
  await dial({ host: '127.0.0.1', port: listener.port })
  await until(() => listener.counters.accepted === 1)
})

test('a port that another program has taken meanwhile is reported, and opened when it is free', async () => {
  const logger = recordingLogger()
  const { listener, context } = await open()
  const to = { host: '127.0.0.1', port: listener.port }
  const ports = new ListenerPorts([listener], context.clock, logger)
  await ports.set(false)
  const other = createServer().listen(to)
  await once(other, 'listening')
  await ports.set(true)
  await until(() => expect(ports.problem).toContain(`127.0.0.1:${to.port} is in use`))
  other.close()
  await until(() => ports.problem === null)
  await dial(to)
  await until(() => listener.counters.accepted === 1)
  expect(logger.lines).toHaveLength(1)
})

test('a port opens again while the closing of another waits for a stalled worker', async () => {
  const { listener, context } = await open()
  const stalled = { setListening: () => new Promise<void>(() => {}) }
  const ports = new ListenerPorts([stalled, listener], context.clock, recordingLogger())
  void ports.set(false)
  await until(() => listener.isPortClosed)
  void ports.set(true)
  await until(() => !listener.isPortClosed)
  await dial({ host: '127.0.0.1', port: listener.port })
})
