import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import * as fc from 'fast-check'
import { afterAll, beforeAll, describe, expect, test } from 'vitest'
import { DEFAULT_TENANT } from '../../../../src/domain/ids.ts'
import { type BackupRecord, verifyBackup, writeBackup } from '../../../../src/features/backup/format/index.ts'
import { convertMosquittoDb, mosquittoDbRecords } from '../../../../src/features/import/mosquitto-db.ts'
import { MosquittoDb } from '../../../../src/features/import/mosquitto-db-file.ts'
import { decodeForwarded } from '../../../../src/mqtt/codec/index.ts'
import { fuzz } from '../../../faults/fuzz/fuzz.ts'
import { target } from '../../../faults/fuzz/targets/mosquitto-db.ts'
import { canRunMosquitto } from '../../../support/mosquitto.ts'
import { FORMAT } from '../backup/sample.ts'
import { writeSampleDb } from './mosquitto-db-sample.ts'

const SAMPLE = readFileSync('test/modules/features/import/mosquitto-2.0.11.db')
const directory = mkdtempSync(join(tmpdir(), 'flockmq-mosquitto-db-'))
afterAll(() => rmSync(directory, { recursive: true }))

async function convert(path: string, nowMs = Date.now()): Promise<{ records: BackupRecord[]; warnings: string[] }> {
  const [records, warnings]: [BackupRecord[], string[]] = [[], []]
  const options = { tenant: DEFAULT_TENANT, nowMs, warn: (text: string) => void warnings.push(text) }
  for await (const record of mosquittoDbRecords(path, options)) records.push(record)
  return { records, warnings }
}

/** Returns the records that follow a client's session record, and that record itself. */
function sessionOf(records: readonly BackupRecord[], clientId: string): BackupRecord[] {
  const start = records.findIndex((record) => record.type === 'session' && record.clientId === clientId)
  const end = records.findIndex(({ type }, i) => i > start && (type === 'session' || type === 'retained'))
  return start < 0 ? [] : records.slice(start, end)
}

describe.runIf(canRunMosquitto)('a file that mosquitto has just written', () => {
  let path: string
  let records: BackupRecord[]
  let startedMs: number
  beforeAll(async () => {
    startedMs = Date.now()
    path = await writeSampleDb(directory)
    const converted = await convert(path)
    expect(converted.warnings).toEqual([])
    records = converted.records
  })

  test('keeps the queue of an MQTT 3 session, with the packet ids in flight', () => {
    expect(sessionOf(records, 'meter')).toMatchObject([
      { type: 'session', user: 'alice', expirySeconds: 0xffff_ffff, receivedPacketIds: [] },
      { type: 'subscription', filter: 'jobs/#', qos: 2, noLocal: false, retainAsPublished: false, subscriptionId: 0 },
      { type: 'queued', qos: 2, packetId: 1, message: null },
      { type: 'queued', qos: 2, packetId: 2, message: { topic: 'jobs/sent', publisher: 'sender', expirySeconds: -1 } },
      {
        type: 'queued',
        qos: 1,
        packetId: 0,
        retain: false,
        message: { topic: 'jobs/queued', payload: Buffer.from('3') },
      },
      { type: 'queued', qos: 2, packetId: 0, message: { topic: 'jobs/unreleased' } },
    ])
  })

  test('keeps the subscription options and the expiry of an MQTT 5 session', () => {
    const [session, ...rest] = sessionOf(records, 'äpp')
    expect(session).toMatchObject({
      user: '',
      protocol: 5,
      expirySeconds: 3600,
      // mosquitto stores whole seconds.
      disconnectedAtMs: expect.toSatisfy((ms: number) => ms > startedMs - 2_000 && ms <= Date.now()),
    })
    expect(rest.filter(({ type }) => type === 'subscription')).toEqual([
      expect.objectContaining({ filter: 'jobs/+', qos: 1, noLocal: true, retainAsPublished: true, subscriptionId: 7 }),
      expect.objectContaining({ filter: '/x', qos: 0 }),
    ])
    expect(rest.filter(({ type }) => type === 'queued')).toMatchObject(
      ['released', 'sent', 'queued', 'unreleased'].map((name) => {
        return { qos: 1, subscriptionIds: [7], retain: name === 'queued', message: { topic: `jobs/${name}` } }
      }),
    )
  })

  test('keeps the packet ids of publishes that await PUBREL', () => {
    expect(sessionOf(records, 'sender')).toMatchObject([{ receivedPacketIds: [70, 71] }])
  })

  test('keeps retained messages with their properties', () => {
    const retained = records.flatMap((record) => (record.type === 'retained' ? [record.message] : []))
    retained.sort((a, b) => a.topic.localeCompare(b.topic))
    expect(retained).toMatchObject([
      { topic: 'binary', qos: 0, payload: Buffer.of(0, 255) },
      { topic: 'jobs/queued', qos: 1, expirySeconds: expect.closeTo(600, -2) },
      { topic: 'state', qos: 2, payload: Buffer.from('new') },
    ])
    expect(decodeForwarded(retained[1]!.properties)).toEqual({
      contentType: 'text/plain',
      userProperties: [['k', 'v']],
    })
  })

  test('leaves out what has expired since', async () => {
    const later = (await convert(path, Date.now() + 3_700_000)).records
    expect(sessionOf(later, 'äpp')).toEqual([])
    expect(sessionOf(later, 'meter')).toHaveLength(5)
    expect(later.filter(({ type }) => type === 'retained')).toHaveLength(2)
  })
})

test.each([
  ['it is not a mosquitto persistence file', Buffer.from('persistence true\n')],
  ['it is truncated in the record at byte', SAMPLE.subarray(0, -3)],
  ['format version 4, and only 5 and 6 are supported; start', Buffer.from(SAMPLE).fill(4, 22, 23)],
  ['format version 7', Buffer.from(SAMPLE).fill(7, 22, 23)],
  ['the record at byte 23 has an invalid length', Buffer.from(SAMPLE).fill(255, 27, 31)],
])('a bad file is refused: %s', async (problem, bytes) => {
  writeFileSync(join(directory, 'bad.db'), bytes)
  await expect(convert(join(directory, 'bad.db'))).rejects.toThrow(problem)
})

test('a missing file and a directory are refused', async () => {
  await expect(convert(join(directory, 'none'))).rejects.toThrow('there is no such file')
  await expect(convert(directory)).rejects.toThrow('it is not a regular file')
})

test('any packet ids in flight give a valid backup, which keeps the order and every id that fits', async () => {
  const packetIds = fc.uniqueArray(fc.integer({ min: 1, max: 65_535 }), { maxLength: 20 })
  const property = fc.property(packetIds, async (ids) => {
    const db = new MosquittoDb({ size: SAMPLE.length, read: (at, length) => SAMPLE.subarray(at, at + length) }, 'db')
    const meter = db.clients.get('meter')!
    meter.entries = ids.map((packetId) => ({ ...meter.entries[1]!, packetId }))
    const warnings: string[] = []
    const options = { tenant: DEFAULT_TENANT, nowMs: 1_000, warn: (text: string) => void warnings.push(text) }
    const records = [...convertMosquittoDb(db, options)]
    await verifyBackup(
      FORMAT,
      writeBackup(FORMAT, { id: 'a', createdAtMs: 1_000, source: 'test', tenant: null }, records),
    )
    const kept = sessionOf(records, 'meter').slice(2, -1)
    expect(kept).toMatchObject(ids.map((id) => ({ packetId: id <= 32_767 ? id : 0 })))
    expect(warnings).toHaveLength(ids.some((id) => id > 32_767) ? 1 : 0)
  })
  await fc.assert(property, { numRuns: 50 })
})

test('a damaged file gives a valid backup or a clear error', async () => {
  const { accepted, rejected } = await fuzz(target, { seeds: 500 })
  expect(Math.min(accepted, rejected)).toBeGreaterThan(10)
})
