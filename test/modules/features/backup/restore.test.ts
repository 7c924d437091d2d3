/** Restores backups into a running node of each engine, and resumes the sessions with real clients. */
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterAll, beforeAll, describe, expect, test, vi } from 'vitest'
import { encodeToken } from '../../../../src/auth/builtin/records.ts'
import type { TenantId } from '../../../../src/domain/ids.ts'
import { type RestoreFlags, restore } from '../../../../src/features/backup/cli/restore.ts'
import type { BackupRecord, QueuedRecord, SessionRecord } from '../../../../src/features/backup/format/index.ts'
import { type RestoreBatch, RestoreBatcher } from '../../../../src/features/backup/restore/batches.ts'
import type { RestoreReport } from '../../../../src/features/backup/restore/report.ts'
import type { SettingList } from '../../../../src/features/tenant/settings-admin.ts'
import { type Broker, startBroker } from '../../../../src/index.ts'
import { RawClient } from '../../../clients/conformance/client.ts'
import * as wire from '../../../clients/conformance/wire.ts'
import { rawConnect } from '../../../support/raw-connect.ts'
import { bytesOf, FIXTURE, FORMAT, HEADER, MESSAGE, QUEUED, RECORDS, recordsOf, SESSION } from './sample.ts'

const tenant = 'default' as TenantId
const directory = mkdtempSync(join(tmpdir(), 'flockmq-restore-'))
const persistent = { clean: false, properties: { sessionExpiry: 3_600 } }

afterAll(() => rmSync(directory, { recursive: true }))

function session(clientId: string, filters: string[], fields: Partial<SessionRecord> = {}): BackupRecord[] {
  const options = { qos: 2, noLocal: false, retainAsPublished: false, subscriptionId: 0 } as const
  return [
    { ...SESSION, tenant, clientId, user: '', receivedPacketIds: [], ...fields },
    ...filters.map((filter) => ({ type: 'subscription', tenant, clientId, filter, ...options }) as const),
  ]
}

function queued(sequence: number, fields: Partial<QueuedRecord> = {}): QueuedRecord {
  return { ...QUEUED, sequence, qos: 1, message: { ...MESSAGE, topic: `m/${sequence}` }, ...fields }
}

function retained(topic: string, payload: string): BackupRecord {
  return { type: 'retained', tenant, message: { ...MESSAGE, topic, retain: true, payload: Buffer.from(payload) } }
}

function batchesOf(records: BackupRecord[]): RestoreBatch[] {
  const batcher = new RestoreBatcher(FORMAT)
  return [...batcher.add(records), ...batcher.finish()]
}

describe.each(['memory', 'rocksdb'] as const)('with the engine %s', (engine) => {
  let broker: Broker
  let port: number

  beforeAll(async () => {
    broker = await startBroker({
      node: { data: join(directory, engine) },
      store: { engine },
      log: { level: 'error' },
    })
    port = Number(new URL(broker.url).port)
  })
  afterAll(() => broker.stop())

  const connect = (clientId: string, fields = {}) => rawConnect(port, { clientId, ...persistent, ...fields })

  async function stored(path = ''): Promise<BackupRecord[]> {
    return await recordsOf([
      Buffer.from(await (await fetch(`${broker.addresses.api}/api/v1${path}/backup`)).arrayBuffer()),
    ])
  }

  async function run(file: string, flags: Partial<RestoreFlags> = {}): Promise<RestoreReport> {
    let output = ''
    const write = vi.spyOn(process.stdout, 'write').mockImplementation((text) => Boolean((output += text)))
    const defaults = { api: broker.addresses.api!, onConflict: 'fail', timeout: 20, json: true, quiet: true } as const
    await restore(file, { ...defaults, ...flags }).finally(() => write.mockRestore())
    return JSON.parse(output)
  }

  async function fileOf(id: string, records: BackupRecord[], source = 'flockmq 0.4.0'): Promise<string> {
    const file = join(directory, `${id}.backup`)
    writeFileSync(file, await bytesOf(records, { ...HEADER, id, source }))
    return file
  }

  async function sessionOwnerOf(name: string): Promise<unknown> {
    const response = await fetch(`${broker.addresses.api}/api/v1/tenants/${name}/settings`)
    const { settings } = (await response.json()) as SettingList
    return settings.find((each) => each.name === 'sessionOwner')!.value
  }

  async function send(id: string, { block, continued, unfinished }: RestoreBatch): Promise<void> {
    const url = `${broker.addresses.api}/api/v1/restore/${id}?continued=${continued}&unfinished=${unfinished}`
    const response = await fetch(url, { method: 'POST', body: Buffer.from(block) })
    expect(response.status, await response.text()).toBe(200)
  }

  test('a dry run changes nothing, the fixture is restored, and a rerun adds nothing', async () => {
    const dryRun = await run(FIXTURE, { dryRun: true })
    expect(await stored()).toEqual([])
    const { counts } = await run(FIXTURE)
    expect(counts).toEqual(dryRun.counts)
    expect(counts.expired.retained).toBe(1)
    const after = await stored()
    const typesOf = (records: readonly BackupRecord[]) => records.map(({ type }) => type).sort()
    expect(typesOf(after)).toEqual(typesOf(RECORDS.slice(0, -1)))
    // The fixture is from 0.2.0, so its tenant's settings have gained one.
    expect(await sessionOwnerOf('acme')).toBe('client-id')
    for (const at of [1, 3, 4, 5, 6, 7, 11]) expect(after).toContainEqual(RECORDS[at])
    const again = await run(FIXTURE, { onConflict: 'replace' })
    expect(again.counts.present).toEqual(counts.restored)
    expect(await stored()).toEqual(after)
  })

  test('a tenant from before 0.4.0 keeps ownership by client id, unless it is in use or has chosen', async () => {
    const of = (name: string, clientId = 'c', fields = {}) =>
      session(clientId, [], { tenant: name as TenantId, ...fields })
    const choice = {
      type: 'setting',
      section: 'tenants',
      name: 'chose',
      value: Buffer.from('{"sessionOwner":"user"}'),
    } as const
    await run(await fileOf('late', [...of('late'), ...of('upgraded', 'c', { predatesOwners: true })]))
    const early = await fileOf('early', [choice, ...of('early'), ...of('chose'), ...of('late', 'd')], 'flockmq 0.3.0')
    await run(early, { dryRun: true })
    expect(await sessionOwnerOf('early')).toBe('user')
    expect((await run(early)).warnings).toEqual([
      expect.stringMatching(/^Tenant early .* was set to client-id$/),
      expect.stringMatching(/^Tenant late .* stays user/),
    ])
    const owners = await Promise.all(['early', 'upgraded', 'chose', 'late', 'other'].map(sessionOwnerOf))
    expect(owners).toEqual(['client-id', 'client-id', 'user', 'user', 'user'])
  })

  test('a session resumes every QoS 2 state, its queue in order and its routes', async () => {
    const records = [
      ...session('q2', ['live/#'], { receivedPacketIds: [7] }),
      queued(10, { qos: 2, packetId: 11, message: null }),
      queued(12, { qos: 2, packetId: 13 }),
      queued(13, { packetId: 14 }),
      queued(900, { qos: 2 }),
      retained('live/retained', 'not sent again'),
    ]
    const file = await fileOf('q2', records)
    await run(file)
    await broker.publish('live/new', '', { qos: 1 })
    const client = await connect('q2')
    await client.expect('pubrel', { packetId: 11 })
    await client.expect('publish', { topic: 'm/12', packetId: 13, qos: 2, dup: true })
    await client.expect('publish', { topic: 'm/13', packetId: 14, qos: 1, dup: true })
    await client.expect('publish', { topic: 'm/900', qos: 2, dup: false })
    await client.expect('publish', { topic: 'live/new', dup: false })
    client.send(wire.ack('pubrel', 7))
    await client.expect('pubcomp', { packetId: 7, reasonCode: 0 })
    expect((await run(file, { onConflict: 'replace' })).counts.present).toMatchObject({ session: 1, queued: 4 })
    expect(await client.drain()).toEqual([])
    client.drop()
  })

  test("a group's QoS 2 delivery stays with its member and holds its key, and other keys go to any member", async () => {
    const filter = '$oshare/g/job'
    const records: BackupRecord[] = [
      ...['first', 'second'].flatMap((client) => session(client, [filter])),
      { type: 'group', tenant, filter, limits: null },
      queued(5, { message: { ...MESSAGE, topic: 'm/5', publisher: 'other' } }),
      queued(6, { qos: 2, packetId: 40_000, member: 'second' }),
      queued(7, { qos: 2, packetId: 40_001, member: 'second', message: null }),
      queued(8),
    ]
    await run(await fileOf('group', records))
    await broker.publish('job', '', { qos: 1 })
    const first = await connect('first')
    for (const topic of ['m/5', 'job']) await first.receive({ topic })
    expect(await first.drain()).toEqual([])
    await first.disconnect()
    const second = await connect('second')
    await second.expect('publish', { topic: 'm/6', packetId: 40_000, dup: true })
    await second.expect('pubrel', { packetId: 40_001 })
    await second.expect('publish', { topic: 'm/8' })
    second.drop()
  })

  test('a client waits for its half restored session, which a rerun completes', async () => {
    const message = (at: number) => ({ ...MESSAGE, topic: `m/${at}`, payload: Buffer.alloc(300_000) })
    const numbers = [1, 2, 3, 4, 5, 6]
    const records = [...session('half', ['h']), ...numbers.map((at) => queued(at, { message: message(at) }))]
    const batches = batchesOf(records)
    expect(batches.map(({ unfinished }) => unfinished)).toEqual([true, false])
    await send('half', batches[0]!)
    const client = await RawClient.open(port, 5)
    client.send(wire.connect({ clientId: 'half', ...persistent }))
    // Once a later client is connected, the first client's attempt has been applied too.
    await (await connect('later')).disconnect()
    await run(await fileOf('half', records))
    await client.expect('connack', { reasonCode: 0, sessionPresent: true })
    for (const at of numbers) await client.acknowledge(await client.expect('publish', { topic: `m/${at}` }))
    expect(await client.drain()).toEqual([])
    client.drop()
  })

  test('an MQTT 3 session outlasts the former default of a week, and an MQTT 5 session keeps its interval', async () => {
    const fields = { expirySeconds: 7 * 86_400, disconnectedAtMs: Date.now() - 8 * 86_400_000 }
    const records = [
      ...session('week-3', [], { ...fields, protocol: 4 }),
      ...session('week-5', [], { ...fields, protocol: 5 }),
    ]
    const { counts } = await run(await fileOf('week', records))
    expect(counts).toMatchObject({ restored: { session: 1 }, expired: { session: 1 } })
    expect(await stored()).toContainEqual(expect.objectContaining({ clientId: 'week-3', expirySeconds: 0xffff_ffff }))
  })

  test('conflicts fail before any change, or are skipped, or are replaced without a will', async () => {
    const watcher = await rawConnect(port, { clientId: 'watcher' })
    await watcher.subscribe('will', 1)
    const client = await connect('taken', { will: { topic: 'will', qos: 1 } })
    await broker.publish('state', 'new', { qos: 1, retain: true })
    const expired = session('old', [], { expirySeconds: 60 })
    const file = await fileOf('conflict', [
      ...session('free', []),
      ...expired,
      ...session('taken', []),
      queued(1),
      retained('state', 'old'),
    ])
    const before = await stored()
    await expect(run(file)).rejects.toThrow(/Nothing was restored.*session "taken".*retained message "state"/s)
    expect((await stored()).length).toBe(before.length)
    expect((await run(file, { onConflict: 'skip' })).counts).toMatchObject({
      restored: { session: 1 },
      expired: { session: 1 },
      skipped: { session: 1, queued: 1, retained: 1 },
    })
    expect(await client.drain()).toEqual([])
    expect((await run(file, { onConflict: 'replace' })).counts.replaced).toMatchObject({ session: 1, retained: 1 })
    await client.expect('disconnect')
    const resumed = await connect('taken')
    await resumed.receive({ topic: 'm/1' })
    expect(await stored()).toContainEqual(retained('state', 'old'))
    expect(await watcher.drain()).toEqual([])
    for (const each of [watcher, resumed]) each.drop()
  })

  test('a truncated file or an invalid user is refused before anything is changed', async () => {
    const file = join(directory, 'truncated.backup')
    const setting: BackupRecord = { ...RECORDS[0]!, name: 'untouched' } as BackupRecord
    writeFileSync(file, (await bytesOf([setting])).subarray(0, -1))
    await expect(run(file)).rejects.toThrow('The backup is truncated')
    const user: BackupRecord = { type: 'row', table: 'users', tenant, name: 'eve', value: Buffer.from('{}') }
    await expect(run(await fileOf('user', [setting, user]), { onConflict: 'skip' })).rejects.toThrow(
      'Cannot restore user "eve"',
    )
    expect((await stored()).filter((record) => record.tenant === 'untouched' || record.name === 'untouched')).toEqual(
      [],
    )
  })

  test('connectors are paused, and API tokens do not lock the restore out', async () => {
    const fields = { tenant: null, name: 'ops', role: 'admin', createdMs: 1, expiresMs: null } as const
    const token: BackupRecord = { type: 'row', ...encodeToken({ ...fields, secretHash: '0'.repeat(64) }) }
    const connector = { ...RECORDS[2]!, name: 'running', paused: false } as BackupRecord
    await run(await fileOf('connector', [connector]))
    expect(await stored()).toContainEqual(expect.objectContaining({ name: 'running', paused: true }))
    const { counts } = await run(await fileOf('token', [token, ...session('last', [])]))
    expect(counts.restored).toMatchObject({ row: 1, session: 1 })
  })
})
