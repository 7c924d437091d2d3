import { execFileSync } from 'node:child_process'
import { randomBytes } from 'node:crypto'
import {
  existsSync,
  mkdtempSync,
  readdirSync,
  readFileSync,
  rmSync,
  statfsSync,
  statSync,
  truncateSync,
  writeFileSync,
} from 'node:fs'
import { tmpdir } from 'node:os'
import { join, resolve } from 'node:path'
import { setTimeout as delay } from 'node:timers/promises'
import { pathToFileURL } from 'node:url'
import { afterAll, afterEach, beforeAll, describe, expect, test } from 'vitest'
import { endAll, runCli } from '../../modules/cli/run-cli.ts'
import { smallDisk } from '../../modules/kv/engine/small-disk.ts'
import { builtMain } from '../../support/build.ts'
import { repeatIfAllowed, repeatWhile } from '../../support/repeat.ts'
import { until } from '../../support/wait.ts'
import { ProcessNode } from './process-node.ts'
import { TestClient } from './test-client.ts'

// These tests run a real process on a disk that fails, hangs, fills up or has lost data.

const root = mkdtempSync(join(tmpdir(), 'flockmq-bad-disk-'))
const MIB = 1024 * 1024
let count = 0
const newPath = () => `${root}/${++count}`

beforeAll(async () => {
  await builtMain()
})
afterEach(endAll)
afterAll(() => rmSync(root, { recursive: true, force: true }))

/** Returns a preload script that makes RocksDB writes fail or hang while the file `order` contains `fail` or `hang`. */
function diskPreload(order: string): string {
  return `
    import { existsSync, readFileSync } from 'node:fs'
    import { createRequire } from 'node:module'
    const binding = createRequire(${JSON.stringify(pathToFileURL(resolve('package.json')).href)})('rocksdb/binding.js')
    const write = binding.batch_write
    const order = () => (existsSync(${JSON.stringify(order)}) ? readFileSync(${JSON.stringify(order)}, 'utf8') : '')
    binding.batch_write = (...args) => {
      if (order() === 'fail') throw new Error('IO error: While fdatasync: Input/output error')
      while (order() === 'hang') Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 20)
      return write(...args)
    }`
}

/** Connects a client with a persistent session. */
async function talk(node: ProcessNode, clientId: string): Promise<{ talker: TestClient; present: boolean }> {
  const talker = new TestClient(node.dial, node.until)
  const { sessionPresent } = await talker.connect(clientId)
  return { talker, present: sessionPresent }
}

/** Publishes with QoS 1, and returns the PUBACK's reason code. */
async function publish(talker: TestClient, id: number, payload: string, topic = 't'): Promise<number> {
  send(talker, id, payload, topic)
  return (await talker.expect('puback', id)).reasonCode ?? 0
}

function send(talker: TestClient, messageId: number, payload: string, topic = 't'): void {
  talker.send({ cmd: 'publish', topic, payload, qos: 1, retain: false, dup: false, messageId, properties: {} })
}

/** Creates an offline session `away` that is subscribed to `t`, and returns a publisher. */
async function withQueue(node: ProcessNode): Promise<TestClient> {
  await node.start()
  const { talker: away } = await talk(node, 'away')
  await away.subscribe('t', 1)
  away.drop()
  return (await talk(node, 'publisher')).talker
}

/** Receives and acknowledges the queue of `away` up to the message `last`. */
async function takeAll(node: ProcessNode, last: string): Promise<string[]> {
  const { talker } = await talk(node, 'away')
  let acked = 0
  const ack = () => {
    for (const packet of talker.received.slice(acked)) {
      acked++
      if (packet.cmd === 'publish') talker.send({ cmd: 'puback', messageId: packet.messageId!, reasonCode: 0 })
    }
    return talker.payloads.includes(last)
  }
  await node.until(ack, 60_000)
  const { payloads } = talker
  talker.drop()
  return payloads
}

describe('a write that the disk refuses', () => {
  test('ends the process with one clear line, and acknowledged messages survive', async () => {
    const order = `${root}/order-fail`
    const node = new ProcessNode(newPath(), ['store.engine=rocksdb'], diskPreload(order))
    const talker = await withQueue(node)
    expect(await publish(talker, 1, 'kept')).toBe(0)
    writeFileSync(order, 'fail')
    send(talker, 2, 'lost')
    const { code } = await node.ended
    expect(code).toBe(1)
    expect(node.allOutput).toMatch(/Disk write failed: exiting.*\n?.*Input\/output error/)
    expect(talker.received.filter(({ cmd }) => cmd === 'puback')).toEqual([])
    rmSync(order)
    await node.start()
    expect((await takeAll(node, 'kept'))[0]).toBe('kept')
  })

  test('ends the process if LMDB finds no free space', async () => {
    const order = `${root}/order-full`
    // Fake the free space that the storage thread checks before it writes.
    const preload = `
      import fs from 'node:fs'
      import { syncBuiltinESMExports } from 'node:module'
      const { existsSync, statfsSync } = fs
      const full = { bavail: 0, frsize: 4_096 }
      fs.statfsSync = (path) => (existsSync(${JSON.stringify(order)}) ? full : statfsSync(path))
      syncBuiltinESMExports()`
    const node = new ProcessNode(newPath(), ['store.engine=lmdb'], preload)
    const talker = await withQueue(node)
    expect(await publish(talker, 1, 'kept')).toBe(0)
    writeFileSync(order, '')
    send(talker, 2, 'lost')
    expect((await node.ended).code).toBe(1)
    expect(node.allOutput).toMatch(/Disk write failed: exiting.*no space left on device/)
    rmSync(order)
    await node.start()
    expect(await takeAll(node, 'kept')).toEqual(['kept'])
  })

  test('ends the process if the write-ahead log cannot grow', async ({ skip }) => {
    const node = new ProcessNode(newPath(), ['store.engine=rocksdb'])
    const talker = await withQueue(node)
    expect(await publish(talker, 1, 'kept')).toBe(0)
    try {
      execFileSync('prlimit', [`--pid=${node.pid}`, `--fsize=${MIB}`])
    } catch {
      skip('prlimit is not available')
    }
    for (let id = 2; id < 100; id++) send(talker, id, 'x'.repeat(50_000))
    expect((await node.ended).code).toBe(1)
    expect(node.allOutput).toMatch(/Disk write failed: exiting.*\n?.*File too large/)
    const acked = talker.received.filter(({ cmd }) => cmd === 'puback').length
    await node.start()
    const { talker: next } = await talk(node, 'publisher')
    expect(await publish(next, 1_000, 'last')).toBe(0)
    const payloads = await takeAll(node, 'last')
    expect(payloads[0]).toBe('kept')
    expect(payloads.length).toBeGreaterThanOrEqual(1 + acked + 1)
  })
})

test('while a write hangs, requests that need the disk wait, and afterwards they are acknowledged', async () => {
  const order = `${root}/order-hang`
  const node = new ProcessNode(newPath(), ['store.engine=rocksdb', 'store.hangMs=300'], diskPreload(order))
  const talker = await withQueue(node)
  const { talker: live } = await talk(node, 'live')
  await live.subscribe('live', 1)
  const { talker: other } = await talk(node, 'other')
  writeFileSync(order, 'hang')
  send(talker, 1, 'hangs')
  await until(async () => expect((await node.readiness()).text).toContain('a disk write is stalled'))
  const held = publish(other, 1, 'after')
  expect(await node.readiness()).toMatchObject({ ready: true, degraded: true })
  // Traffic that needs no disk continues.
  talker.send({ cmd: 'publish', topic: 'live', payload: 'now', qos: 0, retain: false, dup: false, properties: {} })
  expect((await live.expect('publish')).payload.toString()).toBe('now')
  rmSync(order)
  expect((await talker.expect('puback', 1)).reasonCode ?? 0).toBe(0)
  await until(async () => expect(await node.readiness()).toMatchObject({ ready: true, degraded: false }))
  expect(await held).toBe(0)
  expect(await takeAll(node, 'after')).toEqual(['hangs', 'after'])
})

describe('a disk that has lost data', () => {
  /** Returns a node that was killed after this many acknowledged publishes. */
  async function killed(publishes: number): Promise<ProcessNode> {
    const node = new ProcessNode(newPath(), ['store.engine=rocksdb'])
    const talker = await withQueue(node)
    for (let id = 1; id <= publishes; id++) expect(await publish(talker, id, `${id}`)).toBe(0)
    await node.crash()
    return node
  }

  const logOf = (node: ProcessNode): string => {
    const directory = join(node.data, 'store', 'rocksdb')
    const logs = readdirSync(directory).filter((name) => name.endsWith('.log'))
    return logs.map((name) => join(directory, name)).sort((a, b) => statSync(b).size - statSync(a).size)[0]!
  }

  test.each([
    [
      'a log with corrupt bytes in the middle',
      (log: string) => {
        const data = readFileSync(log)
        data.fill(0xa5, data.length >> 1, (data.length >> 1) + 40)
        writeFileSync(log, data)
      },
    ],
    ['a truncated log', (log: string) => truncateSync(log, statSync(log).size >> 1)],
  ])('%s is reported and refused, unless the loss is accepted', async (_name, damage) => {
    const node = await killed(60)
    damage(logOf(node))
    const named =
      /^flockmq: Cannot open the database in ".*": batch \d+ was durable, but the database ends at batch \d+/
    const free = ['log.level=error', 'cluster.port=0', 'rpc.port=0'].flatMap((text) => ['--set', text])
    const start = await runCli(['start', '--data', node.data, ...free])
    expect([start.code, start.stdout]).toEqual([1, ''])
    expect(start.stderr).toMatch(named)
    expect(start.stderr).toContain('acknowledged writes are lost; use --accept-loss to start without them')
    const check = await runCli(['check', node.data])
    expect([check.code, check.stdout]).toEqual([1, ''])
    expect(check.stderr).toMatch(named)
    node.args = ['--accept-loss']
    await node.start()
    node.args = []
    // What remains is a prefix of the acknowledged messages.
    const { talker } = await talk(node, 'publisher')
    expect(await publish(talker, 1_000, 'last')).toBe(0)
    const payloads = await takeAll(node, 'last')
    expect(payloads.pop()).toBe('last')
    expect(payloads.length).toBeLessThan(60)
    expect(payloads).toEqual(payloads.map((_, i) => `${i + 1}`))
    await node.stop()
    await node.start()
    await node.stop()
  })

  const payloadOf = (id: number) => `${id} `.padEnd(50_000, String(id))

  /** Returns a stopped node whose queue is in SST files, and those files with the largest first. */
  async function tabled(): Promise<{ node: ProcessNode; tables: string[] }> {
    const node = new ProcessNode(newPath(), ['store.engine=rocksdb', 'store.memtableBytes=4MiB'])
    const talker = await withQueue(node)
    for (let id = 1; id <= 200; id++) expect(await publish(talker, id, payloadOf(id))).toBe(0)
    talker.drop()
    await node.stop()
    const directory = join(node.data, 'store', 'rocksdb')
    const paths = readdirSync(directory).map((name) => join(directory, name))
    const tables = paths.filter((path) => path.endsWith('.sst') && statSync(path).size > 100_000)
    expect(tables.length).toBeGreaterThan(0)
    return { node, tables: tables.sort((a, b) => statSync(b).size - statSync(a).size) }
  }

  test('thoroughly corrupted SST files are reported, and the failed start names a remedy', async () => {
    const { node, tables } = await tabled()
    for (const path of tables) damageBytes(path, 1_000, 4_000)
    const check = await runCli(['check', node.data])
    expect(check.code).toBe(1)
    expect(check.stderr + check.stdout).toContain('checksum mismatch')
    await expect(node.start()).rejects.toThrow(/checksum mismatch.*`flockmq salvage /)
  })

  test('one corrupted block is reported, and only its data is not served', async () => {
    const { node, tables } = await tabled()
    for (const path of tables) damageBytes(path, statSync(path).size >> 1, 10_000_000)
    const check = await runCli(['check', node.data])
    expect(check.code).toBe(1)
    expect(check.stderr + check.stdout).toContain('checksum mismatch')
    await node.start()
    const payloadsRead = await takeAll(node, payloadOf(200))
    const other = await talk(node, 'other')
    expect(await publish(other.talker, 1, 'fine', 'elsewhere')).toBe(0x10)
    expect(node.allOutput).toMatch(/Damage found kind=lost .*queued message \d+ of client/)
    await node.stop()
    expect(payloadsRead.length).toBeLessThan(200)
    expect(payloadsRead.length).toBeGreaterThanOrEqual(200 - 2 * tables.length)
    for (const each of payloadsRead) expect(each).toBe(payloadOf(Number.parseInt(each, 10)))
  })
})

describe.each(['rocksdb', 'lmdb'])('little space for %s', (engine) => {
  test('refuses growth but not acks or deletes, and recovers without a restart once space is freed', async ({
    skip,
  }) => {
    const path = smallDisk(800) ?? skip('This user may not mount a tmpfs')
    const node = new ProcessNode(path, [`store.engine=${engine}`])
    const talker = await withQueue(node)
    const { talker: busy } = await talk(node, 'busy')
    await busy.subscribe('b', 1)
    for (let id = 1; id <= 5; id++) expect(await publish(talker, id, `${id}`)).toBe(0)
    expect(await publish(talker, 6, 'unacknowledged', 'b')).toBe(0)
    const unacknowledged = await busy.expect('publish')
    fillTo(path, 150)
    await until(async () =>
      expect(await node.readiness()).toMatchObject({
        ready: true,
        degraded: true,
        text: expect.stringContaining('the disk is nearly full'),
      }),
    )
    // Queued and retained messages are rejected. Subscriptions are accepted, because readers need them.
    expect(await publish(talker, 7, 'refused')).toBe(0x97)
    talker.send({
      cmd: 'publish',
      topic: 'r',
      payload: 'r',
      qos: 1,
      retain: true,
      dup: false,
      messageId: 8,
      properties: {},
    })
    expect((await talker.expect('puback', 8)).reasonCode).toBe(0x97)
    talker.send({ cmd: 'subscribe', messageId: 9, subscriptions: [{ topic: 'more', qos: 1 }] })
    expect([...(await talker.expect('suback', 9)).granted]).toEqual([1])
    // Acknowledging, resuming a session's queue and disconnecting need no space.
    busy.send({ cmd: 'puback', messageId: unacknowledged.messageId!, reasonCode: 0 })
    busy.send({ cmd: 'unsubscribe', messageId: 10, unsubscriptions: ['b'] })
    expect([...((await busy.expect('unsuback', 10)).granted as number[])]).toEqual([0])
    expect(await takeAll(node, '5')).toEqual(['1', '2', '3', '4', '5'])
    rmSync(join(path, 'filler'))
    await until(async () => expect(await node.readiness()).toMatchObject({ ready: true, degraded: false }))
    // Publishes within a second of a refusal fail too, because their client may not have seen the refusal yet.
    let id = 10
    expect(await repeatWhile([0x83, 0x97], () => publish(talker, ++id, 'again'))).toBe(0)
    expect(await takeAll(node, 'again')).toEqual(['again'])
    await node.stop()
  })

  test('accepts writes again after the queue that filled the disk is consumed', async ({ skip }) => {
    const path = smallDisk(160) ?? skip('This user may not mount a tmpfs')
    const settings = [`store.engine=${engine}`, 'store.memtableBytes=16MiB', 'tenants.default.queueBytesMax=1GiB']
    const node = new ProcessNode(path, [...settings, 'tenants.default.queueMessagesMax=10000'])
    const talker = await withQueue(node)
    const payloads: string[] = []
    let id = 0
    // Trimming the write-ahead log ends the first refusals. The disk is full when they last.
    for (let acceptedMs = performance.now(); performance.now() - acceptedMs < 4_000;) {
      const payload = randomBytes(75_000).toString('base64')
      if ((await publish(talker, ++id, payload)) === 0) {
        payloads.push(payload)
        acceptedMs = performance.now()
      } else await delay(200)
    }
    expect(payloads.length).toBeGreaterThan(250)
    const { talker: away } = await talk(node, 'away')
    let consumed = 0
    const consume = () => {
      for (const packet of away.received.splice(0)) {
        if (packet.cmd !== 'publish') continue
        if (packet.payload.toString() === payloads[consumed]) consumed++
        away.send({ cmd: 'puback', messageId: packet.messageId!, reasonCode: 0 })
      }
      return consumed
    }
    await until(async () => expect(await consume()).toBe(payloads.length))
    expect(await repeatWhile([0x83, 0x97], () => publish(talker, ++id, 'again'))).toBe(0)
    // The LMDB file does not shrink while the node runs.
    const freeBytes = () => statfsSync(path).bavail * statfsSync(path).bsize
    if (engine === 'rocksdb') await until(async () => expect(await freeBytes()).toBeGreaterThan(120 * MIB))
    await node.stop()
  })
})

test('a stream that fills the disk of LMDB survives kill -9, and deleting it frees and erases its space', async ({
  skip,
}) => {
  const path = smallDisk(160) ?? skip('This user may not mount a tmpfs')
  const node = new ProcessNode(path, ['store.engine=lmdb'])
  const streams = '/api/v1/tenants/default/streams'
  const marker = 'a payload to erase '
  const create = (name: string) => repeatIfAllowed(() => node.fetch('POST', streams, { name, filters: ['t'] }))
  await node.start()
  expect((await create('first')).ok).toBe(true)
  const { talker } = await talk(node, 'publisher')
  let acknowledged = 0
  let reasonCode = 0
  while ((reasonCode = await publish(talker, acknowledged + 1, marker.repeat(10_000))) < 0x80) acknowledged++
  expect(reasonCode).toBe(0x97)
  expect(acknowledged).toBeGreaterThan(250)
  // The stream has stopped at its ceiling, a little before the disk is full.
  fillTo(path, 30)
  await until(async () => expect((await node.readiness()).text).toContain('the disk is nearly full'))

  await node.crash()
  await node.start()
  const status = async () => (await node.fetch('GET', `${streams}/first`)).json()
  await until(async () => expect(await status()).toMatchObject({ messages: acknowledged }))
  expect((await node.fetch('DELETE', `${streams}/first`)).ok).toBe(true)
  expect((await create('second')).ok).toBe(true)
  const { talker: next } = await talk(node, 'publisher')
  let id = 0
  expect(await repeatWhile([0x83, 0x97], () => publish(next, ++id, 'again'))).toBeLessThan(0x80)

  const file = join(path, 'store', 'lmdb', 'data.mdb')
  await until(() => expect(readFileSync(file).includes(marker)).toBe(false))
  await node.stop()
  await node.start()
  expect(statSync(file).size).toBeLessThan(10 * MIB)
  await until(async () =>
    expect(await (await node.fetch('GET', `${streams}/second`)).json()).toMatchObject({ messages: 1 }),
  )
  await node.stop()
})

/** Writes a file until only this many MiB are free. */
function fillTo(path: string, freeMebibytes: number): void {
  const { bavail, bsize } = statfsSync(path)
  const bytes = Math.max(0, bavail * bsize - freeMebibytes * MIB)
  const filler = join(path, 'filler')
  expect(existsSync(filler)).toBe(false)
  try {
    writeFileSync(filler, new Uint8Array(bytes))
  } catch {
    // The disk is already full.
  }
}

/** Changes a byte at `from` and at each `distance` after it. */
function damageBytes(path: string, from: number, distance: number): void {
  const data = readFileSync(path)
  for (let at = from; at < data.length - 20_000; at += distance) data[at]! ^= 0x55
  writeFileSync(path, data)
}
