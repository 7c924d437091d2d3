/**
 * Manages the directories of a node's worker processes, inside the node's data directory. `workers/N` is the data
 * directory of worker N. A worker that will never start again is recorded as an empty file `workers/retired/ID`. That
 * file stays until the cluster has removed the worker.
 */
import { existsSync, mkdirSync, readdirSync, rmSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { syncDirectory } from '../base/io/sync-directory.ts'
import type { NodeId } from '../domain/ids.ts'
import { readFormat } from './data-dir.ts'
import { dataDirectoryError } from './errors.ts'
import { readRecord } from './node-record.ts'

export function workerPath(dataPath: string, index: number): string {
  return join(dataPath, 'workers', String(index))
}

/** Returns the node's data directory, given that of one of its workers. */
export function nodePathOf(workerDataPath: string): string {
  return join(workerDataPath, '..', '..')
}

/** Retires the workers whose number is above `kept`, and those that belong to another cluster than `cluster`. */
export function retireWorkers(dataPath: string, kept: number, cluster?: string): void {
  for (const name of namesIn(join(dataPath, 'workers')).filter((each) => /^[1-9]\d*$/.test(each))) {
    const own = readRecord(workerPath(dataPath, Number(name)))?.membership?.cluster?.id
    if (Number(name) > kept || (cluster !== undefined && own !== undefined && own !== cluster))
      retireWorker(dataPath, Number(name))
  }
}

/**
 * Deletes the data directory of a worker process. That is safe, because it holds only copies of data stored elsewhere.
 * The worker's node id is deleted with it, so a later worker with the same index joins the cluster as a new node.
 */
export function retireWorker(dataPath: string, index: number): void {
  const path = workerPath(dataPath, index)
  const id = idOf(path)
  try {
    if (id !== null) {
      mkdirSync(retiredPath(dataPath), { recursive: true, mode: 0o700 })
      writeFileSync(join(retiredPath(dataPath), encodeURIComponent(id)), '', { mode: 0o600, flush: true })
      syncDirectory(retiredPath(dataPath))
    }
    rmSync(path, { recursive: true, force: true, maxRetries: 3 })
  } catch (error) {
    throw dataDirectoryError(path, error)
  }
}

export function retiredWorkers(dataPath: string): NodeId[] {
  return namesIn(retiredPath(dataPath)) as NodeId[]
}

/**
 * A worker process that will never start again leaves a marker file until the cluster has removed it from its members.
 * Call this after that removal, to delete the file.
 */
export function forgetWorker(dataPath: string, id: NodeId): void {
  rmSync(join(retiredPath(dataPath), id), { force: true })
}

function retiredPath(dataPath: string): string {
  return join(dataPath, 'workers', 'retired')
}

function namesIn(path: string): string[] {
  return existsSync(path) ? readdirSync(path) : []
}

/**
 * Reads a worker process's node id from its data directory. Returns null if the worker has never started, or if the
 * file with the id is damaged.
 */
function idOf(path: string): NodeId | null {
  try {
    return readFormat(path)
  } catch {
    return null
  }
}
