/** Manages users, roles and tokens on a running node. Every JSON response is checked against the OpenAPI document. */
import { once } from 'node:events'
import { type IncomingMessage, request } from 'node:http'
import { connect } from 'node:http2'
import { Ajv2020 } from 'ajv/dist/2020.js'
import { connectAsync } from 'mqtt'
import { afterAll, beforeAll, expect, onTestFinished, test, vi } from 'vitest'
import type { Schema } from '../../../../src/api/index.ts'
import { closed } from '../../../../src/api/validation.ts'
import { hashPassword } from '../../../../src/auth/index.ts'
import { createProgram } from '../../../../src/cli/program.ts'
import { startBroker, type TestBroker } from '../../../support/broker.ts'
import { repeatIfAllowed } from '../../../support/repeat.ts'
import { until } from '../../../support/wait.ts'
import { runCli } from '../../cli/run-cli.ts'

type Described = { responses: { 200: { content: { 'application/json': { schema: Schema } } } } }

const ajv = new Ajv2020({ strictTypes: false })
let broker: TestBroker
let paths: Record<string, Record<string, Described>>

beforeAll(async () => {
  broker = await startBroker({ set: ['plugins.auth=builtin'] })
  ;({ paths } = (await (await fetch(`${broker.api}/api/docs/openapi.json`)).json()) as { paths: typeof paths })
  expect((await repeatIfAllowed(() => call('PUT /tenants/ready/roles/r', { rules: [] }))).status).toBe(200)
})
afterAll(() => broker.stop())

async function call(route: string, body?: object | string, token?: string) {
  const [method, path] = route.split(' ') as [string, string]
  const headers: Record<string, string> = token === undefined ? {} : { authorization: `Bearer ${token}` }
  if (typeof body === 'object') headers['content-type'] = 'application/json'
  const sent = typeof body === 'object' ? JSON.stringify(body) : (body ?? null)
  const response = await fetch(`${broker.api}/api/v1${path}`, { method, headers, body: sent })
  const json = (await response.json()) as Record<string, unknown>
  if (response.ok) {
    const matches = (pattern: string) =>
      RegExp(`^${pattern.replaceAll(/\{\w+\}/g, '[^/?]+')}(\\?|$)`).test(`/api/v1${path}`)
    const { responses } = paths[Object.keys(paths).find(matches)!]![method.toLowerCase()]!
    expect(ajv.validate(closed(responses[200].content['application/json'].schema), json) || ajv.errors).toBe(true)
  }
  return { status: response.status, json }
}

/** Runs a command in this process, and returns its exit code and output. */
async function cli(...words: string[]): Promise<[number, string]> {
  const result: [number, string] = [-1, '']
  const write = vi.spyOn(process.stdout, 'write').mockImplementation((text) => {
    result[1] += text
    return true
  })
  const program = createProgram((code) => {
    result[0] = code
  })
  await program.parseAsync([...words, '--api', broker.api], { from: 'user' }).finally(() => write.mockRestore())
  return result
}

test('a user logs in with its role until it is disabled, also after an export and import', async () => {
  await cli('roles', 'set', 'sensor', 'deny both s/%u/secret', 'allow publish s/%u/#', '--tenant', 'acme')
  const alice = { name: 'alice', password: 'pw', roles: ['sensor'] }
  expect((await call('POST /tenants/acme/users', alice)).json).toMatchObject({ hasPassword: true, active: true })
  expect((await call('POST /tenants/acme/users', { name: 'alice' })).status).toBe(409)
  expect(await cli('users', 'test', 'acme/alice', 'publish', 's/alice/t')).toEqual([
    0,
    'allowed: ACL entry 2 of role "sensor" allows s/%u/#.\n',
  ])
  expect((await cli('users', 'test', 'acme/alice', 'subscribe', 's/alice/t'))[0]).toBe(1)
  const denied = await call('GET /tenants/acme/users/alice/access?action=publish&topic=s/alice/secret')
  expect(denied.json).toMatchObject({ allowed: false, matches: [{ effect: 'deny' }, { effect: 'allow' }] })

  const file = `${broker.data}/users.csv`
  expect(await cli('users', 'export', file, '--tenant', 'acme')).toEqual([0, '1 users exported\n'])
  await expect(cli('users', 'import', file, '--tenant', 'copy')).rejects.toThrow('Line 2: There is no role "sensor"')
  await call('DELETE /tenants/acme/users/alice')
  expect((await call('GET /tenants/acme/users/alice')).status).toBe(404)
  expect(await cli('users', 'import', file, '--tenant', 'acme')).toEqual([0, '1 created, 0 updated, 0 skipped\n'])

  const client = await connectAsync(`mqtt://127.0.0.1:${broker.port}`, {
    username: 'acme/alice',
    password: 'pw',
    reconnectPeriod: 0,
  })
  const closing = new Promise<void>((resolve) => client.once('close', resolve))
  expect((await call('PUT /tenants/acme/users/alice', { disabled: true })).json).toMatchObject({ roles: ['sensor'] })
  await closing
})

test('the access tester says when a subscription is filtered', async () => {
  await cli('roles', 'set', 'default', 'deny both secret/#', 'allow both #', '--tenant', 'part')
  await cli('users', 'add', 'part/u', '--no-password')
  expect((await cli('users', 'test', 'part/u', 'subscribe', '+/a'))[1]).toContain('granted, but receives only')
  expect((await cli('users', 'test', 'part/u', 'subscribe', 'a/+'))[1]).toContain(
    'ACL entry 2 of role "default" allows #',
  )
})

test('lists are paged', async () => {
  expect((await call('POST /tenants/paged/user-import', 'name\nc\na\nb\n')).json).toMatchObject({ created: 3 })
  const first = await call('GET /tenants/paged/users?limit=2')
  expect(first.json).toMatchObject({ users: [{ name: 'a' }, { name: 'b' }], next: 'b', total: 3 })
  expect((await call('GET /tenants/paged/users?after=b')).json).toMatchObject({ users: [{ name: 'c' }], next: null })
  await call('PUT /tenants/paged/roles/a', { rules: [] })
  const { json } = await call('GET /tenants/paged/roles')
  expect(json).toMatchObject({ roles: [{ name: 'default', rules: [], initial: false }, { name: 'a' }] })
})

test("a tenant's stored token is confined to it, and deleting it ends its streams", async () => {
  const token = (await cli('tokens', 'create', 'boss', '--role', 'admin', '--tenant', 'acme'))[1].trim()
  expect((await call('GET /whoami', undefined, token)).json).toEqual({ name: 'boss', role: 'admin', tenant: 'acme' })
  expect((await call('GET /whoami')).json).toEqual({ name: 'anybody', role: 'admin', tenant: null })
  const create = async (path: string) => (await call(`POST ${path}`, { name: 'x', role: 'read' }, token)).status
  expect(await Promise.all(['/tokens', '/tenants/other/tokens', '/tenants/acme/tokens'].map(create))).toEqual([
    403, 403, 200,
  ])
  expect((await call('GET /tenants/other/users', undefined, token)).status).toBe(403)
  expect((await call('GET /tokens?limit=1')).json).toMatchObject({ tokens: [{ name: 'boss' }], next: 'acme/boss' })

  const headers = { authorization: `Bearer ${token}` }
  const stream = await fetch(`${broker.api}/api/v1/tenants/acme/messages?filter=a`, { headers })
  expect(stream.status).toBe(200)
  await call('DELETE /tenants/acme/tokens/boss', undefined, token)
  await expect(stream.text()).rejects.toThrow('terminated')
  expect((await call('GET /whoami', undefined, token)).status).toBe(401)
})

async function tokenOf(tenant: string, fields: object = {}): Promise<string> {
  return (await call(`POST /tenants/${tenant}/tokens`, { name: 'short', role: 'admin', ...fields })).json
    .token as string
}

test('a token that expires ends its stalled upload and its trace', async () => {
  const url = `${broker.api}/api/v1/tenants/brief/users`
  let tokens = 0
  // A token that expires before both requests have started is replaced.
  const { responded } = await until(async () => {
    const token = await tokenOf('brief', { name: `short-${++tokens}`, expiresSeconds: 4 })
    const headers = { authorization: `Bearer ${token}`, 'content-type': 'application/json', 'content-length': 100 }
    const upload = request(url, { method: 'POST', headers }).on('error', () => {})
    onTestFinished(() => void upload.destroy())
    const responded = new Promise<IncomingMessage>((resolve) => upload.once('response', resolve))
    upload.flushHeaders()
    expect((await call('POST /tenants/brief/traces', { client: 'a' }, token)).status).toBe(200)
    return { responded }
  })
  expect((await responded).statusCode).toBe(401)
  await until(async () => expect((await call('GET /tenants/brief/traces')).json.traces).toEqual([]))
})

test('an import stops when its token is deleted', async () => {
  const token = await tokenOf('halted')
  const file = `name\n${Array.from({ length: 100_000 }, (_, index) => `u${index}`).join('\n')}`
  const importing = call('POST /tenants/halted/user-import', file, token)
  const total = async () => (await call('GET /tenants/halted/users?limit=1')).json.total as number
  await until('the first users are imported', total)
  await call('DELETE /tenants/halted/tokens/short')
  expect((await importing).status).toBe(401)
  expect(await total()).toBeLessThan(100_000)
})

test('the access tester refuses patterns that would expand without bound', async () => {
  const rules = [{ effect: 'allow', action: 'both', topics: Array(100).fill(`${'%c/'.repeat(100)}a`) }]
  await call('PUT /tenants/wide/roles/r', { rules })
  await call('POST /tenants/wide/users', { name: 'u', password: 'secret', roles: ['r'] })
  const ask = (clientId: string) => call(`GET /tenants/wide/users/u/access?action=publish&topic=a&clientId=${clientId}`)
  expect((await ask('c')).json).toMatchObject({ allowed: false })
  expect((await ask('c'.repeat(1_024))).json.detail).toContain('have 10000 placeholders')
})

test('the access test decides on a replay as a connection does', async () => {
  await cli('roles', 'set', 'reader', 'deny subscribe $stream/secret/#', 'allow subscribe a/#', '--tenant', 'history')
  await call('POST /tenants/history/users', { name: 'bob', password: 'pw', roles: ['reader'] })
  const outcomeOf = async (filter: string) => (await cli('users', 'test', 'history/bob', 'subscribe', filter))[1]
  expect(await outcomeOf('$stream/t@-1h/a/1')).toContain('allowed: ACL entry 2')
  expect(await outcomeOf('$stream/secret/a/1')).toContain('ACL entry 1 of role "reader" denies $stream/secret/#')
  await cli('settings', 'set', 'history', 'streamReplay=false')
  await until(async () => expect(await outcomeOf('$stream/t@-1h/a/1')).toContain('No ACL entry allows it'))
})

test('gRPC accepts a stored token with its role', async () => {
  const session = connect(
    `http://${broker.listeners.find(({ name }) => name === 'rpc')!.address.replace(/^\w+:\/\//, '')}`,
  )
  onTestFinished(() => session.destroy())
  const refusalOf = async (token: unknown) => {
    const headers = { ':method': 'POST', 'content-type': 'application/grpc', authorization: `Bearer ${token}` }
    const request = session.request({ ...headers, ':path': '/flockmq.node.v1.Node/StartDrain' })
    return decodeURIComponent((await once(request, 'response'))[0]['grpc-message'])
  }
  const { token } = (await call('POST /tokens', { name: 'viewer', role: 'read' })).json
  expect(await refusalOf(token)).toContain('the token "viewer" has the role "read"')
  await call('DELETE /tokens/viewer')
  expect(await refusalOf(token)).toContain('Invalid token')
})

test('a mistyped name or topic is refused, and is stored and marked with --exact', async () => {
  const typed = (...words: string[]) => cli(...words, '--tenant', 'typed')
  const commands: [string[], string][] = [
    [['roles', 'set', 'door', 'deny publish door/unlock '], 'ACL entry 1: topic "door/unlock " ends with a space'],
    [['roles', 'set', '“lock”', 'deny publish a'], 'role name "“lock”" has a quotation mark as part of it'],
    [['bans', 'add', 'client', 'dev1 '], 'client id "dev1 " ends with a space'],
    [['bans', 'add', 'user', 'a\u200b'], 'user name "a\\u{200b}" contains the invisible character U+200B'],
    [['users', 'add', ' anna', '--no-password'], 'user name " anna" begins with a space'],
  ]
  for (const [words, warning] of commands) {
    const list = async () => JSON.stringify((await call(`GET /tenants/typed/${words[0]}`)).json)
    const before = await list()
    await expect(typed(...words)).rejects.toMatchObject({ exitCode: 2, message: expect.stringContaining(warning) })
    expect(await list()).toBe(before)
    await typed(...words, '--exact')
    expect((await typed(words[0]!))[1]).toContain(warning)
    expect(await list()).toContain(JSON.stringify(warning))
  }
  await typed('users', 'add', 'u', '--no-password', '--role', 'door')
  expect((await typed('users', 'test', 'u', 'publish', 'door/unlock '))[1]).toContain(
    'ACL entry 1 of role "door" denies',
  )
  expect((await typed('roles', 'set', 'r', 'deny both  a', '--exact'))[1]).toContain('" a"')
  expect((await typed('bans', 'remove', 'client', 'dev1 '))[0]).toBe(0)
  for (const words of [
    ['trace', 'dev1\u00a0'],
    ['trace', '--topic', "'a'"],
    ['subs', 'add', 'dev1', 'a '],
    ['bans', 'add', 'user', 'acme/anna'],
    ['users', 'set', 'u', '--client-id', 'dev1 '],
  ]) {
    await expect(typed(...words)).rejects.toThrow('--exact')
  }
})

test('an ambiguous or empty quantity is refused wherever it is typed', async () => {
  const stderr = vi.spyOn(process.stderr, 'write').mockReturnValue(true)
  onTestFinished(() => stderr.mockRestore())
  const choices = '1M is ambiguous: write 1m for minutes, or 30d for months'
  await expect(cli('bans', 'add', 'client', 'c', '--for', '1M')).rejects.toThrow(choices)
  await expect(cli('settings', 'set', 'typed', 'sessionExpirySecondsMax=1M')).rejects.toThrow(choices)
  await expect(cli('sessions', 'expire', '--idle', '')).rejects.toThrow('Write a number')
  const definition = { type: 'http', url: 'http://127.0.0.1:1/', out: [{ filter: 'a' }], timeoutMs: '1M' }
  expect((await call('POST /tenants/typed/connectors', { name: 'c', definition })).json.detail).toContain(choices)
})

test('with plugins.tenantFromUser off, an imported name with a / logs in', async () => {
  const first = ['name=a/first', `passwordHash=${await hashPassword('pw')}`].map(
    (each) => `plugins.authBuiltin.firstUser.${each}`,
  )
  const whole = await startBroker({ set: ['plugins.auth=builtin', 'plugins.tenantFromUser=false', ...first] })
  onTestFinished(() => whole.stop())
  const url = `${whole.api}/api/v1/tenants/default`
  const importUser = () => fetch(`${url}/user-import`, { method: 'POST', body: 'name,password\nacme/anna,pw\n' })
  expect((await repeatIfAllowed(importUser)).status).toBe(200)
  const client = await connectAsync(`mqtt://127.0.0.1:${whole.port}`, {
    username: 'acme/anna',
    password: 'pw',
    reconnectPeriod: 0,
  })
  expect(client.connected).toBe(true)
  await client.endAsync()
  const shown = await runCli(['users', 'show', 'acme/anna', '--api', whole.api, '--json'])
  expect(JSON.parse(shown.stdout)).toMatchObject({ tenant: 'default', name: 'acme/anna' })
  await until(async () => expect((await fetch(`${url}/users/a%2Ffirst`)).status).toBe(200))
})

test("a tenant's token can name its own user as TENANT/NAME", async () => {
  const { token } = (await call('POST /tenants/own/tokens', { name: 'own', role: 'admin' })).json
  const words = ['users', 'add', 'own/u', '--no-password', '--api', broker.api]
  expect((await runCli(words, { env: { FLOCKMQ_API_TOKEN: String(token) } })).stdout).toBe('created own/u\n')
})

test('explain and the trace name the rule that withholds a message, and explain names near misses', async () => {
  const rules = [
    { effect: 'deny', action: 'subscribe', topics: ['public/secret'] },
    { effect: 'allow', action: 'subscribe', topics: ['public/#'] },
  ]
  const password = 'correct horse battery'
  expect((await call('PUT /tenants/why/roles/viewer', { rules })).status).toBe(200)
  const all = [{ effect: 'allow', action: 'subscribe', topics: ['#'] }]
  expect((await call('PUT /tenants/next-door/roles/all', { rules: all })).status).toBe(200)
  for (const [tenant, roles] of [
    ['why', ['viewer']],
    ['next-door', ['all']],
  ] as const)
    expect((await call(`POST /tenants/${tenant}/users`, { name: 'u', password, roles })).status).toBe(200)
  const subscribe = async (username: string, clientId: string, filter: string, clean = true) => {
    const options = { username, password, clientId, clean, reconnectPeriod: 0 }
    const client = await connectAsync(`mqtt://127.0.0.1:${broker.port}`, options)
    onTestFinished(() => client.endAsync(true))
    await client.subscribeAsync(filter, { qos: 1 })
    return client
  }
  await subscribe('why/u', 'clean', '#')
  await subscribe('why/u', 'stored', '#', false)
  await (await subscribe('why/u', 'offline', '#', false)).endAsync()
  await subscribe('next-door/u', 'slash', '/private/+')
  await subscribe('next-door/u', 'case', 'Private/X', false)
  const explain = async (topic: string, tenant = 'why') => (await cli('explain', topic, '--tenant', tenant))[1]
  const rule = 'no ACL entry of role "viewer" allows it (allowed: public/#)'
  await until(async () => {
    const withheld = [
      ['clean', expect.any(String)],
      ['offline', null],
      ['stored', expect.any(String)],
    ]
    expect((await call('GET /tenants/why/explain?topic=private/x')).json).toMatchObject({
      withheld: withheld.map(([client, node]) => ({ client, node, rule })),
      unchecked: 0,
    })
  })
  expect(await explain('private/x')).toMatch(/\n# +clean \(withheld\) /)
  expect(await explain('public/secret')).toContain(
    'withheld from offline: ACL entry 1 of role "viewer" denies public/secret.\n',
  )
  expect(await explain('public/x')).not.toContain('withheld')

  const { id } = (await call('POST /tenants/why/traces', { topic: 'private/#' })).json
  for (const qos of [0, 1]) await call('POST /tenants/why/publish', { topic: 'private/x', payload: 'x', qos })
  await until(async () => {
    const events = (await call(`GET /tenants/why/traces/${id}`)).json.events as { detail: { rule?: string } }[]
    const dropped = (clientId: string, qos: number) =>
      expect.objectContaining({ type: 'message.dropped', clientId, detail: expect.objectContaining({ rule, qos }) })
    const expected = ['clean', 'stored'].flatMap((client) => [dropped(client, 0), dropped(client, 1)])
    expect(events).toEqual(expect.arrayContaining(expected))
  })
  await call(`DELETE /tenants/why/traces/${id}`)
  expect(await (await fetch(`${broker.api}/metrics`)).text()).not.toMatch(
    /dropped(?=.*not-authorized)(?=.*"why").* [1-9]/,
  )

  const nearMisses = await explain('private/x', 'next-door')
  expect(nearMisses).toContain('Near miss: client case subscribes to Private/X (the letter case differs).\n')
  expect(nearMisses).toContain('Near miss: client slash subscribes to /private/+ (the leading slash differs).\n')
  expect(nearMisses).toContain('Near miss: client clean subscribes to # (in tenant why).\n')
  const token = await tokenOf('next-door', { role: 'read' })
  const { json } = await call('GET /tenants/next-door/explain?topic=private/x', undefined, token)
  expect(json).toMatchObject({ nearMisses: [{ name: 'case' }, { name: 'slash' }], nearMissesComplete: true })
})
