/**
 * Fuzzes every route of a running node with valid and slightly invalid requests, generated from its OpenAPI document.
 */
import * as fc from 'fast-check'
import { connectAsync } from 'mqtt'
import { afterAll, beforeAll, expect, test } from 'vitest'
import { REQUEST_SECONDS } from '../../../src/api/request-timeout.ts'
import { startBroker, TEST_AUTH, type TestBroker } from '../../support/broker.ts'
import { recordingLogger } from '../plugin/helpers.ts'
import { type Operation, operationsOf, requestsOf, type Sent } from './requests.ts'
import { fetchOperations, ResponseSchemas } from './response-schemas.ts'

const OWNER = 'owner-9b1deb4d3b7d'
const ACME = 'acme-1b9d6bcd0bb5'
const SECRETS = [OWNER, ACME, 'cluster-2c5ea4c0']
/** A marker that occurs in another tenant's data and in no request. */
const MARK = 'of-another-tenant'
const KNOWN = {
  tenant: ['acme', 'other'],
  client: ['c1', 'c2'],
  node: ['n1'],
  id: ['dist-1', 'retain-1'],
  act: ['merge', 'move', 'transfer'],
  name: ['enabled.leader-spread', 'maximumQos'],
  settings: [{ maximumQos: 1 }, { receiveMaximum: null }],
  topic: ['a', 'a/b'],
  filter: ['#', 'a/+', '$share/g/a'],
}
const seed = Number(process.env.SEED ?? 7)
/** Requests per operation, regardless of machine speed. Operations that take a second get fewer. */
const RUNS = 25
const RUNS_OF_TOP = 4
/** The only 503 responses allowed, since a healthy single node has nothing to wait for. */
const BUSY: Readonly<Record<string, object>> = {
  'POST /api/v1/tenants/{tenant}/traces': { code: 'OVERLOADED', detail: expect.stringMatching(/16 traces are open/) },
}
/** No device replies here, so a valid call of this operation ends with its timeout. */
const REQUEST = '/api/v1/tenants/{tenant}/request'
/** DELETE runs last, so that the other methods find data. */
const ORDER = ['GET', 'PUT', 'POST', 'DELETE']

const log = recordingLogger()
let broker: TestBroker
let operations: Operation[]
let schemas: ResponseSchemas

beforeAll(async () => {
  const tokens = [`api.token=${OWNER}`, `api.tokens.acme.token=${ACME}`, 'api.tokens.acme.tenant=acme']
  const set = [TEST_AUTH, 'node.name=n1', `cluster.secret=${SECRETS[2]}`, ...tokens, 'api.tokens.acme.role=admin']
  broker = await startBroker({ set, log })
  const document = await ask(OWNER, 'GET', { path: '/api/docs/openapi.json', body: null })
  operations = operationsOf(JSON.parse(document.text)).sort((a, b) => rankOf(a) - rankOf(b))
  schemas = new ResponseSchemas(await fetchOperations(broker.api))
  for (const tenant of ['acme', 'other']) {
    const options = { clientId: 'c1', username: `${tenant}/u`, clean: false, protocolVersion: 4 } as const
    const client = await connectAsync(`mqtt://127.0.0.1:${broker.port}`, options)
    await client.subscribeAsync(tenant === 'other' ? `${MARK}/+` : 'own/+', { qos: 1 })
    await client.endAsync()
  }
  const body = JSON.stringify({ topic: `${MARK}/kept`, payload: MARK })
  await ask(OWNER, 'PUT', { path: '/api/v1/tenants/other/retained/message', body })
})
afterAll(() => broker.stop())

async function ask(token: string, method: string, { path, body }: Sent, streams = false) {
  const headers = { authorization: `Bearer ${token}`, ...(body === null ? {} : { 'content-type': 'application/json' }) }
  const response = await fetch(broker.api + path, { method, headers, body })
  if (!streams || !response.ok) return { status: response.status, text: await response.text() }
  await response.body!.cancel()
  return { status: response.status, text: '' }
}

/** Gives a request the shortest timeout, unless its own is invalid. */
function withShortTimeout(sent: Sent): Sent {
  try {
    const { timeoutSeconds = REQUEST_SECONDS.default, ...rest } = JSON.parse(sent.body!)
    const { minimum, maximum } = REQUEST_SECONDS
    const wouldWait = rest.topic !== undefined && timeoutSeconds >= minimum && timeoutSeconds <= maximum
    return wouldWait ? { ...sent, body: JSON.stringify({ timeoutSeconds: minimum, ...rest }) } : sent
  } catch {
    return sent
  }
}

function rankOf({ method, path }: Operation): number {
  // A restore that has begun makes the node refuse its tenants' publishes.
  const phase = path.startsWith('/api/v1/restore') ? 2 : path.endsWith('/expire') ? 1 : 0
  return phase * ORDER.length + ORDER.indexOf(method)
}

/** Fuzzes every operation. `check` throws if a response is wrong. */
async function askAll(token: string, check: (answer: { status: number; text: string }, sent: Sent) => void) {
  const mismatches: string[] = []
  for (const operation of operations) {
    const { method, streams } = operation
    const property = fc.property(requestsOf(operation, KNOWN), async (sent) => {
      const waits = operation.path === REQUEST
      const answer = await ask(token, method, waits ? withShortTimeout(sent) : sent, streams)
      const busy = answer.status === 503 ? BUSY[`${method} ${operation.path}`] : undefined
      if (waits && answer.status === 504) expect(JSON.parse(answer.text).detail).toMatch(/ (within|after) 0\.1 s: /)
      else if (busy === undefined) expect(answer.status, answer.text).toBeLessThan(500)
      else expect(JSON.parse(answer.text)).toMatchObject(busy)
      if (answer.status === 200) mismatches.push(...schemas.mismatchesOf(method, sent.path, answer.text))
      check(answer, sent)
      for (const secret of SECRETS) expect(answer.text).not.toContain(secret)
    })
    // A token restricted to a tenant must be rejected on every path without a tenant.
    const isRefused = token === ACME && !operation.path.includes('{tenant}')
    const numRuns = isRefused ? 2 : operation.path.endsWith('/top') ? RUNS_OF_TOP : RUNS
    await fc.assert(property, { seed, numRuns })
  }
  expect([...new Set(mismatches)], 'responses that differ from their schemas').toEqual([])
}

test("a token restricted to a tenant can neither read nor change another tenant's data", async () => {
  const paths = ['/retained?payload=true', '/sessions', '/sessions/c1/subscriptions', '/settings']
  const state = () =>
    Promise.all(paths.map((path) => ask(OWNER, 'GET', { path: `/api/v1/tenants/other${path}`, body: null })))
  const before = await state()
  expect(before.map(({ text }) => text.includes(MARK))).toEqual([true, false, true, false])
  await askAll(ACME, ({ status, text }, { path }) => {
    if (path.startsWith('/api/v1/tenants/other/')) expect(status).toBe(403)
    expect(text).not.toContain(MARK)
  })
  expect(await state()).toEqual(before)
})

test('no request causes an internal error, leaks a secret or gets an undocumented response', async () => {
  await askAll(OWNER, () => {})
  expect((await ask(OWNER, 'GET', { path: '/readyz', body: null })).status).toBe(200)
  const told = JSON.stringify(log.lines, (_key, value) => (value instanceof Error ? value.stack : value))
  for (const secret of SECRETS) expect(told).not.toContain(secret)
})
