import { DamagedStoreError } from '../damage.ts'
import { decodeNumber, FORMAT, FORMAT_KEY, LAST_BATCH_KEY } from './layout.ts'

/**
 * Throws if a database has a newer format, or has lost durable batches.
 * @param known the number in the durable marker
 */
export function checkOpened(
  getInternal: (key: Uint8Array) => Uint8Array | undefined,
  known: number | null,
  { markerPath, acceptLoss }: { markerPath: string; acceptLoss: boolean },
): { format: Uint8Array | undefined; number: number; lost: number } {
  const format = getInternal(FORMAT_KEY)
  const number = decodeNumber(getInternal(LAST_BATCH_KEY))
  if (format !== undefined && Buffer.from(format).readUInt32BE() > FORMAT) {
    throw new Error(
      `its format ${Buffer.from(format).readUInt32BE()} is newer than ${FORMAT}, the latest that this release supports`,
    )
  }
  if (!acceptLoss && known === null && number > 0) {
    throw new DamagedStoreError(
      'lost-writes',
      `"${markerPath}" is missing or damaged, so writes after storage batch ${number} may be lost; use --accept-loss to start anyway`,
    )
  }
  const lost = Math.max(0, (known ?? 0) - number)
  if (!acceptLoss && lost > 0) throw lostWrites(known!, number === 0 ? 'is empty' : `ends at batch ${number}`)
  return { format, number, lost }
}

/** @param found what the database does instead of containing the batch `known` */
export function lostWrites(known: number, found: string): DamagedStoreError {
  return new DamagedStoreError(
    'lost-writes',
    `batch ${known} was durable, but the database ${found}: its log is damaged and acknowledged writes are lost; use --accept-loss to start without them`,
  )
}
