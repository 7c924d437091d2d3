import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join, resolve } from 'node:path'
import { pathToFileURL } from 'node:url'
import { connect as dial, type IClientOptions, type IPublishPacket, type MqttClient } from 'mqtt'
import { afterAll, expect, test } from 'vitest'
import { type Fleet, using } from '../../support/fleet.ts'
import type { NodeProcess } from '../../support/node-process.ts'
import { until } from '../../support/wait.ts'

const HOUR_MS = 3_600_000
const YEAR_MS = 365 * 24 * HOUR_MS
const PRELOAD = pathToFileURL(resolve('test/support/fake-clock.js'))
const PERSISTENT: IClientOptions = { clean: false, properties: { sessionExpiryInterval: 600 } }

const directory = mkdtempSync(join(tmpdir(), 'flockmq-clocks-'))
afterAll(() => rmSync(directory, { recursive: true, force: true }))

interface SkewedNode {
  node: NodeProcess
  /** Sets the offset of the process's wall clock. If the process is down, it starts with that offset. */
  setClock(offsetMs: number): Promise<void>
}

let clockFiles = 0

function addNode(fleet: Fleet, offsetMs: number, args: readonly string[] = []): SkewedNode {
  const file = join(directory, String(++clockFiles))
  writeFileSync(file, String(offsetMs))
  const node = fleet.add(args, { env: { FAKE_CLOCK_FILE: file, NODE_OPTIONS: `--import=${PRELOAD}` } })
  const setClock = async (ms: number) => {
    const from = node.output.length
    writeFileSync(file, String(ms))
    await until('the clock has stepped', async () => !node.up || node.output.includes(`clock offset ${ms}\n`, from))
  }
  return { node, setClock }
}

interface Client {
  mqtt: MqttClient
  sessionPresent: boolean
  messages: IPublishPacket[]
}

function connect({ node }: SkewedNode, clientId: string, options: IClientOptions = {}): Promise<Client> {
  const mqtt = dial(`mqtt://${node.listener('tcp')}`, { clientId, protocolVersion: 5, reconnectPeriod: 0, ...options })
  const messages: IPublishPacket[] = []
  mqtt.on('message', (_topic, _payload, packet) => messages.push(packet))
  return new Promise((fulfil, reject) => {
    mqtt.on('error', reject)
    mqtt.once('close', () => reject(new Error(`The connection closed before its CONNACK: ${node.allOutput}`)))
    mqtt.once('connect', ({ sessionPresent }) => fulfil({ mqtt, sessionPresent, messages }))
  })
}

async function retained({ node }: SkewedNode, topic: string): Promise<{ payload: string; time: string }> {
  return (await node.get(`/api/v1/tenants/default/retained/message?topic=${topic}`)) as {
    payload: string
    time: string
  }
}

test('in a cluster, wrong and stepping wall clocks change no retained order and disconnect no client', async () => {
  await using(async (fleet) => {
    const startedMs = Date.now()
    const correct = addNode(fleet, 0)
    await correct.node.start()
    const slow = addNode(fleet, -5_000, ['--seed', correct.node.address])
    const future = addNode(fleet, 10 * YEAR_MS, ['--seed', correct.node.address])
    await Promise.all([slow.node.start(), future.node.start()])
    await fleet.replicated(3)
    const nodes = [correct, slow, future]
    const clients = await Promise.all(
      nodes.map((node, index) => {
        const will = { topic: 'will', payload: 'gone', qos: 1, retain: false } as const
        return connect(node, `c${index}`, { ...PERSISTENT, will })
      }),
    )
    const expectLastWins = async () => {
      for (const first of clients) {
        for (const second of clients) {
          await first.mqtt.publishAsync('lamp', 'ON', { qos: 1, retain: true })
          await second.mqtt.publishAsync('lamp', 'OFF', { qos: 1, retain: true })
          expect((await retained(correct, 'lamp')).payload).toBe('OFF')
        }
      }
    }
    await expectLastWins()
    for (const offsetMs of [5_000, HOUR_MS, -HOUR_MS, 1_000 - Date.now()]) {
      await slow.setClock(offsetMs)
      // The warning takes a round of the clock exchange, so the nodes run for a while with the stepped clock.
      if (offsetMs === HOUR_MS)
        await until('a warning', async () => /node "n2".* ahead of/.test(correct.node.allOutput))
      await expectLastWins()
    }
    expect(clients.map(({ mqtt }) => mqtt.connected)).toEqual([true, true, true])
    const { time } = await retained(correct, 'lamp')
    // The timestamp follows the correct clock. The margin is for the offsets of 5 s, which the cluster tolerates.
    expect(Date.parse(time)).toBeGreaterThan(startedMs)
    expect(Date.parse(time)).toBeLessThan(Date.now() + 60_000)
    await Promise.all(clients.map(({ mqtt }) => mqtt.endAsync()))
  })
})

test('one node keeps sessions, expiry and retained order when it restarts with another wall clock', async () => {
  await using(async (fleet) => {
    const only = addNode(fleet, 0, ['--set', 'store.engine=lmdb'])
    await only.node.start()
    const subscriber = await connect(only, 'subscriber', PERSISTENT)
    await subscriber.mqtt.subscribeAsync('queue', { qos: 1 })
    await subscriber.mqtt.endAsync()
    const publishedMs = performance.now()
    const publish = async (topic: string, payload: string, retain: boolean) => {
      const { mqtt } = await connect(only, 'publisher')
      await mqtt.publishAsync(topic, payload, { qos: 1, retain, properties: { messageExpiryInterval: 500 } })
      await mqtt.endAsync()
    }
    await publish('queue', 'queued', false)
    for (const [offsetMs, signal] of [
      [YEAR_MS, 'SIGTERM'],
      [1_000 - Date.now(), 'SIGKILL'],
    ] as const) {
      await publish('lamp', 'ON', true)
      await only.node.kill(signal)
      await only.setClock(offsetMs)
      await only.node.start()
      await publish('lamp', 'OFF', true)
      expect((await retained(only, 'lamp')).payload).toBe('OFF')
    }
    const resumed = await connect(only, 'subscriber', PERSISTENT)
    expect(resumed.sessionPresent).toBe(true)
    await until('the queued message arrives', async () => resumed.messages.length === 1)
    const leftSeconds = resumed.messages[0]!.properties!.messageExpiryInterval!
    expect(leftSeconds).toBeLessThanOrEqual(500)
    expect(leftSeconds).toBeGreaterThanOrEqual(499 - (performance.now() - publishedMs) / 1_000)
    await resumed.mqtt.endAsync()
  })
})
