export { BLOCK_BYTES, BLOCK_BYTES_MAX, BLOCK_RECORDS_MAX } from './blocks.ts'
export { backupMessage, decodeRecords, encodeRecords, messageOf, RecordEncoder } from './codec.ts'
export { writeBackupFile } from './file.ts'
export {
  type BackupPart,
  type BackupProgress,
  type BackupSource,
  readBackup,
  readHeader,
  rereadRecords,
  verifyBackup,
  verifyChecksums,
} from './reader.ts'
export { named, ownTenant, RecordFormat } from './record-format.ts'
export * from './records.ts'
export { BackupWriter, writeBackup } from './writer.ts'
