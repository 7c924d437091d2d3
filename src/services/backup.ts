import type { BackupFormat } from '../admin/backup/stage.ts'
import { formatWith } from '../admin/backup/stages/index.ts'
import { SERVICES } from './index.ts'

/** Returns the backup format with the stages of all services. */
export function backupFormat(): BackupFormat {
  return formatWith(SERVICES.flatMap(({ backup }) => backup ?? []))
}
