import { BrokerError } from '../../../base/errors.ts'
import { DamageError } from '../damage.ts'

/** Returns the error for a database that cannot be opened. */
export function openFailed(path: string, cause: Error): BrokerError {
  const { code, message } = cause as Error & { code?: string }
  const reason = code === 'LEVEL_LOCKED' ? 'another process has it open' : message
  return new BrokerError('STORAGE_FAILED', `Cannot open the database in "${path}": ${reason}`, { cause })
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

/**
 * Runs a read of the database. Anything that the read throws is wrapped in the error that {@link readFailed} creates.
 */
export function guardRead<Result>(read: () => Result): Result {
  try {
    return read()
  } catch (cause) {
    throw readFailed(cause)
  }
}
