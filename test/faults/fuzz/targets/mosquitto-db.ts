import { readFileSync } from 'node:fs'
import { DEFAULT_TENANT } from '../../../../src/domain/ids.ts'
import { verifyBackup, writeBackup } from '../../../../src/features/backup/format/index.ts'
import { convertMosquittoDb } from '../../../../src/features/import/mosquitto-db.ts'
import { MosquittoDb } from '../../../../src/features/import/mosquitto-db-file.ts'
import { FORMAT } from '../../../modules/features/backup/sample.ts'
import type { FuzzTarget } from '../fuzz.ts'

const HEADER = { id: 'fuzz', createdAtMs: 1_700_000_000_000, source: 'fuzz', tenant: null }

/**
 * A mosquitto persistence file. If it is accepted, it must convert to a valid backup. mosquitto 2.0.11 wrote the
 * sample, through `writeSampleDb`. The process memory that it leaked into a user name was set to zero.
 */
export const target: FuzzTarget = {
  samples: () => [readFileSync('test/modules/features/import/mosquitto-2.0.11.db')],
  async run(input) {
    const source = { size: input.length, read: (at: number, length: number) => input.subarray(at, at + length) }
    const db = new MosquittoDb(source, 'mosquitto.db')
    const records = convertMosquittoDb(db, { tenant: DEFAULT_TENANT, nowMs: HEADER.createdAtMs, warn: () => {} })
    await verifyBackup(FORMAT, writeBackup(FORMAT, HEADER, records)).catch((cause: unknown) => {
      throw new Error('An accepted file was converted to an invalid backup', { cause })
    })
  },
}
