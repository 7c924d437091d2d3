import { createHash } from 'node:crypto'
import {
  mkdirSync,
  mkdtempSync,
  readdirSync,
  readFileSync,
  rmSync,
  statSync,
  truncateSync,
  writeFileSync,
} from 'node:fs'
import { afterAll, afterEach, beforeAll, expect, test } from 'vitest'
import type { InboxId, TenantId } from '../../../src/domain/ids.ts'
import { inboxStart } from '../../../src/inbox/index.ts'
import { KIND_QUEUE_STATE, withKind } from '../../../src/inbox/store/schema.ts'
import { RocksEngine } from '../../../src/kv/engine/rocksdb/engine.ts'
import { ANY_PORTS, endAll, runCli, spawnCli } from '../../modules/cli/run-cli.ts'
import { builtMain } from '../../support/build.ts'
import { ProcessNode } from './process-node.ts'
import { TestClient } from './test-client.ts'

const root = mkdtempSync('/tmp/flockmq-check-')
const data = `${root}/data`

/** Prepares a killed node with a session, its queue and retained messages. */
beforeAll(async () => {
  await builtMain()
  const node = new ProcessNode(data)
  await node.start()
  const talker = new TestClient(node.dial, node.until)
  await talker.connect('c')
  await talker.subscribe('a', 1)
  for (const payload of ['1', '2']) await talker.publish('a', payload)
  await talker.publish('r', 'retained', { retain: true })
  const running = await runCli(['check', data])
  expect(running).toMatchObject({ code: 1, stdout: '' })
  expect(running.stderr).toMatch(/^flockmq: Cannot use the data directory .*: it is in use by process \d+/)
  await node.crash()
})

afterEach(endAll)
afterAll(() => rmSync(root, { recursive: true, force: true }))

test('checks and counts the records of a killed node, which then starts again', async () => {
  const { code, stdout, stderr } = await runCli(['check', data])
  expect({ code, stderr }).toEqual({ code: 0, stderr: '' })
  const hostId = JSON.parse(readFileSync(`${data}/flockmq.json`, 'utf8')).hostId
  expect(stdout).toMatch(new RegExp(`^${data}: format 1, host ${hostId}, \\d+ records\n`))
  expect(stdout).toMatch(/ {2}range inbox-1: all keys, version 1, [1-9]\d* entries applied\n/)
  expect(stdout).toMatch(/ {2}tenant default: .*sessions 1, attached 1, subscriptions 1, queued 2, queuedBytes \d+/)
  expect(stdout).toMatch(/\nno damage\n$/)
  const json = JSON.parse((await runCli(['check', data, '--json'])).stdout)
  expect(json).toMatchObject({ path: data, hostId, format: 1, ok: true, damaged: 0, damage: [] })
  expect(json.ranges.map(({ id }: { id: string }) => id)).toEqual(['dist-1', 'inbox-1', 'retain-1', 'cluster-1'])
  expect(json.tenants.default).toMatchObject({ routes: 1, sessions: 1, queued: 2, retained: 1 })
  const node = new ProcessNode(data)
  await node.start()
  await node.stop()
})

test('reports damage by key, and exits with an error code', async () => {
  const queueStateKey = withKind(inboxStart('default' as TenantId, 'c' as InboxId), KIND_QUEUE_STATE)
  const engine = await RocksEngine.open({ path: `${data}/store` })
  const put = { type: 'put', key: queueStateKey, value: Buffer.of(9) } as const
  await engine.write({ writes: [{ family: 'inbox', write: put }], sync: true })
  await engine.close()
  const { code, stdout } = await runCli(['check', data])
  expect(code).toBe(1)
  expect(stdout).toContain(
    '  DAMAGED inbox inbox-1 default\\x00c\\x00\\x02: Cannot read a stored record of a persistent session',
  )
  expect(stdout).toMatch(/\n\d damaged\n$/)
  const json = JSON.parse((await runCli(['check', data, '--json'])).stdout)
  expect(json.damage).toContainEqual({
    family: 'inbox',
    range: 'inbox-1',
    key: queueStateKey.toString('hex'),
    reason: expect.stringContaining('a queue state record has the wrong length or an unsupported format version (9)'),
  })
})

test('refuses a database that has lost durable writes', async () => {
  const node = new ProcessNode(`${root}/lost`)
  await node.start()
  const talker = new TestClient(node.dial, node.until)
  await talker.connect('c')
  await node.stop()
  rmSync(`${root}/lost/store/rocksdb`, { recursive: true })
  const { code, stderr } = await runCli(['check', `${root}/lost`])
  expect(code).toBe(1)
  expect(stderr).toMatch(
    /^flockmq: Cannot open the database .* acknowledged writes are lost; use --accept-loss to start without them\. .*`flockmq salvage .* first, .*\n$/,
  )
})

function digestsOf(directory: string): string[] {
  const files = readdirSync(directory, { recursive: true }).map((name) => `${directory}/${name}`)
  const digest = (file: string) => createHash('sha256').update(readFileSync(file)).digest('hex')
  return files.sort().map((file) => `${file} ${statSync(file).isFile() ? digest(file) : ''}`)
}

test.each([
  ['rocksdb', /^MANIFEST/],
  ['lmdb', /^data\.mdb/],
])('changes no byte of a %s store, whole or with a halved file', async (engine, pattern) => {
  const node = new ProcessNode(`${root}/${engine}`, [`store.engine=${engine}`])
  for (const topic of ['in-a-table', 'in-the-log']) {
    await node.start()
    const talker = new TestClient(node.dial, node.until)
    await talker.connect('c')
    await talker.publish(topic, 'retained', { retain: true })
    await node.crash()
  }
  const store = `${node.data}/store`
  const whole = digestsOf(store)
  expect(await runCli(['check', node.data])).toMatchObject({ code: 0, stdout: expect.stringContaining('retained 2') })
  expect(digestsOf(store)).toEqual(whole)

  const file = `${store}/${engine}/${readdirSync(`${store}/${engine}`).find((name) => pattern.test(name))}`
  truncateSync(file, statSync(file).size >> 1)
  const damaged = digestsOf(store)
  const remedy = expect.stringContaining(`flockmq salvage ${node.data} FILE`)
  expect(await runCli(['check', node.data])).toMatchObject({ code: 1, stderr: remedy })
  expect(digestsOf(store)).toEqual(damaged)
})

test('handles a directory that is not a data directory, and one without a store', async () => {
  mkdirSync(`${root}/other`)
  writeFileSync(`${root}/other/file`, '')
  for (const directory of [`${root}/other`, `${root}/missing`]) {
    const { code, stdout, stderr } = await runCli(['check', directory])
    expect({ code, stdout }).toEqual({ code: 1, stdout: '' })
    expect(stderr).toBe(`flockmq: "${directory}" is not a data directory: it has no file flockmq.json\n`)
  }
  const memory = await spawnCli(['start', '--data', `${root}/memory`, ...ANY_PORTS, '--set', 'store.engine=memory'])
  await memory.waitFor(/^ready /m)
  memory.kill('SIGKILL')
  await memory.finished
  expect(await runCli(['check', `${root}/memory`])).toMatchObject({
    code: 0,
    stdout: expect.stringMatching(/, 0 records\nno damage\n$/),
  })
})
