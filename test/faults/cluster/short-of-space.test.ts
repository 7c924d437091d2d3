/** A forgotten session fills the small disks of three real nodes, and a node is killed meanwhile. */
import { randomBytes } from 'node:crypto'
import { statfsSync, symlinkSync } from 'node:fs'
import { setTimeout as delay } from 'node:timers/promises'
import mqtt, { type IClientOptions, type MqttClient } from 'mqtt'
import { expect, onTestFinished, test } from 'vitest'
import { smallDisk } from '../../modules/kv/engine/small-disk.ts'
import { using } from '../../support/fleet.ts'
import type { NodeProcess } from '../../support/node-process.ts'
import { until } from '../../support/wait.ts'

/** The first node has the smallest disk, so its ceiling is the one that the others must apply. */
const DISKS_MIB = [400, 480, 560]
const PAYLOAD_BYTES = 50_000
const QUOTA_EXCEEDED = 0x97
const PERSISTENT = { clean: false, properties: { sessionExpiryInterval: 30 * 86_400 } }

async function connect(
  node: NodeProcess,
  tenant: string,
  clientId: string,
  more: IClientOptions = {},
): Promise<MqttClient> {
  const client = mqtt.connect(node.mqttUrl, { protocolVersion: 5, username: `${tenant}/u`, clientId, ...more })
  client.on('error', () => {})
  onTestFinished(() => void client.end(true))
  await until(`${clientId} is connected`, () => client.connected)
  return client
}

/** Returns the ids of the messages that a client receives. */
function collect(client: MqttClient): Set<string> {
  const ids = new Set<string>()
  client.on('message', (_topic, payload) => ids.add(payload.toString('latin1', 0, payload.indexOf(' '))))
  return ids
}

/** Publishes one message after the other at QoS 1, until it is stopped. */
class Publisher {
  readonly acknowledged: string[] = []
  /** The reason strings of the refusals with 0x97. Other failures are those of an election. */
  readonly refusals: string[] = []
  readonly #running: Promise<void>
  #isStopped = false

  constructor(client: MqttClient, topic: string, bytes: number) {
    client.on('packetreceive', (packet) => {
      if (packet.cmd === 'puback' && packet.reasonCode === QUOTA_EXCEEDED)
        this.refusals.push(packet.properties?.reasonString ?? '')
    })
    onTestFinished(() => void (this.#isStopped = true))
    this.#running = this.#run(client, topic, bytes)
  }

  /** Waits until this many further messages are acknowledged. */
  async continues(count = 20): Promise<void> {
    const goal = this.acknowledged.length + count
    await until(() => expect(this.acknowledged.length).toBeGreaterThanOrEqual(goal))
  }

  stop(): Promise<void> {
    this.#isStopped = true
    return this.#running
  }

  async #run(client: MqttClient, topic: string, bytes: number): Promise<void> {
    for (let number = 0; !this.#isStopped; number++) {
      const id = `${topic}:${number}`
      // Random bytes cannot be compressed.
      const payload = Buffer.concat([Buffer.from(`${id} `), randomBytes(bytes)])
      const error = await client.publishAsync(topic, payload, { qos: 1 }).then(() => null, String)
      if (error === null) this.acknowledged.push(id)
      // This sets the rate of the load.
      await delay(error === null && bytes === PAYLOAD_BYTES ? 5 : 50)
    }
  }
}

const missing = (publisher: Publisher, received: Set<string>): string[] =>
  publisher.acknowledged.filter((id) => !received.has(id))

test.for(['rocksdb', 'lmdb'])(
  'on %s, only the forgotten session is stopped, nothing is lost, and ending it lets all publishers continue',
  { tags: 'long' },
  async (engine, { skip }) => {
    const disks = DISKS_MIB.map((mebibytes) => smallDisk(mebibytes) ?? skip('This user may not mount a tmpfs'))
    await using(
      async (fleet) => {
        const [small, second, victim] = (await fleet.addPeers(3)) as [NodeProcess, NodeProcess, NodeProcess]
        for (const [i, { data }] of fleet.nodes.entries()) symlinkSync(disks[i]!, data)
        await fleet.startAll()
        await fleet.ready()
        await fleet.replicated(3)
        await fleet.gatesOpen()

        const forgotten = await connect(second, 'acme', 'forgotten', PERSISTENT)
        await forgotten.subscribeAsync('#', { qos: 1 })
        await forgotten.endAsync()
        const backEnd = await connect(small, 'acme', 'back-end', PERSISTENT)
        const atBackEnd = collect(backEnd)
        await backEnd.subscribeAsync('meters/#', { qos: 1 })
        const sleeper = await connect(small, 'globex', 'sleeper', PERSISTENT)
        await sleeper.subscribeAsync('#', { qos: 1 })
        await sleeper.endAsync()
        const meters = [
          new Publisher(await connect(small, 'acme', 'meter-1'), 'meters/1', PAYLOAD_BYTES),
          new Publisher(await connect(second, 'acme', 'meter-2'), 'meters/2', PAYLOAD_BYTES),
        ]
        const other = new Publisher(await connect(second, 'globex', 'sensor'), 'sensors/1', 500)

        await meters[0]!.continues(400)
        await victim.kill()
        await until('both meters are refused', () => meters.every(({ refusals }) => refusals.length > 100))
        await victim.start()
        await fleet.ready()
        await other.continues(100)

        const remedy = '`flockmq sessions end forgotten --tenant acme`'
        for (const { refusals } of meters) expect(refusals.filter((reason) => !reason.includes(remedy))).toEqual([])
        await second.logged(/Queue full: refusing publishers.*sessions end forgotten/)
        const acknowledged = meters.reduce((sum, each) => sum + each.acknowledged.length, 0)
        // The ceiling lifts briefly whenever RocksDB has trimmed its log, until the queue has taken that space too.
        const queue = await until(async () => {
          const { stdout } = await victim.run('status')
          expect(stdout).toContain('forgotten of tenant acme: refusing publishers, because disk space is short')
          expect(stdout).toContain('disk space is short on n1')
          const shown = await second.call<{ messages: number }>('GET', '/tenants/acme/queues/forgotten')
          expect(shown).toMatchObject({ dropped: 0, refusing: true, atCeiling: true })
          return shown
        })
        expect(queue.messages).toBeGreaterThanOrEqual(acknowledged)
        expect(acknowledged * PAYLOAD_BYTES).toBeGreaterThan(40 * 2 ** 20)
        const freeMiB = disks.map((disk) => Math.round((statfsSync(disk).bavail * statfsSync(disk).bsize) / 2 ** 20))

        await second.runUntilOk('sessions', 'end', 'forgotten', '--tenant', 'acme')
        const endedAtMs = performance.now()
        await Promise.all(meters.map((meter) => meter.continues(1)))
        const resumedMs = Math.round(performance.now() - endedAtMs)
        expect(resumedMs).toBeLessThan(60_000)
        const refused = meters.map(({ refusals }) => refusals.length)
        await Promise.all(meters.map((meter) => meter.continues(300)))
        await Promise.all([...meters, other].map((publisher) => publisher.stop()))
        expect(meters.map(({ refusals }) => refusals.length)).toEqual(refused)

        expect(other.refusals).toEqual([])
        for (const meter of meters) await until(() => expect(missing(meter, atBackEnd)).toEqual([]))
        const returned = mqtt.connect(victim.mqttUrl, {
          protocolVersion: 5,
          username: 'globex/u',
          clientId: 'sleeper',
          ...PERSISTENT,
        })
        onTestFinished(() => void returned.end(true))
        const atSleeper = collect(returned)
        await until(() => expect(missing(other, atSleeper)).toEqual([]))
        for (const node of fleet.nodes) expect(node.allOutput).not.toContain('Disk almost full')
        process.stdout.write(`${JSON.stringify({ engine, acknowledged, freeMiB, resumedMs })}\n`)
      },
      { engine },
    )
  },
)
