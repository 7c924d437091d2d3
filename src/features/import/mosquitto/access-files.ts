import { userNameReader } from '../../../auth/identity.ts'
import { parseStoredPassword } from '../../../auth/password.ts'
import { parseAclFile } from '../../../auth/users-file.ts'
import { type Conversion, uniqueName } from '../conversion.ts'
import { type Directive, pathOf } from './directives.ts'

/** Copies mosquitto's password and ACL files into the output. Listeners that share a file also share its copy. */
export class AccessFiles {
  /** The path of each copy, by its extension and the path of the original. */
  readonly #copies = new Map<string, string>()
  readonly #names = new Set<string>()
  readonly #conversion: Conversion

  constructor(conversion: Conversion) {
    this.#conversion = conversion
  }

  /** Returns the path of the users file for a `password_file` line, or of an empty one. */
  users(directive: Directive | undefined): string {
    return this.#copy('users', 'passwd', directive, (file) => {
      const users = directive ? readPasswords(directive, file, this.#conversion) : []
      return [...users].map(([name, { hash }]) => `${name}:${hash}\n`).join('')
    })
  }

  acl(directive: Directive): string {
    return this.#copy('mosquitto', 'acl', directive, (file) => {
      const text = this.#conversion.read(directive, file)
      // mosquitto denies everything if its ACL file has no rules, but FlockMQ would not recognize such a file's format.
      // Add a rule that denies all topics, which has the same effect.
      const rules = /^[ \t]*[^#\s]/m.test(text) ? text : `${text}\ntopic deny #\n`
      parseAclFile(rules, file, userNameReader(false))
      return rules
    })
  }

  #copy(name: string, extension: string, directive: Directive | undefined, convert: (file: string) => string): string {
    const file = directive ? pathOf(directive, this.#conversion) : ''
    const key = `${extension} ${file}`
    if (!this.#copies.has(key)) {
      this.#copies.set(key, this.#conversion.addFile(`${uniqueName(name, this.#names)}.${extension}`, convert(file)))
    }
    return this.#copies.get(key)!
  }
}

type Passwords = Map<string, { hash: string; where: string }>

/**
 * Reads a mosquitto password file, and returns the password hashes by user name. Lines that FlockMQ would reject are
 * reported and skipped. Of several lines for one user, the last counts, as in mosquitto 2.0.11.
 */
function readPasswords(directive: Directive, file: string, conversion: Conversion): Passwords {
  const users: Passwords = new Map()
  for (const [index, line] of conversion.read(directive, file).split('\n').entries()) {
    if (/^\s*(#|$)/.test(line)) continue
    const where = `${file}:${index + 1}`
    const colon = line.indexOf(':')
    const [name, hash] = [line.slice(0, Math.max(0, colon)).trim(), line.slice(colon + 1).trim()]
    const skip = (reason: string, at = where) =>
      conversion.note('unconverted', { where: at, name: `user ${name}`.trim() }, reason)
    if (name === '' || /[\p{Cc}\uFFFD]/u.test(name)) skip('expected "user:hash" in UTF-8')
    else if (parseStoredPassword(hash) === null) skip('the password is not a supported hash; run `mosquitto_passwd -U`')
    else {
      const earlier = users.get(name)
      if (earlier !== undefined) {
        const text = `duplicate user: the password on line ${index + 1} applies, as in mosquitto 2.0.11`
        skip(`${text}; if your version used this line, the password changes`, earlier.where)
      }
      users.set(name, { hash, where })
    }
  }
  if (users.size === 0) conversion.note('changed', directive, 'the file has no usable user')
  return users
}
