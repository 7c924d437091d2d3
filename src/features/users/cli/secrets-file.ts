import {
  accessSync,
  closeSync,
  constants,
  existsSync,
  fstatSync,
  fsyncSync,
  ftruncateSync,
  lstatSync,
  openSync,
  readSync,
  renameSync,
  rmSync,
  writeFileSync,
} from 'node:fs'
import { dirname } from 'node:path'
import type { DeviceSecret } from '../../../auth/device-secrets.ts'
import { isIntactSecret } from '../../../auth/generated-secret.ts'
import { syncDirectory } from '../../../base/io/sync-directory.ts'
import { describeFileError } from '../../../base/io/text-file.ts'
import { CommandError, EXIT } from '../../../command/exit.ts'
import { tryLock } from '../../../data-dir/file-lock.ts'
import { parseRows } from '../files/csv.ts'
import { formatSecrets, GUARD_WARNING, isGuarded, SECRETS_HEADER, unguardFormulas } from '../secrets-csv.ts'

const { O_APPEND, O_CREAT, O_NOFOLLOW, O_RDWR, W_OK } = constants
const LINE_FEED = 0x0a
const READ_BYTES = 64 * 1024

/**
 * The file that receives generated secrets. It is written as `PATH.partial`, which a repeated command continues, and is
 * renamed when it is complete. A complete file is neither replaced nor read, because its secrets may have been revoked.
 */
export class SecretsFile {
  readonly path: string
  readonly partialPath: string
  /** The secrets that an interrupted command has left, by login name. */
  readonly earlier = new Map<string, DeviceSecret>()
  /** The number of secrets in the file. */
  count = 0
  #hasGuardedNames = false
  #fd: number | null = null

  /** Checks that the file can be created, but does not create it. */
  constructor(path: string) {
    this.path = path
    this.partialPath = `${path}.partial`
    this.#attempt(EXIT.usage, () => {
      if (/^-|^$|[/\\]$/.test(path)) throw new Error('give the name of a new file, such as secrets.csv')
      this.#requireAbsent()
      if (!existsSync(dirname(path))) throw new Error('its directory does not exist')
      accessSync(dirname(path), W_OK)
    })
  }

  /** Creates the partial file, or reads it into {@link earlier}. It stays locked until it is closed. */
  open(): void {
    this.#attempt(EXIT.usage, () => {
      const fd = openSync(this.partialPath, O_RDWR | O_CREAT | O_APPEND | O_NOFOLLOW, 0o600)
      try {
        if (tryLock(fd, 'exclusive') === 'busy') throw new Error('another command is writing it')
        // In a shared directory, another user could have prepared the file, to choose or to read the secrets.
        const stats = fstatSync(fd)
        if (!stats.isFile() || (process.geteuid && (stats.uid !== process.geteuid() || (stats.mode & 0o077) !== 0))) {
          throw new Error(
            `"${this.partialPath}" must be a file of your own with mode 0600, on a file system that supports modes`,
          )
        }
        this.#requireAbsent()
        this.#recover(fd)
        // The interrupted command may have ended before it flushed its last lines.
        fsyncSync(fd)
        syncDirectory(dirname(this.path))
      } catch (error) {
        closeSync(fd)
        throw error
      }
      this.#fd = fd
    })
  }

  /** Returns once the secrets are on disk. */
  append(secrets: readonly DeviceSecret[]): void {
    if (secrets.length === 0) return
    this.#attempt(EXIT.failed, () => {
      writeFileSync(this.#fd!, formatSecrets(secrets))
      fsyncSync(this.#fd!)
      if (fstatSync(this.#fd!).nlink === 0) throw new Error(`"${this.partialPath}" has been deleted`)
    })
    for (const secret of secrets) this.#count(secret)
  }

  /** Gives the file its final name, unless it has no secrets. Returns warnings about its content. */
  complete(): string[] {
    if (this.count === 0) return []
    this.#attempt(EXIT.failed, () => {
      this.#requireAbsent()
      renameSync(this.partialPath, this.path)
      syncDirectory(dirname(this.path))
    })
    return this.#hasGuardedNames ? [`in "${this.path}", ${GUARD_WARNING}`] : []
  }

  /** Unlocks the file, and deletes it if it has no secrets. */
  close(): void {
    if (this.#fd === null) return
    if (this.count === 0) rmSync(this.partialPath, { force: true })
    closeSync(this.#fd)
    this.#fd = null
  }

  /** Reads the complete lines, and removes an incomplete last one. No user has its secret, because it was not flushed. */
  #recover(fd: number): void {
    const foreign = new Error(`"${this.partialPath}" is not as an interrupted command has left it: move it away`)
    const buffer = Buffer.alloc(READ_BYTES)
    const read = (at: number): Buffer => buffer.subarray(0, readSync(fd, buffer, 0, READ_BYTES, at))
    const header = read(0).toString('latin1', 0, SECRETS_HEADER.length)
    if (!SECRETS_HEADER.startsWith(header)) throw foreign
    writeFileSync(fd, SECRETS_HEADER.slice(header.length))
    for (let at = SECRETS_HEADER.length; ;) {
      const chunk = read(at)
      const end = chunk.lastIndexOf(LINE_FEED) + 1
      if (end === 0 && chunk.length < READ_BYTES) return ftruncateSync(fd, at)
      const rows = end === 0 ? null : parseRows(chunk.toString('utf8', 0, end), ',')
      if (rows === null) throw foreign
      for (const [username = '', password = '', clientId = '', passwordHash = ''] of rows) {
        if (!isIntactSecret({ password, passwordHash })) throw foreign
        const secret = {
          username: unguardFormulas(username),
          password,
          clientId: unguardFormulas(clientId) || null,
          passwordHash,
        }
        this.earlier.set(secret.username, secret)
        this.#count(secret)
      }
      at += end
    }
  }

  #count(secret: DeviceSecret): void {
    this.count++
    this.#hasGuardedNames ||= isGuarded(secret)
  }

  #requireAbsent(): void {
    if (lstatSync(this.path, { throwIfNoEntry: false }) === undefined) return
    throw new Error('it already exists, and is never replaced: choose another name')
  }

  #attempt(exitCode: number, work: () => void): void {
    try {
      work()
    } catch (cause) {
      throw new CommandError(exitCode, `Cannot write secrets to "${this.path}": ${describeFileError(cause)}`, { cause })
    }
  }
}
