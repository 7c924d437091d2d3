import { expect, onTestFinished, test, vi } from 'vitest'
import { ALL_GATES, NOT_FORMED } from '../../../src/cluster/feature-gates.ts'
import { MetaSettings } from '../../../src/kv/controller/meta-settings.ts'
import { startBroker } from '../../support/broker.ts'
import { gatesOfRelease } from '../../support/released-gates.ts'

const TOKEN = 'admin-0123456789abcdef0123456789abcdef'
const REQUESTS: readonly [operation: string, body?: object][] = [
  ['GET /tenants/acme/presence'],
  ['GET /tenants/acme/presence-counts'],
  ['GET /tenants/acme/presence/a'],
  ['PUT /tenants/acme/rules', { rules: [] }],
  ['PUT /tenants/acme/rules/a', { filter: 'a' }],
  ['DELETE /tenants/acme/rules/a'],
  ['POST /backup/attempt'],
  ['POST /backup/success', { cluster: 'a', ageMs: 0 }],
  ['PUT /revocations/ab', { certificate: 'a' }],
  ['PUT /limits', { limits: { streamsMax: 10 } }],
  ['POST /tenants/acme/suspend', {}],
  ['POST /tenants/acme/resume'],
  ['GET /tenants/acme/deletion'],
  ['DELETE /tenants/acme'],
  ['GET /usage'],
  ['GET /tenants/acme/usage.csv'],
]

test('a node refuses each request that needs a formed cluster until all baseline gates are open', async () => {
  const declared = ALL_GATES as string[]
  const all = declared.splice(0, declared.length, ...gatesOfRelease('0.2.0-early'))
  onTestFinished(() => void declared.splice(0, declared.length, ...all))
  // Start-up and each request would wait in real time for gates that never open.
  const waits = vi.spyOn(MetaSettings.prototype, 'until').mockResolvedValue()
  onTestFinished(() => waits.mockRestore())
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
  expect(await Promise.all(REQUESTS.map(([operation, body]) => call(operation, body)))).toEqual(
    REQUESTS.map(() => expect.stringMatching(`^503 .* yet: ${RegExp.escape(NOT_FORMED)}`)),
  )
  expect(await call('GET /tenants/acme/state')).toMatch(/^200 .*"active"/)
})
