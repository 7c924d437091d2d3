/** The content of the data directories and backups in `released/`, and the code that makes a release write them. */
import { rmSync, writeFileSync } from 'node:fs'
import { dirname } from 'node:path'
import type { NodeProcess } from '../support/node-process.ts'
import { until } from '../support/wait.ts'
import { type Command, writeAdministration } from './administration.ts'
import { ANONYMOUS, writeArchive } from './archive.ts'
import { Client, type ConnectOptions, NEVER } from './client.ts'
import { writeDepot } from './depot.ts'
import { CONFIGURED, writeCustomers, writeRevocation } from './hosting.ts'
import type { Installation } from './installation.ts'
import { writeMill } from './mill.ts'
import { connectPlant, writePlant } from './plant.ts'
import {
  fixtureOf,
  hasDeclaredGroups,
  hasHosting,
  hasOwners,
  hasRules,
  hasStreams,
  isFirst,
  type Release,
} from './release.ts'

export const ENGINES = ['rocksdb', 'lmdb'] as const
export const archiveOf = (release: Release, engine: string): string => fixtureOf(release, `${engine}.tar.gz`)
/** The file with the secret of the API token in that data directory. */
export const tokenFileOf = (release: Release, engine: string): string => fixtureOf(release, `${engine}.token`)
export const backupOf = (release: Release): string => fixtureOf(release, 'cluster.backup')
/** The backup is taken from the node with this engine, just before it is killed. */
export const BACKUP_ENGINE = 'rocksdb'

export const numbered = (prefix: string, count: number) => Array.from({ length: count }, (_, i) => `${prefix}${i + 1}`)

export const QUEUED = numbered('message-', 20)
export const JOBS = numbered('job-', 6)
export const GROUPS = { shared: '$share/workers/shared/#', ordered: '$oshare/workers/ordered/#' }
/** The engines store a large value once when eight or more queues share it. */
export const FAN_OUT = { clients: numbered('fan-out-', 9), payload: 'x'.repeat(600) }
export const BINARY = Buffer.from(Array.from({ length: 256 }, (_, i) => i))
export const PROPERTIES = {
  contentType: 'text/plain',
  responseTopic: 'replies/1',
  correlationData: Buffer.from('correlation'),
  userProperties: { unit: '°C' },
}
export const TENANT_SETTINGS = { maximumQos: 1, queueMessagesMax: 123, connectionsMax: 1, retainTopicsMax: 50 }
/** Packet ids of the QoS 2 and QoS 1 deliveries that `in-flight` has not completed. */
export const IN_FLIGHT = { released: 2, unreceived: 3, unacknowledged: 4 }
/** Packet id of the QoS 2 publish for which `qos2-sender` has the PUBREC and has not sent PUBREL. */
export const UNRELEASED = 7
/** The messages in the stream `history`. The session `stream-reader` has acknowledged the first `read` of them. */
export const HISTORY = { payloads: numbered('reading-', 6), read: 3 }
const CENTURY_SECONDS = 100 * 365 * 86_400

/** The first run ends with a clean stop and the second with SIGKILL, so the data is in both tables and the log. */
export async function recordDataDirectory(
  name: Release,
  release: Installation,
  { engine, data }: { engine: string; data: string },
): Promise<void> {
  const flockmq: Command = (args, options) => release.output([...args, '--data', data], { ...ANONYMOUS, ...options })
  const configured = hasHosting(name) ? [`${CONFIGURED.key}=${CONFIGURED.value}`] : []
  const start = async () => {
    const node = await release.start(data, [`store.engine=${engine}`, 'node.name=fixture', ...configured], ANONYMOUS)
    await node.ready()
    return node
  }
  const first = await start()
  await writeSessions(first, flockmq)
  if (!isFirst(name)) writeFileSync(tokenFileOf(name, engine), `${await writeAdministration(first, flockmq)}\n`)
  if (hasStreams(name)) await writeStreamAndDelayed(first, flockmq)
  if (hasRules(name)) await writePlant(first, flockmq)
  if (hasOwners(name)) await writeMill(first, flockmq)
  if (hasHosting(name)) {
    await writeCustomers(first, flockmq)
    await writeRevocation(release, flockmq)
  }
  await first.kill('SIGTERM')
  const second = await start()
  if (hasDeclaredGroups(name)) await writeDepot(second, flockmq)
  await writeInFlightState(second)
  if (hasRules(name)) await connectPlant(second)
  if (!isFirst(name) && engine === BACKUP_ENGINE) {
    // An earlier recording is of another cluster, so `flockmq backup` does not replace it.
    rmSync(backupOf(name), { force: true })
    await flockmq(['backup', backupOf(name)])
  }
  await second.kill()
  writeArchive(archiveOf(name, engine), data, [dirname(data), release.root])
}

async function writeSessions(node: NodeProcess, flockmq: Command): Promise<void> {
  await flockmq(['settings', 'set', '--all-tenants', `sessionExpirySecondsMax=${NEVER}`])
  await flockmq(['settings', 'set', 'acme', ...Object.entries(TENANT_SETTINGS).map((entry) => entry.join('='))])
  await flockmq(['traffic', 'set', 'gold', '--tag', 'premium'])
  await flockmq(['retained', 'set', '--tenant', 'acme', 'retained/plain', 'of acme'])

  const subscribeOffline = async (clientId: string, filter: string, options: ConnectOptions = {}) => {
    const client = await Client.connect(node.mqttPort, clientId, options)
    await client.subscribe(filter, 2, { subscriptionIdentifier: 42 })
    await client.disconnect()
  }
  await subscribeOffline('queue-v5', 'queue/+')
  await subscribeOffline('queue-v3', 'queue/#', { protocolVersion: 4 })
  await subscribeOffline('qos2-watcher', 'qos2')
  await subscribeOffline('will-watcher', 'wills/#')
  for (const clientId of FAN_OUT.clients) await subscribeOffline(clientId, 'fan-out')
  for (const [name, filter] of Object.entries(GROUPS)) {
    for (const clientId of numbered(`${name}-`, 2)) await subscribeOffline(clientId, filter)
  }

  const publisher = await Client.connect(node.mqttPort, 'publisher', { clean: true })
  for (const payload of QUEUED.slice(0, 10)) await publisher.publish('queue/a', payload, { properties: PROPERTIES })
  await publisher.publish('fan-out', FAN_OUT.payload)
  for (const name of Object.keys(GROUPS)) for (const job of JOBS) await publisher.publish(`${name}/jobs`, job)
  const properties = { ...PROPERTIES, messageExpiryInterval: CENTURY_SECONDS }
  await publisher.publish('retained/binary', BINARY, { retain: true, qos: 2, properties })
  for (const name of ['plain', 'deleted']) await publisher.publish(`retained/${name}`, 'old', { retain: true })
  await publisher.disconnect()
}

async function writeStreamAndDelayed(node: NodeProcess, flockmq: Command): Promise<void> {
  await flockmq(['streams', 'create', 'history', '--filter', 'history/#', '--retention', '36500d', '--partitions', '2'])
  const publisher = await Client.connect(node.mqttPort, 'publisher', { clean: true })
  for (const payload of HISTORY.payloads.slice(0, HISTORY.read)) await publisher.publish('history/a', payload)
  const reader = await Client.connect(node.mqttPort, 'stream-reader')
  await reader.subscribe('$stream/history@earliest', 1)
  for (let left = HISTORY.read; left > 0; left--) {
    reader.send({ cmd: 'puback', messageId: (await reader.next('publish')).messageId! })
  }
  await reader.disconnect()
  for (const payload of HISTORY.payloads.slice(HISTORY.read)) await publisher.publish('history/a', payload)
  // This is the longest delay. Time between two boots does not count towards it, so the message stays pending.
  await publisher.publish('$delayed/42949669/later', 'pending')
  await publisher.disconnect()
}

async function writeInFlightState(node: NodeProcess): Promise<void> {
  const connect = (clientId: string, options?: ConnectOptions) => Client.connect(node.mqttPort, clientId, options)
  const publisher = await connect('publisher', { clean: true })
  for (const payload of QUEUED.slice(10)) await publisher.publish('queue/a', payload, { qos: 2 })
  await publisher.publish('retained/plain', 'new', { retain: true })
  await publisher.publish('retained/deleted', '', { retain: true })

  const receiver = await connect('in-flight')
  await receiver.subscribe('in-flight', 2)
  for (const [name, packetId] of Object.entries(IN_FLIGHT)) {
    await publisher.publish('in-flight', name, { qos: name === 'unacknowledged' ? 1 : 2 })
    const { messageId } = await receiver.next('publish')
    if (messageId !== packetId) throw new Error(`The delivery "${name}" has packet id ${messageId}, not ${packetId}`)
  }
  receiver.send({ cmd: 'pubrec', messageId: IN_FLIGHT.released })
  await receiver.next('pubrel')

  const sender = await connect('qos2-sender')
  sender.send({
    cmd: 'publish',
    topic: 'qos2',
    payload: 'once',
    qos: 2,
    retain: false,
    dup: false,
    messageId: UNRELEASED,
  })
  await sender.next('pubrec')

  const will = (name: string, willDelayInterval = 0) =>
    ({ topic: `wills/${name}`, payload: Buffer.from(name), qos: 1, properties: { willDelayInterval } }) as const
  await (await connect('will-withdrawn', { will: will('withdrawn') })).disconnect()
  ;(await connect('will-delayed', { will: will('delayed', CENTURY_SECONDS) })).drop()
  await until('will-delayed to be offline', async () => {
    const session = await node.call<{ state: string }>('GET', '/tenants/default/sessions/will-delayed')
    return session.state === 'offline'
  })
  // These two are still connected when the node is killed.
  await connect('will-persistent', { will: will('persistent') })
  await connect('will-clean', { will: will('clean'), clean: true })
}
