import { existsSync, readdirSync } from 'node:fs'
import { join } from 'node:path'
import { BrokerError } from '../../../base/errors.ts'
import { readDurable } from '../disk/durable-marker.ts'
import { HOLES_KEY, Holes } from '../disk/holes.ts'
import { decodeNumber, FORMAT, FORMAT_KEY, LAST_BATCH_KEY } from '../disk/layout.ts'
import type { Classifier, CopyFindings } from './contract.ts'
import { copyLmdb } from './lmdb-copy.ts'
import { RocksCopy } from './rocksdb-copy.ts'
import { type Scratch, STAGING } from './scratch.ts'

/** Returns the engines of which a store directory has files with records. */
export function enginesIn(store: string): ('rocksdb' | 'lmdb')[] {
  const rocksdb = rocksDbIn(store)
  const hasRocksDb = existsSync(rocksdb) && readdirSync(rocksdb).some((name) => /^\d+\.(sst|log)$/.test(name))
  return [
    ...(hasRocksDb ? ['rocksdb' as const] : []),
    ...(existsSync(join(store, 'lmdb/data.mdb')) ? ['lmdb' as const] : []),
  ]
}

/**
 * Copies the database in a store directory, and checks that it ends with the last durable batch. Returns the number of the
 * last batch that is accounted for, as found or as lost, or null if that is unknown.
 */
export async function copyStore(
  store: string,
  scratch: Scratch,
  findings: CopyFindings,
  classify: Classifier,
): Promise<number | null> {
  const durable = markerOf(store)
  const isLmdb = enginesIn(store).includes('lmdb')
  if (isLmdb) await copyLmdb(join(store, 'lmdb'), { scratch, findings, classify, durable })
  else await new RocksCopy(rocksDbIn(store), scratch, findings).run()
  await scratch.flush()
  reportHoles(scratch.engine.get(STAGING, HOLES_KEY), findings)
  const [format, number] = [FORMAT_KEY, LAST_BATCH_KEY].map((key) => scratch.engine.get(STAGING, key))
  if (format?.length === 4 && Buffer.from(format).readUInt32BE() > FORMAT) {
    // In LMDB this value has no checksum, so it may be the damage itself.
    if (isLmdb) findings.unknown('the format version of the database is damaged, or a newer release wrote it')
    else throw new BrokerError('STORAGE_FAILED', `Cannot salvage "${store}": a newer release wrote it; upgrade flockmq`)
  }
  if (durable === null) findings.damaged('durable', 'is missing or damaged')
  if (durable === null || number?.length !== 8) findings.unknown('nothing proves that the last writes were found')
  else if (decodeNumber(number) < durable) {
    findings.unknown(`the last ${durable - decodeNumber(number)} of ${durable} batches of writes are lost`)
  }
  return durable === null || number?.length !== 8 ? null : Math.max(durable, decodeNumber(number))
}

/** Reports the damage that the engine has already cut out of its files. */
function reportHoles(stored: Uint8Array | undefined, findings: CopyFindings): void {
  try {
    for (const { family, key, start, end } of new Holes(stored).list) {
      if (family !== null && family !== STAGING) findings.lost({ family, first: key ?? start, last: key ?? end })
    }
  } catch {
    findings.unknown('the list of earlier damage is unreadable')
  }
}

/** A crash while the engine replaces its database by a mended copy can leave only that copy. */
function rocksDbIn(store: string): string {
  return join(store, existsSync(join(store, 'rocksdb')) ? 'rocksdb' : 'mending/next/rocksdb')
}

/** Returns the number in a directory's durable marker, or null if it cannot be read. */
export function markerOf(store: string): number | null {
  try {
    return readDurable(join(store, 'durable'))
  } catch {
    return null
  }
}
