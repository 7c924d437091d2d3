/** The scrub on real processes, with both engines and workers in one cluster. */
import { connectAsync } from 'mqtt'
import { expect, test } from 'vitest'
import type { Batch } from '../../../src/kv/engine/engine.ts'
import { LmdbEngine } from '../../../src/kv/engine/lmdb/engine.ts'
import { rowsOf } from '../../../src/kv/engine/scan.ts'
import { using } from '../../support/fleet.ts'
import type { NodeProcess } from '../../support/node-process.ts'
import { until } from '../../support/wait.ts'

const OFTEN = ['--set', 'store.scrubIntervalMs=1000']

/** Deletes the retained messages of a stopped node through its engine, so that all checksums stay valid. */
async function loseRetained({ data }: NodeProcess): Promise<void> {
  const engine = await LmdbEngine.open({ path: `${data}/store` })
  const writes: Batch['writes'] = []
  for (const { key, value } of rowsOf(engine.cursor('retain', {}))) {
    if (Buffer.from(value).includes('reading-'))
      writes.push({ family: 'retain', write: { type: 'delete', key: Buffer.from(key) } })
  }
  expect(writes).toHaveLength(50)
  await engine.write({ writes, sync: true })
  await engine.close()
}

test('traffic raises no alarm, and silently lost records are found without a read', async () => {
  await using(async (fleet) => {
    const a = fleet.add(['--set', 'store.engine=rocksdb', ...OFTEN])
    await a.start()
    const b = fleet.add(['--seed', a.address, '--set', 'store.engine=rocksdb', '--set', 'node.workers=2', ...OFTEN])
    const c = fleet.add(['--seed', a.address, '--set', 'store.engine=lmdb', ...OFTEN])
    await Promise.all([b.start(), c.start()])
    await fleet.replicated(3)
    const create = ['streams', 'create', 's', '--filter', 'data/#', '--partitions', '2']
    await a.runUntilOk(...create)
    const url = `mqtt://${a.listener('tcp')}`
    // RocksDB stores a large value once for eight queues, and the messages of the connected sessions are short-lived.
    const clients = await Promise.all(
      Array.from({ length: 10 }, (_, i) => connectAsync(url, { clientId: `c${i}`, clean: false })),
    )
    for (const [i, client] of clients.entries())
      await client.subscribeAsync(i === 0 ? '$share/g/data/#' : 'data/#', { qos: 1 })
    for (const client of clients.splice(2)) await client.endAsync()
    const passes = () => Promise.all([a, b, c].map((node) => node.metric('flockmq_scrub_passes_total')))
    const before = await passes()
    const publish = (i: number) =>
      clients[1]!.publishAsync(`data/${i}`, `reading-${i}`.padEnd(300), { qos: 1, retain: true })
    await Promise.all(Array.from({ length: 200 }, (_, i) => publish(i % 50)))
    let published = 0
    // The traffic is light, because a pass ends only if the scrub reads faster than the queues grow.
    const publishUntilScrubbed = async () => {
      await publish(published++ % 50)
      return (await passes()).every((count, i) => count >= before[i]! + 2)
    }
    await until('every node is scrubbed', publishUntilScrubbed)
    for (const client of clients) await client.endAsync()
    const backup = await c.run('backup', `${c.data}.backup`)
    expect(backup.stdout + backup.stderr).toMatch(/retained messages\s+50\n/)
    expect(c.allOutput).not.toContain('Damage found')

    await c.kill('SIGTERM')
    await loseRetained(c)
    await c.start()
    await until('the loss is found', async () => c.allOutput.includes("stored data differs from the majority's"))
    await until('the node is rebuilt', async () => c.allOutput.includes('Repair finished'))
    expect(a.allOutput + b.allOutput).not.toMatch(/Damage found|Range halted|Range stopped/)
  })
})
