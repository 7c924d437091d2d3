/** Backs up streams from one broker, and restores them into another. Each test has its own tenant. */
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { connectAsync, type MqttClient, connect as open } from 'mqtt'
import { afterAll, beforeAll, expect, test, vi } from 'vitest'
import type { TenantId } from '../../../../src/domain/ids.ts'
import { createBackup } from '../../../../src/features/backup/cli/create.ts'
import { type RestoreFlags, restore } from '../../../../src/features/backup/cli/restore.ts'
import { type BackupRecord, decodeRecords } from '../../../../src/features/backup/format/index.ts'
import { decodePage } from '../../../../src/features/backup/pages.ts'
import { RestoreBatcher } from '../../../../src/features/backup/restore/batches.ts'
import type { RestoreReport } from '../../../../src/features/backup/restore/report.ts'
import { type Broker, startBroker } from '../../../../src/index.ts'
import { until } from '../../../support/wait.ts'
import {
  bytesOf,
  FORMAT,
  HEADER,
  MESSAGE,
  recordsOf,
  SESSION,
  STREAM,
  STREAM_MESSAGE,
  STREAM_SUBSCRIPTION,
} from './sample.ts'

const directory = mkdtempSync(join(tmpdir(), 'flockmq-stream-backup-'))
const clients: MqttClient[] = []
let source: Broker
let target: Broker

beforeAll(async () => {
  const start = (name: string, options = {}) =>
    startBroker({ node: { data: join(directory, name) }, log: { level: 'error' }, ...options })
  const streams = { s: { tenant: 'declared', filters: ['t/#', 'more/#'] } }
  ;[source, target] = await Promise.all([start('source'), start('target', { streams })])
})

afterAll(async () => {
  await Promise.all(clients.map((client) => client.endAsync(true)))
  await Promise.all([source.stop(), target.stop()])
  rmSync(directory, { recursive: true })
})

async function api(broker: Broker, method: string, path: string, body?: object): Promise<Response> {
  const init = body && { body: JSON.stringify(body), headers: { 'content-type': 'application/json' } }
  const response = await fetch(`${broker.addresses.api}/api/v1${path}`, { method, ...init })
  if (!response.ok) throw new Error(await response.text())
  return response
}

const create = (broker: Broker, tenant: string, fields = {}) =>
  api(broker, 'POST', `/tenants/${tenant}/streams`, { name: 's', filters: ['t/#'], ...fields })
const show = async (broker: Broker, tenant: string) => (await api(broker, 'GET', `/tenants/${tenant}/streams/s`)).json()

async function connect(broker: Broker, tenant: string, clientId?: string) {
  const session = clientId === undefined ? {} : { clientId, clean: false }
  const url = `mqtt://127.0.0.1:${new URL(broker.url).port}`
  const client = await connectAsync(url, { username: `${tenant}/alice`, reconnectPeriod: 0, ...session })
  clients.push(client)
  return client
}

async function publish(broker: Broker, tenant: string, payloads: readonly string[], topics = 1): Promise<void> {
  const client = await connect(broker, tenant)
  await Promise.all(payloads.map((payload, at) => client.publishAsync(`t/${at % topics}`, payload, { qos: 1 })))
}

async function backUp(broker: Broker, tenant: string, history = true): Promise<string> {
  const file = join(mkdtempSync(join(directory, 'backup-')), 'file')
  await createBackup(file, { api: broker.addresses.api!, tenant, history, timeout: 20, quiet: true })
  return file
}

async function messagesOf(broker: Broker, tenant: string) {
  const records = await recordsOf([readFileSync(await backUp(broker, tenant))])
  return records.filter((record) => record.type === 'streamMessage')
}

const payloadsOf = async (broker: Broker, tenant: string) =>
  (await messagesOf(broker, tenant)).map(({ message }) => String(message.payload))

async function run(file: string, flags: Partial<RestoreFlags> = {}): Promise<RestoreReport> {
  let output = ''
  const write = vi.spyOn(process.stdout, 'write').mockImplementation((text) => Boolean((output += text)))
  const defaults = { api: target.addresses.api!, onConflict: 'fail', timeout: 20, json: true, quiet: true } as const
  await restore(file, { ...defaults, ...flags }).finally(() => write.mockRestore())
  return JSON.parse(output)
}

async function fileOf(id: string, records: BackupRecord[]): Promise<string> {
  const file = join(directory, id)
  writeFileSync(file, await bytesOf(records, { ...HEADER, id }))
  return file
}

/** Resumes a session, and returns the payloads that it receives up to `last`. */
async function resume(tenant: string, clientId: string, last: string): Promise<string[]> {
  const received: string[] = []
  const options = { username: `${tenant}/alice`, clientId, clean: false, reconnectPeriod: 0 }
  const client = open(`mqtt://127.0.0.1:${new URL(target.url).port}`, options)
  clients.push(client.on('message', (_, payload) => received.push(String(payload))))
  await until(() => expect(received).toContain(last))
  return received
}

const LARGE = Array.from({ length: 300 }, (_, at) => String(at).padEnd(10_000, '.'))

test('a round trip keeps offsets and times, and an interrupted restore continues', async () => {
  await Promise.all([create(source, 'trip', { partitions: 3 }), create(source, 'other')])
  await publish(source, 'trip', LARGE, 10)
  await api(source, 'DELETE', '/tenants/trip/streams/s/messages?filter=t/9')
  const original = await messagesOf(source, 'trip')
  expect(original.length).toBeGreaterThanOrEqual(270)
  expect(original.length).toBeLessThan(300)
  const file = await backUp(source, 'trip')
  const { counts: predicted } = await run(file, { dryRun: true, tenant: 'trip' })
  expect(predicted.restored).toMatchObject({ stream: 1, streamMessage: original.length })
  await expect(show(target, 'trip')).rejects.toThrow('NOT_FOUND')

  const records = await recordsOf([readFileSync(file)])
  const [first] = new RestoreBatcher(FORMAT).add(records)
  const url = `${target.addresses.api}/api/v1/restore/trip?unfinished=true`
  expect((await fetch(url, { method: 'POST', body: Buffer.from(first!.block) })).status).toBe(200)
  expect(await show(target, 'trip')).toMatchObject({ state: 'restoring' })
  const again = await fileOf('trip', records)
  const { counts } = await run(again)
  expect(counts.present.streamMessage).toBe(first!.records - 1)
  expect(counts.restored.streamMessage).toBe(original.length - counts.present.streamMessage)
  const summary = (each: (typeof original)[number]) =>
    JSON.stringify({ ...each.message, ...each, message: null, payload: String(each.message.payload) })
  expect((await messagesOf(target, 'trip')).map(summary)).toEqual(original.map(summary))

  await publish(target, 'trip', ['live'])
  expect((await run(again, { onConflict: 'replace' })).counts.present).toMatchObject({ stream: 1 })
  expect(await payloadsOf(target, 'trip')).toContain('live')
})

test('the backup of a stream ends at the offsets that it began with, and its cursor reads no other tenant', async () => {
  await create(source, 'busy')
  await publish(source, 'busy', LARGE)
  const read = async (tenant: string, after: string) => {
    const response = await api(source, 'GET', `/tenants/${tenant}/backup/pages${after && `?after=${after}`}`)
    return decodePage(Buffer.from(await response.arrayBuffer()))
  }
  let page = await read('busy', '')
  expect(decodeRecords(FORMAT, (await read('empty', page.next!)).block)).toEqual([])
  const records = decodeRecords(FORMAT, page.block)
  while (page.next !== null) {
    await publish(source, 'busy', ['later'])
    page = await read('busy', page.next)
    records.push(...decodeRecords(FORMAT, page.block))
  }
  expect(records.filter(({ type }) => type === 'streamMessage')).toHaveLength(LARGE.length)
})

test('a session continues at its position, with the history or without it', async () => {
  await create(source, 'position')
  await publish(source, 'position', ['read'])
  const reader = await connect(source, 'position', 'reader')
  const received = new Promise((resolve) => reader.once('message', resolve))
  await reader.subscribeAsync('$stream/s@earliest', { qos: 1 })
  await received
  const position = async () =>
    (await recordsOf([readFileSync(await backUp(source, 'position'))])).find((each) => each.type === 'subscription')
  await until(async () => expect(await position()).toMatchObject({ position: { offsets: [1] } }))
  await reader.endAsync()
  await publish(source, 'position', ['unread'])
  await run(await backUp(source, 'position'))
  await publish(target, 'position', ['new'])
  expect(await resume('position', 'reader', 'new')).toEqual(['unread', 'new'])

  const { counts } = await run(await backUp(source, 'position', false), { onConflict: 'replace' })
  expect([counts.replaced.stream, counts.restored.streamMessage]).toEqual([1, 0])
  await publish(target, 'position', ['newer'])
  expect(await resume('position', 'reader', 'newer')).toEqual(['newer'])
})

test('a position beyond the backup skips no new message, and expired messages are left out', async () => {
  const tenant = 'beyond' as TenantId
  const file = await fileOf('beyond', [
    { ...STREAM, tenant, nextOffsets: [9] },
    { ...STREAM_MESSAGE, partition: 0 },
    { ...SESSION, tenant, receivedPacketIds: [] },
    { ...STREAM_SUBSCRIPTION, tenant, position: { id: STREAM.id, offsets: [50] } },
  ])
  expect((await run(file)).counts.expired.streamMessage).toBe(1)
  await publish(target, tenant, ['new'])
  expect(await resume(tenant, SESSION.clientId, 'new')).toEqual(['new'])
})

test('a stream with messages is a conflict, even if an earlier backup restored it', async () => {
  await create(source, 'conflict')
  await publish(source, 'conflict', ['a'])
  await run(await backUp(source, 'conflict'))
  await publish(source, 'conflict', ['b'])
  const later = await backUp(source, 'conflict')
  await expect(run(later)).rejects.toThrow('stream "s" in tenant conflict: it has recorded messages')
  expect((await run(later, { onConflict: 'skip' })).counts.skipped).toMatchObject({ stream: 1, streamMessage: 2 })
  expect(await payloadsOf(target, 'conflict')).toEqual(['a'])
  await run(later, { onConflict: 'replace' })
  expect(await payloadsOf(target, 'conflict')).toEqual(['a', 'b'])
})

test('a stream from the configuration file keeps its definition and gets the history', async () => {
  const tenant = 'declared' as TenantId
  await until(async () => expect(await show(target, tenant)).toMatchObject({ state: 'recording' }))
  const other = await run(await fileOf('partitions', [{ ...STREAM, tenant }]), { onConflict: 'replace' })
  expect(other.warnings).toEqual([expect.stringContaining('sets its partitions to 1; set them to 2')])
  await create(source, tenant)
  await publish(source, tenant, ['old'])
  const { warnings } = await run(await backUp(source, tenant))
  expect(warnings).toEqual([expect.stringContaining('keeps its filters and retention')])
  await publish(target, tenant, ['new'])
  expect(await payloadsOf(target, tenant)).toEqual(['old', 'new'])
  expect(await show(target, tenant)).toMatchObject({ filters: ['t/#', 'more/#'], declaredBy: [expect.any(String)] })
})

test('an invalid definition is refused before anything is written', async () => {
  const tenant = 'invalid' as TenantId
  const file = await fileOf('invalid', [
    { ...STREAM, tenant },
    { ...STREAM, tenant, name: 't', filters: ['#/a'] },
  ])
  await expect(run(file, { onConflict: 'skip' })).rejects.toThrow('Cannot restore stream "t" in tenant invalid')
  await expect(show(target, tenant)).rejects.toThrow('NOT_FOUND')
})

test.each<[string, BackupRecord[]]>([
  ['is not preceded by its stream', [STREAM_MESSAGE]],
  ['does not fit its stream', [STREAM, { ...STREAM_MESSAGE, offset: 9 }]],
  ['does not fit its stream', [STREAM, { ...STREAM_MESSAGE, partition: 2 }]],
  ['out of order', [STREAM, STREAM_MESSAGE, STREAM_MESSAGE]],
  ['out of order', [STREAM, STREAM_MESSAGE, { ...STREAM_MESSAGE, offset: 8, timeMs: 1 }]],
  ['an invalid topic', [STREAM, { ...STREAM_MESSAGE, message: { ...MESSAGE, topic: '#' } }]],
  ['invalid offsets', [{ ...STREAM, nextOffsets: [] }]],
  ['an invalid position', [SESSION, { ...STREAM_SUBSCRIPTION, filter: 't' }]],
])('the format refuses records with the error "%s"', async (problem, records) => {
  await expect(bytesOf(records)).rejects.toThrow(problem)
})
