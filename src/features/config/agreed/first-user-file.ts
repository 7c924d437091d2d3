/**
 * Connects `plugins.authBuiltin.firstUser` to the rules of `kv/files`. Commands change the same user, so the stored value
 * is not the user but the version of the file that was applied last. Only an edit replaces it, even if all files agree.
 */

import {
  editFirstUser,
  type FirstUserEdit,
  type FirstUserOptions,
  firstUserKeys,
} from '../../../auth/builtin/first-user.ts'
import { digestOfHash } from '../../../auth/builtin/first-user-marks.ts'
import { decodeUser } from '../../../auth/builtin/records.ts'
import { civilNow } from '../../../base/time/civil-time.ts'
import type { RecordStore } from '../../../kv/client/record-store.ts'
import { defined, type Fields } from '../../../kv/files/decide.ts'
import { FileFollower, type FollowerParts } from '../../../kv/files/follower.ts'
import { digestField, fileRecord, sectionOf } from '../../../kv/files/records.ts'
import type { SettingChange } from '../../../kv/meta/index.ts'
import { mayHaveBeenDeleted } from '../../audit/reader.ts'

export const FIRST_USER_KIND = 'first-user'
const KEY = 'plugins.authBuiltin.firstUser'

export interface FirstUserFileParts extends FollowerParts {
  records: RecordStore
}

export class FirstUserFile {
  readonly #parts: FirstUserFileParts
  readonly #follower: FileFollower
  #options: FirstUserOptions = { name: null, passwordHash: null }
  #file: Fields = {}
  /** The first or last applied file of this process. It stands in for a record that the cluster lacks. */
  #last: Fields | null = null

  constructor(parts: FirstUserFileParts) {
    this.#parts = parts
    this.#follower = new FileFollower(parts, {
      name: FIRST_USER_KIND,
      nodes: () => [],
      deletes: () => false,
      target: {
        section: sectionOf(FIRST_USER_KIND),
        noun: 'user',
        blocked: () => null,
        inForce: () => this.#inForce(),
        isStored: () => true,
        keeps: (_key, field, from, to) => to === undefined || (from !== undefined && !this.#isEdited(field)),
        store: (_key, value, changes) => this.#store(value, changes),
        refused: (_key, reason) => parts.log.warn({ reason }, 'Cannot change the first user'),
      },
    })
    this.#follower.start()
  }

  /** Waits until the file is stored, for at most `msMax`. Attempts continue in the background until {@link stop}. */
  async apply(options: FirstUserOptions, msMax: number): Promise<void> {
    this.#file = await fieldsOf(options)
    this.#options = options
    this.#last ??= this.#file
    // A file without the user is recorded too. Otherwise a lost record would make an old file look edited.
    this.#follower.replace(new Map([[KEY, this.#file]]))
    await this.#follower.settled(msMax)
  }

  /** Returns the warnings that the response to a reload shows. */
  warnings(before: FirstUserOptions): string[] {
    const warnings: string[] = []
    if (before.name !== null && before.name !== this.#options.name)
      warnings.push(`${KEY}: this does not delete the user "${before.name}"; use \`flockmq users\` for that`)
    if (this.#follower.unstored(KEY) !== null) {
      const reason = this.#follower.refusalOf(KEY) ?? 'that needs a quorum, and the node keeps trying'
      warnings.push(`${KEY}: the change is not stored: ${reason}`)
    } else if (before.passwordHash !== this.#options.passwordHash || before.name !== this.#options.name) {
      warnings.push(...this.#keptCommands())
    }
    return warnings
  }

  stop(): void {
    this.#follower.stop()
  }

  #keptCommands(): string[] {
    const { name, passwordHash } = this.#options
    const key = firstUserKeys(this.#options).at(-1)
    if (key === undefined) return []
    const user = this.#parts.records.get(key)
    if (user === null) return [`${KEY}: the user "${name}" stays deleted; create it with \`flockmq users\``]
    if (decodeUser(user).passwordHash === passwordHash) return []
    return [`${KEY}: the user "${name}" keeps the password that a command set; change it with \`flockmq users passwd\``]
  }

  #inForce(): Fields {
    const { state } = this.#parts.meta
    return (state.isFormed ? fileRecord(state, FIRST_USER_KIND, KEY)?.value : this.#last) ?? {}
  }

  #isEdited(field: string): boolean {
    const { meta, self } = this.#parts
    const before = fileRecord(meta.state, FIRST_USER_KIND, KEY)?.files[self] ?? this.#last
    return before?.[field] !== this.#file[field]
  }

  /** Users and settings cannot share a write. The user comes first, so that a crash repeats the edit and loses none. */
  async #store(value: Fields, changes: readonly SettingChange[]): Promise<boolean> {
    const { records, meta, clock } = this.#parts
    const [file, options, inForce] = [this.#file, this.#options, this.#inForce()]
    const isNew = (field: string): boolean => value[field] !== inForce[field] && this.#isEdited(field)
    const edited = {
      name: isNew('name'),
      password: isNew('passwordHash'),
      role: isNew('backendRole') || isNew('deviceRole'),
    }
    if (Object.values(edited).includes(true)) {
      const edit: FirstUserEdit = {
        ...edited,
        hadPassword: async (passwordHash) =>
          (await fieldsOf({ ...options, passwordHash })).passwordHash === inForce.passwordHash,
        // A block that returns to the file most likely names what it named before.
        mayHaveBeenDeleted: async (key) => inForce.name === undefined || (await mayHaveBeenDeleted(records, key)),
      }
      if (!(await editFirstUser(records, options, edit, Math.floor(civilNow(clock))))) return false
    }
    if (changes.length > 0 && !(await meta.write('setting', changes))) return false
    this.#last = file
    return true
  }
}

/** The digest of the hash covers the name too, so that a renamed user also gets the password. */
async function fieldsOf({ name, passwordHash, backendRole, deviceRole }: FirstUserOptions): Promise<Fields> {
  if (name === null || passwordHash === null) return {}
  const stretched = await digestOfHash(passwordHash, `${KEY} ${name}`)
  return defined({
    name,
    passwordHash: digestField(stretched),
    backendRole: backendRole ?? undefined,
    deviceRole: deviceRole ?? undefined,
  })
}
