import { BrokerError } from '../../../base/errors.ts'

/** What opening rejects with. */
export function openFailed(path: string, cause: Error): BrokerError {
  const { code, message } = cause as Error & { code?: string }
  const reason = code === 'LEVEL_LOCKED' ? 'another process has it open' : message
  return new BrokerError('STORAGE_FAILED', `Cannot open the database in "${path}": ${reason}`, { cause })
}

const readFailures = new WeakSet<object>()

/** What a read that the disk refused throws: damaged data is known by its checksums and never served. */
export function readFailed(cause: unknown): BrokerError {
  const error = new BrokerError('STORAGE_FAILED', `Cannot read the database: ${(cause as Error).message}`, { cause })
  readFailures.add(error)
  return error
}

/** True for what {@link readFailed} gave, and for nothing else that may be wrong with stored data. */
export function isReadFailure(error: unknown): error is BrokerError {
  return error instanceof BrokerError && readFailures.has(error)
}
