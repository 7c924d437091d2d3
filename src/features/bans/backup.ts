import { checkBanRecord } from '../../auth/bans/records.ts'
import { decodeRevocation, encodeRevocation, isRevocation } from '../../auth/bans/revocation-records.ts'
import type { TableBackup } from '../backup/stages/tables.ts'

/** The table also holds the revoked certificates. */
const BANS: TableBackup = {
  table: 'bans',
  code: 4,
  check: (row) => (isRevocation(row) ? encodeRevocation(decodeRevocation(row)) : checkBanRecord(row)),
}

export const BANS_BACKUP = { tables: [BANS] }
