import { basename } from 'node:path'
import { readBoundedFileSync } from '../../base/io/bounded-read.ts'
import { describeFileError } from '../../base/io/text-file.ts'
import { usageError } from '../../command/exit.ts'
import { INVITATION_BYTES_MAX, type Invitation, OWN_NAMES, pathInDirectory } from './invitation.ts'

const PRIVATE_KEY = /-----BEGIN [A-Z ]*PRIVATE KEY-----[\s\S]*?-----END [A-Z ]*PRIVATE KEY-----/g

/** Collects the files of an invitation, each under a name of its own. */
export class Attachments {
  readonly files: Invitation['files'] = []

  /** Adds a file under a name like that of `path`, unless it is there already. Returns its path for the settings. */
  add(path: string, content: string | Buffer, isPublic = false): string {
    const wanted = basename(path)
      .slice(-100)
      .replaceAll(/^\W|[^\w.-]/g, '_')
      .toLowerCase()
    const base64 = Buffer.from(content).toString('base64')
    for (let count = 1; ; count++) {
      const name = count === 1 ? wanted : `${count}-${wanted}`
      if (Object.values<string>(OWN_NAMES).includes(name)) continue
      const existing = this.files.find((file) => file.name === name)
      if (existing === undefined) this.files.push({ name, base64, isPublic })
      if (existing === undefined || existing.base64 === base64) return pathInDirectory(name)
    }
  }
}

/** @param source the configuration key or flag that names the file */
export function readNamedFile(source: string, path: string): Buffer {
  try {
    return readBoundedFileSync(path, INVITATION_BYTES_MAX)
  } catch (error) {
    throw usageError(`${source}: cannot read "${path}": ${describeFileError(error)}`)
  }
}

/** A PEM file may hold a CA's key beside its certificate. All other bytes stay as they are. */
export function withoutPrivateKeys(content: Buffer): Buffer {
  return Buffer.from(content.toString('latin1').replaceAll(PRIVATE_KEY, ''), 'latin1')
}
