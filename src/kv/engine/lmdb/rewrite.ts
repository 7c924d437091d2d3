/** Replaces LMDB's file by a compact copy of its readable records, to shrink it or to get rid of damaged pages. */
import { mkdirSync, renameSync, rmSync, statfsSync } from 'node:fs'
import { join } from 'node:path'
import { syncDirectory } from '../../../base/io/sync-directory.ts'
import type { Damage } from '../damage.ts'
import { diskSpace } from '../disk/disk-space.ts'
import { HOLES_KEY } from '../disk/holes.ts'
import { encodeNumber } from '../disk/layout.ts'
import { FAMILIES } from '../engine.ts'
import { DELETIONS_KEY } from './deletions.ts'
import { openEnvironment } from './environment.ts'
import { withoutExit } from './exit-barrier.ts'
import { InternalKeys } from './internal-keys.ts'
import { NODE_KEY, SCRUBBED_KEY } from './layout.ts'
import { SIGNAL } from './signals.ts'
import type { Snapshot } from './snapshot.ts'
import { pagesOf, type State } from './state.ts'
import { Tree } from './tree.ts'

const MIB = 1024 * 1024
/** The copy delays the start, so only a file with little data and much free space is worth shrinking. */
const LIVE_BYTES_MAX = 512 * MIB
const FREE_BYTES_MIN = 64 * MIB
const FREE_SHARE_MIN = 3 / 4
const TRANSACTION_BYTES = 4 * MIB
/** LMDB can crash after a failed write, so the copy stops before the disk is full. */
const SPARE_BYTES = 4 * TRANSACTION_BYTES
/** An engine that closes abandons a copy that has taken longer than this. */
const CLOSING_WAIT_MS = 5_000

export function isWorthShrinking(path: string, state: State): boolean {
  const { fileBytes, freeBytes } = pagesOf(state)
  const liveBytes = fileBytes - freeBytes
  if (liveBytes > LIVE_BYTES_MAX || freeBytes < Math.max(FREE_BYTES_MIN, FREE_SHARE_MIN * fileBytes)) return false
  return state.unknownTrees.length === 0 && hasSpace(path, 2 * liveBytes)
}

export function discardCopy(path: string): void {
  rmSync(join(path, 'copy'), { recursive: true, force: true })
}

/** Writes the copy. What cannot be read becomes a hole in it, and is returned. */
export function writeCopy(
  snapshot: Snapshot,
  { path, mapBytes, signals }: { path: string; mapBytes: number; signals: Int32Array },
): Damage[] {
  if (snapshot.source.state.unknownTrees.length > 0) throw new Error('it has data of a later release')
  mkdirSync(join(path, 'copy'), { mode: 0o700 })
  const { environment, internal, databases } = openEnvironment(join(path, 'copy'), { mapBytes, families: FAMILIES })
  const commit = (work: () => void) => withoutExit(signals, () => environment.transactionSync(work))
  const lost: Damage[] = []
  let nextNode = 1
  const startedMs = performance.now()
  try {
    for (const [index, family] of FAMILIES.entries()) {
      const tree = new Tree(databases[index]!, null)
      const entries = snapshot.scan(family, {}, 1)
      for (let entry = entries.next(); entry.done !== true;) {
        const isLate = performance.now() - startedMs > CLOSING_WAIT_MS
        if (isLate && Atomics.load(signals, SIGNAL.closing) === 1) throw new Error('the database is closing')
        commit(() => {
          let bytes = 0
          for (; entry.done !== true && bytes < TRANSACTION_BYTES; entry = entries.next()) {
            if ('value' in entry.value) {
              tree.put(entry.value.key, entry.value.value, () => nextNode++)
              bytes += entry.value.key.length + entry.value.value.length
            } else lost.push(entry.value)
          }
          if (!hasSpace(path, bytes)) throw new Error('the disk has no space for a copy')
        })
      }
    }
    for (const damage of lost) snapshot.holes.add(damage)
    commit(() => {
      const keys = new InternalKeys(internal, new Map())
      for (const [name, value] of snapshot.source.state.internal) keys.put(Buffer.from(name, 'latin1'), value)
      // The copy has no deleted keys, and numbers its transactions and trie nodes from the beginning.
      for (const key of [DELETIONS_KEY, SCRUBBED_KEY]) keys.remove(key)
      keys.put(NODE_KEY, encodeNumber(nextNode))
      if (lost.length > 0) keys.put(HOLES_KEY, snapshot.holes.encode())
      keys.seal(environment.getWriteTxnId())
    })
    return lost
  } finally {
    void environment.close()
  }
}

/** Replaces the file by its copy, with an atomic rename. LMDB must not have it open. */
export function installCopy(path: string): void {
  // The recorded length would make the shorter file look truncated.
  for (const name of ['length', 'lock.mdb']) rmSync(join(path, name), { force: true })
  syncDirectory(path)
  renameSync(join(path, 'copy', 'data.mdb'), join(path, 'data.mdb'))
  syncDirectory(path)
}

function hasSpace(path: string, bytes: number): boolean {
  return diskSpace(statfsSync(path)).freeBytes >= bytes + SPARE_BYTES
}
