import { randomBytes } from 'node:crypto'
import { chmod, chown, open, realpath, rename, rm, stat } from 'node:fs/promises'
import { dirname, join } from 'node:path'
import type { Document, YAMLMap, YAMLSeq } from 'yaml'
import { BrokerError } from '../base/errors.ts'
import { yaml } from '../base/io/libraries.ts'
import { syncDirectory } from '../base/io/sync-directory.ts'
import { readListFile } from '../base/io/text-file.ts'
import { compareAndSet, RETRY } from '../base/scheduling/compare-and-set.ts'
import { DEFAULT_TENANT } from '../domain/ids.ts'
import { fingerprint } from './file-watch.ts'
import { splitUserName, type UserNameReader } from './identity.ts'
import { hashPassword, hashPasswordForMosquitto } from './password.ts'
import { isLineFormat, NO_NUMBERS, nameOf, parseUsersFile, userKey } from './users-file.ts'

/** Identifies a user in the users file. `tenant` defaults to the default tenant. */
export interface UserName {
  tenant?: string
  user: string
}

/** Maximum attempts at an edit when another process changes the file concurrently. */
const TRIES_MAX = 5
const NEW_FILE = '# FlockMQ users. Change passwords with "flockmq passwd".\nusers: []\n'

/**
 * Sets a user's password, creating the user and the file if needed. Preserves the file's format, comments, order and
 * rules. Throws CONFIG_INVALID if the file is invalid before or after the edit.
 * @param user its password gets a slow hash, unless `passwordHash` is given
 */
export async function setPassword(
  file: string,
  user: UserName & { password: string; passwordHash?: string },
  readName: UserNameReader = splitUserName,
): Promise<'added' | 'changed'> {
  const tenant = user.tenant ?? DEFAULT_TENANT
  let existed = false
  await edit(file, readName, async (text) => {
    existed = parseUsersFile(text, file, readName).users.has(userKey(tenant, user.user))
    if (!isLineFormat(text, file))
      return setInYaml(text, tenant, user.user, user.passwordHash ?? (await hashPassword(user.password)), readName)
    return setInLines(
      text,
      tenant,
      user.user,
      user.passwordHash ?? (await hashPasswordForMosquitto(user.password)),
      readName,
    )
  })
  return existed ? 'changed' : 'added'
}

/** Deletes a user. Returns false if there is no such user. */
export async function deleteUser(
  file: string,
  user: UserName,
  readName: UserNameReader = splitUserName,
): Promise<boolean> {
  const tenant = user.tenant ?? DEFAULT_TENANT
  let existed = false
  await edit(file, readName, (text) => {
    existed = parseUsersFile(text, file, readName).users.has(userKey(tenant, user.user))
    if (!existed) return text
    if (!isLineFormat(text, file)) return deleteInYaml(text, tenant, user.user, readName)
    const rest = setInLines(text, tenant, user.user, null, readName)
    // If the last user was deleted from a file with a YAML extension, write an empty `users` list. A running node would
    // refuse to reload a blank YAML file, and so would keep the deleted user.
    return isLineFormat(rest, file) ? rest : `${rest}${NEW_FILE}`
  })
  return existed
}

function setInYaml(text: string, tenant: string, name: string, hash: string, readName: UserNameReader): string {
  const document = yaml().parseDocument(text, NO_NUMBERS)
  const users = usersOf(document)
  const entry = users.items.find((item) => isUser(item, tenant, name, readName)) as YAMLMap | undefined
  const old = entry?.get('password', true)
  // Replace only the password hash in the text. Serializing the YAML document would keep its comments but not its white
  // space.
  if (yaml().isScalar(old) && old.range) return `${text.slice(0, old.range[0])}"${hash}"${text.slice(old.range[1])}`
  if (entry) entry.set('password', hash)
  else
    users.add(
      document.createNode(
        isPlain(tenant, name, readName) ? { name, password: hash } : { name, tenant, password: hash },
      ),
    )
  // Switch the list to YAML block style: an initial "users: []" is in flow style, which would put all users on one long
  // line.
  if (users.items.length > 0) users.flow = false
  return document.toString({ lineWidth: 0 })
}

function deleteInYaml(text: string, tenant: string, name: string, readName: UserNameReader): string {
  const document = yaml().parseDocument(text, NO_NUMBERS)
  const users = usersOf(document)
  users.items = users.items.filter((item) => !isUser(item, tenant, name, readName))
  return document.toString({ lineWidth: 0 })
}

function usersOf(document: Document): YAMLSeq {
  const users = document.get('users')
  if (yaml().isSeq(users)) return users
  throw new BrokerError('CONFIG_INVALID', 'Cannot change the users: "users:" is not a list in the users file')
}

function isUser(item: unknown, tenant: string, name: string, readName: UserNameReader): boolean {
  if (!yaml().isMap(item)) return false
  const given = item.get('tenant')
  const found = nameOf(String(item.get('name')), given === undefined ? null : String(given), readName)
  return found.user === name && found.tenant === tenant
}

/**
 * True if the users file can list this user by name alone, instead of as `tenant/name`. That requires the default
 * tenant and a name that is not split.
 */
function isPlain(tenant: string, name: string, readName: UserNameReader): boolean {
  return tenant === DEFAULT_TENANT && readName(name).user === name
}

function setInLines(text: string, tenant: string, name: string, hash: string | null, readName: UserNameReader): string {
  const fits = (line: string): boolean => {
    const colon = line.indexOf(':')
    if (colon < 1 || line.trimStart().startsWith('#')) return false
    const found = readName(line.slice(0, colon).trim())
    return found.tenant === tenant && found.user === name
  }
  const lines = text.trim() === '' ? [] : text.replace(/\r?\n$/, '').split(/\r?\n/)
  const at = lines.findIndex(fits)
  const full = isPlain(tenant, name, readName) ? name : `${tenant}/${name}`
  if (hash !== null && readName(full).tenant !== tenant) {
    const advice = 'with plugins.tenantFromUser: false, only a YAML users file can name a tenant'
    throw new BrokerError('CONFIG_INVALID', `Cannot add a user to tenant "${tenant}": ${advice}`)
  }
  if (hash === null) lines.splice(at, 1)
  else if (at >= 0) lines[at] = `${lines[at]!.slice(0, lines[at]!.indexOf(':'))}:${hash}`
  else lines.push(`${full}:${hash}`)
  return `${lines.join('\n')}\n`
}

/** The last pending edit of each users file, so that this process edits a file one change at a time. */
const editing = new Map<string, Promise<void>>()

async function edit(
  file: string,
  readName: UserNameReader,
  change: (text: string) => string | Promise<string>,
): Promise<void> {
  // If the file is a symbolic link, edit the file that it points to, so that the link is preserved.
  const target = await realpath(file).catch(() => file)
  const before = editing.get(target)
  const mine = (before ?? Promise.resolve()).catch(() => {}).then(() => editAlone(target, file, readName, change))
  editing.set(target, mine)
  try {
    await mine
  } finally {
    if (editing.get(target) === mine) editing.delete(target)
  }
}

function editAlone(
  target: string,
  shown: string,
  readName: UserNameReader,
  change: (text: string) => string | Promise<string>,
): Promise<void> {
  const contended = () => new BrokerError('CONFLICT', `Cannot change "${shown}": another process keeps modifying it`)
  return compareAndSet(TRIES_MAX, contended, async () => {
    const before = await fingerprint(target)
    const text = before === 'missing' ? NEW_FILE : await readListFile(target)
    const changed = await change(text)
    if (changed === text) return
    // Parse the edited text before saving it, so that a good users file is never replaced by one that the broker cannot
    // read.
    parseUsersFile(changed, shown, readName)
    return (await replace(target, changed, before)) ? undefined : RETRY
  })
}

/**
 * Replaces the file atomically, by syncing a temporary file and renaming it. Returns false if the file has changed
 * since it was read.
 */
async function replace(target: string, text: string, before: string): Promise<boolean> {
  const directory = dirname(target)
  const temporary = join(directory, `.users-${randomBytes(6).toString('hex')}.tmp`)
  try {
    const old = before === 'missing' ? null : await stat(target)
    const handle = await open(temporary, 'wx', 0o600)
    try {
      await handle.writeFile(text)
      await handle.sync()
    } finally {
      await handle.close()
    }
    if (old) {
      await chmod(temporary, old.mode & 0o7777)
      // Try to give the new file the old file's owner, and ignore a failure. Only root is allowed to change a file's
      // owner.
      await chown(temporary, old.uid, old.gid).catch(() => {})
    }
    if ((await fingerprint(target)) !== before) return false
    await rename(temporary, target)
    syncDirectory(directory)
    return true
  } finally {
    await rm(temporary, { force: true })
  }
}
