import { randomBytes } from 'node:crypto'
import { mkdtempSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import mqtt, { type IClientOptions } from 'mqtt'
import { expect, onTestFinished, test } from 'vitest'
import { killNodes, NodeProcess } from '../../../support/node-process.ts'
import { until } from '../../../support/wait.ts'
import { runCli } from '../../cli/run-cli.ts'

const COUNT = 500

async function start(data: string, engine: string) {
  const node = new NodeProcess(data, { engine })
  await node.start()
  const connect = (options: IClientOptions = {}) => {
    const client = mqtt.connect(node.mqttUrl, { reconnectPeriod: 0, ...options })
    onTestFinished(() => void client.end(true))
    const received = new Map<string, string>()
    client.on('error', () => {}).on('message', (topic, payload) => received.set(topic, payload.toString()))
    return Object.assign(client, { received })
  }
  return Object.assign(node, { connect })
}

/** Flips the bits of `mask` in every copy of `text` in the data files. */
function flip(directory: string, text: string, mask: number): void {
  let copies = 0
  for (const name of readdirSync(directory).filter((each) => /\.sst$|^data\.mdb$/.test(each))) {
    const bytes = readFileSync(join(directory, name))
    for (let at = bytes.indexOf(text); at >= 0; at = bytes.indexOf(text), copies++) bytes[at]! ^= mask
    writeFileSync(join(directory, name), bytes)
  }
  expect(copies).toBeGreaterThan(0)
}

// RocksDB has one checksum for each block of records, from which it corrects a single bit.
test.for([
  {
    engine: 'lmdb',
    mask: 1,
    lostMax: 1,
    names: [/queued message 251 of client .*device/, /retained message .*r\/250/],
  },
  {
    engine: 'rocksdb',
    mask: 3,
    lostMax: 200,
    names: [/between the queued message \d+ of client .*device/, /between the retained message/],
  },
  { engine: 'rocksdb', mask: 1, lostMax: 0, names: [] },
])(
  '$engine, mask $mask: a node with a damaged queued and retained message serves the others',
  async ({ engine, mask, lostMax, names }) => {
    const directory = mkdtempSync(join(tmpdir(), 'flockmq-mend-'))
    onTestFinished(async () => {
      await killNodes()
      rmSync(directory, { recursive: true, force: true })
    })
    const data = join(directory, 'data')
    let node = await start(data, engine)
    const session = { clientId: 'device', clean: false }
    const subscriber = node.connect(session)
    await subscriber.subscribeAsync('q/#', { qos: 1 })
    await subscriber.endAsync()
    const topics = ['q', 'r'].flatMap((level) => Array.from({ length: COUNT }, (_, number) => `${level}/${number}`))
    const sent = new Map(topics.map((topic) => [topic, randomBytes(150).toString('base64')]))
    let publisher = node.connect()
    const publish = (topic: string) =>
      publisher.publishAsync(topic, sent.get(topic)!, { qos: 1, retain: topic[0] === 'r' })
    await Promise.all(topics.map(publish))
    await node.stop()
    // A start moves RocksDB's write-ahead log into table files.
    if (engine === 'rocksdb') await (await start(data, engine)).stop()
    for (const topic of ['q/250', 'r/250']) flip(join(data, 'store', engine), sent.get(topic)!.slice(50, 58), mask)

    const checked = await runCli(['check', data])
    expect(checked).toMatchObject({ code: 1, stdout: expect.stringContaining('flockmq salvage') })
    node = await start(data, engine)
    const backup = await runCli(['backup', join(directory, 'backup'), '--data', data])
    const summary = lostMax > 0 ? /holds all undamaged records/ : /queued messages +500\nretained messages +500\n/
    expect(backup).toMatchObject({ code: 0, stdout: expect.stringMatching(summary) })
    const corrections = () => node.allOutput.match(/Damage found .*bit that was corrected/g) ?? []
    await until(() => expect(corrections()).toHaveLength(lostMax === 0 ? 2 : 0))
    for (const output of [checked.stdout, backup.stderr, node.allOutput]) {
      for (const name of names) expect(output).toMatch(name)
    }

    publisher = node.connect()
    for (const topic of ['q/250', 'r/250']) await publish(topic)
    const device = node.connect(session)
    await device.subscribeAsync('r/#', { qos: 1 })
    // These are the last of the queue and of the retained topics.
    await until(() => expect([...device.received.keys()]).toEqual(expect.arrayContaining(['q/250', 'r/250', 'r/99'])))
    expect(device.received.size).toBeGreaterThanOrEqual(2 * Math.min(COUNT, COUNT - lostMax + 1))
    for (const [topic, payload] of device.received) expect(payload).toBe(sent.get(topic))
    await node.stop()
    expect(await runCli(['check', data])).toMatchObject({ code: 0 })
  },
)
