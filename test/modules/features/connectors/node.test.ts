/** Operates connectors on a running node, through the HTTP API and the command line. */
import { once } from 'node:events'
import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import { Ajv2020 } from 'ajv/dist/2020.js'
import { afterAll, beforeAll, expect, test } from 'vitest'
import type { Schema } from '../../../../src/api/index.ts'
import { closed } from '../../../../src/api/validation.ts'
import type { ConnectorDetail, ConnectorList } from '../../../../src/features/connectors/views.ts'
import { startBroker, type TestBroker } from '../../../support/broker.ts'
import { builtMain } from '../../../support/build.ts'
import { repeatIfAllowed } from '../../../support/repeat.ts'
import { until } from '../../../support/wait.ts'
import { runCli } from '../../cli/run-cli.ts'
import { recordingLogger } from '../../plugin/helpers.ts'

const OWNER = 'owner-9b1deb4d3b7d'
const ACME = 'acme-1b9d6bcd0bb5'
const log = recordingLogger()
/** The text of every API response. */
const responses: string[] = []
let broker: TestBroker
let address: string
let requests = 0

/** Accepts everything under /ok. Elsewhere it fails, and echoes the request with a terminal escape sequence. */
const endpoint = createServer((request, response) => {
  requests++
  request.resume()
  if (request.url!.startsWith('/ok')) response.end()
  else
    response.writeHead(401).end(`\x1b[2J ${request.url} ${request.headers['x-key']} ${request.headers.authorization}`)
})
endpoint.on('clientError', (_error, socket) => socket.destroy())

beforeAll(async () => {
  // A build blocks this process, and with it the node.
  await builtMain()
  await once(endpoint.listen(0, '127.0.0.1'), 'listening')
  address = `127.0.0.1:${(endpoint.address() as AddressInfo).port}`
  const acme = [`token=${ACME}`, 'tenant=acme', 'role=admin'].map((setting) => `api.tokens.acme.${setting}`)
  broker = await startBroker({ set: ['node.name=n1', `api.token=${OWNER}`, ...acme], log })
  // Connectors can be created once their feature gate is open.
  expect(await repeatIfAllowed(() => create('other', 'theirs', hook()))).toMatchObject({ status: 200 })
})
afterAll(async () => {
  await broker?.stop()
  endpoint.close().closeAllConnections()
})

async function call<Body = { detail: string }>(method: string, path: string, body?: object | string, token = OWNER) {
  const headers = { authorization: `Bearer ${token}`, ...(body && { 'content-type': 'application/json' }) }
  const sent = typeof body === 'object' ? JSON.stringify(body) : (body ?? null)
  const response = await fetch(`${broker.api}/api/v1${path}`, { method, headers, body: sent })
  responses.push(await response.text())
  return { status: response.status, body: JSON.parse(responses.at(-1)!) as Body }
}

const hook = (changes: object = {}) => ({
  type: 'http',
  url: `http://${address}/ok`,
  out: [{ filter: 'a/#' }],
  ...changes,
})
const create = (tenant: string, name: string, definition: object) =>
  call('POST', `/tenants/${tenant}/connectors`, { name, definition })
const show = async (path: string) => (await call<ConnectorDetail>('GET', path)).body
const metrics = async () =>
  (await fetch(`${broker.api}/metrics`, { headers: { authorization: `Bearer ${OWNER}` } })).text()
const cli = (args: string, input = '') =>
  runCli(['connectors', ...args.split(' '), '--api', broker.api], { input, env: { FLOCKMQ_API_TOKEN: OWNER } })

test('every response has exactly the documented fields', async () => {
  type Described = { responses: { 200: { content: { 'application/json': { schema: Schema } } } } }
  const document = await (await fetch(`${broker.api}/api/docs/openapi.json`)).json()
  const { paths } = document as { paths: Record<string, Record<string, Described>> }
  const ajv = new Ajv2020({ strictTypes: false, validateFormats: false })
  const one = '/tenants/{tenant}/connectors/{name}'
  const steps: [string, string, object, object?][] = [
    ['POST', '/tenants/{tenant}/connectors', { version: 1, source: 'api' }, { name: 'c', definition: hook() }],
    ['GET', '/connectors', { silent: [] }],
    ['GET', '/tenants/{tenant}/connectors', { connectors: [{ name: 'c' }] }],
    ['PUT', one, { version: 2, definition: { timeoutMs: 50_000 } }, { definition: hook({ timeoutMs: '50s' }) }],
    ['POST', `${one}/test`, { ok: true, node: 'n1', error: null }],
    ['POST', `${one}/pause`, { state: 'paused' }],
    ['POST', `${one}/resume`, { paused: false }],
    ['GET', one, { backlog: { messages: 0, oldestAgeMs: null }, partitions: [{ node: 'n1' }] }],
    ['DELETE', one, { discarded: 0 }],
  ]
  for (const [method, path, expected, sent] of steps) {
    const { body } = await call(method, path.replace('{tenant}', 'shapes').replace('{name}', 'c'), sent)
    expect(body, `${method} ${path}`).toMatchObject(expected)
    const { schema } = paths[`/api/v1${path}`]![method.toLowerCase()]!.responses[200].content['application/json']
    expect(ajv.validate(closed(schema), body) || ajv.errors, path).toBe(true)
  }
  expect((await call('GET', '/tenants/shapes/connectors/c')).status).toBe(404)
})

test("a tenant's admin token sees only its own connectors, and changes none", async () => {
  await create('acme', 'ours', hook())
  const own = '/tenants/acme/connectors'
  const { body } = await call<ConnectorList>('GET', own, undefined, ACME)
  expect(body.connectors.map(({ name }) => name)).toEqual(['ours'])
  const definition = hook()
  const refused: [string, string, object?][] = [
    ['GET', '/connectors'],
    ['GET', '/tenants/other/connectors/theirs'],
    ['POST', own, { name: 'new', definition }],
    ['PUT', `${own}/ours`, { definition }],
    ['POST', `${own}/ours/test`, { definition }],
    ['POST', `${own}/ours/pause`],
    ['POST', `${own}/ours/resume`],
    ['DELETE', `${own}/ours`],
  ]
  const before = requests
  for (const [method, path, sent] of refused) expect((await call(method, path, sent, ACME)).status, path).toBe(403)
  expect(requests).toBe(before)
  expect((await call('GET', `${own}/theirs`, undefined, ACME)).status).toBe(404)
})

test('no secret appears in a response, an error, a metric or the log', async () => {
  const out = [{ filter: 's' }]
  const valid: Record<string, object> = {
    http: {
      type: 'http',
      out,
      url: `http://${address}/echo?key=planted-query`,
      headers: ['X-Key: planted-header', 'Authorization: Bearer planted-bearer'],
      signingSecret: 'planted-signature-key',
    },
    basic: { type: 'http', out, url: `http://user:planted-userinfo@${address}/echo` },
    mqtt: { type: 'mqtt', out, url: `mqtt://${address}`, username: 'user', password: 'planted-password' },
    ws: { type: 'mqtt', out, url: `ws://${address}/echo?key=planted-query` },
    kafka: {
      type: 'kafka',
      out: [{ filter: 's', topic: 't' }],
      brokers: [address],
      sasl: { mechanism: 'PLAIN', username: 'user', password: 'planted-sasl' },
    },
  }
  const all = '/tenants/secrets/connectors'
  await Promise.all(
    Object.entries(valid).map(async ([name, keys]) => {
      const definition = { ...keys, timeoutMs: 1_000 }
      expect(await create('secrets', name, definition), name).toMatchObject({ status: 200 })
      await call('POST', '/tenants/secrets/publish', { topic: 's', payload: 'x', qos: 1 })
      expect((await call('POST', `${all}/${name}/test`, { definition })).status).toBe(200)
      await until(async () => expect((await show(`${all}/${name}`)).lastError, name).not.toBeNull())
    }),
  )
  const invalid = [
    hook({ url: `ftp://user:planted@${address}` }),
    hook({ url: 'http://user:planted@' }),
    hook({ headers: ['planted'] }),
    hook({ headers: ['X-Key: planted\r\nX: planted'] }),
    hook({ headers: [{ 'X-Key': ['planted'] }] }),
    hook({ 'password:planted': null }),
    { ...valid.mqtt, password: ['planted'] },
    { ...valid.mqtt, url: `mqtt://user:planted@${address}` },
    { ...valid.mqtt, url: `user:planted@${address}` },
    { ...valid.kafka, brokers: [`user:planted@${address}`] },
    { ...valid.kafka, sasl: 'user:planted' },
  ]
  for (const definition of invalid)
    expect((await create('secrets', 'bad', definition)).status, JSON.stringify(definition)).toBe(400)
  expect((await call('POST', all, '{"definition":{"password":planted}}')).status).toBe(400)
  await call('GET', '/connectors')
  const texts = [...responses, await metrics(), ...log.lines.map((line) => JSON.stringify(line))]
  expect(texts.join()).toContain('Connector failed')
  const basic = Buffer.from('user:planted-userinfo').toString('base64')
  expect(texts.flatMap((text) => text.match(new RegExp(`.{0,120}(planted|${basic}).{0,20}`, 'g')) ?? [])).toEqual([])
  await Promise.all(Object.keys(valid).map((name) => call('DELETE', `${all}/${name}?force=true`)))
})

test('the commands create a connector from standard input, and delete a backlog only when confirmed', async () => {
  const path = '/tenants/shop/connectors/hook'
  const yaml = `type: http\ntenant: shop\nurl: http://${address}/echo\nout: [{ filter: a }]\n`
  expect(await cli('create hook', yaml)).toEqual({
    code: 0,
    stdout: 'created connector hook of tenant shop\n',
    stderr: '',
  })
  await call('POST', '/tenants/shop/publish', { topic: 'a', payload: 'x', qos: 1 })
  await until(async () => expect((await show(path)).state).toBe('retrying'))
  const [listed, unconfirmed] = await Promise.all([cli('list --tenant shop'), cli('delete hook --tenant shop')])
  expect(listed.stdout).toMatch(/^shop +hook +http +retrying +n1 +1 +\d+s +0 +0 .*401/m)
  expect(listed.stdout).not.toContain('\x1b')
  expect(unconfirmed).toMatchObject({ code: 2, stderr: expect.stringMatching(/1 undelivered message: .*--yes/) })
  expect(await metrics()).toContain('flockmq_connector_connected{tenant="shop",connector="hook",partition="0"} 0')
  await call('POST', `${path}/pause`)
  expect(await show(path)).toMatchObject({ state: 'paused', backlog: { messages: 1, oldestAgeMs: expect.any(Number) } })
  expect((await call('DELETE', path)).status).toBe(409)
  expect((await cli('delete hook --tenant shop --yes')).stdout).toContain('discarded 1 undelivered message')
})
