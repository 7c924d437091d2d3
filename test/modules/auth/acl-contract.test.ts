/** The behaviour of docs/security/acls.md, checked against every provider of rules. Each has its own listener on one broker. */
import { createHash } from 'node:crypto'
import { once } from 'node:events'
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { json } from 'node:stream/consumers'
import { SignJWT } from 'jose'
import { afterAll, beforeAll, describe, expect, onTestFinished, test } from 'vitest'
import { hashPasswordForMosquitto } from '../../../src/auth/password.ts'
import { parseAclFile } from '../../../src/auth/users-file.ts'
import { RawClient } from '../../clients/conformance/client.ts'
import * as wire from '../../clients/conformance/wire.ts'
import { startBroker, type TestBroker } from '../../support/broker.ts'
import { PostgresServer, skipsPostgres } from '../../support/postgres.ts'
import { rawConnect } from '../../support/raw-connect.ts'
import { until } from '../../support/wait.ts'
import { recordingLogger } from '../plugin/helpers.ts'

type Rule = readonly [effect: 'allow' | 'deny', action: 'publish' | 'subscribe', topic: string]

const RULES = {
  reader: [
    ['deny', 'subscribe', 'ok/secret'],
    ['allow', 'subscribe', 'ok/#'],
  ],
  wide: [['allow', 'subscribe', '#']],
  watcher: [['allow', 'subscribe', '$presence/#']],
  barred: [
    ['deny', 'subscribe', '$stream/t/#'],
    ['deny', 'subscribe', '$stream/u'],
    ['deny', 'subscribe', '$stream/v@earliest/#'],
    ['allow', 'subscribe', 'ok/#'],
  ],
  prompt: [
    ['deny', 'publish', '$delayed/#'],
    ['allow', 'publish', '#'],
  ],
  timer: [
    ['deny', 'publish', '$delayed/+/door/#'],
    ['deny', 'publish', 'safe'],
    ['allow', 'publish', '#'],
  ],
  mistyped: [
    ['deny', 'publish', 'door/unlock '],
    ['deny', 'publish', 'gate/*'],
    ['deny', 'publish', '$delayed/lamp/#'],
    ['allow', 'publish', '#'],
  ],
} satisfies Record<string, Rule[]>

/** Rules that name a share group, which most providers refuse. */
const GROUP_RULES = {
  member: [
    ['allow', 'subscribe', '$share/g/$presence/#'],
    ['allow', 'subscribe', '#'],
  ],
  outsider: [
    ['deny', 'subscribe', '$share/g/ok/secret'],
    ['allow', 'subscribe', 'ok/#'],
  ],
} satisfies Record<string, Rule[]>

const ALL_RULES: Record<string, Rule[]> = { ...RULES, ...GROUP_RULES }
type User = keyof typeof RULES | keyof typeof GROUP_RULES
const SECRET = 'a secret that signer and broker share'
const DENIED = 0x87
const hasPostgres = !skipsPostgres()
const PROVIDERS = ['yaml', 'mosquitto', 'builtin', 'jwt', 'http', ...(hasPostgres ? ['postgres'] : [])]

const directory = mkdtempSync(join(tmpdir(), 'flockmq-acl-'))
const log = recordingLogger()
const webhook = createServer(async (request, response) => {
  const { username } = (await json(request)) as { username: string }
  response.end(JSON.stringify({ result: 'accepted', permissions: grantOf(username) }))
})
let database: PostgresServer | undefined
let broker: TestBroker
let root: RawClient
let clients = 0

const grantOf = (user: string) =>
  ALL_RULES[user]!.map(([effect, action, topic]) => ({ [effect]: action, topics: [topic] }))
const yamlOf = (users: string[]) =>
  JSON.stringify({
    acl: { default: 'deny', rules: users.flatMap((user) => grantOf(user).map((rule) => ({ ...rule, user }))) },
  })

function mosquittoOf(user: string): string[] {
  const access = ([effect, action]: Rule) => (effect === 'deny' ? 'deny' : action === 'publish' ? 'write' : 'read')
  return [`user ${user}`, ...ALL_RULES[user]!.map((rule) => `topic ${access(rule)} ${rule[2]}`)]
}

async function api(method: string, path: string, body?: object): Promise<unknown> {
  const headers = { 'content-type': 'application/json' }
  const response = await fetch(`${broker.api}/api/v1/tenants/default/${path}`, {
    method,
    headers,
    body: JSON.stringify(body),
  })
  if (!response.ok) throw new Error(await response.text())
  return response.json()
}

function putRole(user: string): Promise<unknown> {
  const rules = ALL_RULES[user]!.map(([effect, action, topic]) => ({ effect, action, topics: [topic] }))
  return api('PUT', `roles/${user}`, { rules })
}

async function startDatabase(): Promise<string[]> {
  database = await PostgresServer.start()
  await database.query('CREATE TABLE acl (id serial, username text, permission text, action text, topic text)')
  for (const [user, rules] of Object.entries(ALL_RULES)) {
    for (const rule of rules) await database.query('INSERT INTO acl VALUES (DEFAULT, $1, $2, $3, $4)', [user, ...rule])
  }
  const hash = createHash('sha256').update('pw').digest('hex')
  return [
    `plugins.authPostgres.url=${database.url}`,
    `plugins.authPostgres.loginQuery=SELECT '${hash}' FROM acl WHERE username = $1`,
    'plugins.authPostgres.aclQuery=SELECT permission, action, topic FROM acl WHERE username = $1 ORDER BY id',
  ]
}

beforeAll(async () => {
  const passwordHash = await hashPasswordForMosquitto('pw', 101)
  const users = Object.keys(ALL_RULES)
  writeFileSync(join(directory, 'users'), users.map((user) => `${user}:${passwordHash}\n`).join(''))
  writeFileSync(join(directory, 'yaml'), yamlOf(Object.keys(RULES)))
  writeFileSync(join(directory, 'mosquitto'), users.flatMap(mosquittoOf).join('\n'))
  await once(webhook.listen(0, '127.0.0.1'), 'listening')
  const listeners = PROVIDERS.flatMap((name) => {
    const files = ['auth=file', `authFile.path=${directory}/users`, `authFile.acl=${directory}/${name}`]
    const auth = name === 'yaml' || name === 'mosquitto' ? files : [`auth=${name}`]
    return ['type=tcp', 'host=127.0.0.1', 'port=0', ...auth].map((setting) => `mqtt.listeners.${name}.${setting}`)
  })
  const set = [
    ...listeners,
    ...(hasPostgres ? await startDatabase() : []),
    ...[`secret=${SECRET}`, 'algorithms=HS256', 'permissionsClaim=acl'].map((setting) => `plugins.authJwt.${setting}`),
    `plugins.authHttp.url=http://127.0.0.1:${(webhook.address() as AddressInfo).port}/`,
    'plugins.deadlineMs=60000',
    'tenants.default.presence=true',
  ]
  broker = await startBroker({ set, log })
  for (const name of Object.keys(RULES)) {
    await putRole(name)
    await api('POST', 'users', { name, passwordHash, roles: [name] })
  }
  await api('POST', 'streams', { name: 't', filters: ['ok/#', 'other', '$presence/device'] })
  for (const name of ['u', 'v', 'w']) await api('POST', 'streams', { name, filters: ['ok/#'] })
  root = await rawConnect(broker.port, { clientId: 'device' })
  const recorded = async () => ((await api('GET', 'streams/t')) as { messages: number }).messages
  await until(async () => expect(await recorded()).toBe(1))
  for (const topic of ['other', 'ok/secret', 'ok/last']) await root.publish(topic, 'x', { qos: 1 })
})

afterAll(async () => {
  root?.drop()
  await broker?.stop()
  await database?.close()
  webhook.close()
  rmSync(directory, { recursive: true })
})

test.each([
  ['prompt', 'publish', '$delayed/5/lamp', false, 'denies $delayed/#'],
  ['timer', 'publish', '$delayed/5/safe', false, 'denies safe'],
  ['timer', 'publish', '$delayed/5/lamp', true, 'allows #'],
  ['barred', 'subscribe', '$stream/u/ok/a', false, 'denies $stream/u'],
])('the access test explains that %s may %s to %s: %s', async (user, action, topic, allowed, reason) => {
  const result = await api('GET', `users/${user}/access?${new URLSearchParams({ action, topic })}`)
  expect(result).toMatchObject({ allowed, reason: expect.stringContaining(reason) })
})

describe.each(PROVIDERS)('%s', (provider) => {
  async function logIn(username: User, fields: wire.ConnectFields = {}) {
    const token = new SignJWT({ sub: username, acl: grantOf(username) }).setProtectedHeader({ alg: 'HS256' })
    const password = provider === 'jwt' ? await token.setExpirationTime('1h').sign(Buffer.from(SECRET)) : 'pw'
    const { address } = broker.listeners.find(({ name }) => name === provider)!
    const client = await RawClient.open(Number(address.split(':').at(-1)), 5)
    onTestFinished(() => client.drop())
    client.send(wire.connect({ version: 5, clientId: `c${clients++}`, username, password, ...fields }))
    return { client, reasonCode: (await client.expect('connack')).reasonCode }
  }

  async function connect(username: User, fields: wire.ConnectFields = {}): Promise<RawClient> {
    const { client, reasonCode } = await logIn(username, fields)
    expect(reasonCode).toBe(0)
    return client
  }

  /** Returns the topics that a replay of the stream `t` delivers, up to `last`. */
  async function replay(user: User, last = 'ok/last'): Promise<string[]> {
    const client = await connect(user)
    expect(await client.subscribe('$stream/t@earliest')).toBe(0)
    const topics: string[] = []
    while (topics.at(-1) !== last) topics.push((await client.expect('publish')).topic!)
    return topics
  }

  async function denied(user: User, action: 'publish' | 'subscribe', topics: string[]): Promise<string[]> {
    const client = await connect(user)
    const found: string[] = []
    for (const topic of topics) {
      const code = await (action === 'publish' ? client.publish(topic, 'x', { qos: 1 }) : client.subscribe(topic))
      if (code === DENIED) found.push(topic)
      else expect(code).toBeLessThan(0x80)
    }
    return found
  }

  test('a replay is granted if a part is allowed, and reveals only that part', async () => {
    expect(await replay('reader')).toEqual(['ok/last'])
    expect(await replay('wide')).toEqual(['other', 'ok/secret', 'ok/last'])
    expect(await replay('watcher', '$presence/device')).toEqual(['$presence/device'])
  })

  test('a rule for a stream denies it, however the rule and the subscription are written', async () => {
    const barred = ['t', 'u', 'v'].flatMap((name) => [`$stream/${name}`, `$stream/${name}@latest/ok/a`])
    expect(await denied('barred', 'subscribe', [...barred, '$stream/w@latest', 'ok/a'])).toEqual(barred)
  })

  test('a shared subscription needs the permission for its inner filter', async () => {
    const others = ['$share/a/other', '$oshare/b/other', '$share/c/$presence/#']
    expect(await denied('reader', 'subscribe', [...others, '$share/d/ok/a', '$oshare/e/ok/a'])).toEqual(others)
  })

  test('a delayed publish needs the permission for its inner topic, and a rule can deny the delay', async () => {
    expect(await denied('prompt', 'publish', ['$delayed/600/lamp', 'lamp'])).toEqual(['$delayed/600/lamp'])
    const topics = ['$delayed/600/door/1', '$delayed/600/safe']
    expect(await denied('timer', 'publish', [...topics, '$delayed/600/lamp', 'door/1'])).toEqual(topics)
  })

  test('a mistyped denial is reported', async () => {
    // The author of YAML rules or a role can be warned in time, so those apply as typed.
    const appliesAsTyped = provider === 'yaml' || provider === 'builtin'
    expect(await denied('mistyped', 'publish', ['door/unlock', 'door/ring'])).toEqual(
      appliesAsTyped ? [] : ['door/unlock'],
    )
    const isOwn = ({ fields }: (typeof log.lines)[number]) =>
      fields.provider === provider || JSON.stringify(fields).includes(join(directory, provider))
    const report = JSON.stringify(provider === 'builtin' ? await api('GET', 'roles/mistyped') : log.lines.filter(isOwn))
    expect(report).toContain('has a level that is not a wildcard')
    expect(report).toContain('matches no delayed publish')
    // Mosquitto's format ignores the spaces at the end of a line.
    if (provider !== 'mosquitto') expect(report).toContain('ends with a space')
  })

  if (provider !== 'mosquitto' && provider !== 'postgres') {
    test.each(['member', 'outsider'] as const)('a rule that names a share group is refused: %s', async (user) => {
      const problem = 'use the filter without the share prefix'
      if (provider === 'yaml') expect(() => parseAclFile(yamlOf([user]), 'acl.yml')).toThrow(problem)
      else if (provider === 'builtin') await expect(putRole(user)).rejects.toThrow(problem)
      else expect((await logIn(user)).reasonCode).toBe(provider === 'jwt' ? DENIED : 0x88)
    })
    return
  }

  test('a rule that allows presence in a group allows it nowhere else', async () => {
    expect(await replay('member')).toEqual(['other', 'ok/secret', 'ok/last'])
    expect(await denied('member', 'subscribe', ['$share/h/$presence/#'])).toHaveLength(1)
  })

  test('a rule that denies topics to a group refuses its subscriptions', async () => {
    const filters = ['$share/g/ok/secret', '$share/g/ok/#', '$oshare/g/ok/+']
    expect(await denied('outsider', 'subscribe', [...filters, '$share/g/ok/a', '$share/h/ok/#', 'ok/#'])).toEqual(
      filters,
    )
  })

  if (provider !== 'postgres') return
  test.each([
    [0, 0],
    [1, 0],
    [1, 60],
  ])('the group still receives presence at QoS %d with a session expiry of %d s', async (qos, sessionExpiry) => {
    // A denial makes the broker check each delivery.
    await database!.query(`INSERT INTO acl VALUES (DEFAULT, 'member', 'deny', 'all', '$SYS/#')`)
    const clientId = `watched-${qos}-${sessionExpiry}`
    const member = await connect('member', { properties: { sessionExpiry } })
    expect(await member.subscribe(`$share/g/$presence/${clientId}`, qos)).toBe(qos)
    await connect('wide', { clientId })
    await member.receive({ topic: `$presence/${clientId}` })
  })
})
