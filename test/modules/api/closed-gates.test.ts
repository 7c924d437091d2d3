import { expect, onTestFinished, test } from 'vitest'
import { ALL_GATES, type Gate, gatesOfRelease } from '../../../src/cluster/feature-gates.ts'
import { startBroker } from '../../support/broker.ts'

const TOKEN = 'admin-0123456789abcdef0123456789abcdef'
const REQUESTS: readonly [gate: Gate, operation: string, body?: object][] = [
  ['presence', 'GET /tenants/acme/presence'],
  ['presence', 'GET /tenants/acme/presence-counts'],
  ['presence', 'GET /tenants/acme/presence/a'],
  ['rules', 'PUT /tenants/acme/rules', { rules: [] }],
  ['rules', 'PUT /tenants/acme/rules/a', { filter: 'a' }],
  ['rules', 'DELETE /tenants/acme/rules/a'],
  ['queue-limits', 'PUT /tenants/acme/roles/a', { limits: { networks: 'unix' } }],
  ['backup-times', 'POST /backup/attempt'],
  ['backup-times', 'POST /backup/success', { cluster: 'a', ageMs: 0 }],
  ['revocations', 'PUT /revocations/ab', { certificate: 'a' }],
  ['tenant-lifecycle', 'PUT /limits', { limits: { streamsMax: 10 } }],
  ['tenant-lifecycle', 'POST /tenants/acme/suspend', {}],
  ['tenant-lifecycle', 'POST /tenants/acme/resume'],
  ['tenant-lifecycle', 'GET /tenants/acme/deletion'],
  ['tenant-lifecycle', 'DELETE /tenants/acme'],
  ['tenant-lifecycle', 'GET /usage'],
  ['tenant-lifecycle', 'GET /tenants/acme/usage.csv'],
]

test('a node refuses each request whose feature gate is closed, and names the gate', async () => {
  const declared = ALL_GATES as Gate[]
  const all = declared.splice(0, declared.length, ...gatesOfRelease('0.2.0-early'))
  onTestFinished(() => void declared.splice(0, declared.length, ...all))
  const broker = await startBroker({ set: [`api.tokens.ops.token=${TOKEN}`, 'api.tokens.ops.role=admin'] })
  onTestFinished(() => broker.stop())
  const call = async (operation: string, body?: object): Promise<string> => {
    const [method = '', path] = operation.split(' ')
    const headers = { authorization: `Bearer ${TOKEN}`, ...(body && { 'content-type': 'application/json' }) }
    const response = await fetch(`${broker.api}/api/v1${path}`, {
      method,
      headers,
      body: body ? JSON.stringify(body) : null,
    })
    return `${response.status} ${await response.text()}`
  }
  expect(await Promise.all(REQUESTS.map(([, operation, body]) => call(operation, body)))).toEqual(
    REQUESTS.map(([gate]) => expect.stringMatching(`^503 .*the feature gate ."${gate}." opens.*flockmq gates`)),
  )
  expect(await call('GET /tenants/acme/state')).toMatch(/^200 .*"active"/)
})
