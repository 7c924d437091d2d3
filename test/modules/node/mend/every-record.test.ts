/**
 * Damages each stored record of a single node in turn. `DAMAGE_ALL=1` also starts a node for each of them, instead of
 * for a sample.
 */

import { hash } from 'node:crypto'
import { cpSync, mkdirSync, mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterAll, expect, onTestFinished, test, vi } from 'vitest'
import { openDataDirectory } from '../../../../src/data-dir/data-dir.ts'
import { mendNode, nameDamage, RECONCILERS } from '../../../../src/features/mend.ts'
import { groupKeyOf } from '../../../../src/groups/contract.ts'
import { GROUP_KIND } from '../../../../src/groups/records.ts'
import { storedDeclaration } from '../../../../src/inbox/index.ts'
import { keyAfter, within } from '../../../../src/kv/engine/bytes.ts'
import { type Damage, DamageLog, damagedRecord } from '../../../../src/kv/engine/damage.ts'
import { type Batch, type Engine, FAMILIES, type Family } from '../../../../src/kv/engine/engine.ts'
import { LmdbEngine } from '../../../../src/kv/engine/lmdb/engine.ts'
import { type Row, rowsOf } from '../../../../src/kv/engine/scan.ts'
import { MendingEngine } from '../../../../src/kv/mend/engine.ts'
import { readRecord } from '../../../../src/kv/meta/schema.ts'
import { MetaState } from '../../../../src/kv/meta/state.ts'
import { engineReader } from '../../../../src/kv/range/boundary.ts'
import { Pass, type PassReport, type Reconciler } from '../../../../src/kv/range/reconcile.ts'
import { repeatIfAllowed } from '../../../support/repeat.ts'
import { until } from '../../../support/wait.ts'
import { DamagedEngine } from './damaged-engine.ts'
import {
  call,
  NUMBERS,
  PASSWORD_HASH,
  PERSISTENT,
  populate,
  type SingleNode,
  STAFF_RULES,
  startSingle,
  TENANT,
  verify,
} from './fixture.ts'

type Stored = Row & { family: Family; name: string }

let engine = new DamagedEngine()
// A module mock would stay in place for the files that this worker runs next.
const open = vi.spyOn(LmdbEngine, 'open').mockImplementation(async ({ path }) => {
  mkdirSync(path, { recursive: true })
  return engine as unknown as LmdbEngine
})
afterAll(() => open.mockRestore())

const directory = mkdtempSync(join(tmpdir(), 'flockmq-mend-'))
afterAll(() => rmSync(directory, { recursive: true, force: true }))
const original = join(directory, 'original')
const first = await startSingle(original, 'lmdb')
await populate(first)
const crashed = recordsOf(engine)
await first.stop()
const stopped = recordsOf(engine)
const batches = engine.durable()
const { hostId, lock } = openDataDirectory(original)
lock.release()

function recordsOf(source: Engine): Stored[] {
  return FAMILIES.flatMap((family) =>
    Array.from(rowsOf(source.cursor(family, {})), ({ key, value }) => {
      return { family, key: new Uint8Array(key), value: new Uint8Array(value), name: nameDamage({ family, key }) }
    }),
  )
}

async function load(records: Stored[]): Promise<void> {
  engine = new DamagedEngine()
  await engine.write({
    writes: records.map(({ family, key, value }) => ({ family, write: { type: 'put', key, value } })),
    sync: true,
  })
  while (engine.durable() < batches) await engine.write({ writes: [], sync: true })
}

function startCopy(): Promise<SingleNode> {
  const data = mkdtempSync(join(directory, 'data-'))
  cpSync(original, data, { recursive: true })
  return startSingle(data, 'lmdb')
}

/** With a damaged key or block, an engine knows only the neighbours. `count` is 0 if it knows the key. */
function damageAt(records: Stored[], at: number, count: number): Damage {
  const { family, key } = records[at]!
  if (count === 0) return damagedRecord(family, key, 'test')
  const [before, end] = [records[at - 1], records[at + count]].map((each) =>
    each?.family === family ? each.key : undefined,
  )
  return { family, start: before && keyAfter(before), end, reason: 'test' }
}

/** Loads the records with the damage, mends them, and returns the damage that was replaced. */
async function mendAround(records: Stored[], damage: Damage): Promise<Damage[]> {
  await load(records)
  await engine.break(damage)
  const replaced: Damage[] = []
  const sources = {
    storeId: hostId,
    nowMs: Date.now(),
    cluster: null,
    remembered: new MetaState(),
    running: null,
    emptyTables: [],
  }
  const mending = new MendingEngine(engine, {
    isLastCopy: () => true,
    mend: (mend) => mendNode(mend, sources),
    replaced: (lost) => replaced.push(...lost),
  })
  recordsOf(mending)
  await mending.write({ writes: [], sync: true })
  engine.damage = new DamageLog()
  return replaced
}

const USER_DATA =
  /^(queued message|retained message|delayed message|block of|subscription .* "[^$]\w+" of|user|role|ban|token|setting)/

test.for([0, 1, 4, 1_000])(
  'the store is consistent and keeps the rest, whichever records are lost (span of %i)',
  async (count) => {
    expect(new Set(stopped.map(({ family }) => family)).size).toBe(FAMILIES.length)
    for (const records of [stopped, crashed]) {
      for (const [at, { name }] of records.entries()) {
        const damage = damageAt(records, at, count)
        expect(await mendAround(records, damage), name).toEqual([damage])
        expect.soft(verify(engine).problems, name).toEqual([])
        const intact = records.filter(
          (each) => USER_DATA.test(each.name) && !(each.family === damage.family && within(each.key, damage)),
        )
        const changed = intact.filter(
          ({ family, key, value }) => !Buffer.from(value).equals(engine.get(family, key) ?? Buffer.of()),
        )
        expect
          .soft(
            changed.map((each) => each.name),
            name,
          )
          .toEqual([])
      }
    }
  },
)

test("a declared group's definition, queue and route are rebuilt from each other", async () => {
  await load(stopped)
  const node = await startCopy()
  const settings = { messagesMax: 77, dropPolicy: 'refuse', orderKey: 'level2', window: 3 }
  for (const name of ['jobs', 'jobs-deleted'])
    await call(node, 'POST', `${TENANT}/declared-groups`, { name, filter: 'jobs', ...settings })
  await call(node, 'DELETE', `${TENANT}/declared-groups/jobs-deleted`)
  await (await node.connect('writer')).publishAsync('jobs', '', { qos: 1 })
  await node.stop()
  const records = recordsOf(engine)
  const own = records.filter(({ name }) => /["/]jobs"/.test(name) && !name.includes('jobs-deleted'))
  expect(own.map(({ family }) => family).sort()).toEqual(['cluster', 'dist', 'inbox', 'inbox', 'inbox'])
  for (const lost of own.filter(({ name }) => !name.startsWith('queued message'))) {
    await mendAround(records, damagedRecord(lost.family, lost.key, 'test'))
    expect(verify(engine).problems, lost.name).toEqual([])
    expect(own.filter(({ family, key }) => engine.get(family, key) === undefined)).toEqual([])
    const { key } = own.find(({ family }) => family === 'cluster')!
    const change = readRecord(key, engine.get('cluster', key)!)
    const group = change.type === 'setting' ? GROUP_KIND.decode(change.setting.value) : null
    expect(group, lost.name).toMatchObject(settings)
    expect(storedDeclaration(engineReader(engine, 'inbox'), groupKeyOf(group!)), lost.name).toMatchObject(settings)
  }
})

/** Runs all reconcilers over all records, applies their corrections, and returns them. */
async function reconcileAll(mode: 'mend' | 'salvage'): Promise<Batch['writes']> {
  const writes: Batch['writes'] = []
  for (const [family, reconcile] of Object.entries(RECONCILERS) as [Family, Reconciler][]) {
    const scope = { mode, reader: engineReader(engine, family), ranges: [{}], nowMs: Date.now() }
    const damage: PassReport['damage'] = (_key, _reason, own = []) =>
      writes.push(...own.map((write) => ({ family, write })))
    reconcile(new Pass(scope, { damage, count() {}, step() {} }))
  }
  await engine.write({ writes, sync: true })
  return writes
}

test.for(['mend', 'salvage'] as const)('a %s of an undamaged store writes nothing', async (mode) => {
  await load(stopped)
  expect(await reconcileAll(mode)).toEqual([])
})

test('after reconciling, the dry run finds nothing, whichever records have vanished without a trace', async () => {
  const candidates = stopped.filter(({ family }) => !['meta', 'raft', 'dist'].includes(family))
  const samples = [
    ...candidates.map((record) => [record]),
    ...Array.from({ length: 200 }, (_, seed) => candidates.filter((_, at) => hash('md5', `${seed} ${at}`) < '4')),
  ]
  let corrected = 0
  for (const lost of samples) {
    const kept = stopped.filter((record) => !lost.includes(record))
    await load(kept)
    if ((await reconcileAll('salvage')).length > 0) corrected++
    const names = lost.map(({ name }) => name).join(', ')
    expect(verify(engine).problems, names).toEqual([])
    expect(await reconcileAll('salvage'), names).toEqual([])
    const deleted = kept.filter(
      ({ family, key, name }) => USER_DATA.test(name) && engine.get(family, key) === undefined,
    )
    expect(deleted, names).toEqual([])
  }
  expect(corrected).toBeGreaterThan(200)
})

const SAMPLE = [
  /^ban "client:mallory"/,
  /^role "staff"/,
  /^(session|queue state) of client "device"/,
  /^descriptor of range "inbox/,
  /^setting "streams/,
  /^setting "rules/,
]
const positions = process.env.DAMAGE_ALL
  ? [...stopped.keys()]
  : SAMPLE.map((kind) => stopped.findIndex(({ name }) => kind.test(name)))
const cases = positions.flatMap((at) => [
  { at, name: stopped[at]!.name, part: 'value', isRunning: false },
  { at, name: stopped[at]!.name, part: 'key', isRunning: false },
  ...(process.env.DAMAGE_ALL ? [{ at, name: stopped[at]!.name, part: 'key', isRunning: true }] : []),
])

for (const { at, name, part, isRunning } of cases) {
  test(`a ${isRunning ? 'running' : 'starting'} node serves around the ${part} of record ${at}, the ${name}`, async () => {
    await load(stopped)
    const damage = damageAt(stopped, at, part === 'key' ? 1 : 0)
    if (!isRunning) await engine.break(damage)
    const node = await startCopy()
    try {
      if (isRunning) await engine.break(damage)
      if (!isRunning && /^setting "(rules|tenants)/.test(name))
        await expect(node.connect('anyone')).rejects.toMatchObject({ code: 0x8a })
      await expectDenials(node, name)
      await expectService(node, name)
      await call(node, 'GET', '/backup')
      await until(() => expect(engine.isBroken).toBe(false))
      const named = JSON.parse(await call(node, 'GET', '/status')).damage?.findings ?? []
      // A running node may delete the span before anything reads it.
      if (!isRunning || named.length > 0) expect(named).toMatchObject([{ kind: 'lost', detail: nameDamage(damage) }])
    } finally {
      await node.stop()
    }
    engine.damage = new DamageLog()
    expect(verify(engine).problems).toEqual([])
  })
}

test('after a crash, a damaged log entry costs only its own message', async () => {
  await load(stopped)
  let node = await startCopy()
  const device = await node.connect('device', PERSISTENT)
  await device.subscribeAsync('live/#', { qos: 1 })
  const publisher = await node.connect('writer')
  device.handleMessage = () => {}
  // Messages for a connected client stay in the log alone until the next checkpoint.
  let sent = 0
  const { records, lost } = await until(async () => {
    const lost = `live/${sent + 2}.`
    for (const _ of NUMBERS) await publisher.publishAsync(`live/${++sent}.`, '', { qos: 1 })
    const records = recordsOf(engine)
    const copies = records.filter(({ value }) => Buffer.from(value).includes(lost))
    expect(copies.map(({ family }) => family)).toEqual(['raft'])
    return { records, lost: records.indexOf(copies[0]!) }
  })
  await node.stop()
  await load(records)
  await engine.break(damageAt(records, lost, 0))
  node = await startCopy()
  onTestFinished(node.stop)
  const { received } = await node.connect('device', PERSISTENT)
  await until(() => expect(received.slice(-2)).toEqual([`live/${sent - 2}.`, `live/${sent}.`]))
})

test.for([
  'session of client "device"',
  'queue state of client "device"',
  'queue state of client "$share',
  'member list',
])('connected clients keep receiving after the loss of the %s', async (kind) => {
  await load(stopped)
  const node = await startCopy()
  onTestFinished(node.stop)
  const clients = await Promise.all(
    ['device', 'worker'].map((id) => node.connect(id, { ...PERSISTENT, reconnectPeriod: 20 })),
  )
  await until(() => expect(recordsOf(engine).filter(({ name }) => /^queued.*(device|share)/.test(name))).toEqual([]))
  const { family, key } = stopped.find(({ name }) => name.startsWith(kind))!
  await engine.break(damagedRecord(family, key, 'test'))
  const publisher = await node.connect('writer')
  for (const topic of ['t/4', 't/5']) {
    await publisher.publishAsync(topic, '', { qos: 1 })
    for (const { received } of clients) await until(() => expect(received).toContain(topic))
  }
})

test.for(process.env.DAMAGE_ALL ? FAMILIES : (['meta', 'cluster'] as const))(
  'a node starts, denies and can be backed up without any record of %s',
  async (family) => {
    await load(stopped)
    await engine.break({ family, reason: 'test' })
    const node = await startCopy()
    onTestFinished(node.stop)
    await expect(node.connect('mallory')).rejects.toMatchObject({ code: 0x8a })
    if (family === 'cluster') await repeatIfAllowed(() => call(node, 'DELETE', '/bans/address/0.0.0.0%2F0'))
    await call(node, 'GET', '/backup')
    const publisher = await node.connect('writer')
    await publisher.publishAsync('t/4', 'new', { qos: 2, retain: true })
    await publisher.publishAsync('$delayed/3000/later/4', 'new', { qos: 1 })
    expect(await call(node, 'GET', `${TENANT}/streams/s/messages`)).toContain('t/4')
    if (family === 'inbox') return
    const { received } = await node.connect('device', PERSISTENT)
    await until(() => expect(received).toEqual(['t/1', 't/2', 't/3', 't/4']))
  },
)

test('a node that had no bans admits clients after losing all its metadata', async () => {
  engine = new DamagedEngine()
  const data = join(directory, 'open')
  await (await startSingle(data, 'lmdb')).stop()
  await engine.break({ family: 'cluster', reason: 'test' })
  const node = await startSingle(data, 'lmdb')
  onTestFinished(node.stop)
  expect((await node.connect('device', PERSISTENT)).connected).toBe(true)
})

async function expectDenials(node: SingleNode, damaged: string): Promise<void> {
  for (const banned of ['eve', 'mallory']) await expect(node.connect(banned)).rejects.toMatchObject({ code: 0x8a })
  for (const scope of /^(ban|setting)/.test(damaged) ? ['', TENANT] : []) {
    for (const range of ['0.0.0.0/0', '::/0'])
      await node.api('DELETE', `${scope}/bans/address/${encodeURIComponent(range)}`)
  }
  const publish = async (username: string, topic: string) => {
    const client = await node.connect(`${username}-${topic}`, { username, password: 'password' })
    await client.publishAsync(topic, '', { qos: 1 })
  }
  for (const user of ['alice', 'bob']) {
    await expect(publish(user, 'secret')).rejects.toMatchObject({
      code: damaged.startsWith(`user "${user}"`) ? 0x86 : 0x87,
    })
  }
  if (damaged.startsWith('role "staff"')) await call(node, 'PUT', `${TENANT}/roles/staff`, { rules: STAFF_RULES })
  if (damaged.startsWith('user "alice"'))
    await call(node, 'POST', `${TENANT}/users`, { name: 'alice', passwordHash: PASSWORD_HASH, roles: ['all'] })
  if (!damaged.startsWith('role "all"')) await publish('alice', 'open')
}

async function expectService(node: SingleNode, damaged: string): Promise<void> {
  const topicsBut = (nameOf: (number: number) => string) =>
    NUMBERS.filter((number) => !damaged.startsWith(nameOf(Number(number)))).map((number) => `t/${number}`)
  const reader = await node.connect('reader')
  await reader.subscribeAsync('t/#', { qos: 1 })
  await until(() => expect(reader.received).toEqual(topicsBut((number) => `retained message "t/${number}"`)))

  const publisher = await node.connect('writer')
  await publisher.publishAsync('t/2', 'new', { qos: 2, retain: true })
  await publisher.publishAsync('$delayed/3000/later/4', 'new', { qos: 1 })
  expect(await call(node, 'GET', `${TENANT}/retained/message?topic=t/2`)).toMatch(/new|bmV3/)
  for (const [clientId, queue] of [
    ['device', 'device'],
    ['worker', '$share/g/t/#'],
  ] as const) {
    // No other record names the worker's user, so only an operator can hand over its rebuilt session.
    if (damaged.startsWith(`session of client "${clientId}"`) && clientId === 'worker') {
      await expect(node.connect(clientId, PERSISTENT)).rejects.toMatchObject({ code: 0x87 })
      await call(node, 'PUT', `${TENANT}/settings`, { settings: { sessionOwner: 'client-id' } })
    }
    const { received } = await node.connect(clientId, PERSISTENT)
    const queued = topicsBut((number) => `queued message ${number} of client "${queue}"`)
    await until(() => expect(received, clientId).toEqual([...queued, 't/2']))
  }
  const recorded = topicsBut((number) => `block of messages up to offset ${number - 1}`)
  expect((await call(node, 'GET', `${TENANT}/streams/s/messages`)).match(/(?<="topic": ?")t\/\d/g)).toEqual([
    ...recorded,
    't/2',
  ])
  expect((await call(node, 'GET', `${TENANT}/delayed`)).match(/later\/\d/g)).toHaveLength(
    damaged.startsWith('delayed message') ? 3 : 4,
  )
}
