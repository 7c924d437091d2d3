/** Two offline sessions fill the disk of a node that has bulk queues. */
import { execFileSync } from 'node:child_process'
import { randomBytes } from 'node:crypto'
import { statfsSync, symlinkSync } from 'node:fs'
import mqtt, { type MqttClient } from 'mqtt'
import { expect, onTestFinished, test } from 'vitest'
import { smallDisk } from '../../modules/kv/engine/small-disk.ts'
import { using } from '../../support/fleet.ts'
import type { NodeProcess } from '../../support/node-process.ts'
import { until } from '../../support/wait.ts'

const MIB = 2 ** 20
/** The engine chooses bulk queues when it opens on the first size. The disk then shrinks, so that it fills sooner. */
const DISK_MIB = { opened: 8_192, filled: 2_048 }
/** The write-ahead log, and deleted data that is too little to reclaim. */
const LEFT_BYTES_MAX = 300 * MIB
const PAYLOAD = randomBytes(200_000)
const IN_FLIGHT = 16
const QUOTA_EXCEEDED = 0x97

function connect(node: NodeProcess, clientId: string): MqttClient {
  const properties = { sessionExpiryInterval: 86_400, receiveMaximum: IN_FLIGHT }
  const client = mqtt.connect(node.mqttUrl, { protocolVersion: 5, clientId, clean: false, properties })
  onTestFinished(() => void client.end(true))
  return client
}

test('a drain and a deletion return the space of bulk queues that have filled the disk', async ({ skip }) => {
  const disk = smallDisk(DISK_MIB.opened) ?? skip('This user may not mount a tmpfs')
  const usedBytes = () => {
    const { blocks, bavail, bsize } = statfsSync(disk)
    return (blocks - bavail) * bsize
  }
  await using(
    async (fleet) => {
      const [node] = (await fleet.addPeers(1)) as [NodeProcess]
      symlinkSync(disk, node.data)
      await fleet.startAll()
      await fleet.ready()
      await fleet.gatesOpen()
      execFileSync('mount', ['-o', `remount,size=${DISK_MIB.filled}m`, disk])
      const queued = { drained: 0, deleted: 0 }
      for (const name of Object.keys(queued)) {
        const client = connect(node, name)
        await client.subscribeAsync(name, { qos: 1 })
        await client.endAsync()
      }
      const publisher = connect(node, 'publisher')
      /** Returns false if the message is refused for lack of space. */
      const publish = async (topic: keyof typeof queued): Promise<boolean> => {
        const error = await publisher.publishAsync(topic, PAYLOAD, { qos: 1 }).then(
          () => null,
          (error: { code?: number }) => error,
        )
        if (error === null) queued[topic]++
        return error?.code !== QUOTA_EXCEEDED
      }
      const fill = async (): Promise<void> => {
        for (let n = 0; await publish(n % 2 === 0 ? 'drained' : 'deleted');) n++
      }
      const queuedBytes = (topic: keyof typeof queued) => queued[topic] * PAYLOAD.length
      // Trimming the write-ahead log ends the first refusals.
      do await Promise.all(Array.from({ length: IN_FLIGHT }, fill))
      while (
        queuedBytes('drained') + queuedBytes('deleted') < 2 * LEFT_BYTES_MAX &&
        (await until(() => publish('deleted')))
      )

      let received = 0
      connect(node, 'drained').on('message', (_, payload) => void (received += Number(payload.equals(PAYLOAD))))
      await until(() => expect(received).toBe(queued.drained))
      await until(() => expect(usedBytes()).toBeLessThan(queuedBytes('deleted') + LEFT_BYTES_MAX))
      await until(() => publish('deleted'))

      await node.runUntilOk('sessions', 'end', 'deleted')
      await until(() => expect(usedBytes()).toBeLessThan(LEFT_BYTES_MAX))
    },
    { engine: 'rocksdb' },
  )
})
