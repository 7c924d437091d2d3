import { createHash } from 'node:crypto'
import { mkdtempSync, readdirSync, readFileSync, rmSync, statSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import type { IPublishPacket } from 'mqtt-packet'
import { afterEach, beforeEach, expect, test } from 'vitest'
import { Client } from '../../../../compat/client.ts'
import { ENGINES, numbered } from '../../../../compat/data-directory.ts'
import { Installation } from '../../../../compat/installation.ts'
import { builtMain } from '../../../../support/build.ts'
import { freePorts } from '../../../../support/free-ports.ts'
import { killNodes, type NodeProcess } from '../../../../support/node-process.ts'
import { until } from '../../../../support/wait.ts'
import { filesIn, flip } from './faults.ts'

const flockmq = new Installation('.')
const PAYLOADS = numbered('payload-', 30)
let root: string
let data: string
let file: string

beforeEach(async () => {
  await builtMain()
  root = mkdtempSync(join(tmpdir(), 'flockmq-command-'))
  data = join(root, 'data')
  file = join(root, 'salvaged.backup')
})
afterEach(async () => {
  await killNodes()
  rmSync(root, { recursive: true })
})

/** The subscriber stays connected and acknowledges nothing, so the last messages are only in the Raft log. */
async function fill(node: NodeProcess): Promise<void> {
  await node.ready()
  const publisher = await Client.connect(node.mqttPort, 'publisher', { clean: true })
  for (const name of ['a', 'b', 'c']) await publisher.publish(`state/${name}`, `state of ${name}`, { retain: true })
  await (await Client.connect(node.mqttPort, 'device')).subscribe('queue', 1)
  for (const payload of PAYLOADS) await publisher.publish('queue', payload)
}

/** Restores the backup into a new node, and returns what that delivers. */
async function served(count: number): Promise<string[]> {
  const node = await flockmq.start(join(root, 'new'))
  await node.ready()
  expect(await flockmq.output(['restore', file, '--api', node.api])).toMatch(/salvaged +may lack data/)
  const client = await Client.connect(node.mqttPort, 'device')
  await client.subscribe('state/#', 1)
  const messages: IPublishPacket[] = []
  while (messages.length < count) {
    messages.push(await client.next('publish'))
    client.send({ cmd: 'puback', messageId: messages.at(-1)!.messageId! })
  }
  return messages.sort((a, b) => a.topic.localeCompare(b.topic)).map(({ payload }) => payload.toString())
}

function snapshotOf(directory: string): unknown[] {
  const files = filesIn(directory).map((path) => [
    path,
    statSync(path).ctimeMs,
    createHash('md5').update(readFileSync(path)).digest('hex'),
  ])
  return [statSync(directory).ctimeMs, ...files]
}

test.each(ENGINES)('serves what a killed and damaged node had on %s, and names the rest', async (engine) => {
  const node = await flockmq.start(data, [`store.engine=${engine}`])
  expect(await flockmq.run(['salvage', data, file])).toMatchObject({
    code: 1,
    stderr: expect.stringContaining('a node is using it'),
  })
  await fill(node)
  await node.kill()
  for (const path of filesIn(data, /(\.json|CURRENT|MANIFEST-\d+)$/)) rmSync(path)
  for (const path of filesIn(join(data, 'store'), /(\.log|data\.mdb)$/)) {
    const bytes = readFileSync(path)
    while (bytes.includes('state of b')) flip(bytes, bytes.indexOf('state of b'), 255)
    writeFileSync(path, engine === 'lmdb' ? bytes.fill(0, 0, 8_192) : bytes)
  }
  const before = snapshotOf(data)
  const { code, stdout } = await flockmq.run(['salvage', data, file])
  expect({ code, stdout }).toEqual({ code: 4, stdout: expect.stringContaining('may be INCOMPLETE') })
  expect(readFileSync(`${file}.report.txt`, 'utf8')).toMatch(/^UNCERTAIN .*retained message.*state\/b/m)
  for (const output of [file, join(data, 'inside')]) expect((await flockmq.run(['salvage', data, output])).code).toBe(2)
  expect(snapshotOf(data)).toEqual(before)
  expect(readdirSync(root)).toEqual(['data', 'salvaged.backup', 'salvaged.backup.report.txt'])
  expect(statSync(file).mode & 0o777).toBe(0o600)
  expect(await served(PAYLOADS.length + 2)).toEqual([...PAYLOADS, 'state of a', 'state of c'])
})

test('salvages the store of a member, and does not call it complete', async () => {
  const [seed] = await freePorts(1)
  const first = await flockmq.start(data, [`cluster.port=${seed}`])
  await flockmq.start(join(root, 'second'), [`cluster.seeds=127.0.0.1:${seed}`, 'node.name=second'])
  await until('a second replica of each range', async () => {
    const { ranges } = await first.call<{ ranges: { replicas: unknown[] }[] }>('GET', '/ranges')
    return ranges.length >= 4 && ranges.every(({ replicas }) => replicas.length === 2)
  })
  await fill(first)
  await killNodes()
  const { code, stdout } = await flockmq.run(['salvage', join(data, 'store'), file, '--json'])
  expect(code).toBe(4)
  expect(JSON.parse(stdout)).toMatchObject({ complete: false, counts: { queued: PAYLOADS.length, retained: 3 } })
  expect(stdout).toContain('one member of a cluster')
})
