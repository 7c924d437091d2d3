/** Two HTTP servers that share a record store and a manual clock, against a real provider. */
import { generateKeyPairSync } from 'node:crypto'
import { SignJWT } from 'jose'
import type { Configuration } from 'oidc-provider'
import { describe, expect, onTestFinished, test, vi } from 'vitest'
import type { ApiRoute } from '../../../src/api/index.ts'
import { NoRole, readPerson } from '../../../src/auth/oidc/claims.ts'
import { Oidc } from '../../../src/auth/oidc/index.ts'
import type { OidcOptions } from '../../../src/auth/oidc/options.ts'
import { Sessions } from '../../../src/auth/oidc/sessions.ts'
import { BrokerError } from '../../../src/base/errors.ts'
import { loadConfig } from '../../../src/config/index.ts'
import { Tokens } from '../../../src/features/users/tokens.ts'
import type { AuditedCall } from '../../../src/rpc/access/audit.ts'
import { maskTokens } from '../../../src/rpc/access/token-masking.ts'
import { MemoryRecords } from '../../support/memory-records.ts'
import { AUDIENCE, CLIENT_SECRET, TestProvider } from '../../support/oidc-provider.ts'
import { realScheduler } from '../../support/scheduler.ts'
import { until } from '../../support/wait.ts'
import { echo, openTestApi, token } from '../api/helpers.ts'
import { ManualClock, recordingLogger, tenant } from '../plugin/helpers.ts'

type Fields = Record<'url' | 'verifier' | 'token' | 'detail', string>

const redirectUri = 'http://127.0.0.1/console/'
const HOUR_MS = 3_600_000
const STAFF = { realm_access: { roles: ['staff'] } }
const SETTINGS = {
  issuer: 'https://login.invalid',
  clientId: 'confidential',
  clientSecret: CLIENT_SECRET,
  audience: AUDIENCE,
  rolesClaim: 'realm_access.roles',
  'roles.admin': 'platform',
  'roles.read': 'staff',
  tenantClaim: 'organization',
  'tenantRoles.operate': 'customer',
}
const ROUTES: ApiRoute[] = [
  echo({ path: '/whoami', anyTenant: true, handle: ({ caller }) => caller }),
  { method: 'GET', path: '/events', role: 'read', tag: 'things', summary: 'Waits.', stream: () => () => {} },
]

/** Loads SETTINGS with changes. Null removes a key. */
function optionsOf(changes: Record<string, string | null> = {}, others = ['api.token=0123456789abcdef']): OidcOptions {
  const given = Object.entries({ ...SETTINGS, ...changes }).filter(([, value]) => value !== null)
  const settings = [...others, ...given.map(([key, value]) => `api.oidc.${key}=${value}`)]
  const machine = { hostName: 'box', memoryBytes: 4_000_000_000, cores: 4 }
  return loadConfig({ file: null, settings, environment: {}, machine }).config.api.oidc
}

async function startScene(changes: Record<string, string | null> = {}, configuration: Configuration = {}) {
  const provider = await new TestProvider().start(redirectUri, configuration)
  onTestFinished(() => provider.stop())
  const clock = Object.assign(new ManualClock(), { nowMs: Date.now() })
  const [records, log, audited] = [new MemoryRecords(), recordingLogger(), [] as AuditedCall[]]

  async function startNode(own: Record<string, string | null> = {}) {
    const options = optionsOf({ issuer: provider.issuer, ...changes, ...own })
    const oidc = new Oidc(options, { clock, log, records, checkSession: async () => {} })
    oidc.start()
    const api = await openTestApi({
      oidc,
      clock,
      scheduler: realScheduler(clock),
      log,
      routes: ROUTES,
      tokens: [token('root', 'admin')],
      audit: (call) => audited.push(call),
    })
    onTestFinished(() => api.stop().then(() => oidc.stop()))
    const send = (path: string, bearer = '', init: RequestInit = {}) =>
      fetch(api.address + path, {
        headers: { authorization: `Bearer ${bearer}`, 'content-type': 'application/json' },
        ...init,
      })
    const read = async (response: Response) => ({
      ...((await response.json()) as Fields),
      status: response.status,
    })
    return {
      send,
      whoami: (bearer: string) => send('/api/v1/whoami', bearer).then(read),
      post: (path: string, body: object, bearer = '') =>
        send(`/console/${path}`, bearer, { method: 'POST', body: JSON.stringify({ redirectUri, ...body }) }).then(read),
    }
  }

  const [one, two] = [await startNode(), await startNode()]
  /** Starts a flow on the first node, and returns what finishes it. */
  async function authorize(login: string) {
    const { url, verifier } = await one.post('sign-in/start', {})
    return { verifier, query: await provider.authorize(url, login) }
  }
  const signIn = async (login: string) => await two.post('sign-in', await authorize(login))
  return { provider, clock, records, log, audited, one, two, startNode, authorize, signIn }
}

describe('signing in', () => {
  test.each([
    ['a confidential client', {}, {}],
    ['a public client', { clientId: 'public', clientSecret: null }, {}],
    ['a provider that takes the secret only in a header', {}, { clientAuthMethods: ['client_secret_basic', 'none'] }],
  ] as const)('works across nodes with %s', async (_, changes, configuration) => {
    const { one, signIn, audited } = await startScene(changes, configuration)
    const session = (await signIn('alice')).token
    const alice = { name: 'oidc:alice@example.com', role: 'admin', tenant: null }
    expect(await one.whoami(session)).toEqual({ status: 200, ...alice })
    expect(audited).toMatchObject([{ caller: alice, operation: 'POST /console/sign-in', outcome: 'ok' }])
    expect(maskTokens(session)).toBe('[token]')
  })

  test('asks for UserInfo only if the ID token gives no role', async () => {
    const { provider, one, signIn } = await startScene({}, { conformIdTokenClaims: false })
    expect(await one.whoami((await signIn('bob')).token)).toMatchObject({ role: 'operate', tenant: 'acme' })
    expect(provider.requests).not.toContain('/me')
  })

  test('gives nothing to a person without a role, or whom the provider denies', async () => {
    const { signIn, records, audited } = await startScene()
    expect(await signIn('carol')).toMatchObject({
      status: 403,
      detail: expect.stringContaining(
        '"oidc:carol" has no API role in FlockMQ: no value of the claim "realm_access.roles"',
      ),
    })
    expect((await signIn('nobody')).detail).toBe('The provider refused the sign-in: access_denied (No such account)')
    expect(records.count('markers')).toBe(0)
    expect(audited[0]).toMatchObject({ caller: null, outcome: 'refused', target: { name: 'oidc:carol' } })
  })

  test('redeems a code once, and only for the tab that asked for it', async () => {
    const { two, authorize, log, audited } = await startScene()
    const [first, second] = [await authorize('alice'), await authorize('bob')]
    expect(await two.post('sign-in', { ...first, verifier: second.verifier })).toMatchObject({ status: 400 })
    const code = new URLSearchParams(first.query).get('code')!
    const mixed = { ...second, query: second.query.replace(/code=[^&]+/, `code=${code}`) }
    expect((await two.post('sign-in', mixed)).detail).toContain('invalid_grant')
    expect(await two.post('sign-in', second)).toMatchObject({ status: 200 })
    expect((await two.post('sign-in', second)).detail).toContain('invalid_grant')
    const recorded = JSON.stringify([log.lines, audited])
    for (const secret of [code, first.verifier, CLIENT_SECRET, 'eyJ']) expect(recorded).not.toContain(secret)
  })

  test('names a wrong client secret and a wrong issuer', async () => {
    const { signIn, startNode, provider } = await startScene({ clientSecret: 'wrong' })
    expect((await signIn('alice')).detail).toContain('invalid_client')
    const other = await startNode({ issuer: `${provider.issuer}/realms/none` })
    expect((await other.post('sign-in/start', {})).detail).toBe(
      'Cannot use the OpenID provider in api.oidc.issuer: its metadata has status 404',
    )
  })

  test('refuses malformed bodies, and limits the rate', async () => {
    const { one, clock } = await startScene()
    for (const body of ['', 'null', '{', '{"redirectUri":"javascript:1"}', '{"redirectUri":"http://a/","query":1}'])
      expect((await one.send('/console/sign-in', '', { method: 'POST', body })).status, body).toBe(400)
    const form = { method: 'POST', headers: { 'content-type': 'text/plain' }, body: JSON.stringify({ redirectUri }) }
    expect((await one.send('/console/sign-in/start', '', form)).status).toBe(415)
    for (let i = 0; i < 20; i++) expect(await one.post('sign-in/start', {})).toMatchObject({ status: 200 })
    expect(await one.post('sign-in/start', {})).toMatchObject({ code: 'OVERLOADED' })
    clock.nowMs += 1000
    expect((await one.post('sign-in/start', { asksAgain: true })).url).toContain('max_age=0')
  })
})

describe('a session', () => {
  test('ends on every node at sign-out, with its streams', async () => {
    const { one, two, signIn, clock, audited } = await startScene()
    const session = (await signIn('alice')).token
    const stream = await one.send('/api/v1/events', session)
    expect(await two.post('sign-out', {}, session)).toEqual({ status: 200 })
    expect(await one.whoami(session)).toMatchObject({ status: 401, detail: 'Invalid token: the session has ended' })
    clock.advance(500)
    await expect(stream.text()).rejects.toThrow()
    expect(audited.at(-1)).toMatchObject({ operation: 'POST /console/sign-out', caller: { role: 'admin' } })
  })

  test('outlasts the provider, and ends with its lifetime or with its mapping', async () => {
    const { provider, one, signIn, clock, startNode } = await startScene()
    const session = (await signIn('alice')).token
    provider.isDown = true
    expect((await (await startNode({ 'roles.admin': 'others' })).whoami(session)).detail).toContain(
      'api.oidc has changed',
    )
    clock.nowMs += 8 * HOUR_MS - 1
    expect(await one.whoami(session)).toMatchObject({ status: 200 })
    clock.nowMs += 1
    expect(await one.whoami(session)).toMatchObject({ status: 401, detail: 'Invalid token: the session has expired' })
  })

  test('does not return when its lifetime is raised', async () => {
    const { signIn, clock, startNode } = await startScene()
    const session = (await signIn('alice')).token
    clock.nowMs += 8 * HOUR_MS
    expect((await (await startNode({ sessionSeconds: '86400' })).whoami(session)).detail).toContain('has expired')
  })

  test("ends when an admin of its scope deletes its person's name", async () => {
    const { one, signIn, records, clock } = await startScene()
    const sessions: string[] = []
    for (const login of ['alice', 'alice', 'bob']) sessions.push((await signIn(login)).token)
    const statuses = () => Promise.all(sessions.map(async (each) => (await one.whoami(each)).status))
    const tokens = new Tokens(records, clock)
    await expect(tokens.delete('acme', 'oidc:alice@example.com')).rejects.toThrow('no console session in tenant')
    await expect(tokens.delete(null, 'oidc:alice')).rejects.toThrow('no console session')
    await tokens.delete(null, 'oidc:alice@example.com')
    expect(await statuses()).toEqual([401, 401, 200])
    await tokens.delete('acme', 'oidc:bob')
    expect(await statuses()).toEqual([401, 401, 401])
  })

  test('is not called invalid by a node whose replica lags', async () => {
    const { one, signIn, records } = await startScene()
    const session = (await signIn('alice')).token
    const lagging = vi.spyOn(records, 'get').mockReturnValue(null)
    vi.spyOn(records, 'sync')
      .mockRejectedValueOnce(new BrokerError('NO_QUORUM', 'No quorum'))
      .mockImplementationOnce(async () => lagging.mockRestore())
    expect(await one.whoami(session)).toMatchObject({ status: 503 })
    expect(await one.whoami(session)).toMatchObject({ status: 200 })
  })

  test("displaces its person's oldest ones and the expired ones, but no namesake's and no other tenant's", async () => {
    const [records, clock] = [new MemoryRecords(), new ManualClock()]
    const sessions = new Sessions(optionsOf(), records, clock)
    const create = (subject: string) =>
      sessions.create({ name: 'alice', subject, role: 'admin', tenant: null, grantedBy: 'platform' })
    const others = [
      await create('other'),
      await sessions.create({
        name: 'alice',
        subject: 'alice',
        role: 'operate',
        tenant: tenant('acme'),
        grantedBy: 'customer',
      }),
    ]
    const own: string[] = []
    for (let i = 0; i < 22; i++) own.push(await create('alice'))
    expect([...others, ...own].filter((each) => !sessions.isValid(each))).toEqual(own.slice(0, 2))
    clock.advance(8 * HOUR_MS)
    await create('alice')
    expect([records.count('markers', ''), records.count('markers', 'acme')]).toEqual([1, 1])
  })
})

describe('an access token', () => {
  test('is accepted with the audience, until it expires', async () => {
    const { provider, one, clock, startNode } = await startScene()
    const robot = await provider.robotToken()
    expect(await one.whoami(robot)).toEqual({ status: 200, name: 'oidc:robot', role: 'read', tenant: null })
    expect((await (await startNode({ audience: null })).whoami(robot)).detail).toContain('only with api.oidc.audience')
    const stream = await one.send('/api/v1/events', robot)
    clock.nowMs += 2 * HOUR_MS
    expect(await one.whoami(robot)).toMatchObject({ status: 401, detail: 'Invalid token: the token has expired' })
    const ended = expect(stream.text()).rejects.toThrow()
    clock.advance(500)
    await ended
  })

  test('is refused if it is not for this API, or gives no role', async () => {
    const { provider, one } = await startScene()
    for (const [claims, status, detail] of [
      [{ aud: 'another-service' }, 401, '"aud"'],
      [{ aud: 'confidential' }, 401, '"aud"'],
      [{ aud: undefined }, 401, '"aud"'],
      [{ iss: 'https://other.invalid' }, 401, '"iss"'],
      [{ exp: undefined }, 401, '"exp"'],
      [{ sub: undefined }, 401, '"sub"'],
      [{ cnf: { jkt: 'thumbprint' } }, 401, 'bound to a key'],
      [{ padding: 'x'.repeat(16_384) }, 401, 'more than 16384 characters'],
      [{ realm_access: undefined }, 403, 'the provider sent no claim "realm_access.roles"'],
    ] as const) {
      const response = await one.whoami(await provider.sign({ ...STAFF, ...claims }))
      expect(response).toMatchObject({ status, detail: expect.stringContaining(detail) })
    }
  })

  test('is refused if another key or the client secret has signed it', async () => {
    const { provider, one, clock } = await startScene()
    const claims = { ...STAFF, iss: provider.issuer, aud: AUDIENCE, sub: 'id-1', exp: 2 ** 32 }
    const shared = await new SignJWT(claims)
      .setProtectedHeader({ alg: 'HS256' })
      .sign(Buffer.from(CLIENT_SECRET.repeat(2)))
    expect((await one.whoami(shared)).detail).toContain('algorithm that is not allowed')
    const { privateKey } = generateKeyPairSync('ec', { namedCurve: 'P-256' })
    const foreign = await new SignJWT(claims).setProtectedHeader({ alg: 'ES256', kid: 'key' }).sign(privateKey)
    expect(await one.whoami(await provider.sign(STAFF))).toMatchObject({ status: 200 })
    // The node may fetch the keys again once this time has passed.
    clock.nowMs += 5000
    expect(await one.whoami(foreign)).toMatchObject({ status: 401, detail: expect.stringContaining('known key') })
  })
})

test('a node starts while the provider is down, accepts API tokens, and recovers', async () => {
  const { provider, one, startNode, clock, log } = await startScene()
  const access = await provider.sign(STAFF)
  expect(await one.whoami(access)).toMatchObject({ status: 200 })
  provider.isDown = true
  const late = await startNode()
  expect(await late.whoami('secret-of-root')).toMatchObject({ status: 200, name: 'root' })
  expect(await late.whoami(access)).toMatchObject({ status: 503 })
  expect(await late.post('sign-in/start', {})).toMatchObject({ status: 503 })
  expect(await one.whoami(access)).toMatchObject({ status: 200 })
  await until(() =>
    expect(log.lines.map(({ message }) => message)).toContainEqual(expect.stringContaining('OpenID provider')),
  )
  provider.isDown = false
  clock.nowMs += 5000
  expect(await late.whoami(access)).toMatchObject({ status: 200 })
  expect(await late.post('sign-in/start', {})).toMatchObject({ status: 200 })
})

test.each<[Record<string, string>, object, object | string]>([
  [{}, { groups: ['staff', 'platform'] }, { name: 'oidc:id-1', role: 'admin', tenant: null }],
  [{}, { groups: 'staff', email: 'a@b.c', email_verified: true }, { name: 'oidc:a@b.c', role: 'read' }],
  [{}, { groups: 'staff', email: 'a@b.c' }, { name: 'oidc:id-1' }],
  [{}, { groups: 'staff', preferred_username: `a\n${'b'.repeat(999)}` }, { name: `oidc:a\uFFFD${'b'.repeat(188)}` }],
  [{ nameClaim: 'upn' }, { groups: 'staff', upn: 'a', preferred_username: 'b' }, { name: 'oidc:a' }],
  [{}, { groups: ['admin', 'Staff'] }, 'no value of the claim'],
  [{}, { groups: ['customer'], organization: ['acme'] }, { role: 'operate', tenant: 'acme' }],
  [{}, { groups: ['customer', 'staff'], organization: 'acme' }, { role: 'read', tenant: null }],
  [{}, { groups: ['customer'] }, 'exactly one valid tenant'],
  [{}, { groups: ['customer'], organization: '' }, 'exactly one valid tenant'],
  [{}, { groups: ['customer'], organization: 'a/b' }, 'exactly one valid tenant'],
  [{}, { groups: ['customer'], organization: ['a', 'b'] }, 'exactly one valid tenant'],
  [{ rolesClaim: 'email', 'roles.read': 'a@b.c' }, { email: 'a@b.c', email_verified: true }, { role: 'read' }],
  [{ rolesClaim: 'email', 'roles.read': 'a@b.c' }, { email: 'a@b.c', email_verified: false }, 'no verified claim'],
])('reads a person from claims (%#)', (changes, claims, expected) => {
  const person = readPerson({ sub: 'id-1', ...claims }, optionsOf({ rolesClaim: 'groups', ...changes }))
  if (typeof expected === 'string') expect(person instanceof NoRole && person.message).toContain(expected)
  else expect(person).toMatchObject(expected)
})

test.each<[Record<string, string | null>, string]>([
  [{ issuer: null }, 'api.oidc.issuer: is required'],
  [{ issuer: 'http://login.invalid' }, 'api.oidc.issuer: must be an https URL'],
  [{ issuer: 'https://login.invalid/.well-known/openid-configuration' }, 'api.oidc.issuer: must be an https URL'],
  [{ clientId: null }, 'api.oidc.clientId: is required'],
  [{ audience: 'confidential' }, 'api.oidc.audience: must differ from clientId'],
  [{ 'roles.admin': null, 'roles.read': null, 'tenantRoles.operate': null }, 'no user could sign in'],
  [{ tenantClaim: null }, 'api.oidc.tenantClaim: is required'],
  [{ 'tenantRoles.operate': null }, 'api.oidc.tenantRoles: is required'],
  [{ 'tenantRoles.read': 'staff' }, '"staff" is also in roles'],
])('refuses the configuration %j', (changes, problem) => {
  expect(() => optionsOf(changes)).toThrow(problem)
})

test('refuses a configuration that would leave the API open', () => {
  expect(() => optionsOf({}, [])).toThrow(/api\.token: is required with api\.oidc.*; generate one with `openssl/)
})
