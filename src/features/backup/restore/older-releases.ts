/**
 * Reduces what a restore writes to the formats whose feature gates are open. What must not be left out, for example
 * because that would grant access, is in a stage's `requiredGates` instead.
 */

import type { BackupRecord } from '../format/index.ts'
import type { RestoreParts } from '../stage.ts'

export function removeGatedFields({ meta }: RestoreParts, records: readonly BackupRecord[]): void {
  if (meta.state.isOpen('session-providers')) return
  for (const record of records) if (record.type === 'session') record.provider = null
}
