import { connectAsync } from 'mqtt'
import { expect, onTestFinished, test } from 'vitest'
import { using } from '../../support/fleet.ts'
import type { NodeProcess } from '../../support/node-process.ts'
import { SlowDisk, skipsSlowDisk } from '../../support/slow-disk.ts'
import { until } from '../../support/wait.ts'

const ON_DISK = ['--set', 'store.engine=auto']
const MESSAGE =
  /n3 is slow \(disk\): its syncs take \d+ ms, and those of its peers \d+ ms\. Other nodes lead its ranges/

test.skipIf(skipsSlowDisk())(
  'status, the overview and the metrics name a node with a slow disk, until demotion is turned off',
  () =>
    using(async (fleet) => {
      const disk = new SlowDisk()
      onTestFinished(() => disk.end())
      // The healthy nodes keep their data in memory, so that the machine's real disk cannot make them slow too.
      const [first] = (await fleet.star(2)) as [NodeProcess]
      const slow = fleet.add([...ON_DISK, '--seed', first.address], { prefix: disk.prefix })
      await slow.start()
      await fleet.replicated(3)
      const client = await connectAsync(`mqtt://${first.listener('tcp')}`)
      const writer = setInterval(() => client.publish('state', 'x', { retain: true }), 250)
      try {
        disk.setDelay(600)
        await until(async () => {
          expect(await first.metric('flockmq_cluster_slow_node', 'node="n3",cause="disk"')).toBeGreaterThan(0)
          expect(await slow.metric('flockmq_range_leader')).toBe(0)
          expect(await first.get('/api/v1/overview')).toMatchObject({
            level: 'degraded',
            sentence: expect.stringContaining('n3 is slow (disk)'),
            nodes: expect.arrayContaining([expect.objectContaining({ slow: expect.objectContaining({ name: 'n3' }) })]),
          })
          expect((await first.run('status')).stdout).toMatch(MESSAGE)
        })
        expect(await slow.metric('flockmq_node_demotions_total')).toBeGreaterThan(0)

        await first.runUntilOk('balancers', 'off', 'slow-nodes')
        await until(async () => expect(await first.get('/api/v1/status')).toMatchObject({ slowNodes: [] }))
      } finally {
        clearInterval(writer)
        disk.setDelay(0)
        await client.endAsync(true)
      }
    }),
)
