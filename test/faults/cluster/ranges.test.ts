import { readdirSync, statSync, truncateSync } from 'node:fs'
import { join } from 'node:path'
import { connect, connectAsync, type MqttClient } from 'mqtt'
import { expect, test } from 'vitest'
import type { RangeList } from '../../../src/features/ranges/views.ts'
import { accepted } from '../../support/accepted.ts'
import { using } from '../../support/fleet.ts'
import type { NodeProcess } from '../../support/node-process.ts'
import { until } from '../../support/wait.ts'

const ON_DISK = ['--set', 'store.engine=rocksdb']

/** Connects with a persistent session and collects its messages. */
async function session(node: NodeProcess, clientId: string): Promise<{ client: MqttClient; got: string[] }> {
  const client = connect(`mqtt://${node.listener('tcp')}`, { clientId, clean: false, reconnectPeriod: 0 })
  const got: string[] = []
  client.on('message', (_topic, payload) => got.push(payload.toString()))
  await accepted(client)
  return { client, got }
}

async function publish(node: NodeProcess, messages: readonly string[]): Promise<void> {
  const client = await connectAsync(`mqtt://${node.listener('tcp')}`, { reconnectPeriod: 0 }, false)
  for (const message of messages) await client.publishAsync('a/b', message, { qos: 1 })
  await client.endAsync()
}

test('an acknowledged message survives the loss of the acknowledging node and its disk', async () => {
  await using(async (fleet) => {
    const [first, second, third] = (await fleet.star(3, ON_DISK)) as [NodeProcess, NodeProcess, NodeProcess]
    await fleet.replicated(3)
    const before = await session(first, 'c1')
    await before.client.subscribeAsync('a/#', { qos: 1 })
    await before.client.endAsync()
    await publish(first, ['1', '2', '3'])
    await first.kill()
    await publish(second, ['4'])
    const after = await session(third, 'c1')
    await until('all messages', async () => after.got.length >= 4)
    expect(after.got).toEqual(['1', '2', '3', '4'])
    await after.client.endAsync()
  })
})

test('a node whose disk has lost writes discards its replicas and rebuilds them from the others', async () => {
  await using(async (fleet) => {
    const [first, second, third] = (await fleet.star(3, ON_DISK)) as [NodeProcess, NodeProcess, NodeProcess]
    await fleet.replicated(3)
    const held = await session(first, 'c1')
    await held.client.subscribeAsync('a/#', { qos: 1 })
    await held.client.endAsync()
    await publish(second, ['1', '2'])
    await third.kill()
    const directory = join(third.data, 'store', 'rocksdb')
    const logs = readdirSync(directory).filter((name) => name.endsWith('.log'))
    const largest = logs.map((name) => join(directory, name)).sort((a, b) => statSync(b).size - statSync(a).size)[0]!
    truncateSync(largest, statSync(largest).size >> 1)
    await third.start()
    await fleet.waitUntilFormed()
    await until(() => expect(third.output).toMatch(/Replica dropped: .*the disk has lost writes/))
    await fleet.replicated(3)
    // A descriptor can list three voters before the new one has its data, or while the old ones are still needed.
    await until('three healthy voters of each range', async () => {
      const { ranges } = (await second.get('/api/v1/ranges')) as RangeList
      return ranges.every(
        ({ joint, replicas }) =>
          !joint && replicas.filter(({ kind, note }) => kind === 'voter' && note === 'ok').length === 3,
      )
    })
    // Killing the first node loses nothing, because the third has been rebuilt.
    await first.kill()
    await publish(third, ['3'])
    const after = await session(third, 'c1')
    await until('all messages', async () => after.got.length >= 3)
    expect(after.got).toEqual(['1', '2', '3'])
    await after.client.endAsync()
  })
})
