import { readFileSync } from 'node:fs'

/** Files that the store, other nodes, HTTP and the rest need beside those of clients. */
const FILES_KEPT = 500

/** Files that this process may open; Infinity where the system does not tell. */
export function openFilesMax(): number {
  try {
    const limit = /^Max open files\s+(\d+)/m.exec(readFileSync('/proc/self/limits', 'utf8'))
    return limit ? Number(limit[1]) : Number.POSITIVE_INFINITY
  } catch {
    return Number.POSITIVE_INFINITY
  }
}

/**
 * Connections that clients may open: where they took the last file, the store could write no more. Where there are few
 * files, half of them are theirs.
 */
export function connectionsWithin(filesMax: number, connectionsMax: number): number {
  return Math.min(connectionsMax, Math.max(filesMax - FILES_KEPT, Math.floor(filesMax / 2)))
}
