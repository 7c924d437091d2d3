import {
  closeSync,
  constants,
  fchownSync,
  fstatSync,
  openSync,
  readFileSync,
  renameSync,
  rmSync,
  statSync,
  unlinkSync,
  writeFileSync,
} from 'node:fs'
import { join } from 'node:path'
import { BrokerError } from '../base/errors.ts'
import { dataDirectoryError } from './errors.ts'
import { isLocked, tryLock } from './file-lock.ts'
import { readRecord } from './node-record.ts'
import { identityAt, identityOf } from './pinned-directory.ts'
import { pidNamespace, processStartTime } from './process-start-time.ts'

/** The process that holds a data directory, as recorded in the pid file. */
export interface LockHolder {
  pid: number
  /** Start time of the process. It distinguishes processes that reuse a pid. */
  mark: string
  /** The URL of the process's HTTP API. Empty until the API is listening. */
  api: string
  /**
   * The PID namespace of the process. Absent if the process holds no kernel file lock, as in an older release or on a
   * platform without file locks.
   */
  namespace?: string
}

export interface DirectoryLock {
  /** Writes the API URL to the pid file, where commands such as `flockmq status` find it. */
  publish(api: string): void
  /** False if the platform or the file system has no file locks, so that only the pid file protects the directory. */
  readonly heldByKernel: boolean
  /** Unlocks the data directory. Call this when nothing writes to the directory any more. */
  release(): void
  /**
   * Removes the pid file but keeps the kernel file lock until the process ends. This is for a process that exits while
   * its storage engine is open.
   */
  removePidFile(): void
}

export const LOCK_FILE = 'flockmq.pid'
export const KERNEL_LOCK_FILE = 'flockmq.lock'
/**
 * The lock files of the storage engines. Older FlockMQ releases do not lock the data directory itself. These files are
 * therefore checked to detect such a release that uses the directory from another container.
 */
const ENGINE_LOCK_FILES = ['store/rocksdb/LOCK', 'store/lmdb/lock.mdb']
/**
 * Maximum number of attempts to lock the data directory. One attempt is not enough, because CLI commands take the lock
 * briefly to check whether a node is running.
 */
const LOCK_ATTEMPTS = 10
const LOCK_RETRY_MS = 20
const TAKEOVER_FILE = 'flockmq.pid.takeover'
/** An empty pid file younger than this belongs to a process that is about to write it. */
const YOUNG_MS = 5_000

/**
 * Locks the data directory for this process, in two steps. It first takes a kernel file lock. It then creates a pid
 * file with O_EXCL, replacing a stale one. The pid file keeps out processes that do not use the kernel lock, and tells
 * CLI commands how to reach the node.
 */
export function acquireLock(directory: string): DirectoryLock {
  let fd = takeKernelLock(directory)
  const own: LockHolder = { pid: process.pid, mark: processStartTime(process.pid) ?? '', api: '' }
  if (fd !== null) own.namespace = pidNamespace()
  const unlock = () => {
    if (fd === null) return
    // Another directory may have taken the place of the locked one.
    const path = join(directory, KERNEL_LOCK_FILE)
    if (identityAt(path) === identityOf(fstatSync(fd))) rmSync(path, { force: true })
    closeSync(fd)
    fd = null
  }
  const removePidFile = () => {
    const holder = readFile(directory, LOCK_FILE)
    const isOwn = holder?.pid === own.pid && holder.mark === own.mark && holder.namespace === own.namespace
    if (isOwn) unlinkSync(join(directory, LOCK_FILE))
  }
  try {
    if (isEngineLocked(directory)) throw inUse(directory)
    if (!createExclusive(directory, LOCK_FILE, own)) replaceStale(directory, own)
  } catch (error) {
    unlock()
    throw error
  }
  return {
    heldByKernel: fd !== null,
    removePidFile,
    publish: (api) => {
      own.api = api
      const file = join(directory, LOCK_FILE)
      writeFileSync(`${file}.new`, format(own), { mode: 0o644 })
      renameSync(`${file}.new`, file)
    },
    release: () => {
      removePidFile()
      unlock()
    },
  }
}

/**
 * Returns the process that has locked the data directory, or null if none has. Throws if that process is in another
 * container or on another machine, because its pid and its loopback address would name something else here.
 */
export function findHolder(directory: string): LockHolder | null {
  const locked = isLocked(join(directory, KERNEL_LOCK_FILE), 'shared')
  const holder = readFile(directory, LOCK_FILE)
  const isVisible = holder !== null && isAlive(holder)
  if (isVisible && (locked || holder.namespace === undefined)) return holder
  if (holder === null || !(locked || isEngineLocked(directory))) return null
  if (isVisible) return holder
  throw new BrokerError(
    'CONFLICT',
    `The data directory "${directory}" is in use by a process in another container or on another machine; ` +
      'run this command there, or reach that node with --api',
  )
}

/** True if the process that holds the data directory is running in this PID namespace. */
export function isAlive(holder: LockHolder): boolean {
  if (holder.namespace !== undefined && holder.namespace !== pidNamespace()) return false
  return processStartTime(holder.pid) === holder.mark
}

/**
 * Takes the kernel lock on the data directory. Returns the locked file descriptor, or null if file locks are not
 * supported.
 */
function takeKernelLock(directory: string): number | null {
  const path = join(directory, KERNEL_LOCK_FILE)
  for (let attempt = 0; attempt < LOCK_ATTEMPTS; attempt++) {
    const fd = openLockFile(directory, path)
    const result = tryLock(fd, 'exclusive')
    // Check that the locked file still exists. The process that last held the lock deletes the file before unlocking
    // it, and a lock on a deleted file excludes no other process.
    if (result === 'locked' && statSync(path, { throwIfNoEntry: false })?.ino === fstatSync(fd).ino) return fd
    closeSync(fd)
    if (result === 'unsupported') return null
    Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, LOCK_RETRY_MS)
  }
  throw inUse(directory)
}

function openLockFile(directory: string, path: string): number {
  let fd: number
  try {
    fd = openSync(path, constants.O_RDWR | constants.O_CREAT | constants.O_NOFOLLOW, 0o644)
  } catch (error) {
    throw dataDirectoryError(directory, error)
  }
  if (process.getuid?.() !== 0) return fd
  try {
    // Make the data directory's owner the owner of the lock file. A command run by root leaves the file behind if it is
    // killed, and the node's user must still be able to open it.
    const { uid, gid } = statSync(directory)
    fchownSync(fd, uid, gid)
  } catch {
    // Ignore a failure to change the lock file's owner, because locking works regardless. It fails for root without
    // CAP_CHOWN, and on a file system without owners.
  }
  return fd
}

function isEngineLocked(directory: string): boolean {
  return ENGINE_LOCK_FILES.some((file) => isLocked(join(directory, file), 'exclusive'))
}

export function inUse(directory: string): BrokerError {
  const holder = readFile(directory, LOCK_FILE)
  const who =
    holder !== null && isAlive(holder)
      ? `process ${holder.pid}`
      : 'a process in another container or on another machine'
  return new BrokerError(
    'CONFLICT',
    `Cannot use the data directory "${directory}": it is in use by ${who}; stop that process, or choose another directory with --data`,
  )
}

/**
 * Replaces a stale pid file with this process's own. Only one process at a time may do so, or it could delete the pid
 * file that another has just created. Creating `TAKEOVER_FILE` exclusively ensures that.
 */
function replaceStale(directory: string, own: LockHolder): void {
  refuseIfHeld(directory, own)
  if (!createExclusive(directory, TAKEOVER_FILE, own)) {
    const other = readFile(directory, TAKEOVER_FILE)
    if (other && !isAlive(other)) unlinkSync(join(directory, TAKEOVER_FILE))
    throw startInProgress(directory)
  }
  try {
    refuseIfHeld(directory, own)
    unlinkSync(join(directory, LOCK_FILE))
    if (!createExclusive(directory, LOCK_FILE, own)) refuseIfHeld(directory, own)
  } finally {
    unlinkSync(join(directory, TAKEOVER_FILE))
  }
}

function refuseIfHeld(directory: string, own: LockHolder): void {
  const holder = readFile(directory, LOCK_FILE)
  // If both the pid file's writer and this process use the kernel file lock, the pid file is stale. This process now
  // holds that lock, which proves that the writer has exited.
  if (holder?.namespace !== undefined && own.namespace !== undefined) return
  if (holder && isAlive(holder)) throw inUse(directory)
  // The last node here took the kernel lock and did not stop cleanly, so an unreadable pid file is its damaged one.
  if (own.namespace !== undefined && (readRecord(directory)?.uncleanStarts ?? 0) > 0) return
  const age = holder === null ? ageMs(join(directory, LOCK_FILE)) : Number.POSITIVE_INFINITY
  if (age < YOUNG_MS) throw startInProgress(directory)
}

function createExclusive(directory: string, name: string, holder: LockHolder): boolean {
  try {
    writeFileSync(join(directory, name), format(holder), { flag: 'wx', mode: 0o644 })
    return true
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code === 'EEXIST') return false
    throw dataDirectoryError(directory, error)
  }
}

/** Formats the pid file. The pid is alone on the first line, as other tools expect. */
function format(holder: LockHolder): string {
  return `${holder.pid}\n${holder.mark}\n${holder.api}\n${holder.namespace ?? ''}\n`
}

function readFile(directory: string, name: string): LockHolder | null {
  let text: string
  try {
    text = readFileSync(join(directory, name), 'utf8')
  } catch {
    return null
  }
  const [pid = '', mark = '', api = '', namespace = ''] = text.split('\n')
  if (!/^\d+$/.test(pid)) return null
  return { pid: Number(pid), mark, api, ...(namespace !== '' && { namespace }) }
}

function ageMs(file: string): number {
  try {
    // Use the absolute value of the file's age, because a modification time in the future means that the clock was set
    // back.
    return Math.abs(Date.now() - statSync(file).mtimeMs)
  } catch {
    return Number.POSITIVE_INFINITY
  }
}

function startInProgress(directory: string): BrokerError {
  const reason = 'another flockmq process is starting with this directory; try again'
  return new BrokerError('CONFLICT', `Cannot use the data directory "${directory}": ${reason}`)
}
