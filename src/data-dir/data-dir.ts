import { randomUUID } from 'node:crypto'
import {
  existsSync,
  lchownSync,
  lstatSync,
  mkdirSync,
  readdirSync,
  readFileSync,
  renameSync,
  statSync,
  writeFileSync,
} from 'node:fs'
import { dirname, join, resolve } from 'node:path'
import { BrokerError } from '../base/errors.ts'
import { makePrivate } from '../base/io/private-files.ts'
import { syncDirectory } from '../base/io/sync-directory.ts'
import { jsonFields } from '../base/text/json.ts'
import type { NodeId } from '../domain/ids.ts'
import { requireAccess, whyHidden } from './access.ts'
import { dataDirectoryError } from './errors.ts'
import { acquireLock, type DirectoryLock, KERNEL_LOCK_FILE, LOCK_FILE } from './lock.ts'
import { readRecord, readSmallFile } from './node-record.ts'

/** The file in the data directory that holds the node's membership state. */
export const CLUSTER_FILE = 'cluster.json'
/** A data directory that this process has locked until `lock.release()`. */
export interface DataDirectory {
  path: string
  hostId: NodeId
  lock: DirectoryLock
}

export const FORMAT = 1
export const LOG_FILE = 'flockmq.log'
export const FORMAT_FILE = 'flockmq.json'
const DAMAGED_CHARACTERS_MAX = 8
/**
 * Entries that a data directory may contain before `flockmq.json` exists: files that are created earlier, and the
 * `lost+found` of a mount point.
 */
const NEUTRAL = new Set([KERNEL_LOCK_FILE, LOCK_FILE, LOG_FILE, `${LOG_FILE}.1`, `${FORMAT_FILE}.new`, 'lost+found'])

/**
 * Opens and locks the data directory, creating it if needed. `flockmq.json` marks a directory as FlockMQ's. A directory
 * with other content and without that file is rejected and left untouched.
 */
export function openDataDirectory(directory: string): DataDirectory {
  const path = prepareDataDirectory(directory)
  const lock = acquireLock(path)
  try {
    restrictEntries(path)
    return { path, hostId: readFormat(path) ?? writeFormat(path), lock }
  } catch (error) {
    lock.release()
    throw error
  }
}

/**
 * Opens and locks an existing data directory, for CLI commands that run while the node is stopped. If root runs the
 * command, the node could not read the files that it creates. So when the lock is released, the directory's owner
 * becomes the owner of those files.
 */
export function openExistingDataDirectory(directory: string): DataDirectory {
  const path = resolve(directory)
  if (!existsSync(join(path, FORMAT_FILE)) && readRecord(path) === null) {
    throw new BrokerError(
      'NOT_FOUND',
      whyHidden(path, FORMAT_FILE) ?? `"${path}" is not a data directory: it has no file ${FORMAT_FILE}`,
    )
  }
  const opened = openDataDirectory(path)
  const { lock } = opened
  const release = () => {
    if (process.getuid?.() === 0) restoreOwner(path)
    lock.release()
  }
  return { ...opened, lock: { ...lock, release } }
}

/**
 * Makes the entries of the data directory private, because earlier versions created some with the umask's mode. The
 * directory itself keeps the mode that its operator chose, and the pid file and the log stay readable for monitoring.
 */
function restrictEntries(path: string): void {
  for (const entry of readdirSync(path, { withFileTypes: true })) {
    if (!NEUTRAL.has(entry.name) && !entry.isSymbolicLink()) makePrivate(join(path, entry.name))
  }
}

function restoreOwner(path: string): void {
  const { uid, gid } = statSync(path)
  if (uid === 0) return
  for (const name of readdirSync(path, { recursive: true, encoding: 'utf8' })) {
    const file = join(path, name)
    if (lstatSync(file).uid === 0) lchownSync(file, uid, gid)
  }
}

/**
 * Creates the data directory if needed and checks that it is FlockMQ's, without locking it. Returns its absolute path.
 */
export function prepareDataDirectory(directory: string): string {
  const path = resolve(directory)
  let names: string[]
  try {
    makeDirectory(path)
    names = readdirSync(path)
  } catch (error) {
    throw dataDirectoryError(path, error)
  }
  const foreign = names.filter((name) => !NEUTRAL.has(name))
  if (foreign.length > 0 && !foreign.includes(FORMAT_FILE) && readRecord(path) === null) {
    throw new BrokerError(
      'STORAGE_FAILED',
      `Cannot use the data directory "${path}": it contains other files (${foreign.slice(0, 3).join(', ')}` +
        `${foreign.length > 3 ? ', ...' : ''}) and no ${FORMAT_FILE}; choose an empty or new directory`,
    )
  }
  requireAccess(path)
  readFormat(path)
  return path
}

/**
 * Creates a directory and its parents. Node's `recursive` option loops forever if the file system fails with ENOENT, as
 * /proc does.
 */
function makeDirectory(path: string): void {
  if (existsSync(path)) return
  if (dirname(path) !== path) makeDirectory(dirname(path))
  try {
    mkdirSync(path, { mode: 0o700 })
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code !== 'EEXIST') throw error
  }
}

/** Returns the node id in the text of a `flockmq.json`, or null. */
export function idIn(text: string): string | null {
  const { hostId } = jsonFields(text)
  return typeof hostId === 'string' && hostId !== '' ? hostId : null
}

/** Whether `id` is a valid id of its own, and not a damaged copy of `known`. Two random ids differ almost everywhere. */
export function isOtherId(known: string, id: string): boolean {
  if (!/^[\da-f]{8}(-[\da-f]{4}){3}-[\da-f]{12}$/.test(id)) return false
  return [...id].filter((character, at) => character !== known[at]).length > DAMAGED_CHARACTERS_MAX
}

/**
 * Reads the node id from `flockmq.json`, or from its checksummed copy if the file is damaged. A copy that is another
 * node's is ignored. Returns null without both.
 */
export function readFormat(path: string): NodeId | null {
  const file = join(path, FORMAT_FILE)
  let text: string
  try {
    const copy = readRecord(path)?.identity ?? ''
    const isCopy = copy !== '' && !isOtherId(idIn(copy) ?? '', idIn(readSmallFile(file)) ?? '')
    text = isCopy ? copy : readFileSync(file, 'utf8')
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code === 'ENOENT') return null
    throw error instanceof BrokerError ? error : dataDirectoryError(path, error)
  }
  const content = jsonFields(text)
  if (typeof content.format === 'number' && content.format > FORMAT) {
    throw new BrokerError(
      'STORAGE_FAILED',
      `Cannot use the data directory "${path}": its format ${content.format} is newer than ${FORMAT}, which this version supports; upgrade flockmq`,
    )
  }
  if (content.format !== FORMAT || typeof content.hostId !== 'string' || content.hostId === '') {
    throw new BrokerError(
      'STORAGE_FAILED',
      `Cannot use the data directory "${path}": its ${FORMAT_FILE} is damaged or not from FlockMQ; restore it or choose another directory`,
    )
  }
  return content.hostId as NodeId
}

/**
 * Creates `flockmq.json` with a new node id. The content is written to a temporary file and renamed, so that a crash
 * cannot leave a partial file.
 */
function writeFormat(path: string): NodeId {
  const hostId = randomUUID() as string as NodeId
  const content = { format: FORMAT, hostId, createdAt: new Date().toISOString() }
  const file = join(path, FORMAT_FILE)
  try {
    writeFileSync(`${file}.new`, `${JSON.stringify(content, null, 2)}\n`, { mode: 0o600, flush: true })
    renameSync(`${file}.new`, file)
    syncDirectory(path)
  } catch (error) {
    throw dataDirectoryError(path, error)
  }
  return hostId
}
