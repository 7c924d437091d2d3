/** Times the encoding and decoding of a backup's queued messages. Run it with `node bench/micro/backup.ts`. */
import { randomBytes } from 'node:crypto'
import { NO_BYTES, NO_EXPIRY } from '../../src/domain/message.ts'
import { backupFormat } from '../../src/features/backup/all-stages.ts'
import { decodeRecords, encodeRecords } from '../../src/features/backup/format/codec.ts'
import type { QueuedRecord } from '../../src/features/backup/format/index.ts'

const RECORDS = 4_000
const ROUNDS = 100
const format = backupFormat()

function time(name: string, run: () => unknown): void {
  for (let round = 0; round < ROUNDS / 4; round++) run()
  const before = process.cpuUsage()
  for (let round = 0; round < ROUNDS; round++) run()
  const { user, system } = process.cpuUsage(before)
  process.stdout.write(`${name}: ${((user + system) / ROUNDS / RECORDS).toFixed(2)} µs of CPU time per message\n`)
}

function queued(sequence: number, payload: Uint8Array): QueuedRecord {
  const message = {
    topic: `site/3/sensor${sequence % 20}`,
    payload,
    qos: 1,
    retain: false,
    properties: NO_BYTES,
    expirySeconds: NO_EXPIRY,
    timestamp: 1.8e15 + sequence,
    publisher: 'gateway7',
  } as const
  const delivery = { qos: 1, retain: false, standing: false, packetId: 0, member: '' } as const
  return { type: 'queued', sequence, message, subscriptionIds: [], ...delivery }
}

for (const bytes of [64, 1_000]) {
  const records = Array.from({ length: RECORDS }, (_, at) => queued(at + 1, randomBytes(bytes)))
  const block = encodeRecords(format, records)
  time(`encode ${bytes} bytes`, () => encodeRecords(format, records))
  time(`decode ${bytes} bytes`, () => decodeRecords(format, block))
  time(`decode ${bytes} bytes, charging its memory`, () => decodeRecords(format, block, () => {}))
}
