/** CI's other tests run on Node.js 20 and 24. A node sets V8 flags, and their effects differ between versions. */
import { existsSync } from 'node:fs'
import { connectAsync } from 'mqtt'
import { expect, test } from 'vitest'
import { markingThreadFlags } from '../../src/node/launch-settings.ts'
import { using } from '../support/fleet.ts'

const NODE_22 = process.env.NODE_22 ?? ''
const isSkipped = !existsSync(NODE_22) && !process.env.CI
if (isSkipped) console.warn('The test on Node.js 22 is skipped. Missing: NODE_22 (see docs/contributing.md)')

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

test.skipIf(isSkipped)('a node on Node.js 22 serves clients after major garbage collections', () =>
  using(async (fleet) => {
    const node = fleet.add([], {
      prefix: ['sh', '-c', 'shift; exec "$0" "$@"', NODE_22],
      nodeFlags: [...markingThreadFlags(2), '--import', `data:text/javascript,${encodeURIComponent(ALLOCATOR)}`],
    })
    await node.start()
    await node.runUntilOk('pub', '-t', 'a', '-m', 'kept', '-q', '1', '--retain')
    process.kill(node.pid, 'SIGUSR2')
    await node.logged(/collected on v22\./)
    const client = await connectAsync(node.mqttUrl)
    const message = new Promise((resolve) => client.once('message', (_, payload) => resolve(String(payload))))
    await client.subscribeAsync('a')
    expect(await message).toBe('kept')
    await client.endAsync()
  }),
)
