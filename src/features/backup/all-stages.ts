import { FEATURES } from '../index.ts'
import type { BackupFormat } from './stage.ts'
import { formatWith } from './stages/index.ts'

/** Returns the backup format with the stages of all features. */
export function backupFormat(): BackupFormat {
  return formatWith(FEATURES.flatMap(({ backup }) => backup ?? []))
}
