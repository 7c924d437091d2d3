/**
 * An object that survives two young-generation collections is copied twice, which delays the messages of every tenant.
 */
import { once } from 'node:events'
import { mkdtempSync, rmSync } from 'node:fs'
import { connect } from 'node:net'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterAll, expect, test } from 'vitest'
import { NODE_FLAGS } from '../../../deploy/node-flags.ts'
import { encodePacket } from '../../../src/mqtt/codec/index.ts'
import { builtMain } from '../../support/build.ts'
import { ANY_PORTS, endAll, spawnProgram } from '../cli/run-cli.ts'
import { connectOf } from '../mqtt/session/values.ts'

const CONNECTS = 4_000
/**
 * Promoted bytes allowed per connection. A whole connection takes over 5,000. Node.js itself retains the socket until a
 * full collection.
 */
const BYTES_EACH_MAX = 2_200

/** SIGUSR2 promotes all live objects to the old generation. */
const promoteOnSignal = "process.on('SIGUSR2', () => { gc(); gc(); console.log('aged') })"
const TRACING = [
  '--trace-gc-nvp',
  '--expose-gc',
  '--import',
  `data:text/javascript,${encodeURIComponent(promoteOnSignal)}`,
]

const folder = mkdtempSync(join(tmpdir(), 'flockmq-garbage-'))
afterAll(async () => {
  await endAll()
  rmSync(folder, { recursive: true, force: true })
})

async function comeAndGo(port: number, count: number): Promise<void> {
  const client = async (first: number) => {
    for (let i = first; i < count; i += 8) {
      const socket = connect(port, '127.0.0.1')
      socket.write(encodePacket(connectOf({ clientId: `c${i % 100}-${first}` }), 5))
      await once(socket, 'data')
      socket.end()
      await once(socket, 'close')
    }
  }
  await Promise.all(Array.from({ length: 8 }, (_, first) => client(first)))
}

test('closed connections are collected in the young generation', async () => {
  const start = [await builtMain(), 'start', '--data', join(folder, 'data'), ...ANY_PORTS]
  const node = spawnProgram([...NODE_FLAGS, ...TRACING, ...start], { prefix: ['stdbuf', '-oL'] })
  await node.waitFor(/^ready /m)
  const port = Number(/^listening {2}tcp .*:(\d+)$/m.exec(node.stdout)![1])
  // Keep one connection open, so that the node's tables stay allocated.
  const staying = connect(port, '127.0.0.1')
  staying.write(encodePacket(connectOf({ clientId: 'stays' }), 5))
  await once(staying, 'data')
  node.kill('SIGUSR2')
  await node.waitFor(/^aged$/m)
  await comeAndGo(port, CONNECTS)
  const from = node.stdout.length
  await comeAndGo(port, CONNECTS)
  const promoted = [...node.stdout.slice(from).matchAll(/"gc":"s".*"promoted":(\d+)/g)].map(([, bytes]) =>
    Number(bytes),
  )
  staying.destroy()
  expect(promoted.length).toBeGreaterThan(1)
  expect(promoted.reduce((sum, bytes) => sum + bytes) / CONNECTS).toBeLessThan(BYTES_EACH_MAX)
})
