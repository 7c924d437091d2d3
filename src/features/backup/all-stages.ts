import { SERVICES } from '../index.ts'
import type { BackupFormat } from './stage.ts'
import { formatWith } from './stages/index.ts'

/** Returns the backup format with the stages of all services. */
export function backupFormat(): BackupFormat {
  return formatWith(SERVICES.flatMap(({ backup }) => backup ?? []))
}
