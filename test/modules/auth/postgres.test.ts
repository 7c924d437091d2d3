import { createHash, pbkdf2Sync } from 'node:crypto'
import { readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { afterAll, beforeAll, describe, expect, onTestFinished, test, vi } from 'vitest'
import { PasswordChecker } from '../../../src/auth/passwords/checker.ts'
import { PostgresAuth, type PostgresAuthContext } from '../../../src/auth/postgres/auth.ts'
import type { AuthPostgresOptions } from '../../../src/auth/postgres/options.ts'
import { systemClock } from '../../../src/base/time/clock.ts'
import { loadConfig } from '../../../src/config/index.ts'
import { EventBus } from '../../../src/events/event-bus.ts'
import type { AuthResult, Identity } from '../../../src/plugin/contract.ts'
import { connectPostgres, destroyPostgres } from '../../../src/postgres-client/postgres.ts'
import { RawClient } from '../../clients/conformance/client.ts'
import * as wire from '../../clients/conformance/wire.ts'
import { startBroker } from '../../support/broker.ts'
import { POSTGRES_USER, PostgresServer, skipsPostgres } from '../../support/postgres.ts'
import { rawConnect } from '../../support/raw-connect.ts'
import { until } from '../../support/wait.ts'
import { Authority } from '../mqtt/listener/harness.ts'
import { authRequest, ManualClock, metricsOf, recordingLogger, temporaryFolder } from '../plugin/helpers.ts'

const MANUAL = readFileSync('docs/security/external-logins.md', 'utf8').split('\n## Users from PostgreSQL\n')[1]!
const blocks = (language: string) =>
  [...MANUAL.matchAll(new RegExp(`\`\`\`${language}\n([^\`]+)`, 'g'))].map((match) => match[1]!)

/** Returns the options of one of the manual's examples. */
function example(index: number): AuthPostgresOptions {
  const file = join(temporaryFolder(), 'flockmq.yml')
  writeFileSync(file, blocks('yaml')[index]!)
  const environment = { DATABASE_PASSWORD: POSTGRES_USER.password }
  const machine = { hostName: 'test', memoryBytes: 2 ** 32, cores: 1 }
  return loadConfig({ file, settings: [], environment, machine }).config.plugins.authPostgres
}

const codeOf = (result: AuthResult) => (result.result === 'accepted' ? 0 : result.reasonCode)

function identityOf(result: AuthResult): Identity {
  if (result.result !== 'accepted') throw new Error(`Refused: ${result.reason}`)
  return result.identity
}

describe.skipIf(skipsPostgres())('auth: postgres', () => {
  let server: PostgresServer
  let authority: Authority

  beforeAll(async () => {
    authority = new Authority()
    const { cert, key } = authority.issue('server', '/CN=localhost')
    server = await PostgresServer.start({
      tls: { cert: readFileSync(cert, 'utf8'), key: readFileSync(key, 'utf8') },
      hba: ['hostssl all plain 127.0.0.1/32 reject', 'hostnossl all either 127.0.0.1/32 trust'],
    })
    await server.query(blocks('sql')[0]!)
  })

  afterAll(async () => {
    await server?.close()
    authority?.remove()
  })

  /** Creates a provider whose timeouts pass only when the test moves its clock. */
  function provider(options: Partial<AuthPostgresOptions> = {}, context: Partial<PostgresAuthContext> = {}) {
    const clock = new ManualClock()
    const logger = recordingLogger()
    const events = new EventBus({ clock: systemClock, logger })
    const causes: unknown[] = []
    events.add({ name: 'test', types: ['plugin.failed'], report: ({ detail }) => void causes.push(detail.message) })
    const guard = { clock, logger, events, deadlineMs: 50_000 }
    const auth = new PostgresAuth(
      { ...example(0), url: server.url, ...options },
      { guard, passwords: new PasswordChecker({ clock: systemClock }), ...context },
    )
    onTestFinished(() => auth.stop())
    const logIn = async (username = 'alice', password = 'secret', more: Parameters<typeof authRequest>[0] = {}) =>
      await auth.authenticate(authRequest({ username, password, ...more }))
    const reported = (text: string) => until(() => expect(causes.join('\n')).toContain(text))
    return { auth, clock, logger, logIn, reported }
  }

  const addUser = (name: string, hash: string | null, salt: string | null = null, isSuperuser = false) =>
    server.query('INSERT INTO mqtt_user VALUES ($1, $2, $3, $4)', [name, hash, salt, isSuperuser])
  const digest = (algorithm: string, text: string) => createHash(algorithm).update(text).digest('hex')

  test("the manual's EMQX example works on one listener of a broker, and an outage only delays logins", async () => {
    const { loginQuery, aclQuery } = example(0)
    const options = { url: server.url, loginQuery, aclQuery, saltPosition: 'suffix' }
    const set = Object.entries(options).map(([key, value]) => `plugins.authPostgres.${key}=${value}`)
    const broker = await startBroker({ set: ['mqtt.listeners.tcp.auth=postgres', 'plugins.deadlineMs=60000', ...set] })
    onTestFinished(() => broker.stop())
    const attempt = async (version: 4 | 5, password: string) => {
      const client = await RawClient.open(broker.port, version)
      client.send(wire.connect({ version, clientId: 'other', username: 'alice', password }))
      return client
    }
    const alice = await rawConnect(broker.port, { clientId: 'a', username: 'alice', password: 'secret' })
    expect([await alice.subscribe('sensors/alice/#'), await alice.subscribe('#')]).toEqual([0, 0x87])
    expect(await alice.publish('sensors/bob/t', '1', { qos: 1 })).toBe(0x87)
    await (await attempt(5, 'wrong')).expect('connack', { reasonCode: 0x86 })
    await server.crash()
    try {
      await (await attempt(5, 'secret')).expect('connack', { reasonCode: 0x88 })
      await (await attempt(4, 'secret')).expectClose()
      await alice.publish('sensors/alice/t', '21')
      await alice.receive({ topic: 'sensors/alice/t' })
    } finally {
      await server.restart()
    }
    await (await attempt(5, 'secret')).expect('connack', { reasonCode: 0 })
    const metrics = await (await fetch(`${broker.api}/metrics`)).text()
    expect(metrics).toMatch(/^flockmq_auth_postgres_connections\S* 1$/m)
    expect(metrics).toContain('flockmq_auth_hashes_total')
  })

  const derived = pbkdf2Sync('secret', 'NaCl', 10, 32, 'sha256')
  test.each([
    ['prefix', digest('sha512', 'NaClsecret'), { saltPosition: 'prefix' }],
    ['disable', digest('sha256', 'secret'), { saltPosition: 'disable' }],
    ['pbkdf2', derived.toString('hex'), { saltPosition: null, pbkdf2: 'sha256:10' }],
    ['go-auth', `PBKDF2$sha256$10$${btoa('NaCl')}$${derived.toString('base64')}`, {}],
    ['go-auth utf-8', `PBKDF2$sha256$10$NaCl$${derived.toString('base64')}`, { saltEncoding: 'utf-8' }],
  ] as const)('hash: %s', async (name, hash, options) => {
    await addUser(name, hash, 'NaCl')
    const { logIn } = provider(options)
    expect([codeOf(await logIn(name)), codeOf(await logIn(name, 'wrong'))]).toEqual([0, 0x86])
  })

  test.each([
    ['char(16)', `'NaCl'::char(16)`, Buffer.from('NaCl')],
    ['text that ends with a space', `'NaCl '::text`, Buffer.from('NaCl ')],
    ['bytea', `'\\xff00fe'::bytea`, Buffer.from('ff00fe', 'hex')],
  ])('a salt of type %s, with a hash, a tenant and topics of type char(n)', async (_type, column, salt) => {
    const hash = createHash('sha256').update('secret').update(salt).digest('hex')
    const { logIn } = provider({
      loginQuery: `SELECT '${hash}'::char(80) AS password_hash, ${column} AS salt, 'acme'::char(9) AS tenant WHERE $1 = 'alice'`,
      aclQuery: `SELECT 'allow'::char(9) AS permission, 'all'::char(9) AS action, 'a/#'::char(20) AS topic`,
    })
    const { tenant, permissions } = identityOf(await logIn())
    expect([tenant, permissions.publish('a/b', 0, false), permissions.warnings]).toEqual(['acme', true, []])
  })

  test.each([
    ['55P03', 0],
    ['40001', 0],
    ['40P01', 0],
    ['57014', 0],
    ['22012', 0x88],
  ])('with whenDown: remember, a known login during SQLSTATE %s gets %d', async (code, expected) => {
    const define = (body: string) =>
      server.query(`CREATE OR REPLACE FUNCTION is_up() RETURNS boolean LANGUAGE plpgsql AS 'BEGIN ${body}; END'`)
    await define('RETURN true')
    const loginQuery = 'SELECT password_hash, salt FROM mqtt_user WHERE username = $1 AND is_up()'
    const { logIn } = provider({ whenDown: 'remember', loginQuery })
    expect(codeOf(await logIn())).toBe(0)
    await define(`RAISE SQLSTATE ''${code}''`)
    expect(codeOf(await logIn())).toBe(expected)
  })

  test('an unknown user, a locked one and a wrong password get the same refusal', async () => {
    await Promise.all([addUser('locked', '!'), addUser('null', null)])
    const { logIn } = provider()
    const refusal = (cause: string) => {
      return { result: 'refused', reasonCode: 0x86, reason: 'bad user name or password', diagnosis: { cause } }
    }
    expect(await logIn('alice', 'wrong')).toEqual(refusal('the password is wrong'))
    // Only operators see the diagnosis.
    for (const name of ['unknown', 'locked', 'null', "' OR '1'='1", 'acme/alice'])
      expect(await logIn(name)).toEqual(refusal('tenant default has no such user, or none with a password'))
  })

  test('a name with quotes and wildcards is text', async () => {
    await addUser("o'hara", digest('sha256', 'secret'))
    const { logIn } = provider({ aclQuery: `SELECT 'devices/' || \${clientid} || '/#'` })
    const may = async (clientId: string, topic: string) =>
      identityOf(await logIn("o'hara", 'secret', { clientId })).permissions.publish(topic, 0, false)
    expect([await may("c'1", "devices/c'1/t"), await may('+', 'devices/c2/t')]).toEqual([true, false])
  })

  test('the tenant comes from its column, and a superuser needs no rules', async () => {
    await addUser('root', digest('sha256', 'secret'), null, true)
    const loginQuery = `SELECT *, 'acme' AS tenant FROM mqtt_user WHERE username = \${username} AND \${peerhost}::inet << '127/8'`
    const { logIn } = provider({ loginQuery })
    expect(identityOf(await logIn('root'))).toMatchObject({ tenant: 'acme', user: 'root', permissions: { all: true } })
    expect(codeOf(await logIn('root', 'secret', { address: '10.0.0.1' }))).toBe(0x86)
  })

  test('a user name that the login query does not check selects no rules', async () => {
    const { logIn } = provider({
      loginQuery: `SELECT password_hash, salt FROM mqtt_user WHERE username = \${clientid}`,
    })
    expect(identityOf(await logIn('root', 'secret', { clientId: 'alice' }))).toMatchObject({
      user: '',
      ownsClientId: true,
    })
  })

  test('a column binds the client id', async () => {
    const loginQuery = `SELECT *, username = \${clientid} AS owns_client_id FROM mqtt_user WHERE username = \${username}`
    const { logIn } = provider({ loginQuery })
    const owns = async (clientId: string) => identityOf(await logIn('alice', 'secret', { clientId })).ownsClientId
    expect([await owns('alice'), await owns('other')]).toEqual([true, undefined])
  })

  test('a certificate replaces the password, but not the row', async () => {
    const { auth } = provider({}, { certificates: () => ({ tenantFrom: 'o', userFrom: 'cn' }) })
    const logIn = async (commonName: string) =>
      await auth.authenticate(authRequest({ certificate: { commonName, subject: { O: 'acme' }, fingerprint: 'f' } }))
    expect(identityOf(await logIn('alice'))).toMatchObject({ tenant: 'acme', user: 'alice' })
    expect(codeOf(await logIn('unknown'))).toBe(0x87)
  })

  test("the manual's mosquitto-go-auth example separates receiving, publishing and subscribing", async () => {
    const argon2 = '$argon2id$v=19$m=256,t=2,p=1$c29tZXNhbHQ$nf65EOgLrQMR/uIPnA4rEsF5h7TKyQwu9U1bMCHGi/4'
    const bcrypt = '$2b$04$abcdefghijklmnopqrstuubzadhGtS2zEF.gu0yd0opP6cVzb.e0i'
    await server.query(`
      CREATE TABLE account (username text, password_hash text, is_admin boolean);
      CREATE TABLE acl (username text, topic text, rw int);
      INSERT INTO account VALUES ('bob', '${argon2}', false), ('admin', '${bcrypt}', true);
      INSERT INTO acl VALUES ('bob', 'own/%u/%c', 3), ('bob', 'out', 2), ('bob', 'in/#', 4), ('bob', 'in/a', 1)`)
    const { logIn } = provider({ ...example(1), url: server.url })
    const may = identityOf(await logIn('bob', 'password')).permissions
    const topics = ['own/bob/client', 'out', 'in/a', 'in/b']
    expect(topics.map((topic) => may.publish(topic, 0, false))).toEqual([true, true, false, false])
    expect(topics.map((topic) => may.subscribe(topic, 0))).toEqual([true, false, true, true])
    expect(topics.map((topic) => may.receive(topic))).toEqual([true, false, true, false])
    expect(may.filtersDeliveries).toBe(true)
    expect(identityOf(await logIn('admin', 'x'.repeat(80))).permissions.all).toBe(true)
  })

  test.each([
    [{ password: 'not-the-password' }, 'password authentication failed'],
    [{ loginQuery: 'SELECT h FROM missing WHERE u = $1' }, 'loginQuery failed: relation "missing" does not exist'],
    [{ loginQuery: 'SELECT $1 AS a, 2 AS b' }, 'a column named password_hash'],
    [{ loginQuery: 'SELECT md5($1)' }, 'unsupported format'],
    [{ loginQuery: `SELECT *, 'a/b' AS tenant FROM mqtt_user WHERE username = $1` }, 'a tenant that is not'],
    [{ saltPosition: null }, 'set plugins.authPostgres.saltPosition'],
    [{ aclQuery: `SELECT 'a/' || generate_series(1, 1000000000)` }, 'more than 1000 rows'],
  ])('%j means "try again"', async (options, cause) => {
    const { logIn, logger, reported } = provider(options)
    expect(codeOf(await logIn())).toBe(0x88)
    await reported(cause)
    expect(logger.lines.map(({ fields }) => String(fields.err)).join()).not.toMatch(/secret|not-the-password/)
  })

  test('names that fail the query do not open the circuit for other users', async () => {
    const loginQuery = `SELECT * FROM mqtt_user WHERE username = 'alice' AND \${username}::int = 1`
    const { logIn } = provider({ loginQuery })
    for (let i = 0; i < 25; i++) expect(codeOf(await logIn(`text${i}`))).toBe(0x88)
    expect(codeOf(await logIn('1'))).toBe(0)
  })

  test('a slow query is cancelled, also through PgBouncer, and a storm shares a bounded pool', async () => {
    const loginQuery = `SELECT password_hash, salt FROM mqtt_user, pg_sleep(CASE $1 WHEN 'slow' THEN 600 ELSE 0 END) WHERE username = 'alice'`
    const { auth, clock, logIn, reported } = provider({ url: await server.startPgBouncer(), loginQuery })
    const sleeping = async () =>
      (await server.query(`SELECT FROM pg_stat_activity WHERE wait_event = 'PgSleep'`)).length
    const slow = logIn('slow')
    await until(async () => expect(await sleeping()).toBe(1))
    clock.advance(20_000)
    expect(codeOf(await slow)).toBe(0x88)
    await reported('loginQuery got no response')
    await until(async () => expect(await sleeping()).toBe(0))
    const storm = await Promise.all(
      Array.from({ length: 500 }, (_, i) => logIn(`device${i}`, i % 5 ? 'secret' : 'wrong')),
    )
    expect(storm.map(codeOf)).toEqual(storm.map((_, i) => (i % 5 ? 0 : 0x86)))
    // The last of the 8 connections is kept for other tenants.
    expect(metricsOf(auth).flockmq_auth_postgres_connections).toBe(7)
    clock.advance(60_000)
    expect([metricsOf(auth).flockmq_auth_postgres_connections, clock.pending]).toEqual([0, 0])
  })

  test('an outage opens the circuit, and only the same login is remembered', async () => {
    const { auth, clock, logIn } = provider({ whenDown: 'remember' })
    const isOpen = () => metricsOf(auth)['flockmq_plugin_circuit_open{plugin=postgres-queries}']
    const before = await logIn()
    await server.stop()
    try {
      for (let i = 0; i < 20; i++) expect(codeOf(await logIn(`user${i}`))).toBe(0x88)
      expect(isOpen()).toBe(1)
      auth.forgetTenant('another')
      expect(await logIn()).toBe(before)
      expect(codeOf(await logIn('alice', 'wrong'))).toBe(0x88)
      auth.forgetTenant(identityOf(before).tenant)
      expect(codeOf(await logIn())).toBe(0x88)
    } finally {
      await server.restart()
    }
    clock.advance(5_000)
    expect([codeOf(await logIn('alice', 'wrong')), isOpen()]).toEqual([0x86, 0])
  })

  test('a refused sslmode makes logins unavailable, and says why', async () => {
    const { logIn, reported } = provider({ url: `${server.url}?sslmode=disable&sslaccept=strict` })
    expect(codeOf(await logIn())).toBe(0x88)
    await reported('has sslaccept=strict')
  })

  test('connections verify TLS, and ignore the PG variables', async () => {
    const usesTls = async (url: string, tls: Partial<AuthPostgresOptions['tls']> = {}) => {
      const options = { url, password: null, tls: { ...example(0).tls, ...tls } }
      const client = await connectPostgres(options, { connectTimeoutMs: 30_000, applicationName: 'test' })
      onTestFinished(() => destroyPostgres(client))
      return (await client.query('SELECT ssl FROM pg_stat_ssl WHERE pid = pg_backend_pid()')).rows[0].ssl
    }
    await server.query("CREATE ROLE plain LOGIN PASSWORD 'p'; CREATE ROLE either LOGIN PASSWORD 'p'")
    const variables = { PGPASSWORD: POSTGRES_USER.password, PGSSLMODE: 'require', PGOPTIONS: '-c unknown=1' }
    for (const [name, value] of Object.entries(variables)) vi.stubEnv(name, value)
    onTestFinished(() => void vi.unstubAllEnvs())
    const ca = authority.ca.cert
    expect([await usesTls(server.url), await usesTls(server.url, { ca })]).toEqual([true, true])
    expect([await usesTls(`${server.url}?sslmode=prefer`), await usesTls(`${server.url}?sslmode=disable`)]).toEqual([
      true,
      false,
    ])
    // As in libpq, `prefer` falls back to plain text if pg_hba.conf refuses TLS, but not after a wrong password.
    const urlOf = (login: string) => `postgres://${login}@127.0.0.1:${server.port}/postgres`
    expect(await usesTls(urlOf('plain:p'))).toBe(false)
    await expect(usesTls(urlOf('plain:p'), { ca })).rejects.toThrow('pg_hba.conf rejects')
    await expect(usesTls(urlOf('either:wrong'))).rejects.toThrow('password authentication failed')
    await expect(usesTls(`${server.url}?sslmode=require`)).rejects.toThrow('set tls.ca')
    await expect(usesTls(server.url, { ca, serverName: 'other.test' })).rejects.toThrow('does not match')
    expect(await usesTls(server.url, { ca, serverName: '127.0.0.1' })).toBe(true)
    await expect(usesTls(server.url, { ca, serverName: '127.0.0.9' })).rejects.toThrow('does not match')
    expect(await usesTls(`${server.url}?sslmode=verify-ca`, { ca, serverName: 'other.test' })).toBe(true)
    await expect(usesTls(server.url.replace(`:${POSTGRES_USER.password}`, ''))).rejects.toThrow('none is configured')
  })
})
