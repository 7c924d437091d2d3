/**
 * When the tenants of a name were deleted. It tells a restore whether the name can have another owner than in the backup.
 * Like usage, it outlives the tenant, but it does not expire.
 *
 *     table `usage`, no tenant   deleted/<tenant>   a {@link NameHistory} as JSON
 */
import { asBuffer } from '../../../base/bytes/binary.ts'
import { BrokerError } from '../../../base/errors.ts'
import { jsonFields } from '../../../base/text/json.ts'
import type { RecordStore } from '../../../kv/client/record-store.ts'
import type { RecordPosition } from '../../../kv/records/index.ts'
import { OPERATORS_LOG, TENANT_DELETION } from '../../audit/entries.ts'

export interface NameHistory {
  /** When its first and its latest deletions ended, in civil time and in order. */
  deletedAtMs: number[]
  /** The id of the backup that has brought the tenant back since the last of them. */
  restoredFrom: string | null
}

const DELETIONS_MAX = 16
const AUDIT_PAGE = 500

export class DeletionHistory {
  readonly #records: RecordStore

  constructor(records: RecordStore) {
    this.#records = records
  }

  /** Reads this node's copy. */
  of(tenant: string): NameHistory {
    const stored = this.#records.get(keyOf(tenant))
    const { deletedAtMs, restoredFrom } = stored === null ? ({} as Record<string, unknown>) : jsonFields(stored.value)
    return {
      deletedAtMs: Array.isArray(deletedAtMs) ? deletedAtMs.map(Number) : [],
      restoredFrom: typeof restoredFrom === 'string' ? restoredFrom : null,
    }
  }

  /** Stores a deletion, unless it is known, and the backup that has undone it. */
  async add(tenant: string, atMs: number, restoredFrom: string | null = null): Promise<void> {
    await this.#records.sync()
    const expected = this.#records.get(keyOf(tenant))?.version ?? 0
    const deletedAtMs = [...new Set([...this.of(tenant).deletedAtMs, atMs])].sort((a, b) => a - b)
    if (deletedAtMs.length > DELETIONS_MAX) deletedAtMs.splice(1, 1)
    const value = Buffer.from(JSON.stringify({ deletedAtMs, restoredFrom }))
    const { conflicts } = await this.#records.write([{ ...keyOf(tenant), value, expected }])
    if (conflicts.length > 0)
      throw new BrokerError('UNAVAILABLE', `Another request is deleting or restoring tenant "${tenant}": retry`)
  }

  /** Returns the time of each name's last deletion in the audit log, which also has those of 0.6.0. */
  async audited(): Promise<Map<string, number>> {
    const found = new Map<string, number>()
    let after: RecordPosition | null = null
    do {
      const page = this.#records.scan({ table: 'audit', tenant: OPERATORS_LOG, after, limit: AUDIT_PAGE })
      for (const { value } of page.records) {
        if (!asBuffer(value).includes(`"${TENANT_DELETION}"`)) continue
        const { operation, outcome, tenant, timeMs } = jsonFields(value)
        if (operation === TENANT_DELETION && outcome === 'ok') found.set(String(tenant), Number(timeMs))
      }
      after = page.next
      // This also lets other work run between pages.
      if (after !== null) await this.#records.sync()
    } while (after !== null)
    return found
  }
}

function keyOf(tenant: string) {
  return { table: 'usage', tenant: '', name: `deleted/${tenant}` } as const
}
