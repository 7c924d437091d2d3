import { readFileSync } from 'node:fs'

/** File descriptors reserved for the store, RPC, HTTP and other uses besides client connections. */
const FILES_RESERVED = 500

/** The store's data files that the reserve covers. Further ones are taken from the connections' share. */
const STORE_FILES_RESERVED = 100
/** The part of the reserve that the store's data files cannot use. Compactions, logs, RPC and HTTP need it. */
const FILES_KEPT_FREE = 250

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

/** Returns how many connections fit beside a store that keeps this many data files open. */
export function connectionsBeside(storeFiles: number, filesMax: number, processes: number): number {
  const left = Math.max(0, filesMax - Math.max(0, storeFiles - STORE_FILES_RESERVED))
  return connectionsWithin(left, Number.POSITIVE_INFINITY, processes)
}

/** Returns how many data files the store may keep open beside the connections. RocksDB fails if it cannot open one. */
export function storeFilesWithin(filesMax: number, connections: number): number {
  return filesMax - connections - Math.min(FILES_KEPT_FREE, Math.floor(filesMax / 2))
}
