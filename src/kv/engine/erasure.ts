import { isLazyKeySpace, type KeySpaceDeclaration, LAZY_KEY_SPACES } from '../key-spaces.ts'
import { FAMILIES, type Family, type Span, type Write } from './engine.ts'

const BULK: ReadonlySet<Family> = new Set(
  FAMILIES.filter((name) => isLazyKeySpace(name) && (LAZY_KEY_SPACES[name] as KeySpaceDeclaration).rocksdb.bulk),
)
const WITHOUT_PAYLOADS: ReadonlySet<Family> = new Set(['dist', 'cluster'])

/**
 * Returns the keys whose deleted and overwritten values must leave the disk because of this write, or null for an
 * ordinary write. The deleted entries of the Raft logs must then leave it too, because they held the same data.
 *
 * That is true when a replica with payloads is removed or replaced by a snapshot, because it will not apply the commands
 * that erase them. In a bulk family, it is true of every deleteRange except an expiry.
 */
export function erasedBy(family: Family, write: Write): Span | null {
  if (write.erases !== undefined) return write.erases
  if (write.type !== 'deleteRange') return null
  if (write.clearsReplica) return WITHOUT_PAYLOADS.has(family) ? null : write
  return write.expiredBytes === undefined && BULK.has(family) ? write : null
}
