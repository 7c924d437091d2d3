/** Runs the broker and the library on each version of Node.js. V8's flags, the internals and the deprecations differ. */
import { connectAsync } from 'mqtt'
import { describe, expect, test } from 'vitest'
import { markingThreadFlags } from '../../../src/node/launch-settings.ts'
import { builtMain } from '../../support/build.ts'
import { using } from '../../support/fleet.ts'
import { NODE_MAJORS, nodeVersion } from '../../support/node-versions.ts'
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
  for (const name of Object.keys(JSON.parse(fs.readFileSync('package.json')).dependencies)) await import(name)
  process.once('uncaughtException', ({ message }) => console.log(message))
  process.emitWarning('thrown in the host', 'DeprecationWarning')`

for (const { major, program, isSkipped } of NODE_MAJORS.map(nodeVersion)) {
  describe.skipIf(isSkipped)(`on Node.js ${major}, where deprecations throw`, () => {
    /** CI runs all other real nodes and libraries on version 24. */
    const options = major === 24 ? { tags: ['long'] } : {}

    test('a node has all internals, and serves clients after major garbage collections', options, () =>
      using(async (fleet) => {
        const node = fleet.add([], {
          engine: 'rocksdb',
          // Workers use further internals, which the newest version is the most likely to have changed.
          workers: major === NODE_MAJORS.at(-1) ? 2 : 1,
          env: STRICT,
          prefix: ['sh', '-c', 'shift; exec "$0" "$@"', program],
          nodeFlags: [...markingThreadFlags(2), '--import', `data:text/javascript,${encodeURIComponent(ALLOCATOR)}`],
        })
        await node.start()
        await node.runUntilOk('pub', '-t', 'a', '-m', 'kept', '-q', '1', '--retain')
        process.kill(node.pid, 'SIGUSR2')
        await node.logged(new RegExp(`collected on v${major}\\.`))
        const client = await connectAsync(node.mqttUrl)
        const message = new Promise((resolve) => client.once('message', (_, payload) => resolve(String(payload))))
        await client.subscribeAsync('a')
        expect(await message).toBe('kept')
        await client.endAsync()
        await node.stop()
        expect(node.allOutput).not.toMatch(/Node.js internals are missing|Deprecation|unrecognized flag/)
      }),
    )

    test("the library runs, and the host's own deprecations still throw", options, async () => {
      await builtMain()
      const host = spawnCommand([program, '--input-type=module', '-e', HOST], { env: STRICT })
      expect(await host.finished).toEqual({ code: 0, stdout: 'kept\nthrown in the host\n', stderr: '' })
    })
  })
}
