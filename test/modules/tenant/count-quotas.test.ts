/** The quotas on definitions and the cluster's limits, as an operator uses them. */
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterAll, beforeAll, expect, onTestFinished, test } from 'vitest'
import { type Broker, startBroker } from '../../../src/index.ts'
import { runCli } from '../cli/run-cli.ts'

const directory = mkdtempSync(join(tmpdir(), 'flockmq-counts-'))
const start = (name: string) => startBroker({ node: { data: join(directory, name) }, log: { level: 'error' } })
let broker: Broker

beforeAll(async () => {
  broker = await start('first')
})

afterAll(async () => {
  await broker.stop()
  rmSync(directory, { recursive: true })
})

async function send(method: string, path: string, body: object, token?: string) {
  const headers = { 'content-type': 'application/json', ...(token && { authorization: `Bearer ${token}` }) }
  const response = await fetch(`${broker.addresses.api}/api/v1${path}`, { method, headers, body: JSON.stringify(body) })
  return { ...((await response.json()) as { detail?: string; token?: string }), status: response.status }
}

async function flockmq(line: string, at: Broker = broker): Promise<string> {
  const { stdout, stderr } = await runCli([...line.split(' '), '--api', at.addresses.api!])
  return stdout + stderr
}

async function rowOf(path: string, name: string): Promise<{ used: number; limit: number }> {
  const response = await fetch(`${broker.addresses.api}/api/v1${path}`)
  const { quotas, limits } = (await response.json()) as Record<string, { name: string; used: number; limit: number }[]>
  return (quotas ?? limits)!.find((row) => row.name === name)!
}

const setQuotas = (tenant: string, settings: object) => send('PUT', `/tenants/${tenant}/settings`, { settings })
const setLimit = (name: string, value: unknown) => send('PUT', '/limits', { limits: { [name]: value } })

async function tokenOf(tenant: string): Promise<string> {
  return (await send('POST', `/tenants/${tenant}/tokens`, { name: 'owner', role: 'admin' })).token!
}

const ADD = {
  streams: (name) => ['POST', 'streams', { name, filters: ['t'] }],
  declaredGroups: (name) => ['POST', 'declared-groups', { name, filter: 't' }],
  connectors: (name) => [
    'POST',
    'connectors',
    { name, definition: { type: 'http', url: `${broker.addresses.api}/healthz`, out: [{ filter: 't' }] } },
  ],
  rules: (name) => ['PUT', `rules/${name}`, { filter: 't', require: 'true' }],
  users: (name) => ['POST', 'users', { name }],
  roles: (name) => ['PUT', `roles/${name}`, { rules: [] }],
  tokens: (name) => ['POST', 'tokens', { name, role: 'read' }],
  bans: (name) => ['PUT', `bans/client/${name}`, {}],
} satisfies Record<string, (name: string) => [string, string, object]>

function add(kind: keyof typeof ADD, tenant: string, name: string, token?: string) {
  const [method, path, body] = ADD[kind](name)
  return send(method, `/tenants/${tenant}/${path}`, body, token)
}

test.each(Object.keys(ADD) as (keyof typeof ADD)[])('concurrent requests cannot exceed a quota of %s', async (kind) => {
  const token = kind === 'bans' ? await tokenOf(kind) : undefined
  await setQuotas(kind, { [`${kind}Max`]: 2 })
  const responses = await Promise.all([...'abcd'].map((name) => add(kind, kind, name, token)))
  const refusal = { status: 429, detail: expect.stringContaining(`${kind}Max`) }
  expect(responses.filter(({ status }) => status !== 200)).toMatchObject([refusal, refusal])
  expect(await rowOf(`/tenants/${kind}/quotas`, kind)).toMatchObject({ used: 2, limit: 2 })
  expect((await add(kind, 'other', 'a')).status).toBe(200)
})

test("partitions and rule bytes have quotas that only the operator changes, and the operator's bans have none", async () => {
  const token = await tokenOf('small')
  await setQuotas('small', { partitionsPerStreamMax: 2, ruleBytesMax: 20, bansMax: 0 })
  const wide = await send('POST', '/tenants/small/streams', { name: 's', filters: ['t'], partitions: 3 }, token)
  expect(wide.detail).toContain('partitionsPerStreamMax')
  expect((await add('rules', 'small', 'a', token)).detail).toContain('ruleBytesMax')
  expect((await add('bans', 'small', 'a')).status).toBe(200)
  expect((await send('PUT', '/tenants/small/settings', { settings: { streamsMax: 500 } }, token)).status).toBe(403)
  expect((await send('PUT', '/limits', { limits: { streamsMax: 5_000 } }, token)).status).toBe(403)
})

test.each([
  ['streams', 'streamsMax'],
  ['declaredGroups', 'declaredGroupsMax'],
  ['connectors', 'connectorsMax'],
  ['rules', 'ruleTenantsMax'],
] as const)("the cluster's limit on %s holds until it is raised", async (kind, limit) => {
  await add(kind, 'early', 'a')
  const { used } = await rowOf('/limits', limit)
  expect((await setLimit(limit, used - 1)).detail).toContain(`below the ${used} in use`)
  await setLimit(limit, used)
  expect((await add(kind, 'late', 'a')).detail).toContain('flockmq limits')
  await setLimit(limit, null)
  expect((await add(kind, 'late', 'a')).status).toBe(200)
})

test.each([
  ['streamsMax', 1_000_000, 'Limit "streamsMax" must be'],
  ['streams', 5, 'Unknown limit "streams"'],
])('the limit %s=%d is refused', async (name, value, error) => {
  expect((await setLimit(name, value)).detail).toContain(error)
})

test('a restore brings back the limits, and definitions above a lowered quota', async () => {
  const kinds = ['streams', 'declaredGroups', 'connectors', 'rules'] as const
  for (const kind of kinds) await add(kind, 'shrunk', 'a')
  for (const kind of kinds) await setQuotas('shrunk', { [`${kind}Max`]: 0 })
  await flockmq('limits set streamsMax=2k')
  const file = join(directory, 'backup')
  await flockmq(`backup ${file}`)
  const second = await start('second')
  onTestFinished(() => second.stop())
  const report = await flockmq(`restore ${file}`, second)
  expect(await flockmq('limits', second), report).toMatch(/streamsMax +\d+ +2000 /)
  const quotas = await flockmq('quotas shrunk', second)
  for (const kind of kinds) expect(quotas, report).toMatch(new RegExp(`\n${kind} +1 +0 `))
})
