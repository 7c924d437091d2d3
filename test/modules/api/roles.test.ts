/** Checks the required roles in a running node's OpenAPI document. */
import { afterAll, beforeAll, expect, test } from 'vitest'
import { startBroker, type TestBroker } from '../../support/broker.ts'

const TOKENS = { operate: 'operate-9b1deb4d3b7d', admin: 'admin-1b9d6bcd0bb5' }
let broker: TestBroker

beforeAll(async () => {
  const set = Object.entries(TOKENS).flatMap(([role, token]) => [
    `api.tokens.${role}.token=${token}`,
    `api.tokens.${role}.role=${role}`,
  ])
  broker = await startBroker({ set })
})
afterAll(() => broker.stop())

async function operationsWith(field: string, value: unknown): Promise<string[]> {
  const response = await fetch(`${broker.api}/api/docs/openapi.json`)
  const { paths } = (await response.json()) as { paths: Record<string, Record<string, Record<string, unknown>>> }
  const found = Object.entries(paths).flatMap(([path, methods]) =>
    Object.keys(methods)
      .filter((method) => methods[method]![field] === value)
      .map((method) => `${method} ${path.replace('/api/v1', '')}`),
  )
  return found.sort()
}

const LIFE_CYCLE = ['post /tenants/{tenant}/suspend', 'post /tenants/{tenant}/resume', 'delete /tenants/{tenant}']
const SETTINGS = [
  ...['put /settings', 'delete /settings/{name}'],
  ...['put /tenants/{tenant}/settings', 'delete /tenants/{tenant}/settings/{name}'],
]

const CONNECTOR = '/tenants/{tenant}/connectors/{name}'
const CONNECTORS = [
  'post /tenants/{tenant}/connectors',
  `put ${CONNECTOR}`,
  `delete ${CONNECTOR}`,
  `post ${CONNECTOR}/test`,
]
const BACKUPS = ['', '/tenants/{tenant}'].flatMap((scope) => [`get ${scope}/backup`, `get ${scope}/backup/pages`])
const USERS = [
  ...['post users', 'put users/{name}', 'delete users/{name}', 'put roles/{name}', 'delete roles/{name}'],
  ...['post user-batch', 'post user-import', 'get user-export'],
].map((route) => route.replace(' ', ' /tenants/{tenant}/'))
const STORED_TOKENS = ['', '/tenants/{tenant}'].flatMap((scope) => {
  return [`get ${scope}/tokens`, `post ${scope}/tokens`, `delete ${scope}/tokens/{name}`]
})
const STREAMS = ['post streams', 'put streams/{name}', 'delete streams/{name}'].map((route) =>
  route.replace(' ', ' /tenants/{tenant}/'),
)
const GROUPS = STREAMS.map((route) => route.replace('streams', 'declared-groups'))
const RULES = ['put rules', 'put rules/{name}', 'delete rules/{name}'].map((route) =>
  route.replace(' ', ' /tenants/{tenant}/'),
)
const AUDIT = ['get /audit', 'get /tenants/{tenant}/audit']
const PAUSES = [`post ${CONNECTOR}/pause`, `post ${CONNECTOR}/resume`]

test('changing the cluster, connectors or tenant settings requires the role admin', async () => {
  const cluster = [
    ...['put /balancers/rules/{name}', 'delete /balancers/rules/{name}', 'post /ranges/{id}/{act}'],
    ...['post /decommission/{node}', 'delete /decommission/{node}'],
    ...['put /traffic/{prefix}', 'delete /traffic/{prefix}', 'put /gates/hold', 'delete /gates/hold'],
    ...[
      'put /limits',
      'get /config',
      'get /config/export',
      'get /doctor/bundle',
      'post /config/apply',
      'post /config/reload',
      'post /restore/{backup}',
    ],
    'post /restores/{backup}/tenants',
    ...['put /restores/{backup}', 'delete /restores', 'post /backup/attempt', 'post /backup/success'],
  ]
  expect(await operationsWith('x-role', 'admin')).toEqual(
    [
      ...cluster,
      ...LIFE_CYCLE,
      ...SETTINGS,
      ...CONNECTORS,
      ...STREAMS,
      ...GROUPS,
      ...RULES,
      ...USERS,
      ...STORED_TOKENS,
      ...BACKUPS,
      ...AUDIT,
    ].sort(),
  )
  const statusOf = async (token: string) => {
    const headers = { authorization: `Bearer ${token}`, 'content-type': 'application/json' }
    const body = '{"settings":{"connectionsMax":5}}'
    return (await fetch(`${broker.api}/api/v1/tenants/acme/settings`, { method: 'PUT', headers, body })).status
  }
  expect([await statusOf(TOKENS.operate), await statusOf(TOKENS.admin)]).toEqual([403, 200])
})

test('the documentation marks the routes that need a cluster-wide token', async () => {
  expect(await operationsWith('x-over-tenant', true)).toEqual(
    [
      ...SETTINGS,
      ...CONNECTORS,
      ...PAUSES,
      ...['retry', 'purge', '{sequence}/retry'].map(
        (end) => `post /tenants/{tenant}/connectors/{name}/dead-letters/${end}`,
      ),
      'delete /tenants/{tenant}/connectors/{name}/dead-letters/{sequence}',
      ...LIFE_CYCLE,
      'get /tenants/{tenant}/state',
      'get /tenants/{tenant}/deletion',
    ].sort(),
  )
  const page = await (await fetch(`${broker.api}/api/docs`)).text()
  expect(page.split('Needs the API role admin and a cluster-wide token.')).toHaveLength(
    SETTINGS.length + CONNECTORS.length + LIFE_CYCLE.length + 1,
  )
})
