/** The writer, the reader and the backup stage on one shared record store, with a clock that can skip months. */
import { expect, test, vi } from 'vitest'
import { BrokerError } from '../../../../src/base/errors.ts'
import { silentLogger } from '../../../../src/base/logging.ts'
import { seededRandom, sleep } from '../../../../src/base/time/clock.ts'
import type { TenantId } from '../../../../src/domain/ids.ts'
import { backupFormat } from '../../../../src/features/backup/all-stages.ts'
import type { BackupRecord } from '../../../../src/features/backup/format/index.ts'
import { RestoreReport } from '../../../../src/features/backup/restore/report.ts'
import { USAGE_BACKUP } from '../../../../src/features/usage/backup.ts'
import { DAY_MS } from '../../../../src/features/usage/days.ts'
import { expire } from '../../../../src/features/usage/expiry.ts'
import { Ledger } from '../../../../src/features/usage/ledger.ts'
import { UsageReader } from '../../../../src/features/usage/reader.ts'
import { Transaction } from '../../../../src/features/usage/records.ts'
import { type Selection, UsageReport } from '../../../../src/features/usage/report.ts'
import { StoredBytes } from '../../../../src/features/usage/stored-bytes.ts'
import { UsageWriter } from '../../../../src/features/usage/writer.ts'
import type { RangeDescriptor } from '../../../../src/kv/range/coprocessor.ts'
import type { RecordWrite } from '../../../../src/kv/records/index.ts'
import { TrafficMeter } from '../../../../src/mqtt/index.ts'
import type { RangeBytes } from '../../../../src/tenant/usage/range-bytes.ts'
import { MemoryRecords } from '../../../support/memory-records.ts'
import { ManualClock } from '../../plugin/helpers.ts'

const acme = 'acme' as TenantId
const nothing = async () => {}

class FaultyRecords extends MemoryRecords {
  fault: 'no-quorum' | 'lost-response' | null = null
  written: string[] = []
  conflicts = 0
  delay = nothing

  override async write(writes: readonly RecordWrite[]) {
    await this.delay()
    if (this.fault === 'no-quorum') throw new BrokerError('UNAVAILABLE', 'No quorum')
    const result = await super.write(writes)
    if (result.conflicts.length > 0) this.conflicts++
    this.written.push(...writes.map(({ name }) => name.split('/')[0]!))
    if (this.fault === 'lost-response') throw new BrokerError('UNAVAILABLE', 'The outcome is unknown')
    return result
  }
}

class Cluster {
  readonly clock = Object.assign(new ManualClock(), { nowMs: Date.parse('2027-01-01T23:00Z') })
  readonly records = new FaultyRecords()
  readonly reader = new UsageReader(this.records, this.clock, () => 1_000)
  readonly spools = new Map<string, string>()
  readonly random = seededRandom(1)
  readonly nodes = new Set<string>()

  start(node: string, pause = nothing) {
    this.nodes.add(node)
    const { clock, records, spools } = this
    const meter = new TrafficMeter(() => clock.now())
    const led = new Map<RangeDescriptor, number>()
    const source: RangeBytes = {
      bytesIn: (id, tenant) => (tenant === acme ? [...led].find(([range]) => range.id === id)![1] : 0),
      tenantsIn: (id) => (source.bytesIn(id, acme) > 0 ? [acme] : []),
      onChange: () => {},
    }
    const stored = new StoredBytes(new Map([['retain', source]]), () => [...led.keys()])
    const spool = {
      read: () => spools.get(node) ?? null,
      write: (text: string) => void spools.set(node, text),
      remove: () => void spools.delete(node),
    }
    const fixed = { flushSeconds: 30, log: silentLogger, isOpen: () => true, isDeleting: () => false }
    const writer = new UsageWriter({
      node,
      clock,
      records,
      meter,
      stored,
      spool,
      pause,
      expire: nothing,
      random: this.random,
      processes: () => this.nodes.size,
      ...fixed,
    })
    writer.start()
    const crash = () => {
      writer.stop()
      spool.remove()
    }
    return { meter, writer, led, crash }
  }

  async run(seconds: number): Promise<void> {
    for (let left = seconds; left > 0; left -= 30) {
      this.clock.advance(Math.min(left, 30) * 1_000)
      await new Promise(setImmediate)
    }
  }

  rows(tenant: string = acme) {
    return this.reader.rows(tenant, this.reader.kept)
  }

  report(selection: Partial<Selection> = {}): UsageReport {
    const all = { tenant: undefined, from: undefined, to: undefined, withDeleted: true, checkpoint: nothing }
    return new UsageReport(this.reader, { ...all, ...selection })
  }

  async delete(): Promise<void> {
    const transaction = new Transaction(this.records)
    expect([new Ledger(transaction, acme).close(this.clock.now()), await transaction.commit()]).toEqual([true, true])
  }

  backup(tenant: string | null = null): BackupRecord[] {
    const records: BackupRecord[] = []
    const step = { scope: { tenant }, position: null, add: records.push.bind(records), isFull: () => false }
    expect(USAGE_BACKUP.export!.read(step as never, { usage: this.reader })).toBeNull()
    return records
  }

  async restore(records: BackupRecord[], dryRun = false): Promise<number> {
    const report = new RestoreReport(backupFormat())
    await USAGE_BACKUP.restore!({ records, options: { dryRun }, report } as never, { usage: this.reader })
    return report.counts.restored.usage
  }
}

function range(id: string, start?: string, end?: string): RangeDescriptor {
  const keyOf = (text?: string) => (text === undefined ? undefined : Buffer.from(text))
  return { id, service: 'retain', epoch: [start, end] as never, start: keyOf(start), end: keyOf(end), replicas: [] }
}

test('an idle tenant gets connected time and stored bytes for each day, while only the heartbeat is written', async () => {
  const it = new Cluster()
  const { meter, led } = it.start('a')
  led.set(range('r'), 3_600)
  await it.run(10)
  meter.addConnections(acme, 1)
  await it.run(20)
  it.records.written = []
  await it.run(2 * 3_600 - 30)
  expect(new Set(it.records.written)).toEqual(new Set(['writer']))
  expect(it.rows()).toMatchObject([
    { day: '2027-01-01', connectedSeconds: 3_590, storedBytes: 3_600, storedByteHours: 3_570 },
    { day: '2027-01-02', connectedSeconds: 3_600, storedBytes: 3_600, storedByteHours: 3_600 },
  ])
  await it.run(7)
  meter.addConnections(acme, -1)
  await it.run(23)
  it.records.written = []
  await it.run(300)
  expect(it.records.written).toEqual([])
  expect(it.rows().map((row) => row.connectedSeconds)).toEqual([3_590, 3_607])
})

test('counts are added exactly once, despite conflicts, lost responses, an outage and a stop during it', async () => {
  const it = new Cluster()
  const nodes = [it.start('a'), it.start('b')]
  const tenants = Array.from({ length: 120 }, (_, at) => `t${at}` as TenantId)
  for (const fault of [null, 'lost-response', 'no-quorum', 'lost-response', 'no-quorum'] as const) {
    it.records.fault = fault
    for (const { meter } of nodes) for (const tenant of tenants) meter.received(tenant, 1, 10)
    await it.run(30)
  }
  nodes[0]!.writer.stop()
  const saved = it.spools.get('a')!
  it.records.fault = null
  // The second start replays the same file, as after a crash just before its removal.
  for (let starts = 0; starts < 2; starts++) {
    it.spools.set('a', saved)
    const { writer } = it.start('a')
    await it.run(30)
    writer.stop()
    for (const tenant of tenants) expect(it.rows(tenant)).toMatchObject([{ messagesIn: 10, bytesIn: 100 }])
  }
  expect(it.spools.size).toBe(0)
})

test('an outage keeps counts on their days, and a crash ends connected time at the last heartbeat', async () => {
  const it = new Cluster()
  const { meter, crash } = it.start('a')
  meter.addConnections(acme, 1)
  await it.run(60)
  it.records.fault = 'no-quorum'
  for (let half = 0; half < 4; half++) {
    await it.run(1_800)
    meter.sent(acme, 1, 5)
  }
  it.records.fault = null
  await it.run(100)
  crash()
  await it.run(600)
  const expected = [
    { messagesOut: 1, connectedSeconds: 3_600 },
    { messagesOut: 3, connectedSeconds: 3_750 },
  ]
  expect(it.rows()).toMatchObject(expected)
  it.start('a').meter.received(acme, 1, 1)
  await it.run(60)
  expect(it.rows()).toMatchObject(expected)
})

test('stored bytes count once through a change of leader, a merge, and a deletion that the old leader never stored', async () => {
  const it = new Cluster()
  const [a, b, c] = [it.start('a'), it.start('b'), it.start('c')]
  const storedBytes = () => it.run(30).then(() => it.rows()[0]!.storedBytes)
  a.led.set(range('left', undefined, 'm'), 100)
  b.led.set(range('right', 'm'), 20)
  expect(await storedBytes()).toBe(120)
  a.crash()
  b.led.set(range('left', undefined, 'm'), 100)
  it.records.written = []
  expect([await storedBytes(), it.records.written]).toEqual([120, []])
  b.led.clear()
  b.led.set(range('left'), 120)
  expect(await storedBytes()).toBe(120)
  b.crash()
  c.led.set(range('left'), 0)
  expect(await storedBytes()).toBe(0)
})

test('years of idleness are settled in several batches, and expired records leave the table', async () => {
  const it = new Cluster()
  const a = it.start('a')
  a.led.set(range('r'), 10)
  await it.run(30)
  a.crash()
  it.clock.advance(700 * DAY_MS)
  const derived = it.rows().slice(0, -1)
  const b = it.start('b')
  b.led.set(range('r'), 0)
  await it.run(30)
  b.crash()
  expect([derived.length, it.rows().at(-1)!.storedBytes]).toEqual([700, 0])
  expect(it.rows().slice(0, -1)).toEqual(derived)
  it.clock.advance(990 * DAY_MS)
  await expire(it.records, it.reader.kept.from)
  expect(it.rows().slice(0, -1)).toEqual(derived.slice(-10))
  it.clock.advance(50 * DAY_MS)
  await expire(it.records, it.reader.kept.from)
  expect(it.records.scan({ table: 'usage', limit: 9 }).records.map(({ name }) => name)).toEqual(['range/retain/r'])
})

test.each([0, 30])(
  'a later tenant sees nothing of one that was deleted after %i s, not even late counts',
  async (age) => {
    const it = new Cluster()
    const nodes = [it.start('a'), it.start('b')]
    nodes[0]!.meter.received(acme, 100, 1)
    await it.run(age)
    for (const { meter } of nodes) meter.received(acme, 10, 1)
    await it.delete()
    await it.delete()
    for (const { writer } of nodes) writer.forget(acme)
    nodes[0]!.meter.received(acme, 1, 1)
    await it.run(30)
    const current = { messagesIn: 1, deletedAtMs: null }
    expect(it.rows()).toMatchObject([{ messagesIn: 120, deletedAtMs: expect.any(Number) }, current])
    expect((await it.report({ tenant: acme, withDeleted: false }).page(undefined, 9)).days).toMatchObject([current])
    expect(it.backup(acme)).toMatchObject([current])
    const other = new Cluster()
    await other.restore(it.backup())
    expect(other.rows()).toEqual(it.rows())
  },
)

const manyTenants = Array.from({ length: 1_500 }, (_, i) => `t${i}` as TenantId)

test('a flush reads in batches and in bounded steps, and reads nothing for idle tenants', async () => {
  const it = new Cluster()
  const [single, batched] = [vi.spyOn(it.records, 'get'), vi.spyOn(it.records, 'getMany')]
  const reads = () => single.mock.calls.length + batched.mock.calls.flat(2).length
  const readsAtPauses = [0]
  const { meter } = it.start('a', async () => void readsAtPauses.push(reads()))
  for (const tenant of manyTenants) meter.addConnections(tenant, 1)
  await it.run(30)
  const flushed = reads()
  expect(Math.max(...readsAtPauses.map((count, i) => (readsAtPauses[i + 1] ?? flushed) - count))).toBeLessThan(600)
  expect(single.mock.calls.length + batched.mock.calls.length).toBeLessThan(manyTenants.length / 10)
  await it.run(30)
  expect(reads() - flushed).toBe(1)
  for (const tenant of manyTenants) expect(it.rows(tenant)).toMatchObject([{ connectedSeconds: 60 }])
})

test('a deletion and a stop include the counts that wait for a later step', async () => {
  const it = new Cluster()
  const { meter, writer } = it.start('a', () => new Promise(() => {}))
  for (const tenant of [...manyTenants, acme]) meter.received(tenant, 10, 1)
  await it.run(30)
  await it.delete()
  writer.forget(acme)
  meter.received(acme, 1, 1)
  writer.stop()
  it.start('a')
  await it.run(30)
  expect(it.rows()).toMatchObject([{ messagesIn: 10 }, { messagesIn: 1, deletedAtMs: null }])
  expect(it.rows(manyTenants.at(-1))).toMatchObject([{ messagesIn: 10 }])
})

test("a restore adds to another cluster's own usage, counts nothing twice, and undoes no deletion", async () => {
  const [source, target] = [new Cluster(), new Cluster()]
  const { meter } = source.start('a')
  meter.addConnections(acme, 1)
  await source.run(60)
  const older = source.backup()
  meter.received(acme, 5, 50)
  await source.run(90)
  const newer = source.backup()
  expect(await source.restore(newer)).toBe(0)
  target.start('b').meter.received(acme, 1, 10)
  await target.run(30)
  const restored = [await target.restore(older, true)]
  for (const backup of [older, newer, newer, older]) restored.push(await target.restore(backup))
  expect(restored).toEqual([1, 1, 1, 0, 0])
  await target.delete()
  await target.restore(newer)
  expect(target.rows()).toMatchObject([{ messagesIn: 6, connectedSeconds: 150, deletedAtMs: target.clock.now() }])
})

test('pages and CSV have each row once, and names stay text in a spreadsheet', async () => {
  const it = new Cluster()
  const { meter } = it.start('a')
  for (const name of ['-1', '-a', '007', '@b', 'a', 'a_b']) meter.addConnections(name as TenantId, 1)
  await it.run(3_660)
  const { days } = await it.report().page(undefined, 12)
  let after: string | undefined
  for (let at = 0; at < 12; at += 3) {
    const page = await it.report().page(after, 3)
    expect([page.days, page.next === null]).toEqual([days.slice(at, at + 3), at === 9])
    after = page.next!
  }
  let csv = ''
  for await (const chunk of it.report({ from: '2027-01-02' }).csv()) csv += chunk
  const names = ["'-1", "'-a", "'007", "'@b", 'a', 'a_b']
  expect(csv.trim().split('\n').slice(1)).toEqual(names.map((name) => `${name},2027-01-02,0,0,0,0,60,0,0,`))
  expect(() => it.report({ from: '2027-02-30' })).toThrow('"from" must be a date')
  expect(() => it.report({ from: '2027-02-02', to: '2027-02-01' })).toThrow('is after')
  await expect(it.report().page('x', 1)).rejects.toThrow('"after"')
})

test('processes that meet the same known tenants in different orders rarely conflict', async () => {
  const it = new Cluster()
  const count = (node: string, stride: number) => {
    const { meter } = it.start(node)
    for (let i = 0; i < 1_000; i++) meter.received(`t${(i * stride) % 1_000}` as TenantId, 1, 10)
  }
  count('first', 1)
  await it.run(30)
  for (const stride of [7, 37, 101]) count(`n${stride}`, stride)
  await it.run(30)
  for (let i = 0; i < 1_000; i++) expect(it.rows(`t${i}`)).toMatchObject([{ messagesIn: 4 }])
  expect(it.records.conflicts).toBeLessThan(9)
})

/** Returns a cluster whose 64 processes have just begun to store one message each of the same tenant. */
async function contendedFlush() {
  const it = new Cluster()
  it.records.delay = () => sleep(it.clock, 20)
  const processes = Array.from({ length: 64 }, (_, i) => it.start(`n${i}`))
  for (const { meter } of processes) meter.received(acme, 1, 10)
  await it.run(30)
  const pass = async (ms: number) => {
    for (let left = ms; left > 0; left -= 5) await it.run(0.005)
  }
  return { it, processes, pass }
}

test('processes that serve the same tenant need only a few attempts each', async () => {
  const { it, processes, pass } = await contendedFlush()
  await pass(10_000)
  expect(it.rows()).toMatchObject([{ messagesIn: processes.length }])
  expect(it.records.conflicts).toBeLessThan(5 * processes.length)
})

test('a stop does not wait for a backoff', async () => {
  const { it, processes, pass } = await contendedFlush()
  it.random.float = () => 0.99
  await pass(100)
  expect(it.rows()).toMatchObject([{ messagesIn: 3 }])
  void processes.at(-1)!.writer.drain(1_000)
  await pass(100)
  expect(it.rows()).toMatchObject([{ messagesIn: 4 }])
})
