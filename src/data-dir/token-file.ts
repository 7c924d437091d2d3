/**
 * The API token that a node generates if its clients must log in and its configuration has no token. A process that may read
 * the data directory may use the API, so the operator's commands need no further setting.
 */
import { randomBytes } from 'node:crypto'
import { renameSync } from 'node:fs'
import { join } from 'node:path'
import { withTemporary } from '../base/io/atomic-file.ts'
import { readTextFileSync } from '../base/io/text-file.ts'
import type { Logger } from '../base/logging.ts'

export const TOKEN_FILE = 'api-token'
const TOKEN_BYTES = 24
const FORM = new RegExp(`^[0-9a-f]{${2 * TOKEN_BYTES}}$`)
const FILE_BYTES_MAX = 1024

/** Returns the token of a data directory, or null if its file is missing, damaged or not readable for this user. */
export function readGeneratedToken(dataPath: string): string | null {
  try {
    const token = readTextFileSync(join(dataPath, TOKEN_FILE), FILE_BYTES_MAX).trim()
    return FORM.test(token) ? token : null
  } catch {
    return null
  }
}

/**
 * Returns the token of a data directory, and generates it if there is none. If it cannot be stored, as on a full disk,
 * the node still starts, and its API accepts only the stored tokens of the cluster.
 */
export function ensureGeneratedToken(dataPath: string, log: Logger): string {
  const stored = readGeneratedToken(dataPath)
  if (stored !== null) return stored
  const token = randomBytes(TOKEN_BYTES).toString('hex')
  try {
    withTemporary(dataPath, `${token}\n`, 0o600, (temporary) => renameSync(temporary, join(dataPath, TOKEN_FILE)))
  } catch (error) {
    log.warn({ err: error, file: TOKEN_FILE }, 'Cannot store the generated API token: set api.token and reload')
  }
  return token
}
