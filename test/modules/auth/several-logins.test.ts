/** One listener with stored users, a users file and tokens, whose claims select stored roles. */
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { SignJWT } from 'jose'
import { expect, onTestFinished, test } from 'vitest'
import { encodeRole, encodeUser, type Role } from '../../../src/auth/builtin/records.ts'
import type { LoginIdentity } from '../../../src/auth/index.ts'
import { JWT_OPTIONS, type JwtOptions } from '../../../src/auth/jwt/options.ts'
import { hashPasswordForMosquitto } from '../../../src/auth/password.ts'
import { silentLogger } from '../../../src/base/logging.ts'
import { systemClock } from '../../../src/base/time/clock.ts'
import { findAccessNotes } from '../../../src/config/access-notes.ts'
import { loadConfig } from '../../../src/config/index.ts'
import { DEFAULT_TENANT } from '../../../src/domain/ids.ts'
import { EventBus } from '../../../src/events/event-bus.ts'
import type { InboxHead } from '../../../src/inbox/index.ts'
import { isRefusal, SessionAccess } from '../../../src/mqtt/lifecycle/session-access.ts'
import type { AuthRequest, Identity } from '../../../src/plugin/contract.ts'
import { startAuthProviders } from '../../../src/runtime/auth-providers.ts'
import type { UserLimits } from '../../../src/tenant/user-limits.ts'
import { MemoryRecords } from '../../support/memory-records.ts'
import { authRequest, temporaryFolder } from '../plugin/helpers.ts'

const SECRET = 'a secret that signer and broker share'
const HASHES = {
  stored: await hashPasswordForMosquitto('stored', 1),
  filed: await hashPasswordForMosquitto('filed', 1),
}
const CLIENT = { tenant: DEFAULT_TENANT, user: 'alice', clientId: 'c1' }

const token = (claims: object = {}) =>
  new SignJWT({ sub: 'alice', ...claims })
    .setProtectedHeader({ alg: 'HS256' })
    .setExpirationTime('1h')
    .sign(Buffer.from(SECRET))

async function scene(providers = 'builtin,file,jwt') {
  const path = join(temporaryFolder(), 'users')
  writeFileSync(path, `alice:${HASHES.filed}\nbob:${HASHES.filed}\n`)
  const defaults = Object.fromEntries(Object.entries(JWT_OPTIONS).map(([name, option]) => [name, option.default]))
  const context = { clock: systemClock, logger: silentLogger }
  const started = await startAuthProviders(
    {
      ...context,
      auth: providers,
      folder: '.',
      authFile: { path, acl: null, guests: 'none' },
      authJwt: { ...(defaults as JwtOptions), secret: SECRET, algorithms: ['HS256'], rolesClaim: 'groups' },
      certificates: () => ({ tenantFrom: 'none', userFrom: 'cn' }),
    },
    { ...context, events: new EventBus(context) },
    () => Promise.reject(new Error('no module')),
  )
  const { auth } = started
  onTestFinished(async () => {
    await Promise.all(auth.providers.map((provider) => provider.stop()))
    started.passwords.stop()
  })
  const records = new MemoryRecords()
  started.attachRecords(records)
  const setRole = (topic: string, more: Partial<Role> = {}) =>
    records.write([
      encodeRole({
        tenant: 'default',
        name: 'staff',
        rules: [{ effect: 'allow', action: 'both', topics: [topic] }],
        ...more,
      }),
    ])
  const setUser = (more = {}) => {
    const user = { passwordHash: HASHES.stored, roles: ['staff'], disabled: false, clientId: null, createdMs: 1 }
    return records.write([encodeUser({ tenant: 'default', name: 'alice', ...user, ...more })])
  }
  await setRole('a')
  await setUser()
  const login = async (username: string | null, password: string | null, more: Partial<AuthRequest> = {}) =>
    auth.authenticate({ ...authRequest({ username, password, clientId: 'c1' }), ...more })
  /** Returns the provider that accepts a login, or the reason code. */
  const outcome = async (...credentials: Parameters<typeof login>) => {
    const result = await login(...credentials)
    return result.result === 'accepted' ? (result.identity as LoginIdentity).provider : result.reasonCode
  }
  const identify = async (username: string | null, password: string): Promise<Identity> => {
    const result = await login(username, password)
    if (result.result !== 'accepted') throw new Error(result.reason)
    return result.identity
  }
  /** Decides a login's access to an offline session of `alice` that holds a message. */
  const access = async (identity: Identity, limitsSource: string | undefined) => {
    const head = { user: 'alice', queuedMessages: 1, limitsSource } as InboxHead
    const inbox = { head: async () => head, subscriptions: async () => [] }
    const key = { tenant: DEFAULT_TENANT, inbox: 'c1' }
    const decided = await new SessionAccess(
      { auth, inbox } as never,
      { key, identity, cleanStart: false, sessionOwner: 'user' } as never,
    ).decide()
    return isRefusal(decided) ? decided.reasonCode : decided
  }
  return { auth, records, setRole, setUser, login, outcome, identify, access }
}

test('config check names the role of a bare token, and that providers have separate users', () => {
  const settings = ['plugins.auth=builtin,JWT', 'plugins.authJwt.keyFile=key.pem', 'plugins.authJwt.rolesClaim=groups']
  const { config } = loadConfig({
    file: null,
    settings,
    environment: {},
    machine: { hostName: 'n', memoryBytes: 2 ** 32, cores: 2 },
  })
  expect(findAccessNotes(config, 'token').slice(-2)).toEqual([
    expect.stringContaining('a token without "groups" has the user role "default"'),
    expect.stringContaining('the users of builtin, jwt are different users'),
  ])
})

test('the first provider that has the user decides, and a token goes to jwt', async () => {
  const { outcome, setUser } = await scene()
  const certificate = { commonName: 'alice', subject: {}, fingerprint: '' }
  const outcomes = [
    outcome('alice', 'stored'),
    outcome(null, null, { certificate }),
    outcome('bob', 'filed'),
    outcome('alice', await token()),
    outcome(null, await token()),
    outcome('alice', 'filed'),
    outcome('bob', `${await token()}x`),
  ]
  expect(await Promise.all(outcomes)).toEqual(['builtin', 'builtin', 'file', 'jwt', 'jwt', 0x86, 0x86])
  await setUser({ disabled: true })
  expect(await Promise.all([outcome('alice', 'stored'), outcome('alice', 'filed')])).toEqual([0x87, 0x86])
})

test('a user that may be stored is not passed on while the stored users are not loaded', async () => {
  const { outcome, records } = await scene()
  records.setLoaded(false)
  expect(await outcome('alice', 'filed')).toBe(0x88)
})

test('an unknown user gets the refusal of a wrong password, and enhanced authentication reaches jwt', async () => {
  const { auth, login } = await scene('builtin,jwt')
  const refusal = { reasonCode: 0x86, reason: 'bad user name or password' }
  expect(await Promise.all([login('alice', 'wrong'), login('nobody', 'wrong')])).toMatchObject([refusal, refusal])
  const request = {
    ...authRequest(),
    method: 'jwt',
    data: Buffer.from(await token()),
    exchange: {},
    reauthentication: false,
  }
  expect(await auth.authenticateExtended(request)).toMatchObject({ identity: { provider: 'jwt', user: 'alice' } })
})

test("a session and a bound client id are not those of another provider's user of the same name", async () => {
  const { auth, identify, access, setUser } = await scene()
  const [device, person] = [await identify('alice', 'stored'), await identify(null, await token())]
  const [ofDevice, ofPerson] = [device, person].map((identity) => auth.offlineLimits.sourceOf('tcp', identity))
  expect([await access(device, ofDevice), await access(person, ofDevice)]).toEqual(['own', 0x87])
  expect([await access(device, ofPerson), await access(person, ofPerson)]).toEqual([0x87, 'own'])
  await setUser({ clientId: 'c1' })
  expect([await access(device, undefined), await access(person, undefined)]).toEqual(['own', 0x87])
})

test("a session stays its user's if it names no provider, or one that was replaced", async () => {
  const { identify, access } = await scene('builtin,jwt')
  const device = await identify('alice', 'stored')
  expect([await access(device, undefined), await access(device, 'file\0')]).toEqual(['own', 'own'])
})

test("a changed role reaches the will, the limits and the permissions of a token's offline session", async () => {
  const { auth, identify, setRole } = await scene()
  const person = await identify(null, await token({ groups: ['staff'] }))
  const [sender, source] = [auth.storedListener('tcp', person), auth.offlineLimits.sourceOf('tcp', person)]
  const current = () => [
    auth.mayPublishWill(CLIENT, { topic: 'a', qos: 0, retain: false }, sender),
    auth.offlinePermissions(CLIENT, source)!.receive('a'),
    (auth.offlineLimits.lookUp('default', 'alice', source) as UserLimits | undefined)?.queueMessagesMax,
  ]
  expect(current()).toEqual([true, true, undefined])
  const revision = auth.offlineLimits.revision('default')
  await setRole('b', { limits: { queueMessagesMax: 7 } })
  expect([current(), auth.offlineLimits.revision('default') > revision]).toEqual([[false, false, 7], true])
})

test('a will is authorized by the provider that accepted its client', async () => {
  const { auth, identify } = await scene()
  const mayPublish = (identity: Identity) =>
    auth.mayPublishWill(
      { ...CLIENT, user: identity.user },
      { topic: 'b', qos: 0, retain: false },
      auth.storedListener('tcp', identity),
    )
  expect([mayPublish(await identify('alice', 'stored')), mayPublish(await identify('bob', 'filed'))]).toEqual([
    false,
    true,
  ])
})
