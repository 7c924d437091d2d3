/** Moves the queue of a real mosquitto bridge to its connector, with the commands that the import prints. */

import { once } from 'node:events'
import { mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { type AddressInfo, createServer } from 'node:net'
import { hostname, tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterAll, beforeAll, describe, expect, test } from 'vitest'
import {
  findBridgeSessions,
  type ImportedBridge,
  inPublishOrder,
} from '../../../../src/features/import/mosquitto-db-bridges.ts'
import * as wire from '../../../clients/conformance/wire.ts'
import { canRunMosquitto, startMosquitto } from '../../../support/mosquitto.ts'
import { rawConnect } from '../../../support/raw-connect.ts'
import { ANY_PORTS, runCli } from '../../cli/run-cli.ts'
import { recordsOf } from '../backup/sample.ts'

const directory = mkdtempSync(join(tmpdir(), 'flockmq-bridge-queue-'))
afterAll(() => rmSync(directory, { recursive: true }))

describe.runIf(canRunMosquitto)('a database with the queues of two bridges', () => {
  const numbers = Array.from({ length: 20 }, (_, at) => at)
  const [old, moved] = [join(directory, 'old'), join(directory, 'moved')]
  const config = join(old, 'mosquitto.conf')
  let remote: Awaited<ReturnType<typeof startMosquitto>>

  beforeAll(async () => {
    mkdirSync(old)
    remote = await startMosquitto(directory, [])
    const outage = createServer((socket) => socket.destroy()).listen(0, '127.0.0.1')
    await once(outage, 'listening')
    const address = `address 127.0.0.1:${(outage.address() as AddressInfo).port}`
    const local = await startMosquitto(old, [
      'persistence true',
      `persistence_location ${old}/`,
      ...['connection up', address, 'remote_username u', 'remote_password p', 'topic a/# out 1 here/ there/'],
      ...['connection named', address, 'local_clientid mine', 'topic b out 2', 'topic "" out 1 renamed other'],
    ])
    const client = await rawConnect(local.port, { clientId: 'sender' })
    for (const [at, topic] of [...numbers.map((each) => `here/a/${each}`), 'b', 'renamed'].entries()) {
      client.send(wire.publish({ topic, qos: 1, packetId: at + 1 }))
      await client.expect('puback')
    }
    client.drop()
    await local.stop()
    outage.close()
    writeFileSync(config, readFileSync(config, 'utf8').replaceAll(address, `address 127.0.0.1:${remote.port}`))
  }, 60_000)
  afterAll(() => remote.stop())

  test('all messages reach the remote broker in order, under their remote topics', async () => {
    const watcher = await rawConnect(remote.port, { clientId: 'watcher' })
    await watcher.subscribe('#', 0)
    const report = JSON.parse((await runCli(['import', 'mosquitto', config, '--out', moved, '--json'])).stdout)
    expect(report.backup).toMatchObject({ session: 0, queued: 21 })
    try {
      for (const command of report.next as string[]) {
        const args = command.split(' ').slice(1)
        expect(await runCli(args[0] === 'start' ? [...args, ...ANY_PORTS] : args)).toMatchObject({ code: 0 })
      }
      const topics: string[] = []
      while (topics.length < report.backup.queued) topics.push((await watcher.expect('publish')).topic)
      expect(topics.filter((topic) => topic.startsWith('there/'))).toEqual(numbers.map((each) => `there/a/${each}`))
      expect(topics).toContain('b')
      expect(topics).not.toContain('renamed')
    } finally {
      watcher.drop()
      await runCli(['stop', '-c', join(moved, 'flockmq.yml')])
    }
  }, 120_000)

  test('the report counts the messages of a bridge that is no longer configured', async () => {
    const [other, out] = [join(old, 'other.conf'), join(directory, 'other')]
    writeFileSync(other, readFileSync(config, 'utf8').replace('connection up', 'connection down'))
    const { stdout } = await runCli(['import', 'mosquitto', other, '--out', out])
    expect(stdout).toMatch(/Messages for a bridge that is not converted.*: 20/)
    const records = await recordsOf([readFileSync(join(out, 'data.backup'))])
    expect(records.filter(({ type }) => type === 'connector')).toMatchObject([{ name: 'named' }])
  }, 60_000)
})

test.each([
  [[`local.${hostname()}.up`, 'local.old.up'], { [`local.${hostname()}.up`]: 'up' }, 0],
  [['local.old.up', 'local.old.a.up', 'device.up'], { 'local.old.up': 'up', 'local.old.a.up': 'a.up' }, 2],
  [['local.old.up', 'local.older.up'], {}, 1],
])('the sessions %j belong to the bridges %j', (ids, expected, warnings) => {
  const bridges = ['up', 'a.up'].map((name) => ({
    name,
    connection: name,
    localClientId: `local.${hostname()}.${name}`,
  }))
  const clients = { has: (id: string) => ids.includes(id), values: () => ids.map((clientId) => ({ clientId })) }
  const warned: string[] = []
  const found = findBridgeSessions(bridges as ImportedBridge[], clients, (text) => warned.push(text))
  expect(Object.fromEntries([...found].map(([id, { name }]) => [id, name]))).toEqual(expected)
  expect(warned).toHaveLength(warnings)
})

test.each([0, 20, 70_000])('a message that got in flight ahead of %i older ones follows them', (older) => {
  const ids = Array.from({ length: older + 3 }, (_, at) => BigInt(at))
  const queue = [ids[older]!, ...ids.toSpliced(older, 1)].map((messageId) => ({ messageId }))
  expect([...inPublishOrder(queue)].map(({ messageId }) => messageId)).toEqual(ids)
})
