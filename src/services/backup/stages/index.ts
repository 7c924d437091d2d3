import { CONNECTOR_STAGE } from '../../connectors/backup.ts'
import { SESSION_STAGE, SHARED_STAGE } from '../../inbox/backup.ts'
import { SESSION_OWNERS_STAGE } from '../../inbox/backup-owners.ts'
import { RETAINED_STAGE } from '../../retain/backup.ts'
import { PREFIX_STAGE } from '../../tenants/backup-prefixes.ts'
import { BackupFormat, type BackupStage } from '../stage.ts'
import { ROW_STAGES, SETTINGS_STAGE } from './metadata.ts'

/**
 * Returns the format that has the core stages and the given ones. The core stages have the cursor codes 0 to 8, the field
 * numbers 1 to 9, and this order: settings 10, rows 20, prefixes 30, session owners 31, connectors 40,
 * sessions 70, shared 71, retained 80.
 */
export function formatWith(stages: readonly BackupStage[]): BackupFormat {
  const core = [
    SETTINGS_STAGE,
    ...ROW_STAGES,
    PREFIX_STAGE,
    SESSION_OWNERS_STAGE,
    CONNECTOR_STAGE,
    SESSION_STAGE,
    SHARED_STAGE,
    RETAINED_STAGE,
  ]
  return new BackupFormat([...core, ...stages])
}

/** The format for code that writes only the core records. */
export const CORE_FORMAT = formatWith([])
