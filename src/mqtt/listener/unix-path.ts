import { chmod, chown, lstat, unlink } from 'node:fs/promises'
import { connect } from 'node:net'
import { BrokerError } from '../../base/errors.ts'

/** Longest path that fits into a socket address of Linux, its terminating zero excluded. */
const PATH_BYTES_MAX = 107

/** Rejects with CONFIG_INVALID if no socket can be created at the path. Resolves with true if one exists there. */
export async function checkUnixPath(listener: string, path: string): Promise<boolean> {
  const refuse = refusalOf(listener, path)
  if (Buffer.byteLength(path) > PATH_BYTES_MAX) throw refuse(`is longer than ${PATH_BYTES_MAX} bytes`)
  const file = await lstat(path).catch(() => null)
  if (file?.isSocket() === false) throw refuse('exists and is not a socket; choose another path, or remove it')
  return file !== null
}

function refusalOf(listener: string, path: string): (problem: string) => BrokerError {
  return (problem) => new BrokerError('CONFIG_INVALID', `mqtt.listeners.${listener}.path: "${path}" ${problem}`)
}

/**
 * Removes a stale unix socket file left by a crashed process. Rejects with CONFIG_INVALID if the socket is in use or
 * the path is not a socket.
 */
export async function clearUnixPath(listener: string, path: string): Promise<void> {
  const refuse = refusalOf(listener, path)
  if (!(await checkUnixPath(listener, path))) return
  if (await isListenedOn(path)) throw refuse('is in use by another process; stop that one, or choose another path')
  await unlink(path).catch((error: NodeJS.ErrnoException) => {
    if (error.code !== 'ENOENT') throw refuse(`is a stale socket that cannot be removed: ${error.code}`)
  })
}

/** Returns a function that gives a new socket file at this path the owner and mode of the present one. */
export async function saveAccess(path: string): Promise<() => Promise<void>> {
  const file = await lstat(path).catch(() => null)
  return async () => {
    // Only root may give a file to another user. The mode is restored even then.
    if (file?.isSocket()) await Promise.allSettled([chown(path, file.uid, file.gid), chmod(path, file.mode)])
  }
}

/**
 * Probes the socket. Only a refused connection proves that it is unused; a full backlog or a permission error does not.
 */
function isListenedOn(path: string): Promise<boolean> {
  return new Promise((resolve) => {
    const probe = connect(path)
    probe.once('connect', () => {
      probe.destroy()
      resolve(true)
    })
    probe.once('error', (error: NodeJS.ErrnoException) => {
      resolve(error.code !== 'ECONNREFUSED' && error.code !== 'ENOENT')
    })
  })
}
