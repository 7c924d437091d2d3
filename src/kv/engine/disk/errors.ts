import { BrokerError } from '../../../base/errors.ts'
import { DamagedStoreError, DamageError } from '../damage.ts'

/** Returns the error for a database that cannot be opened. */
export function openFailed(path: string, cause: Error): BrokerError {
  const { code, message } = cause as Error & { code?: string }
  const reason = code === 'LEVEL_LOCKED' ? 'another process has it open' : message
  return storageFailed(`Cannot open the database in "${path}": ${reason}`, cause)
}

/** Returns an error with the code STORAGE_FAILED, which is a DamagedStoreError if the cause is damage. */
export function storageFailed(message: string, cause: Error): BrokerError {
  const kind = damageKindOf(cause)
  if (kind === undefined) return new BrokerError('STORAGE_FAILED', message, { cause })
  return new DamagedStoreError(kind, message, { cause })
}

/** An error from another thread keeps its fields, but not its class. */
export function damageKindOf(error: unknown): DamagedStoreError['kind'] | undefined {
  const { kind, code } = error as { kind?: DamagedStoreError['kind']; code?: string }
  const isCorruption = code === 'LEVEL_CORRUPTION' && !isEnvironmentError(error)
  return isCorruption || error instanceof DamageError ? 'unreadable' : kind
}

/** These errors of a system call show that a file is absent. */
const ABSENT = ['ENOENT', 'ENOTDIR', 'EISDIR', 'ENAMETOOLONG']

export function isAbsent(error: unknown): boolean {
  return ABSENT.includes((error as NodeJS.ErrnoException).code ?? '')
}

/**
 * Whether a system call has failed for a reason that says nothing about the stored bytes, such as EIO, ENOMEM, EMFILE or
 * EACCES. RocksDB names such a failure in its message, also where it calls the result a corruption.
 */
export function isEnvironmentError(error: unknown): boolean {
  const { syscall, message } = error as NodeJS.ErrnoException
  return syscall === undefined ? /IO error: (?!.*No such file)/.test(message) : !isAbsent(error)
}

/** Whether the disk has failed a read. The message decides, because it survives other threads and wrapping errors. */
export function isBadSector(error: unknown): boolean {
  return (
    error instanceof Error && /EIO: i\/o error, read|While (p?read|reading).*Input\/output error/i.test(error.message)
  )
}

const readFailures = new WeakSet<object>()

/** Returns the error for a failed read. Corrupt data is detected by its checksum and is never returned. */
export function readFailed(cause: unknown): BrokerError {
  const error = new BrokerError('STORAGE_FAILED', `Cannot read the database: ${(cause as Error).message}`, { cause })
  readFailures.add(error)
  return error
}

/**
 * Whether an error reports a failed database read, as created by {@link readFailed}. False for other problems with
 * stored data.
 */
export function isReadFailure(error: unknown): error is BrokerError {
  return error instanceof DamageError || (error instanceof BrokerError && readFailures.has(error))
}
