/** Runs the `flockmq` command with the files of `init --tls` and no memory setting, under the smallest supported limit. */

import { randomBytes } from 'node:crypto'
import mqtt, { type IClientOptions, type MqttClient } from 'mqtt'
import { describe, expect, onTestFinished, test } from 'vitest'
import { generateSecret } from '../../../src/auth/generated-secret.ts'
import { hashPassword } from '../../../src/auth/password.ts'
import { MEMORY_BYTES_MIN } from '../../../src/config/memory-plan.ts'
import { Fleet } from '../../support/fleet.ts'
import { canLimitMemory, MemoryCgroup } from '../../support/memory-cgroup.ts'
import type { NodeProcess } from '../../support/node-process.ts'
import { ALLOW_ALL } from '../../support/roles.ts'
import { until } from '../../support/wait.ts'

const MIB = 1024 * 1024
const DEVICES = 500
const IMAGES = 600
const IMAGE_BYTES = 200_000
const HISTORY_BYTES = 150_000_000
/** Leaves memory for the kernel, its socket buffers and the code of Node.js. */
const PEAK_MIB_MAX = 224
const SECRET = generateSecret()
const NOISE = randomBytes(MIB)

async function startLimited(bytes: number, engine: string): Promise<{ node: NodeProcess; group: MemoryCgroup }> {
  const [group, fleet] = [new MemoryCgroup(bytes), new Fleet()]
  onTestFinished(() => fleet.end().then(() => group.remove()))
  await fleet.addSecured(1, () => ({ engine, prefix: group.launcher }))
  await fleet.startAll()
  await fleet.ready()
  return { node: fleet.nodes[0]!, group }
}

/** Waits until a count reaches its target. Fails if it stalls, or if the node is killed. */
async function untilCount(node: NodeProcess, what: string, target: number, count: () => number): Promise<void> {
  for (let last = count(); last < target; last = count()) {
    await until(`there are more than ${last} ${what}`, () => node.assertAlive().then(() => count() > last))
  }
}

function untilConnected(node: NodeProcess, devices: MqttClient[]): Promise<void> {
  return untilCount(
    node,
    'connected devices',
    devices.length,
    () => devices.filter(({ connected }) => connected).length,
  )
}

function connect(node: NodeProcess, options: IClientOptions = {}): MqttClient {
  const login = { username: 'backend', password: SECRET.password, ca: node.options.certificate! }
  const client = mqtt.connect(node.mqttUrl, { protocolVersion: 5, ...login, ...options })
  // Like a device, the client retries after a refusal or a timeout.
  client.options.reconnectOnConnackError = true
  client.on('error', () => {})
  onTestFinished(() => void client.end(true))
  return client
}

async function connectDevices(node: NodeProcess, prefix: string, secret: typeof SECRET): Promise<MqttClient[]> {
  const { password, passwordHash } = secret
  const users = Array.from({ length: DEVICES }, (_, i) => ({ name: `${prefix}-${i}`, passwordHash }))
  await node.call('PUT', '/tenants/default/roles/default', ALLOW_ALL)
  await node.call('POST', '/tenants/default/user-batch', { users })
  const devices = users.map(({ name }) => connect(node, { clientId: name, username: name, password }))
  await untilConnected(node, devices)
  return devices
}

/** Publishes numbered messages at QoS 1, with `window` of them in flight across the clients. */
async function publish(
  node: NodeProcess,
  clients: MqttClient[],
  topic: string,
  count: number,
  bytes: number,
  window: number,
): Promise<void> {
  let [sent, acknowledged] = [0, 0]
  const lanes = Array.from({ length: window }, async (_, lane) => {
    for (; sent < count; acknowledged++) {
      const at = (sent * 1009) % (NOISE.length - bytes)
      const payload = Buffer.from(NOISE.subarray(at, at + bytes))
      payload.writeUInt32BE(sent++)
      await clients[lane % clients.length]!.publishAsync(`${topic}/${lane}`, payload, { qos: 1 })
    }
  })
  await Promise.all([...lanes, untilCount(node, 'acknowledgements', count, () => acknowledged)])
}

async function receive(node: NodeProcess, client: MqttClient, count: number): Promise<void> {
  const numbers = new Set<number>()
  client.on('message', (_topic, payload) => numbers.add(payload.readUInt32BE()))
  await untilCount(node, 'received messages', count, () => numbers.size)
  await client.endAsync()
}

describe.skipIf(!canLimitMemory())(
  'in a control group (skipped without root)',
  { tags: 'long', timeout: 1_800_000 },
  () => {
    test.each(['rocksdb', 'lmdb'])('256 MiB hold TLS devices, queued images and history: %s', async (engine) => {
      const { node, group } = await startLimited(MEMORY_BYTES_MIN, engine)
      const peaks: Record<string, number> = {}
      onTestFinished(() => console.log(`Peak MiB with ${engine}: ${JSON.stringify(peaks)}`))
      const measure = async <Result>(name: string, work: Promise<Result>): Promise<Result> => {
        const result = await work
        peaks[name] = Math.round(group.takePeakBytes() / MIB)
        return result
      }
      const backend = { name: 'backend', passwordHash: SECRET.passwordHash, roles: ['backend'] }
      await until(
        'the backend role exists',
        async () => (await node.fetch('GET', '/api/v1/tenants/default/roles/backend')).ok,
      )
      await measure('idle', node.call('POST', '/tenants/default/users', backend))
      const devices = await measure('generated secrets', connectDevices(node, 'generated', SECRET))

      const session = { clientId: 'archive', clean: false, properties: { sessionExpiryInterval: 3600 } }
      const archive = connect(node, session)
      await archive.subscribeAsync('images/#', { qos: 1 })
      await archive.endAsync()
      await measure('queue', publish(node, devices.slice(0, 1), 'images', IMAGES, IMAGE_BYTES, IMAGES))
      await measure('restart', node.restart('SIGKILL'))
      await untilConnected(node, devices)
      await measure('deliver', receive(node, connect(node, session), IMAGES))

      for (const [name, bytes, window] of [
        ['large', IMAGE_BYTES, 50],
        ['small', 1000, DEVICES],
      ] as const) {
        const count = HISTORY_BYTES / bytes
        await node.call('POST', '/tenants/default/streams', { name, filters: [`${name}/#`] })
        await measure(`record ${name}`, publish(node, devices, name, count, bytes, window))
        const reader = connect(node).subscribe(`$stream/${name}@earliest`, { qos: 1 })
        await measure(`replay ${name}`, receive(node, reader, count))
      }

      // An imported hash has no verifier, so each of these logins computes it.
      for (const device of devices) device.end(true)
      await measure(
        'chosen passwords',
        connectDevices(node, 'chosen', { password: 'chosen', passwordHash: await hashPassword('chosen') }),
      )
      expect([group.kills, node.exits]).toEqual([0, []])
      expect(Math.max(...Object.values(peaks))).toBeLessThan(PEAK_MIB_MAX)
      expect(node.allOutput).not.toContain('supported minimum')
    })

    test('a node warns below the supported minimum', async () => {
      const { node } = await startLimited(200 * MIB, 'rocksdb')
      expect(node.allOutput).toMatch(/Memory limit is below the supported minimum.*209715200/)
    })
  },
)
