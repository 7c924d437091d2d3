import { connectAsync } from 'mqtt'
import { expect, onTestFinished, test } from 'vitest'
import { using } from '../../support/fleet.ts'
import { SlowDisk, skipsSlowDisk } from '../../support/slow-disk.ts'

const PUBLISHES = 20

test.skipIf(skipsSlowDisk())('on a slow disk, a write waits for one sync and not also for the marker', async () => {
  const disk = new SlowDisk()
  onTestFinished(() => disk.end())
  await using(async (fleet) => {
    const node = fleet.add(['--set', 'store.engine=rocksdb'], { prefix: disk.prefix })
    await node.start()
    const client = await connectAsync(`mqtt://${node.listener('tcp')}`, { reconnectPeriod: 0 })
    disk.setDelay(150)
    for (let i = 0; i < PUBLISHES; i++) await client.publishAsync('topic', `${i}`, { qos: 1, retain: true })
    expect(disk.delayedSyncs).toBeGreaterThanOrEqual(PUBLISHES)
    expect(disk.delayedSyncs).toBeLessThan(1.75 * PUBLISHES)
    await client.endAsync(true)
  })
})
