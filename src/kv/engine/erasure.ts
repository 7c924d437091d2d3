import { isKeySpace, KEY_SPACES, type KeySpaceDeclaration } from '../../base/key-spaces.ts'
import { FAMILIES, type Family, type Span, type Write } from './engine.ts'

const BULK: ReadonlySet<Family> = new Set(
  FAMILIES.filter((name) => isKeySpace(name) && (KEY_SPACES[name] as KeySpaceDeclaration).rocksdb.bulk),
)

/**
 * Returns the keys whose deleted and overwritten values must leave the disk because of this write, or null for an
 * ordinary write. The deleted entries of the Raft logs must then leave it too, because they held the same data.
 *
 * In a bulk family, that is true of every deleteRange except an expiry. A replica that is removed or replaced by a
 * snapshot thus leaves nothing behind that a later purge could not reach.
 */
export function erasedBy(family: Family, write: Write): Span | null {
  if (write.erases !== undefined) return write.erases
  return write.type === 'deleteRange' && write.expiredBytes === undefined && BULK.has(family) ? write : null
}
