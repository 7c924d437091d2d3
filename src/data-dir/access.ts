/** Checks the permissions of a data directory before it is used, so that no unreadable file looks missing or damaged. */
import { accessSync, constants, readdirSync, statSync } from 'node:fs'
import { basename, join } from 'node:path'
import { BrokerError } from '../base/errors.ts'
import { describeDenial, isPermissionError } from '../base/io/permissions.ts'
import { ordinaryPaths, withOrdinaryPaths } from '../base/text/pinned-paths.ts'
import { dataDirectoryError } from './errors.ts'

const { R_OK, W_OK, X_OK } = constants
/** The paths that a node needs. The directory may also hold the operator's files, with any owner. */
const NEEDED = [
  /^(authentication|clock|cluster|flockmq|members|node|succession|usage)\.json(\.new)?$/,
  /^(durable|incarnation(\.new)?|flockmq\.lock|store|workers(\/\d+)?)$/,
  /^store\/(durable|lossy|identity\.json|mend\.json)$/,
  /^(certificates|workers\/retired|store\/rocksdb|store\/lmdb)(\/\w[\w.-]*)?$/,
]
/** The files that are changed in place. The others are only read, replaced or deleted. */
const WRITTEN = /^(durable|lossy|lengths?|LOCK|flockmq\.lock|.*\.(mdb|new))$/

/** Throws if this process lacks a permission that a node needs in an existing data directory. It changes nothing. */
export function requireAccess(dataPath: string): void {
  const denial = findDenial(dataPath, '')
  if (denial !== null) throw dataDirectoryError(dataPath, denial)
}

/** Explains why a file only seems to be missing, if this process may not read it. Returns null otherwise. */
export function whyHidden(dataPath: string, name: string): string | null {
  try {
    accessSync(join(dataPath, name), R_OK)
    return null
  } catch (error) {
    return isPermissionError(error) ? `Cannot read the data directory "${dataPath}": ${describeDenial(error)}` : null
  }
}

/** Prepares an error that ends a node for its operator. The storage engines report a denied access only as text. */
export function explainFailure<Thrown>(error: Thrown, pinnedPath: string): Thrown | BrokerError {
  withOrdinaryPaths(error)
  if (!(error instanceof Error) || !/permission denied|operation not permitted/i.test(error.message)) return error
  if (error instanceof BrokerError && error.code !== 'STORAGE_FAILED') return error
  const dataPath = ordinaryPaths(pinnedPath)
  const denial = findDenial(dataPath, '') ?? [error, error.cause].find(isPermissionError)
  return denial === undefined ? error : dataDirectoryError(dataPath, denial)
}

function findDenial(dataPath: string, relative: string): unknown {
  const path = join(dataPath, relative)
  try {
    const isDirectory = statSync(path).isDirectory()
    accessSync(path, R_OK | (isDirectory ? W_OK | X_OK : WRITTEN.test(basename(path)) ? W_OK : 0))
    for (const name of isDirectory ? readdirSync(path) : []) {
      const entry = relative === '' ? name : `${relative}/${name}`
      const isNeeded = NEEDED.some((pattern) => pattern.test(entry.replace(/^workers\/\d+\//, '')))
      const denial = isNeeded ? findDenial(dataPath, entry) : null
      if (denial !== null) return denial
    }
    return null
  } catch (error) {
    // The code that reads a file handles every other error.
    return isPermissionError(error) ? error : null
  }
}
