import { BrokerError, errorMessage } from '../base/errors.ts'
import { describeDenial, isPermissionError } from '../base/io/permissions.ts'

/** Converts a file system error on the data directory into a one-line error. */
export function dataDirectoryError(path: string, error: unknown): BrokerError {
  const code = (error as NodeJS.ErrnoException).code ?? ''
  const reasons: Record<string, string> = {
    ENOENT: 'it cannot be created there',
    EROFS: 'the file system is read-only; under systemd, create the directory and add it to ReadWritePaths of the unit',
    ENOSPC: 'the disk is full',
    ENOTDIR: 'a component of the path is not a directory',
  }
  const reason = isPermissionError(error) ? describeDenial(error, path) : (reasons[code] ?? errorMessage(error))
  return new BrokerError('STORAGE_FAILED', `Cannot use the data directory "${path}": ${reason}`, { cause: error })
}
