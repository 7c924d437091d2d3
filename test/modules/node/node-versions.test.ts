/** Checks what a new version of Node.js may change: V8's flags, the internals and the deprecations. */
import { connectAsync } from 'mqtt'
import { describe, expect, test } from 'vitest'
import { markingThreadFlags } from '../../../src/node/launch-settings.ts'
import { builtMain } from '../../support/build.ts'
import { using } from '../../support/fleet.ts'
import { spawnCommand } from '../cli/run-cli.ts'

/** Makes every deprecation fatal. Workers and threads inherit it. */
const STRICT = { NODE_OPTIONS: '--pending-deprecation --throw-deprecation' }

/** On SIGUSR2, allocates until V8 has finished three major collections by itself, which mark concurrently. */
const ALLOCATOR = `
  import { constants, PerformanceObserver } from 'node:perf_hooks'
  process.on('SIGUSR2', async () => {
    let collections = 0
    new PerformanceObserver((list) => {
      collections += list.getEntries().filter(({ detail }) => detail.kind === constants.NODE_PERFORMANCE_GC_MAJOR).length
    }).observe({ entryTypes: ['gc'] })
    for (let kept = [], round = 0; collections < 3; round++) {
      kept[round % 20] = Array.from({ length: 50000 }, (_, at) => ({ at }))
      await new Promise(setImmediate)
    }
    console.log('collected on ' + process.version)
  })`

/** Also loads the dependencies that a default start does not need, and ends with a deprecation of the host's own. */
const HOST = `
  import fs from 'node:fs'
  import { startBroker } from 'flockmq'
  const broker = await startBroker()
  await broker.publish('a', 'kept', { qos: 1, retain: true })
  await broker.subscribe('a', ({ payload }) => console.log(String(payload)))
  await broker.stop()
  await import('reflect-metadata')
  const entries = { '@exodus/bytes': '@exodus/bytes/encoding-lite.js' }
  for (const name of Object.keys(JSON.parse(fs.readFileSync('package.json')).dependencies))
    await import(entries[name] ?? name)
  process.once('uncaughtException', ({ message }) => console.log(message))
  process.emitWarning('thrown in the host', 'DeprecationWarning')`

describe('where deprecations throw', () => {
  test('a node has all internals, and serves clients after major garbage collections', () =>
    using(async (fleet) => {
      const node = fleet.add([], {
        engine: 'rocksdb',
        // Workers use further internals.
        workers: 2,
        env: STRICT,
        nodeFlags: [...markingThreadFlags(2), '--import', `data:text/javascript,${encodeURIComponent(ALLOCATOR)}`],
      })
      await node.start()
      await node.runUntilOk('pub', '-t', 'a', '-m', 'kept', '-q', '1', '--retain')
      process.kill(node.pid, 'SIGUSR2')
      await node.logged(/collected on v/)
      const client = await connectAsync(node.mqttUrl)
      const message = new Promise((resolve) => client.once('message', (_, payload) => resolve(String(payload))))
      await client.subscribeAsync('a')
      expect(await message).toBe('kept')
      await client.endAsync()
      await node.stop()
      expect(node.allOutput).not.toMatch(/Node.js internals are missing|Deprecation|unrecognized flag/)
    }))

  test("the library runs, and the host's own deprecations still throw", async () => {
    await builtMain()
    const host = spawnCommand([process.execPath, '--input-type=module', '-e', HOST], { env: STRICT })
    expect(await host.finished).toEqual({ code: 0, stdout: 'kept\nthrown in the host\n', stderr: '' })
  })
})

test('a command warns on an older version, and still runs', async () => {
  const pretend = "data:text/javascript,Object.defineProperty(process.versions, 'node', { value: '26.2.0' })"
  const command = spawnCommand([process.execPath, '--import', pretend, await builtMain(), '--version'])
  expect(await command.finished).toMatchObject({
    code: 0,
    stderr: 'Warning: FlockMQ needs Node.js 26.15 or later, and may fail on this version (26.2.0).\n',
  })
})
