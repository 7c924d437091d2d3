import { appendFileSync, mkdirSync, renameSync, rmSync, symlinkSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { describe, expect, onTestFinished, test, vi } from 'vitest'
import { FileAuth, type FileAuthOptions } from '../../../src/auth/file.ts'
import { setPassword } from '../../../src/auth/index.ts'
import { hashPassword } from '../../../src/auth/password.ts'
import { type Clock, systemClock } from '../../../src/base/time/clock.ts'
import { DEFAULT_TENANT } from '../../../src/domain/ids.ts'
import type { AuthResult, Identity } from '../../../src/plugin/index.ts'
import { until } from '../../support/wait.ts'
import { authRequest, ManualClock, metricsOf, recordingLogger, temporaryFolder } from '../plugin/helpers.ts'

const hash = (password: string, log2Cost = 4) => hashPassword(password, { log2Cost, blockSize: 8, parallel: 1 })

async function scene(text: string, options: Partial<FileAuthOptions> = {}) {
  const folder = temporaryFolder()
  const path = join(folder, 'users.yml')
  writeFileSync(path, text)
  const logger = recordingLogger()
  const auth = new FileAuth({ path, aclPath: null, clock: systemClock, logger, pollMs: 60_000, ...options })
  await auth.start()
  onTestFinished(() => auth.stop())
  const login = async (username: string | null, password: string | null, clientId = 'c1') =>
    auth.authenticate(authRequest({ username, password, clientId }))
  return { auth, path, folder, logger, login }
}

function identityOf(result: AuthResult): Identity {
  if (result.result !== 'accepted') throw new Error(`refused: ${result.reason}`)
  return result.identity
}

const hashesOf = (auth: FileAuth) => metricsOf(auth).flockmq_auth_hashes_total
const codeOf = (result: AuthResult) => (result.result === 'accepted' ? 0 : result.reasonCode)

describe('logging in', () => {
  test('correct password, wrong password, unknown user, other tenant, no password and no user name', async () => {
    const { login } = await scene(`users:
  - { name: alice, password: "${await hash('secret')}" }
  - { name: bob, tenant: acme, password: "${await hash('bobs')}" }
  - { name: nopassword }`)
    expect(identityOf(await login('alice', 'secret'))).toMatchObject({ tenant: 'default', user: 'alice' })
    expect(identityOf(await login('default/alice', 'secret'))).toMatchObject({ tenant: 'default', user: 'alice' })
    expect(identityOf(await login('acme/bob', 'bobs'))).toMatchObject({ tenant: 'acme', user: 'bob' })
    for (const [name, password] of [
      ['alice', 'wrong'],
      ['alice', ''],
      ['alice', null],
      ['unknown', 'secret'],
      ['acme/alice', 'secret'],
      ['bob', 'bobs'],
      ['', 'secret'],
      ['nopassword', ''],
      ['acme bob/x', 'x'],
      [null, 'secret'],
    ] as const) {
      expect([name, codeOf(await login(name, password))]).toEqual([name, 0x86])
    }
    expect(codeOf(await login(null, null))).toBe(0x87)
  })

  test('a correct password is hashed once until it changes, regardless of other changes to the file', async () => {
    const { auth, login, path } = await scene(`users: [{ name: a, password: "${await hash('one', 8)}" }]`)
    for (let i = 0; i < 5; i++) expect(codeOf(await login('a', 'one'))).toBe(0)
    for (let i = 0; i < 5; i++) expect(codeOf(await login('a', 'two'))).toBe(0x86)
    for (let i = 0; i < 5; i++) expect(codeOf(await login('unknown', 'two'))).toBe(0x86)
    expect(hashesOf(auth)).toBe(1)
    expect(auth.authenticate(authRequest({ username: 'a', password: 'one' }))).not.toBeInstanceOf(Promise)
    await setPassword(path, { user: 'b', password: 'two' })
    await auth.reloadIfChanged()
    expect([codeOf(await login('a', 'one')), hashesOf(auth)]).toEqual([0, 1])
    await setPassword(path, { user: 'a', password: 'two' })
    await auth.reloadIfChanged()
    expect([codeOf(await login('a', 'one')), codeOf(await login('a', 'two'))]).toEqual([0x86, 0])
  })

  test('a thousand clients with one user share one hash', async () => {
    const { auth, login } = await scene(`users: [{ name: a, password: "${await hash('one', 8)}" }]`)
    const results = await Promise.all(Array.from({ length: 1_000 }, (_, i) => login('a', 'one', `c${i}`)))
    expect(results.every((result) => result.result === 'accepted')).toBe(true)
    expect(hashesOf(auth)).toBe(1)
  })

  test('every refusal waits for three times the most expensive hash, without computing it', async () => {
    const clock = new ManualClock()
    const users = `users: [{ name: cheap, password: "${await hash('x')}" }, { name: costly, password: "${await hash('x', 13)}" }]`
    const { auth, login } = await scene(users, { clock })
    expect(codeOf(await login('costly', 'x'))).toBe(0)
    const after = vi.spyOn(clock, 'after')
    const refusals = ['cheap', 'costly', 'unknown'].map((name) => login(name, 'guess'))
    expect(after.mock.calls.map(([ms]) => ms)).toEqual([79, 79, 79])
    clock.advance(79)
    expect((await Promise.all(refusals)).map(codeOf)).toEqual([0x86, 0x86, 0x86])
    expect(hashesOf(auth)).toBe(1)
  })

  test('certificates and anonymous clients', async () => {
    const certificate = { commonName: 'dev', subject: { O: 'acme' }, fingerprint: 'f' }
    const { auth } = await scene('users: []\nanonymous: allow\nacl: { default: allow }', {
      certificates: (listener) => ({ tenantFrom: 'o', userFrom: listener === 'tls' ? 'cn' : 'none' }),
    })
    expect(await auth.authenticate(authRequest({ listener: 'tls', certificate }))).toMatchObject({
      identity: { tenant: 'acme', user: 'dev' },
    })
    expect(await auth.authenticate(authRequest({ listener: 'tls' }))).toMatchObject({
      identity: { tenant: 'default', user: '' },
    })
    // The certificate names a tenant, but anonymous clients are accepted only in the default one.
    expect(codeOf(await auth.authenticate(authRequest({ listener: 'x', certificate })))).toBe(0x87)
  })
})

describe('permissions', () => {
  test('everything is allowed without an ACL and for superusers, and otherwise the rules apply', async () => {
    const one = await hash('x')
    const open = await scene(`users: [{ name: a, password: "${one}" }]`)
    const all = identityOf(await open.login('a', 'x')).permissions
    expect([all.all, all.publish('t', 0, false), all.subscribe('#', 0), all.receive('t')]).toEqual([
      true,
      true,
      true,
      true,
    ])

    const ruled = await scene(`
users: [{ name: a, password: "${one}" }, { name: root, password: "${one}", superuser: true }]
acl: { rules: [{ allow: both, topics: "own/%c/#" }] }`)
    const mine = identityOf(await ruled.login('a', 'x', 'me')).permissions
    expect(mine.all).toBe(false)
    expect([mine.publish('own/me/x', 0, false), mine.publish('own/you/x', 0, false)]).toEqual([true, false])
    expect([mine.subscribe('own/me/#', 1), mine.subscribe('own/#', 1), mine.receive('own/me')]).toEqual([
      true,
      false,
      true,
    ])
    const other = identityOf(await ruled.login('a', 'x', 'you')).permissions
    expect([other.publish('own/me/x', 0, false), other.publish('own/you/x', 0, false)]).toEqual([false, true])
    expect(identityOf(await ruled.login('root', 'x')).permissions.all).toBe(true)
  })

  test('supports the MQTT 5 interoperability suite: anonymous clients, with one filter denied', async () => {
    const { login } = await scene(`
users: []
anonymous: allow
acl: { default: allow, rules: [{ deny: subscribe, topics: test/nosubscribe }] }`)
    const { permissions } = identityOf(await login(null, null))
    expect([permissions.subscribe('test/nosubscribe', 2), permissions.subscribe('test/other', 2)]).toEqual([
      false,
      true,
    ])
    expect([permissions.publish('test/nosubscribe', 0, false), permissions.subscribe('TopicA/#', 0)]).toEqual([
      true,
      true,
    ])
  })

  test('a reload applies to open connections: changed rules, lost superuser status, deleted user', async () => {
    const { auth, login, path } = await scene('users: []')
    const one = await hash('x')
    const put = async (superuser: boolean, topic: string) => {
      writeFileSync(
        path,
        `
users: [{ name: a, password: "${one}", superuser: ${superuser} }]
acl: { rules: [{ allow: both, topics: ${topic} }] }`,
      )
      await auth.reloadIfChanged()
    }
    await put(true, 'old')
    const { permissions } = identityOf(await login('a', 'x'))
    const check = () => [permissions.all, permissions.publish('old', 0, false), permissions.publish('new', 0, false)]
    expect(check()).toEqual([true, true, true])
    await put(false, 'old')
    expect(check()).toEqual([false, true, false])
    const before = auth.generation
    await put(false, 'new')
    expect(permissions.revoked).toBe(false)
    expect(permissions.publish('new', 0, false)).toBe(true)
    expect(check()).toEqual([false, false, true])
    expect(auth.generation).toBe(before + 1)
    writeFileSync(path, 'users: []')
    await auth.reloadIfChanged()
    expect([...check(), permissions.subscribe('new', 0), permissions.receive('new')]).toEqual([
      false,
      false,
      false,
      false,
      false,
    ])
    expect(permissions.revoked).toBe(true)
  })

  test('removing the password of a user revokes its connections', async () => {
    const { auth, login, path } = await scene(`users: [{ name: a, password: "${await hash('x')}" }]`)
    const { permissions } = identityOf(await login('a', 'x'))
    expect([permissions.revoked, permissions.publish('t', 0, false)]).toEqual([false, true])
    writeFileSync(path, 'users: [{ name: a }]')
    await auth.reloadIfChanged()
    expect([permissions.revoked, permissions.publish('t', 0, false)]).toEqual([true, false])
  })

  test('the will of an offline client is authorized by its tenant, user and client id', async () => {
    const password = await hash('x')
    const text = `
users: [{ name: a, password: "${password}" }, { name: certified }]
acl: { rules: [{ deny: publish, client: bad, topics: '#' }, { allow: publish, topics: '%u/state' }] }`
    const { auth, path } = await scene(text)
    const { auth: passwordsOnly } = await scene(text, { certificateUsers: false })
    const may = (user: string, topic = `${user}/state`, clientId = 'c1', by = auth) =>
      by.mayPublishWill({ tenant: DEFAULT_TENANT, user, clientId }, { topic })
    expect([may('a'), may('a', 'b/state'), may('a', 'a/state', 'bad'), may('')]).toEqual([true, false, false, false])
    // A user without a password is assumed to have used a certificate, if a listener allows that.
    for (const user of ['certified', 'unknown']) {
      expect([may(user), may(user, 'b/state'), may(user, `${user}/state`, 'c1', passwordsOnly)]).toEqual([
        ...[true, false, false],
      ])
    }
    writeFileSync(path, text.replace('%u', 'others'))
    await auth.reloadIfChanged()
    expect(may('a')).toBe(false)
  })

  test('rules may be in a file of their own', async () => {
    const folder = temporaryFolder()
    const aclPath = join(folder, 'acl.yml')
    writeFileSync(aclPath, 'acl: { rules: [{ allow: publish, topics: a }] }')
    const { auth, login } = await scene(`users: [{ name: a, password: "${await hash('x')}" }]`, { aclPath })
    const { permissions } = identityOf(await login('a', 'x'))
    expect([permissions.publish('a', 0, false), permissions.publish('b', 0, false)]).toEqual([true, false])
    writeFileSync(aclPath, 'acl: { rules: [{ allow: publish, topics: b }] }')
    await auth.reloadIfChanged()
    expect([permissions.publish('a', 0, false), permissions.publish('b', 0, false)]).toEqual([false, true])
    await expect(scene('users: []\nacl: {}', { aclPath })).rejects.toThrow('Cannot use both')
  })
})

describe('reloading real files', () => {
  const user = async (name: string) => `users: [{ name: ${name}, password: "${await hash('x')}" }]`

  test('a change is reloaded automatically, however the file is written', async () => {
    const { login, path, folder, logger } = await scene(await user('first'))
    writeFileSync(path, await user('written'))
    await until(async () => expect(codeOf(await login('written', 'x'))).toBe(0))
    expect(codeOf(await login('first', 'x'))).toBe(0x86)
    writeFileSync(join(folder, 'draft'), await user('renamed'))
    renameSync(join(folder, 'draft'), path)
    await until(async () => expect(codeOf(await login('renamed', 'x'))).toBe(0))
    await setPassword(path, { user: 'renamed', password: 'y' })
    await until(async () => expect(codeOf(await login('renamed', 'y'))).toBe(0))
    expect(logger.lines.filter((line) => line.level === 'error')).toEqual([])
  })

  test('a file that is modified in place is read only when complete, because half of it may lack the ACL', async () => {
    const users = `users: [{ name: a, password: "${await hash('x')}" }]\n`
    const rules = (topic: string) => `acl: { default: deny, rules: [{ allow: publish, topics: ${topic} }] }\n`
    let changes = 0
    // The plugin waits one second after each change that it detects.
    const after: Clock['after'] = (ms, callback) => {
      if (ms > 999) changes++
      return systemClock.after(ms, callback)
    }
    let nowMs = 0
    const clock = { ...systemClock, after, monotonic: () => nowMs }
    const { login, path } = await scene(users + rules('old'), { pollMs: 20, clock })
    const { permissions } = identityOf(await login('a', 'x'))
    writeFileSync(path, users)
    for (let i = 0; i < 20; i++) {
      const before = changes
      nowMs += 600
      appendFileSync(path, '# more is to come\n')
      await until(() => expect(changes).toBeGreaterThan(before))
      expect(permissions.publish('secret', 0, false)).toBe(false)
    }
    appendFileSync(path, rules('new'))
    await until(() => {
      nowMs += 600
      expect(permissions.publish('new', 0, false)).toBe(true)
    })
    expect(permissions.publish('old', 0, false)).toBe(false)
  })

  test('polling detects a change without a file system notification', async () => {
    // As in Kubernetes, the file is a link through a directory link that gets replaced, so its own directory never
    // changes.
    const real = temporaryFolder()
    for (const name of ['one', 'two']) {
      mkdirSync(join(real, name))
      writeFileSync(join(real, name, 'users.yml'), await user(name))
    }
    symlinkSync(join(real, 'one'), join(real, 'current'))
    const linked = join(temporaryFolder(), 'users.yml')
    symlinkSync(join(real, 'current', 'users.yml'), linked)
    const { login } = await scene('users: []', { path: linked, pollMs: 20 })
    expect(codeOf(await login('one', 'x'))).toBe(0)
    symlinkSync(join(real, 'two'), join(real, 'next'))
    renameSync(join(real, 'next'), join(real, 'current'))
    await until(async () => expect(codeOf(await login('two', 'x'))).toBe(0))
  })

  test('an invalid or missing file keeps the previous users, and is logged once', async () => {
    const { auth, login, path, logger } = await scene(await user('a'))
    const generation = auth.generation
    const errors = () => logger.lines.filter((line) => line.level === 'error').map((line) => line.fields.problem)
    writeFileSync(path, 'users:\n  - nmae: a\n')
    for (let i = 0; i < 3; i++) await auth.reloadIfChanged()
    expect(errors()).toEqual([expect.stringContaining(`line 2: unknown key "nmae"`)])
    expect(codeOf(await login('a', 'x'))).toBe(0)
    expect(auth.generation).toBe(generation)
    rmSync(path)
    for (let i = 0; i < 3; i++) await auth.reloadIfChanged()
    expect(errors()).toHaveLength(2)
    expect(errors()[1]).toContain('there is no such file')
    expect(codeOf(await login('a', 'x'))).toBe(0)
    expect(metricsOf(auth)).toMatchObject({ flockmq_auth_reload_failures_total: 2, flockmq_auth_users: 1 })
    writeFileSync(path, await user('b'))
    await auth.reloadIfChanged()
    expect([codeOf(await login('a', 'x')), codeOf(await login('b', 'x'))]).toEqual([0x86, 0])
  })

  test('a missing or invalid file fails startup', async () => {
    const path = join(temporaryFolder(), 'none.yml')
    await expect(scene('', { path })).rejects.toMatchObject({
      code: 'CONFIG_INVALID',
      message: expect.stringContaining(path),
    })
    await expect(scene('users: 1')).rejects.toMatchObject({ code: 'CONFIG_INVALID' })
  })

  test('a password that is being checked during a reload is not accepted by its old hash', async () => {
    const { auth, login, path } = await scene(`users: [{ name: a, password: "${await hash('old', 12)}" }]`)
    const pending = login('a', 'old')
    writeFileSync(path, await user('b'))
    const reloaded = auth.reloadIfChanged()
    const result = await pending
    await reloaded
    // Either the hash finished before the reload, or the user was already deleted. No permissions outlive the reload.
    if (result.result === 'accepted') expect(result.identity.permissions.all).toBe(false)
    expect(codeOf(await login('a', 'old'))).toBe(0x86)
  })
})
