import { readFileSync } from 'node:fs'

/** File descriptors reserved for the store, RPC, HTTP and other uses besides client connections. */
const FILES_RESERVED = 500

/** Returns the open file limit of this process, or Infinity if it is unknown. */
export function openFilesMax(): number {
  try {
    const limit = /^Max open files\s+(\d+)/m.exec(readFileSync('/proc/self/limits', 'utf8'))
    return limit ? Number(limit[1]) : Number.POSITIVE_INFINITY
  } catch {
    return Number.POSITIVE_INFINITY
  }
}

/**
 * Caps the connection limit so that clients cannot use up the file descriptors that the store needs. If the open file
 * limit is low, clients get half of the descriptors.
 * @param processes the number of processes that share the clients, each with its own limit of `filesMax`
 */
export function connectionsWithin(filesMax: number, connectionsMax: number, processes = 1): number {
  return Math.min(connectionsMax, processes * Math.max(filesMax - FILES_RESERVED, Math.floor(filesMax / 2)))
}
