import { generateKeyPairSync, type KeyObject } from 'node:crypto'
import { writeFileSync } from 'node:fs'
import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import { join } from 'node:path'
import { type JWTPayload, SignJWT } from 'jose'
import { describe, expect, onTestFinished, test } from 'vitest'
import { encodeRole, encodeUser, type Role } from '../../../src/auth/builtin/records.ts'
import { currentLimits } from '../../../src/auth/index.ts'
import { JwtAuth } from '../../../src/auth/jwt/index.ts'
import { RemoteKeys } from '../../../src/auth/jwt/jwks.ts'
import { SigningKeys } from '../../../src/auth/jwt/key-revocation.ts'
import { type Key, KeySet, parseKeys } from '../../../src/auth/jwt/keys.ts'
import { checkJwtOptions, JWT_OPTIONS, type JwtOptions } from '../../../src/auth/jwt/options.ts'
import { verifyToken } from '../../../src/auth/jwt/verify.ts'
import { LoginWait } from '../../../src/plugin/login-wait.ts'
import { MemoryRecords } from '../../support/memory-records.ts'
import { until } from '../../support/wait.ts'
import { authRequest, ManualClock, recordingLogger, temporaryFolder } from '../plugin/helpers.ts'

const SECRET = 'a secret that signer and broker share'
const NOW_S = 1_000
const old = generateKeyPairSync('ec', { namedCurve: 'P-256' })
const rotated = generateKeyPairSync('ec', { namedCurve: 'P-256' })
const jwk = (kid: string, key: KeyObject) => ({ ...key.export({ format: 'jwk' }), kid }) as never
const pem = (key: KeyObject) => key.export({ type: 'spki', format: 'pem' }) as string

function optionsOf(given: Partial<JwtOptions>): JwtOptions {
  const defaults = Object.entries(JWT_OPTIONS).map(([name, option]) => [name, option.default])
  return { ...(Object.fromEntries(defaults) as JwtOptions), ...given }
}

function auth(given: Partial<JwtOptions> = {}) {
  const clock = new ManualClock()
  clock.nowMs = NOW_S * 1000
  const options = optionsOf({ secret: SECRET, algorithms: ['HS256'], ...given })
  const plugin = new JwtAuth(options, { clock, logger: recordingLogger(), folder: temporaryFolder() })
  const records = new MemoryRecords()
  plugin.attach(records)
  return { clock, plugin, records }
}

const sign = (claims: Record<string, unknown>, key: KeyObject | string = SECRET, header = {}) =>
  new SignJWT({ sub: 'alice', exp: NOW_S + 60, ...claims } as JWTPayload)
    .setProtectedHeader({ alg: typeof key === 'string' ? 'HS256' : 'ES256', ...header })
    .sign(typeof key === 'string' ? Buffer.from(key) : key)

const show = async (plugin: JwtAuth, token: string, clientId = 'c1') =>
  plugin.authenticate(authRequest({ clientId, password: token }))

describe('a token', () => {
  test('provides the identity and its expiry time', async () => {
    const { plugin } = auth({
      tenantClaim: 'https://example.org/tenant',
      userClaim: 'who.name',
      attributeClaims: ['site'],
    })
    const token = await sign({ 'https://example.org/tenant': 'acme', who: { name: 'bob' }, site: 7 })
    expect(await show(plugin, token)).toMatchObject({
      result: 'accepted',
      identity: { tenant: 'acme', user: 'bob', attributes: { site: '7' }, expiresAtMs: (NOW_S + 65) * 1000 },
    })
  })

  const refusals: [string, Partial<JwtOptions>, () => Promise<string>, number][] = [
    ['not a token', {}, async () => 'password', 0x86],
    ['another secret', {}, () => sign({}, 'another secret that nobody here knows'), 0x86],
    ['it has expired', {}, () => sign({ exp: NOW_S - 6 }), 0x86],
    ['it is not valid yet', {}, () => sign({ nbf: NOW_S + 6 }), 0x86],
    ['it never expires', {}, () => sign({ exp: undefined }), 0x86],
    ['another issuer', { issuer: ['https://a'] }, () => sign({ iss: 'https://b' }), 0x86],
    ['another audience', { audience: ['mqtt'] }, () => sign({ aud: 'mail' }), 0x86],
    ['no audience', { audience: ['mqtt'] }, () => sign({}), 0x86],
    ['another client_id', { audience: ['mqtt'] }, () => sign({ client_id: 'mail' }), 0x86],
    [
      'our client_id, for another audience',
      { audience: ['mqtt'] },
      () => sign({ aud: 'mail', client_id: 'mqtt' }),
      0x86,
    ],
    ['too many roles', { rolesClaim: 'groups' }, () => sign({ groups: Array(257).fill('g') }), 0x87],
    ['too long roles', { rolesClaim: 'groups' }, () => sign({ groups: Array(100).fill('g'.repeat(100)) }), 0x87],
    ['an algorithm that is not allowed', { algorithms: ['HS512'] }, () => sign({}), 0x86],
    ['no signature', {}, async () => `${btoa('{"alg":"none"}')}.${btoa('{"sub":"a","exp":2000}')}.`, 0x86],
    ['no tenant', { tenantClaim: 'tenant' }, () => sign({}), 0x87],
    ['an invalid tenant name', { tenantClaim: 'tenant' }, () => sign({ tenant: 'a/b' }), 0x87],
    ['no user', {}, () => sign({ sub: undefined }), 0x87],
    ['another client id', { clientIdClaim: 'device' }, () => sign({ device: 'c2' }), 0x87],
    ['invalid permissions', { permissionsClaim: 'acl' }, () => sign({ acl: { publsh: 'a' } }), 0x87],
  ]
  test.each(refusals)('is refused: %s', async (_, options, token, reasonCode) => {
    expect(await show(auth(options).plugin, await token())).toMatchObject({ result: 'refused', reasonCode })
  })

  test.each([{ aud: 'mqtt' }, { aud: ['account', 'mqtt'] }, { client_id: 'mqtt' }])(
    'with %j is for the broker',
    async (claims) => {
      expect(await show(auth({ audience: ['mqtt'] }).plugin, await sign(claims))).toMatchObject({ result: 'accepted' })
    },
  )

  test('carries permissions in the ACL vocabulary, and allows nothing if the claim is missing', async () => {
    const { plugin } = auth({ permissionsClaim: 'acl' })
    const permissions = async (acl: unknown) => {
      const result = await show(plugin, await sign({ acl }))
      if (result.result !== 'accepted') throw new Error(result.reason)
      return result.identity.permissions
    }
    const short = await permissions({ publish: 'up/%u/%c', subscribe: ['down/%c/#', 'news'] })
    expect([short.publish('up/alice/c1', 0, false), short.publish('up/alice/c2', 0, false)]).toEqual([true, false])
    expect([short.subscribe('down/c1/#', 0), short.subscribe('down/#', 0), short.receive('news')]).toEqual([
      ...[true, false, true],
    ])
    const ordered = await permissions([
      { deny: 'both', topics: 'a/secret/#' },
      { allow: 'both', topics: ['a/#'] },
    ])
    expect([ordered.publish('a/b', 0, false), ordered.publish('a/secret/b', 0, false)]).toEqual([true, false])
    expect((await permissions('all')).all).toBe(true)
    expect((await permissions(undefined)).publish('a', 0, false)).toBe(false)
  })

  test('can be sent as the user name, or by enhanced authentication, which also renews it', async () => {
    const token = await sign({})
    const byName = auth({ tokenFrom: 'username' }).plugin
    expect(await byName.authenticate(authRequest({ username: token }))).toMatchObject({ result: 'accepted' })
    const extended = (method: string, data: string | null) =>
      auth().plugin.authenticateExtended({
        ...authRequest(),
        method,
        data: data === null ? null : Buffer.from(data),
        exchange: {},
        reauthentication: true,
      })
    expect(await extended('jwt', token)).toMatchObject({ result: 'accepted', data: null })
    expect(await extended('jwt', null)).toMatchObject({ result: 'refused' })
    expect(await extended('other', token)).toMatchObject({ reasonCode: 0x8c })
  })
})

describe('stored roles', () => {
  function scene(options: Partial<JwtOptions> = {}) {
    const { plugin, records } = auth({ rolesClaim: 'realm_access.roles', ...options })
    const setRole = (name: string, effect: 'allow' | 'deny', topic: string, more: Partial<Role> = {}) =>
      records.write([
        encodeRole({ tenant: 'default', name, rules: [{ effect, action: 'both', topics: [topic] }], ...more }),
      ])
    const connect = async (roles?: unknown, claims = {}) => {
      const result = await show(plugin, await sign({ realm_access: { roles }, ...claims }))
      if (result.result !== 'accepted') throw new Error(result.reason)
      const { identity } = result
      const allowed = () => ['a', 'b', 'own/alice'].filter((topic) => identity.permissions.publish(topic, 0, false))
      return { identity, allowed }
    }
    return { plugin, records, setRole, connect }
  }

  test('are selected by a claim', async () => {
    const { setRole, connect } = scene()
    await setRole('0-no-b', 'deny', 'b')
    await setRole('staff', 'allow', '#')
    await setRole('person', 'allow', 'own/%u')
    expect((await connect(['offline_access', 'staff', '0-no-b'])).allowed()).toEqual(['a', 'own/alice'])
    expect((await connect('person')).allowed()).toEqual(['own/alice'])
  })

  test.each([
    ['a', 'z'],
    ['z', 'a'],
  ])('deny what any of them denies, if named %s and %s', async (one, other) => {
    const { setRole, connect } = scene()
    const rule = (effect: 'allow' | 'deny', ...topics: string[]) => ({ effect, action: 'both' as const, topics })
    await setRole(one, 'allow', '', { rules: [rule('deny', 'a'), rule('allow', '#')] })
    const denied = rule('deny', 'own/#', '$stream/log', '$delayed/#')
    await setRole(other, 'allow', '', { rules: [rule('allow', 'own/%u'), denied, rule('allow', 'a')] })
    const { identity, allowed } = await connect([one, other])
    const may = identity.permissions
    expect(allowed()).toEqual(['b', 'own/alice'])
    expect(['a', 'b', 'own/alice', 'own/bob'].filter((topic) => may.receive(topic))).toEqual(['b', 'own/alice'])
    const filters = ['#', 'own/bob/#', '$share/g/a', '$share/h/b']
    expect(filters.filter((filter) => may.subscribe(filter, 0))).toEqual(['#', '$share/h/b'])
    expect([may.all, may.filtersDeliveries, may.publish('own/bob', 0, false)]).toEqual([false, true, false])
    expect([may.replay!('log', null), may.replay!('other', null), may.delay!('$delayed/1/b')]).toEqual([
      false,
      true,
      false,
    ])
  })

  test('follow changes, and a deleted or unknown role grants nothing', async () => {
    const { plugin, records, setRole, connect } = scene()
    await setRole('default', 'allow', '#')
    const { allowed } = await connect(['viewer'])
    expect(allowed()).toEqual([])
    const { generation } = plugin
    await setRole('viewer', 'allow', 'a')
    expect([allowed(), plugin.generation > generation]).toEqual([['a'], true])
    await records.write([{ table: 'roles', tenant: 'default', name: 'viewer', value: null }])
    expect([allowed(), (await connect(['no\0name'])).allowed()]).toEqual([[], []])
  })

  test("are those of the token's tenant, whatever a stored user of the same name has", async () => {
    const { records, setRole, connect } = scene({ tenantClaim: 'tenant' })
    await setRole('viewer', 'allow', 'a')
    await setRole('viewer', 'allow', 'b', { tenant: 'acme' })
    await setRole('admin', 'allow', '#', { tenant: 'acme' })
    const user = { passwordHash: null, disabled: false, clientId: null, createdMs: 1 }
    await records.write([encodeUser({ tenant: 'acme', name: 'alice', roles: ['admin'], ...user })])
    expect((await connect(['viewer'], { tenant: 'acme' })).allowed()).toEqual(['b'])
  })

  test('are replaced by the permissions of a token, and a token with neither has the role default', async () => {
    const { setRole, connect } = scene({ permissionsClaim: 'acl' })
    const bare = await connect()
    expect(bare.allowed()).toEqual([])
    await setRole('default', 'allow', 'a')
    expect([bare.allowed(), (await connect([])).allowed()]).toEqual([['a'], ['a']])
    expect((await connect(['default'], { acl: { publish: 'b' } })).allowed()).toEqual(['b'])
  })

  test.each([
    [null, ['a', 'b', 'own/alice']],
    ['acl', []],
  ])('give a bare token after an upgrade what it had, with permissionsClaim %s', async (permissionsClaim, allowed) => {
    const { setRole, connect } = scene({ permissionsClaim })
    await setRole('default', 'allow', '#', { initial: true })
    expect((await connect()).allowed()).toEqual(allowed)
  })

  test.each(['auditor', 'viewer'])(
    'give a token without its permissionsClaim only the role %s, if it also names the former default',
    async (role) => {
      const { setRole, connect } = scene({ permissionsClaim: 'acl' })
      await setRole('default', 'allow', '#', { initial: true })
      await setRole(role, 'allow', 'a')
      expect((await connect([role, 'default'])).allowed()).toEqual(['a'])
    },
  )

  test('supply the limits that the token does not set', async () => {
    const { setRole, connect } = scene({ limitsClaim: 'limits' })
    const { identity } = await connect(['viewer'], { limits: { queueMessagesMax: 5 } })
    await setRole('viewer', 'allow', 'a', { limits: { queueMessagesMax: 9, connectionsMax: 2 } })
    expect(currentLimits(identity)).toMatchObject({ queueMessagesMax: 5, connectionsMax: 2 })
  })

  test('that are not loaded refuse a token temporarily, and keep connected clients', async () => {
    const { plugin, records, setRole, connect } = scene({ permissionsClaim: 'acl' })
    await setRole('viewer', 'allow', 'a')
    const { allowed } = await connect(['viewer'])
    records.setLoaded(false)
    expect(await show(plugin, await sign({}))).toMatchObject({ reasonCode: 0x88 })
    expect([allowed(), (await connect([], { acl: { publish: 'b' } })).allowed()]).toEqual([['a'], ['b']])
  })
})

describe('keys', () => {
  test.each([
    ['Ed25519', 'EdDSA'],
    ['EdDSA', 'Ed25519'],
  ])('verify a token with the algorithm %s, if they and the options name %s', async (alg, other) => {
    const { publicKey, privateKey } = generateKeyPairSync('ed25519')
    const keyFile = join(temporaryFolder(), 'keys.json')
    writeFileSync(keyFile, JSON.stringify({ keys: [{ ...publicKey.export({ format: 'jwk' }), alg: other }] }))
    const { plugin } = auth({ secret: null, keyFile, algorithms: [other], audience: ['mqtt'] })
    await plugin.start()
    expect(await show(plugin, await sign({ aud: 'mqtt' }, privateKey, { alg }))).toMatchObject({ result: 'accepted' })
    await plugin.stop()
  })

  test('in a JSON key set need an audience', async () => {
    const keyFile = join(temporaryFolder(), 'keys.json')
    writeFileSync(keyFile, JSON.stringify({ keys: [jwk('old', old.publicKey)] }))
    await expect(auth({ secret: null, keyFile }).plugin.start()).rejects.toThrow('needs plugins.authJwt.audience')
  })

  test('are loaded from a PEM file with several keys, which is reloaded when it changes', async () => {
    const file = join(temporaryFolder(), 'keys.pem')
    writeFileSync(file, pem(old.publicKey))
    const { plugin, clock } = auth({ secret: null, keyFile: file, algorithms: ['ES256'] })
    await plugin.start()
    // Each poll below advances the clock, so the tokens must outlast all of them.
    const claims = { exp: NOW_S + 3_600 }
    const token = await sign(claims, rotated.privateKey, { kid: 'any' })
    expect(await show(plugin, token)).toMatchObject({ result: 'refused' })
    writeFileSync(file, pem(old.publicKey) + pem(rotated.publicKey))
    const later = () => {
      clock.advance(5_050)
      return show(plugin, token)
    }
    await until(async () => expect(await later()).toMatchObject({ result: 'accepted' }))
    expect(await show(plugin, await sign(claims, old.privateKey))).toMatchObject({ result: 'accepted' })
    await plugin.stop()
  })

  test('must not be private keys', () => {
    expect(() => parseKeys(old.privateKey.export({ type: 'pkcs8', format: 'pem' }) as string)).toThrow('private key')
    expect(() => parseKeys('hello')).toThrow('neither')
  })

  function remote() {
    const clock = new ManualClock()
    const served = { keys: [jwk('old', old.publicKey)], down: false, fetches: 0 }
    const fetch = async () => {
      served.fetches++
      if (served.down) throw new Error('down')
      return JSON.stringify({ keys: served.keys })
    }
    const logger = recordingLogger()
    const signers = new SigningKeys(clock, logger)
    const keys = new RemoteKeys({ clock, logger, signers, fetch, refreshMs: 300_000, staleMsMax: 3_600_000 })
    const find = async (kid: string) => (await keys.keysFor({ alg: 'ES256', kid })).length
    const rules = optionsOf({})
    /** Resolves with `valid` or the reason, and with whether the token has waited for a fetch. */
    const verify = async (key: KeyObject, kid: string) => {
      const wait = new LoginWait()
      wait.onBegin(() => clock.advance(5_000))
      const result = await verifyToken(await sign({}, key, { kid }), keys, rules, NOW_S * 1000, wait)
      return [typeof result === 'string' ? result : 'valid', wait.hasBegun]
    }
    return { clock, served, keys, find, signers, verify }
  }

  test('from a JWKS endpoint are fetched once, then refreshed in the background', async () => {
    const { clock, served, find } = remote()
    expect(await Promise.all([find('old'), find('old'), find('old')])).toEqual([1, 1, 1])
    expect(served.fetches).toBe(1)
    clock.advance(300_000)
    served.down = true
    expect(await find('old')).toBe(1)
    expect(served.fetches).toBe(2)
  })

  test('are not replaced by a set of more than 1,000', async () => {
    const { clock, served, keys, find } = remote()
    await find('old')
    served.keys = Array(1001).fill(jwk('new', rotated.publicKey))
    clock.advance(10_000)
    await find('new').catch(() => {})
    expect([served.fetches, keys.failuresTotal, await find('old')]).toEqual([2, 1, 1])
  })

  test('with a new id are fetched immediately, but invented ids cause no flood of fetches', async () => {
    const { clock, served, find } = remote()
    await find('old')
    served.keys.push(jwk('new', rotated.publicKey))
    clock.advance(10_000)
    expect(await find('new')).toBe(1)
    const invented = Array.from({ length: 1025 }, (_, i) => find(`invented-${i}`))
    await expect(Promise.race(invented)).rejects.toThrow('too many such tokens wait')
    clock.advance(4_999)
    expect(served.fetches).toBe(2)
    clock.advance(1)
    expect(await Promise.all(invented.slice(0, 1024))).toEqual(Array(1024).fill(0))
    expect([served.fetches, clock.pending]).toEqual([3, 0])
  })

  test.each(['new', 'old'])(
    'that appear right after a fetch, with the id "%s", verify their first token',
    async (kid) => {
      const { served, verify } = remote()
      expect(await verify(old.privateKey, 'old')).toEqual(['valid', false])
      served.keys = [jwk(kid, rotated.publicKey)]
      expect(await verify(rotated.privateKey, kid)).toEqual(['valid', true])
      expect([await verify(rotated.privateKey, kid), served.fetches]).toEqual([['valid', false], 2])
      expect(await verify(old.privateKey, kid)).toEqual(['the token is not signed by a known key', true])
      served.down = true
      await expect(verify(old.privateKey, kid)).rejects.toThrow('cannot be fetched')
    },
  )

  test('leave no token waiting for a long Retry-After, or after a stop', async () => {
    const { clock, served, keys, find } = remote()
    await find('old')
    const stopped = keys.newKeysFor({ alg: 'ES256', kid: 'new' })
    keys.stop()
    await expect(stopped).rejects.toThrow('cannot be fetched')
    keys.postpone(60_000)
    await expect(find('new')).rejects.toThrow('cannot be fetched')
    expect([served.fetches, clock.pending]).toEqual([1, 0])
  })

  test('stay in use for a limited time if the refresh fails', async () => {
    const { clock, served, find } = remote()
    await find('old')
    served.down = true
    clock.advance(3_599_000)
    expect(await find('old')).toBe(1)
    clock.advance(10_000)
    await expect(find('old')).rejects.toThrow('cannot be fetched')
    served.down = false
    clock.advance(10_000)
    expect(await find('old')).toBe(1)
  })

  test('are revoked when they stay missing, but not after a failed fetch or a single miss', async () => {
    const { clock, served, keys, signers } = remote()
    await keys.start()
    const [key] = await keys.keysFor({ alg: 'ES256', kid: 'old' })
    const signer = signers.of(key as Exclude<Key, Uint8Array>)
    /** Runs the next background refresh against this key set. */
    const refresh = async (ms: number, found: Partial<typeof served>) => {
      const { fetches } = Object.assign(served, found)
      clock.advance(ms)
      await until(() => expect(clock.pending).toBe(1))
      return [served.fetches - fetches, signer.isRevoked, signers.generation]
    }
    const { keys: both } = served
    expect(await refresh(300_000, { down: true })).toEqual([1, false, 0])
    expect(await refresh(300_000, { down: false, keys: [] })).toEqual([1, false, 0])
    expect(await refresh(60_000, { down: true })).toEqual([1, false, 0])
    expect(await refresh(60_000, { down: false, keys: both })).toEqual([1, false, 0])
    expect(await refresh(300_000, { keys: [jwk('new', rotated.publicKey)] })).toEqual([1, false, 0])
    expect(await refresh(60_000, {})).toEqual([1, true, 1])
    expect(await refresh(60_000, {})).toEqual([0, true, 1])
    keys.stop()
    expect(clock.pending).toBe(0)
  })

  test.each([{}, { acl: 'all' }])('that are removed from their file revoke a token with %j', async (claims) => {
    const file = join(temporaryFolder(), 'keys.pem')
    writeFileSync(file, pem(old.publicKey) + pem(rotated.publicKey))
    const { plugin, clock } = auth({ secret: null, keyFile: file, algorithms: ['ES256'], permissionsClaim: 'acl' })
    await plugin.start()
    const permissionsOf = async (key: KeyObject) => {
      const result = await show(plugin, await sign({ exp: NOW_S + 3_600, ...claims }, key))
      if (result.result !== 'accepted') throw new Error(result.reason)
      return result.identity.permissions
    }
    const [leaked, other] = [await permissionsOf(old.privateKey), await permissionsOf(rotated.privateKey)]
    expect([leaked.all, leaked.revoked, plugin.generation]).toEqual(['acl' in claims, false, 0])
    writeFileSync(file, pem(rotated.publicKey))
    const later = () => {
      clock.advance(5_050)
      return leaked.revoked
    }
    await until(async () => expect(await later()).toBe(true))
    expect([other.revoked, plugin.generation]).toEqual([false, 1])
    await plugin.stop()
  })

  test('are selected by their id', async () => {
    const set = new KeySet({ keys: [jwk('a', old.publicKey), jwk('b', rotated.publicKey)] }, true)
    expect(await set.keysFor({ alg: 'ES256', kid: 'b' })).toHaveLength(1)
    expect(await set.keysFor({ alg: 'ES256' })).toHaveLength(2)
    expect(await set.keysFor({ alg: 'ES256', kid: 'c' })).toHaveLength(0)
  })
})

test('a key set is not fetched again before Retry-After, and its URL stays out of the log', async () => {
  let fetches = 0
  const server = createServer((_request, response) => {
    if (++fetches === 1) response.writeHead(429, { 'retry-after': '60' }).end()
    else response.end(JSON.stringify({ keys: [jwk('old', old.publicKey)] }))
  })
  await new Promise<void>((resolve) => server.listen(0, '127.0.0.1', resolve))
  onTestFinished(() => server.close().closeAllConnections())
  const jwks = `http://me:hunter2@127.0.0.1:${(server.address() as AddressInfo).port}/keys?token=hunter2`
  const [clock, logger] = [new ManualClock(), recordingLogger()]
  const plugin = new JwtAuth(optionsOf({ jwks, audience: ['mqtt'] }), { clock, logger, folder: '.' })
  plugin.attach(new MemoryRecords())
  await plugin.start()
  const token = await sign({ exp: NOW_S + 3_600, aud: 'mqtt' }, old.privateKey, { kid: 'old' })
  clock.advance(59_000)
  await expect(show(plugin, token)).rejects.toThrow('cannot be fetched')
  clock.advance(1_000)
  expect([await show(plugin, token), fetches]).toMatchObject([{ result: 'accepted' }, 2])
  expect(logger.lines).toHaveLength(1)
  expect(JSON.stringify(logger.lines)).not.toContain('hunter2')
  await plugin.stop()
})

test('conflicting options are reported', () => {
  const check = (given: Partial<JwtOptions>) => checkJwtOptions(optionsOf(given)).join()
  expect(check({})).toContain('one of jwks, keyFile and secret')
  expect(check({ secret: SECRET, jwks: 'https://a' })).toContain('one of')
  expect(check({ secret: 'short', algorithms: ['HS256'] })).toContain('32 bytes')
  expect(check({ secret: SECRET })).toContain('RS256 needs public keys')
  expect(check({ jwks: 'https://a', algorithms: ['RS256', 'HS256'] })).toContain('HS256 needs a secret')
  expect(check({ jwks: 'https://a' })).toContain('a key set needs plugins.authJwt.audience')
  expect(check({ jwks: 'https://a', audience: ['mqtt'] })).toBe('')
})
