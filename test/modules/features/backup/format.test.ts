import { mkdtempSync, readdirSync, readFileSync, rmSync, statSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { gzipSync } from 'node:zlib'
import * as fc from 'fast-check'
import { expect, onTestFinished, test } from 'vitest'
import type { TenantId } from '../../../../src/domain/ids.ts'
import { NO_BYTES, NO_EXPIRY } from '../../../../src/domain/message.ts'
import {
  BLOCK_BYTES_MAX,
  BLOCK_KINDS,
  BLOCK_RECORDS_MAX,
  encodeBlock,
  encodePreamble,
} from '../../../../src/features/backup/format/blocks.ts'
import {
  type BackupRecord,
  BackupWriter,
  encodeRecords,
  verifyBackup,
  writeBackup,
  writeBackupFile,
} from '../../../../src/features/backup/format/index.ts'
import { fuzz } from '../../../faults/fuzz/fuzz.ts'
import { target } from '../../../faults/fuzz/targets/backup.ts'
import { bytesOf, DELAYED, FIXTURE, FORMAT, HEADER, MESSAGE, QUEUED, RECORDS, recordsOf, SESSION } from './sample.ts'

const fixture = readFileSync(FIXTURE)

/** Returns the start of a backup whose first record block is `body`, bypassing the writer's checks. */
function startingWith(body: Uint8Array, header = HEADER): Buffer[] {
  return [new BackupWriter(FORMAT, header).start(), encodeBlock(BLOCK_KINDS.records, body)]
}

test('the fixture of format version 1 is read, and written again byte for byte', async () => {
  expect(await recordsOf([fixture])).toEqual(RECORDS)
  expect(await verifyBackup(FORMAT, [fixture])).toMatchObject({
    header: HEADER,
    bytes: fixture.length,
    counts: { session: 2, subscription: 2, queued: 5, retained: 1 },
  })
  expect(await bytesOf(RECORDS)).toEqual(fixture)
})

test('delayed messages are read back unchanged, and counted', async () => {
  const records = [DELAYED, { ...DELAYED, sender: null, message: { ...MESSAGE, payload: NO_BYTES, expirySeconds: 0 } }]
  const bytes = await bytesOf(records)
  expect(await recordsOf([bytes])).toEqual(records)
  expect((await verifyBackup(FORMAT, [bytes])).counts.delayed).toBe(2)
})

test('any valid records are read back unchanged, however the input is chunked', async () => {
  const name = fc.string({ unit: 'grapheme', maxLength: 8 }).map((text) => `a${text.replaceAll(/[\0#+]/g, '')}`)
  const qos = fc.constantFrom(0, 1, 2)
  const message = fc.record({
    topic: name,
    payload: fc.uint8Array({ minLength: 1 }).map((bytes) => Buffer.from(bytes)),
    qos,
    retain: fc.boolean(),
    properties: fc.constant(NO_BYTES),
    expirySeconds: fc.oneof(fc.constant(NO_EXPIRY), fc.nat(0xffff_fffe)),
    timestamp: fc.maxSafeNat(),
    publisher: name,
  })
  const session = fc
    .tuple(name, fc.option(fc.nat()), fc.array(fc.record({ message, qos, retain: fc.boolean() })))
    .map(([clientId, disconnectedAtMs, entries]): BackupRecord[] => [
      { ...SESSION, clientId, disconnectedAtMs },
      ...entries.map((entry, at) => ({ ...QUEUED, ...entry, sequence: 1 + at * 3 })),
    ])
  const retained = message.map((each): BackupRecord[] => [{ type: 'retained', tenant: SESSION.tenant, message: each }])
  const backups = fc.array(fc.oneof(session, retained)).map((lists) => lists.flat())
  const property = fc.property(backups, fc.integer({ min: 1, max: 500 }), async (records, size) => {
    const bytes = await bytesOf(records)
    const chunks = Array.from({ length: bytes.length / size + 1 }, (_, at) =>
      bytes.subarray(at * size, (at + 1) * size),
    )
    expect(await recordsOf(chunks)).toEqual(records)
  })
  await fc.assert(property, { numRuns: 40 })
})

test('a mutated backup gives a result or a clear error', async () => {
  expect((await fuzz(target, { seeds: 300 })).rejected).toBeGreaterThan(250)
})

test('every truncation and every changed byte is refused with its cause', async () => {
  const problemOf = (bytes: Buffer) => verifyBackup(FORMAT, [bytes]).catch((error) => error.problem)
  for (let at = 1; at < fixture.length; at++) {
    const changed = Buffer.from(fixture)
    changed[at]! ^= 1 << (at % 8)
    const problems = [await problemOf(fixture.subarray(0, at)), await problemOf(changed)]
    expect(problems, `byte ${at}`).toEqual(['truncated', at < 8 ? 'not-a-backup' : 'damaged'])
  }
})

test('a missing or reordered block fails the overall checksum', async () => {
  const writer = new BackupWriter(FORMAT, HEADER)
  const start = writer.start()
  const [a, b] = ['a', 'b'].map((clientId) => writer.block(encodeRecords(FORMAT, [{ ...SESSION, clientId }])))
  const { trailer } = writer.finish()
  expect((await verifyBackup(FORMAT, [start, a!, b!, trailer])).counts.session).toBe(2)
  await expect(verifyBackup(FORMAT, [start, a!, trailer])).rejects.toThrow('overall checksum')
  await expect(verifyBackup(FORMAT, [start, b!, a!, trailer])).rejects.toThrow('overall checksum')
})

test.each<[string, () => Uint8Array[]]>([
  ['it is empty', () => []],
  ['compressed with gzip', () => [gzipSync(fixture)]],
  ['has format version 2', () => [encodePreamble(2)]],
  ['a record of an unknown type', () => startingWith(Buffer.from('0a03fa0700', 'hex'))],
  ['other data follows its end', () => [fixture, Buffer.of(0)]],
  ['more than the limit', () => startingWith(Buffer.alloc(BLOCK_BYTES_MAX + 1))],
  [
    `more than ${BLOCK_RECORDS_MAX} records`,
    () => {
      const one = encodeRecords(FORMAT, [{ ...QUEUED, message: null, packetId: 2 }])
      return startingWith(Buffer.alloc(one.length * (BLOCK_RECORDS_MAX + 1), one))
    },
  ],
  ['a delayed record has no message', () => startingWith(Buffer.from('0a025200', 'hex'))],
  [
    'does not belong to the tenant',
    () => startingWith(encodeRecords(FORMAT, [SESSION]), { ...HEADER, tenant: 'other' }),
  ],
])('the reader reports: %s', async (text, chunks) => {
  await expect(verifyBackup(FORMAT, chunks())).rejects.toThrow(text)
})

test.each<[string, BackupRecord[]]>([
  ['an invalid tenant', [{ ...SESSION, tenant: 'a\0b' as TenantId }]],
  ['an invalid client id', [{ ...SESSION, clientId: '\u0001sg/a' }]],
  ['invalid packet ids', [{ ...SESSION, receivedPacketIds: [3, 3] }]],
  ['an invalid time', [{ ...SESSION, disconnectedAtMs: Number.NaN }]],
  ['an invalid topic', [SESSION, { ...QUEUED, message: { ...MESSAGE, topic: 'a/#' } }]],
  ['invalid MQTT properties', [SESSION, { ...QUEUED, message: { ...MESSAGE, properties: Buffer.of(3, 0, 9) } }]],
  // A Topic Alias is valid in a PUBLISH, but must not be forwarded.
  ['invalid MQTT properties', [SESSION, { ...QUEUED, message: { ...MESSAGE, properties: Buffer.of(0x23, 0, 1) } }]],
  ['an invalid id', [{ ...DELAYED, id: 'x' }]],
  ['an invalid due time', [{ ...DELAYED, dueMs: Number.NaN }]],
  ['an invalid topic', [{ ...DELAYED, message: { ...MESSAGE, topic: '+' } }]],
  ['no message', [SESSION, { ...QUEUED, message: null }]],
  ['is not preceded by its session', [QUEUED]],
  ['out of order', [SESSION, QUEUED, QUEUED]],
  ['does not fit its queue', [SESSION, { ...QUEUED, packetId: 7 }]],
  ['does not follow its session', [SESSION, QUEUED, RECORDS[4]!]],
])('the reader and the writer refuse records with: %s', async (text, records) => {
  await expect(verifyBackup(FORMAT, startingWith(encodeRecords(FORMAT, records)))).rejects.toThrow(text)
  await expect(bytesOf(records)).rejects.toThrow(text)
})

test('a file is private, and a failed backup leaves the previous one intact', async () => {
  const directory = mkdtempSync(join(tmpdir(), 'flockmq-backup-'))
  onTestFinished(() => rmSync(directory, { recursive: true }))
  const path = join(directory, 'a.backup')
  await writeBackupFile(path, writeBackup(FORMAT, HEADER, RECORDS))
  await expect(writeBackupFile(path, writeBackup(FORMAT, HEADER, [QUEUED]))).rejects.toThrow(
    'is not preceded by its session',
  )
  expect(readdirSync(directory)).toEqual(['a.backup'])
  expect(readFileSync(path)).toEqual(fixture)
  expect(statSync(path).mode & 0o777).toBe(0o600)
})
