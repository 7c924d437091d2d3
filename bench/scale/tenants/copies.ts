/** Multiplies the tenant in a backup. Restoring the copies is much faster than signing them up. */
import { createReadStream } from 'node:fs'
import { writeFile } from 'node:fs/promises'
import { backupFormat } from '../../../src/features/backup/all-stages.ts'
import {
  type BackupHeader,
  type BackupRecord,
  readBackup,
  writeBackup,
} from '../../../src/features/backup/format/index.ts'

/** The copied types of records, in the order of a backup. A session's subscriptions must follow it. */
const STAGES = [['setting'], ['row'], ['session', 'subscription'], ['retained']]

/** Replaces a backup of one tenant by one in which each of `tenants` has the same data. */
export async function multiplyBackup(file: string, tenants: readonly string[]): Promise<void> {
  const format = backupFormat()
  const records: BackupRecord[] = []
  let header!: BackupHeader
  for await (const part of readBackup(format, createReadStream(file))) {
    if (part.type === 'header') header = part.header
    if (part.type === 'records') records.push(...part.records)
  }
  const copies = STAGES.flatMap((types) => {
    const own = records.filter(({ type }) => types.includes(type))
    return tenants.toSorted().flatMap((tenant) => own.map((record) => renamed(record, tenant)))
  })
  await writeFile(file, writeBackup(format, { ...header, tenant: null }, copies))
}

function renamed(record: BackupRecord, tenant: string): BackupRecord {
  if (record.type === 'setting') return { ...record, name: tenant }
  return 'tenant' in record ? ({ ...record, tenant } as BackupRecord) : record
}
