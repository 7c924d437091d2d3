import { lstatSync, mkdirSync, readdirSync, readFileSync, statSync, symlinkSync, writeFileSync } from 'node:fs'
import { readFile } from 'node:fs/promises'
import { join } from 'node:path'
import { expect, test, vi } from 'vitest'
import { deleteUser, setPassword, userNameReader } from '../../../../src/auth/index.ts'
import { parseStoredPassword, verifyPassword } from '../../../../src/auth/password.ts'
import { parseUsersFile, userKey } from '../../../../src/auth/users-file.ts'
import { temporaryFolder } from '../../plugin/helpers.ts'

async function listUsers(file: string): Promise<{ tenant: string; user: string; superuser: boolean }[]> {
  const { users } = parseUsersFile(await readFile(file, 'utf8'), file)
  return [...users.values()].map(({ tenant, name, superuser }) => ({ tenant, user: name, superuser }))
}

async function accepts(file: string, tenant: string, user: string, password: string): Promise<boolean> {
  const stored = parseUsersFile(readFileSync(file, 'utf8'), file).users.get(userKey(tenant, user))?.password
  return stored ? verifyPassword(stored, Buffer.from(password)) : false
}

test('creates the file, and adds, changes and deletes users', async () => {
  const folder = temporaryFolder()
  const file = join(folder, 'users.yml')
  expect(await setPassword(file, { user: 'alice', password: 'one' })).toBe('added')
  expect(statSync(file).mode & 0o777).toBe(0o600)
  expect(await setPassword(file, { tenant: 'acme', user: 'alice', password: 'two' })).toBe('added')
  expect(await setPassword(file, { user: 'alice', password: 'three' })).toBe('changed')
  expect([await accepts(file, 'default', 'alice', 'three'), await accepts(file, 'default', 'alice', 'one')]).toEqual([
    true,
    false,
  ])
  expect(await accepts(file, 'acme', 'alice', 'two')).toBe(true)
  expect(await listUsers(file)).toEqual([
    { tenant: 'default', user: 'alice', superuser: false },
    { tenant: 'acme', user: 'alice', superuser: false },
  ])
  expect(await deleteUser(file, { user: 'alice' })).toBe(true)
  expect(await deleteUser(file, { user: 'alice' })).toBe(false)
  expect((await listUsers(file)).map((user) => user.tenant)).toEqual(['acme'])
  expect(await deleteUser(file, { tenant: 'acme', user: 'alice' })).toBe(true)
  expect(await setPassword(file, { user: 'again', password: 'x' })).toBe('added')
  expect(readdirSync(folder)).toEqual(['users.yml'])
})

test('an entry without a tenant is split like a login name', async () => {
  const file = join(temporaryFolder(), 'users.yml')
  writeFileSync(file, 'users:\n  - name: acme/alice\n')
  expect(await setPassword(file, { tenant: 'acme', user: 'alice', password: 'one' })).toBe('changed')
  expect(await setPassword(file, { user: 'acme/alice', password: 'two' })).toBe('added')
  expect(await listUsers(file)).toEqual([
    { tenant: 'acme', user: 'alice', superuser: false },
    { tenant: 'default', user: 'acme/alice', superuser: false },
  ])
  expect(await accepts(file, 'default', 'acme/alice', 'two')).toBe(true)
  expect(await deleteUser(file, { tenant: 'acme', user: 'alice' })).toBe(true)
  expect(await accepts(file, 'default', 'acme/alice', 'two')).toBe(true)
})

test('a numeric name is preserved as written', async () => {
  const file = join(temporaryFolder(), 'users.yml')
  writeFileSync(
    file,
    'users:\n  - name: 007\n  - { name: 1e3, tenant: 0x10 }\nacl: { rules: [{ deny: both, client: 0012, topics: a }] }\n',
  )
  expect(await setPassword(file, { user: '007', password: 'one' })).toBe('changed')
  expect(await setPassword(file, { user: 'bob', password: 'two' })).toBe('added')
  expect((await listUsers(file)).map(({ tenant, user }) => `${tenant}/${user}`)).toEqual([
    'default/007',
    '0x10/1e3',
    'default/bob',
  ])
  expect(parseUsersFile(readFileSync(file, 'utf8'), file).acl!.rules[0]!.clients).toEqual(['0012'])
  expect(await deleteUser(file, { tenant: '0x10', user: '1e3' })).toBe(true)
})

test('preserves comments, order, rules and file permissions', async () => {
  const folder = temporaryFolder()
  const file = join(folder, 'users.yml')
  const text = readFileSync('conf/users.example.yml', 'utf8')
  writeFileSync(file, text, { mode: 0o640 })
  const plain = (yaml: string) => yaml.replace(/\$scrypt\S+(?=")/g, '')
  await setPassword(file, { tenant: 'acme', user: 'backend', password: 'new' })
  expect(plain(readFileSync(file, 'utf8'))).toBe(plain(text))
  await setPassword(file, { tenant: 'acme', user: 'extra', password: 'new' })
  await deleteUser(file, { tenant: 'acme', user: 'extra' })
  // Adding a user serializes the file again, which may change white space but nothing else.
  const words = (yaml: string) => plain(yaml).replace(/\s+/g, '')
  expect(words(readFileSync(file, 'utf8'))).toBe(words(text))
  expect(await accepts(file, 'acme', 'backend', 'new')).toBe(true)
  expect(statSync(file).mode & 0o777).toBe(0o640)
})

test('keeps the mosquitto format, with hashes that mosquitto can read', async () => {
  const file = join(temporaryFolder(), 'passwd')
  const hash =
    '$7$101$3lB8uevCJKY5zaYh$wEtm2/H/Ve3/Jduf1vf7Yt1V1KKILCQxZAZlykz1Dr6YZJo/E2df2ERl3W7M3EOHzQLIcp+DfMSAhHQvyYA5EA=='
  writeFileSync(file, `# ours\nalice:${hash}\ndefault/bob:${hash}\n`)
  expect(await setPassword(file, { tenant: 'acme', user: 'carol', password: 'c' })).toBe('added')
  expect(await setPassword(file, { user: 'bob', password: 'b' })).toBe('changed')
  const lines = readFileSync(file, 'utf8').split('\n')
  expect(lines.map((line) => line.split(':')[0])).toEqual(['# ours', 'alice', 'default/bob', 'acme/carol', ''])
  expect(parseStoredPassword(lines[3]!.slice('acme/carol:'.length))).toMatchObject({
    kind: 'pbkdf2',
    iterations: 210_000,
  })
  expect(await accepts(file, 'default', 'bob', 'b')).toBe(true)
  expect(await deleteUser(file, { user: 'alice' })).toBe(true)
  expect(readFileSync(file, 'utf8')).toMatch(/^# ours\ndefault\/bob:.*\nacme\/carol:.*\n$/)
})

test('concurrent edits are all applied', async () => {
  const file = join(temporaryFolder(), 'users.yml')
  const names = Array.from({ length: 4 }, (_, i) => `u${i}`)
  await Promise.all(names.map((user) => setPassword(file, { user, password: user })))
  expect((await listUsers(file)).map(({ user }) => user).sort()).toEqual(names)
})

test('a concurrent write by another process is not lost', async () => {
  const file = join(temporaryFolder(), 'users.yml')
  writeFileSync(file, 'users: []\n')
  // The edit first parses a name after it has read the file, and before it replaces it.
  const readName = vi.fn(userNameReader()).mockImplementationOnce((name) => {
    writeFileSync(file, 'users:\n  - name: theirs\n')
    return userNameReader()(name)
  })
  expect(await setPassword(file, { user: 'a', password: 'a' }, readName)).toBe('added')
  expect((await listUsers(file)).map(({ user }) => user)).toEqual(['theirs', 'a'])
})

test('preserves a symbolic link', async () => {
  const folder = temporaryFolder()
  mkdirSync(join(folder, 'real'))
  writeFileSync(join(folder, 'real', 'users.yml'), 'users: []\n')
  symlinkSync(join(folder, 'real', 'users.yml'), join(folder, 'users.yml'))
  await setPassword(join(folder, 'users.yml'), { user: 'a', password: 'a' })
  expect(lstatSync(join(folder, 'users.yml')).isSymbolicLink()).toBe(true)
  expect(await accepts(join(folder, 'real', 'users.yml'), 'default', 'a', 'a')).toBe(true)
})

test('writes nothing if the file or the name is invalid', async () => {
  const folder = temporaryFolder()
  const file = join(folder, 'users.yml')
  writeFileSync(file, 'users:\n  - nmae: a\n')
  await expect(setPassword(file, { user: 'a', password: 'a' })).rejects.toMatchObject({ code: 'CONFIG_INVALID' })
  expect(readFileSync(file, 'utf8')).toBe('users:\n  - nmae: a\n')
  writeFileSync(file, 'users: []\n')
  await expect(setPassword(file, { tenant: 'a/b', user: 'a', password: 'a' })).rejects.toMatchObject({
    code: 'CONFIG_INVALID',
  })
  await expect(setPassword(file, { user: 'a\nb', password: 'a' })).rejects.toMatchObject({ code: 'CONFIG_INVALID' })
  expect(readFileSync(file, 'utf8')).toBe('users: []\n')
  expect(readdirSync(folder)).toEqual(['users.yml'])
  await expect(setPassword(join(folder, 'no', 'users.yml'), { user: 'a', password: 'a' })).rejects.toThrow('ENOENT')
})

test('with tenantFromUser off, a password file keeps names whole, and cannot name a tenant', async () => {
  const file = join(temporaryFolder(), 'passwd')
  const whole = userNameReader(false)
  writeFileSync(file, '')
  for (const user of ['/a', 'default/b', 'b'])
    expect(await setPassword(file, { user, password: 'x' }, whole)).toBe('added')
  expect(await setPassword(file, { user: '/a', password: 'y' }, whole)).toBe('changed')
  expect(await deleteUser(file, { user: 'b' }, whole)).toBe(true)
  await expect(setPassword(file, { tenant: 'acme', user: 'c', password: 'x' }, whole)).rejects.toThrow('only a YAML')
  expect(readFileSync(file, 'utf8').match(/^[^:\n]+/gm)).toEqual(['/a', 'default/b'])
})
