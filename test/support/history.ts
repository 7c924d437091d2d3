/** Fills a stream with messages of past times. A node stamps what is published, so they go in through a backup. */
import { execFile } from 'node:child_process'
import { randomBytes } from 'node:crypto'
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { promisify } from 'node:util'
import { lastTimestamp } from '../../src/base/time/hlc.ts'
import { partitionOf } from '../../src/domain/connector-inbox.ts'
import type { TenantId } from '../../src/domain/ids.ts'
import { NO_BYTES, NO_EXPIRY } from '../../src/domain/message.ts'
import { NO_SIZE_LIMIT } from '../../src/domain/stream-size-limit.ts'
import { backupFormat } from '../../src/features/backup/all-stages.ts'
import { type BackupRecord, writeBackup, writeBackupFile } from '../../src/features/backup/format/index.ts'

export const MINUTE_MS = 60_000
export const DAY_MS = 86_400_000
export const WEEK_MS = 7 * DAY_MS

export interface PastMessage {
  /** Unix time in ms. A restore moves a future time to the present, and drops one beyond the retention. */
  timeMs: number
  topic: string
  payload: string | Uint8Array
  /** Default: `device`. */
  clientId?: string
}

export interface History {
  name: string
  filters: string[]
  /** Default: `default`. */
  tenant?: string
  /** Default: 1. */
  partitions?: number
  /** Default: 30 days. */
  retentionMs?: number
  /** Yields the messages in order of time. It is called several times, and must yield the same ones each time. */
  messages(): Iterable<PastMessage>
}

export interface RestoreTarget {
  /** The path of the built `main.js`. */
  program: string
  /** `http://127.0.0.1:...` */
  api: string
  token?: string
}

/** Restores a stream, which must be absent or empty. It records what is published once this has resolved. */
export async function loadHistory({ program, api, token }: RestoreTarget, history: History): Promise<void> {
  const directory = mkdtempSync(join(tmpdir(), 'flockmq-history-'))
  try {
    const file = join(directory, 'history.backup')
    await writeHistory(file, history)
    const env = token === undefined ? process.env : { ...process.env, FLOCKMQ_API_TOKEN: token }
    await promisify(execFile)(process.execPath, [program, 'restore', file, '--api', api, '--quiet'], { env })
  } finally {
    rmSync(directory, { recursive: true, force: true })
  }
}

/** Writes a backup with one stream, for `flockmq restore`. */
export async function writeHistory(file: string, history: History): Promise<void> {
  const tenant = (history.tenant ?? 'default') as TenantId
  const header = { id: randomBytes(8).toString('hex'), createdAtMs: Date.now(), source: 'generated history', tenant }
  await writeBackupFile(file, writeBackup(backupFormat(), header, recordsOf(tenant, history)))
}

function* recordsOf(tenant: TenantId, history: History): Generator<BackupRecord> {
  const { name, filters, partitions = 1, retentionMs = 30 * DAY_MS } = history
  const nextOffsets = new Array<number>(partitions).fill(0)
  for (const { topic } of history.messages()) nextOffsets[partitionOf(topic, partitions)]!++
  const retentionBytes = NO_SIZE_LIMIT
  const id = randomBytes(6).toString('hex')
  yield { type: 'stream', tenant, name, id, filters, retentionMs, retentionBytes, nextOffsets, areLimitsChosen: null }
  for (let partition = 0; partition < partitions; partition++) {
    let offset = 0
    for (const { timeMs, topic, payload, clientId = 'device' } of history.messages()) {
      if (partitionOf(topic, partitions) !== partition) continue
      const message = {
        topic,
        payload: typeof payload === 'string' ? Buffer.from(payload) : payload,
        qos: 1 as const,
        retain: false,
        properties: NO_BYTES,
        expirySeconds: NO_EXPIRY,
        timestamp: lastTimestamp(timeMs),
        publisher: clientId,
      }
      yield { type: 'streamMessage', partition, offset: offset++, timeMs, message }
    }
  }
}
