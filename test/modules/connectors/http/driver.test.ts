import { createHmac } from 'node:crypto'
import { once } from 'node:events'
import { readFileSync } from 'node:fs'
import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import { expect, onTestFinished, test } from 'vitest'
import { silentLogger } from '../../../../src/base/logging.ts'
import { systemRandom } from '../../../../src/base/time/clock.ts'
import { kindOf } from '../../../../src/connectors/kinds.ts'
import { startRunner } from '../../../../src/connectors/runner/index.ts'
import type { Message } from '../../../../src/domain/message.ts'
import { decodeForwarded } from '../../../../src/mqtt/codec/index.ts'
import { until } from '../../../support/wait.ts'
import { Authority } from '../../mqtt/listener/harness.ts'
import { ManualClock, recordingLogger } from '../../plugin/helpers.ts'
import { connectorOf, FakeQueues, messageOf } from '../runner/rig.ts'
import { startEndpoint } from './endpoint.ts'

function run(options: object, ...messages: Message[]) {
  const [clock, logger, queues] = [new ManualClock(), recordingLogger(), new FakeQueues()]
  queues.add(...messages)
  const runner = startRunner(
    { queues, loadDriver: kindOf('http').loadDriver, clusterId: 'c', clock, random: systemRandom, logger },
    connectorOf(options),
    0,
  )
  onTestFinished(() => runner.stop())
  return {
    clock,
    logger,
    queues,
    runner,
    drained: () => until(() => expect(queues.acknowledged).toBe(queues.messages.length)),
    failed: (retries = 1) => until(() => expect(runner.status().retries).toBe(retries)),
    reasons: () => queues.published.map(({ properties }) => decodeForwarded(properties).userProperties?.at(-1)?.[1]),
  }
}

async function testConnection(options: object, variables = {}): Promise<void> {
  const context = {
    httpEnvironment: { userAgent: 'test', variables },
    clusterId: 'c',
    clock: new ManualClock(),
    logger: silentLogger,
    signal: new AbortController().signal,
  }
  await (await kindOf('http').loadDriver()).test({ ...context, connector: connectorOf(options) })
}

test('a batch is posted as JSON with the headers and a signature', async () => {
  const { url, requests } = await startEndpoint()
  const options = { url: `${url}/in?a=1`, headers: ['Authorization: Bearer abc'], signingSecret: 'key' }
  await run(options, messageOf('a/"b"', 'é"\n'), messageOf('c', '2')).drained()
  const signature = createHmac('sha256', 'key').update(`1000.${requests[0]!.body}`).digest('hex')
  expect(requests).toMatchObject([
    {
      method: 'POST',
      url: '/in?a=1',
      headers: {
        authorization: 'Bearer abc',
        'content-type': 'application/json',
        'flockmq-signature': `t=1000,v1=${signature}`,
      },
      messages: [{ id: '1', tenant: 'acme', topic: 'a/"b"', encoding: 'utf8', payload: 'é"\n' }, { id: '2' }],
    },
  ])
})

test('a retry waits for Retry-After, and has the same idempotency key on any node', async () => {
  const { url, requests } = await startEndpoint(() => (requests.length === 1 ? [429, { 'retry-after': '60' }] : [200]))
  const { clock, logger, queues, failed, drained } = run({ url }, messageOf('t', '1'))
  await failed()
  expect(logger.lines.at(-1)?.fields).toMatchObject({ delayMs: 60_000, problem: 'The endpoint returned status 429' })
  queues.add(messageOf('t', '2'))
  clock.advance(60_000)
  await drained()
  await run({ url }, messageOf('t', '1')).drained()
  const [first, ...keys] = requests.map(({ headers }) => headers['idempotency-key'])
  expect(keys.map((key) => key === first)).toEqual([true, false, true])
})

test.each([307, 401, 403, 404, 409, 500, 503])('Retry-After is honoured with status %i', async (status) => {
  const { url } = await startEndpoint(() => [status, { 'retry-after': '60' }])
  const { logger, failed } = run({ url }, messageOf('t', '1'))
  await failed()
  expect(logger.lines.at(-1)?.fields).toMatchObject({ delayMs: 60_000 })
})

test('a message that cannot be encoded becomes a dead letter, and the rest is delivered', async () => {
  const { url, accepted } = await startEndpoint()
  const messages = [messageOf('t', '1', { publisher: '\ud800' }), messageOf('t', '2')]
  const { drained, reasons } = run({ url: `${url}/{clientId}` }, ...messages)
  await drained()
  expect([reasons(), accepted]).toMatchObject([['Cannot encode the message: URI malformed'], [{ payload: '2' }]])
})

test.each([500, 429, 502, 503, 504])('status %i for one message makes only that a dead letter', async (status) => {
  const { url, accepted } = await startEndpoint(({ body }) => [body.includes('"bad"') ? status : 200])
  const payloads = ['bad', ...'12345678']
  const { clock, runner, queues, reasons } = run({ url }, ...payloads.map((payload) => messageOf('t', payload)))
  for (let retries = 0; retries < 60 && queues.acknowledged < payloads.length; retries = runner.status().retries) {
    clock.advance(10_000)
    await until(() => expect(runner.status().retries > retries || queues.acknowledged === payloads.length).toBe(true))
  }
  expect(reasons()).toEqual([
    `The message keeps failing while the external system accepts others: The endpoint returned status ${status}`,
  ])
  expect(accepted.map(({ payload }) => payload)).toEqual(payloads.slice(1))
})

test.each([307, 401, 404, 500])('status %i is retried, is not followed and shows no secret', async (status) => {
  const { url, requests } = await startEndpoint(() => [status, { location: '/other' }])
  const options = { url: `${url.replace('//', '//user:s3cret@')}/?token=s3cret`, headers: ['X-Key: s3cret'] }
  const { logger, queues, runner, failed } = run(options, messageOf('t', '1'))
  await failed()
  expect(requests).toMatchObject([{ headers: { authorization: `Basic ${btoa('user:s3cret')}` } }])
  expect(queues).toMatchObject({ acknowledged: 0, published: [] })
  expect(runner.status().lastError?.message).toContain(`status ${status}`)
  expect(JSON.stringify([runner.status(), logger.lines])).not.toContain('s3cret')
})

test('a response body without an end is cut off, and the batch counts as delivered', async () => {
  const server = createServer((_request, response) => response.write(Buffer.alloc(65 * 1024)))
  await once(server.listen(0, '127.0.0.1'), 'listening')
  onTestFinished(() => server.close().closeAllConnections())
  const url = `http://127.0.0.1:${(server.address() as AddressInfo).port}`
  const { runner, drained } = run({ url, batch: { messagesMax: 1 } }, messageOf('t', '1'), messageOf('t', '2'))
  await drained()
  expect(runner.status()).toMatchObject({ sent: 2, retries: 0 })
})

test('an endpoint that hangs times out, and gets the batch again', async () => {
  const { url, requests, accepted } = await startEndpoint(() => (requests.length === 1 ? null : [200]))
  const { clock, failed, drained } = run({ url }, messageOf('t', '1'))
  await until(() => expect(requests).toHaveLength(1))
  clock.advance(30_000)
  await failed()
  clock.advance(500)
  await drained()
  expect(accepted).toMatchObject([{ id: '1' }])
})

test.each([400, 413, 422, 409])('status %i makes dead letters of only the bad messages', async (status) => {
  const isBad = (payload: string): boolean => payload === '37' || payload === '99'
  const { url, requests, accepted } = await startEndpoint(({ messages }) => [
    messages.some(({ payload }) => isBad(payload)) ? status : 200,
  ])
  const payloads = Array.from({ length: 100 }, (_, i) => `${i}`)
  const options = status === 409 ? { url, rejectStatuses: [409] } : { url }
  const { queues, drained, reasons } = run(options, ...payloads.map((payload) => messageOf('t', payload)))
  await drained()
  expect(accepted.map(({ payload }) => payload)).toEqual(payloads.filter((payload) => !isBad(payload)))
  expect(queues.published.map(({ payload }) => String(payload))).toEqual(['37', '99'])
  expect(reasons()).toEqual(Array(2).fill(`The endpoint returned status ${status}`))
  expect(requests.length).toBeLessThan(50)
})

test('a body stays within batch.bytesMax, and a larger message is sent alone', async () => {
  const { url, requests } = await startEndpoint()
  const messages = [300, 300, 300, 2_000, 1].map((bytes) => messageOf('t', 'x'.repeat(bytes)))
  await run({ url, batch: { bytesMax: 1024 } }, ...messages).drained()
  expect(requests.map(({ messages }) => messages.map(({ id }) => id).join())).toEqual(['1,2', '3', '4', '5'])
})

test('placeholders are percent-encoded, and a path that would leave its prefix makes a dead letter', async () => {
  const { url, requests } = await startEndpoint()
  const topics = ['..', 'a/../b', 'a\\..\\b', '..;x', '.', 'x'.repeat(8_000), 'a/b?c=%2e é']
  const options = { url: `${url}/in/{topic}?from={clientId}`, headers: ['X-Client: id {clientId}'] }
  const { drained, reasons } = run(
    options,
    ...topics.map((topic) => messageOf(topic, '', { publisher: 'a&b\r\nX: y' })),
  )
  await drained()
  const client = 'a%26b%0D%0AX%3A%20y'
  expect(requests).toMatchObject([
    { url: `/in/a%2Fb%3Fc%3D%252e%20%C3%A9?from=${client}`, headers: { 'x-client': `id ${client}` } },
  ])
  expect(reasons()).toEqual([
    ...Array(5).fill(expect.stringContaining('".." segment')),
    expect.stringContaining('longer than 8000'),
  ])
})

test('messages with the same URL share a request, unless that would reorder a topic', async () => {
  const { url, requests } = await startEndpoint()
  const messages = ['a x', 'b y', 'c x', 'b x'].map((each) => messageOf(each[0]!, '', { publisher: each[2]! }))
  await run({ url: `${url}/{clientId}` }, ...messages).drained()
  expect(requests.map(({ url, messages }) => `${url} ${messages.map(({ id }) => id)}`)).toEqual([
    '/x 1,3',
    '/y 2',
    '/x 4',
  ])
})

test('TLS verifies the server, and presents the client certificate', async () => {
  const authority = new Authority()
  onTestFinished(() => authority.remove())
  const pem = authority.issue('both', '/CN=both')
  const ca = authority.ca.cert
  const server = { cert: readFileSync(pem.cert), key: readFileSync(pem.key), ca: readFileSync(ca), requestCert: true }
  const { url, accepted } = await startEndpoint(undefined, server)
  await run({ url, tls: { ca, ...pem, serverName: 'hooks.test' } }, messageOf('t', '1')).drained()
  expect(accepted).toHaveLength(1)
  await expect(testConnection({ url, tls: pem })).rejects.toThrow(/SELF_SIGNED|UNABLE_TO_VERIFY/)
  await expect(testConnection({ url, tls: { ca, ...pem, serverName: 'other.test' } })).rejects.toThrow('ALTNAME')
  await expect(testConnection({ url, tls: { ca } })).rejects.toThrow('Cannot call 127.0.0.1')
  await testConnection({ url, tls: { ...pem, verify: false } })
})

test("without tls.ca, the system's CAs are trusted", async () => {
  const authority = new Authority()
  onTestFinished(() => authority.remove())
  const pem = authority.issue('server', '/CN=server')
  const { url } = await startEndpoint(undefined, { cert: readFileSync(pem.cert), key: readFileSync(pem.key) })
  await expect(testConnection({ url })).rejects.toThrow(/SELF_SIGNED|UNABLE_TO_VERIFY/)
  const variables = { SSL_CERT_FILE: authority.ca.cert }
  await testConnection({ url }, variables)
  const other = new Authority()
  onTestFinished(() => other.remove())
  await expect(testConnection({ url, tls: { ca: other.ca.cert } }, variables)).rejects.toThrow(
    /SELF_SIGNED|UNABLE_TO_VERIFY/,
  )
})

test('the connection test checks the credentials without posting', async () => {
  const { url, requests } = await startEndpoint(({ headers }) => [headers['x-key'] === 'right' ? 405 : 401])
  await testConnection({ url, headers: ['X-Key: right'] })
  await expect(testConnection({ url })).rejects.toThrow(
    'The endpoint returned status 401 to the connection test (an HTTP OPTIONS request)',
  )
  expect(requests.map(({ method }) => method)).toEqual(['OPTIONS', 'OPTIONS'])
})

test.each([
  [{ url: 'http://{clientId}.test/' }, 'url: may have placeholders only in its path and query'],
  [{ url: 'http://127.0.0.1{topic}' }, 'url: may have placeholders only in its path and query'],
  [{ url: 'http://127.0.0.1:99999/' }, 'url: has an invalid host or port'],
  [{ url: 'http://127.0.0.1/a b' }, 'url: must have spaces'],
  [{ url: 'http://127.0.0.1/a/../b' }, 'url: must not have a path'],
  [{ url: 'http://127.0.0.1/{device}' }, 'url: is invalid: the template has an unknown placeholder {device}'],
  [{ headers: ['token'] }, 'headers.0: must be "Name: value"'],
  [{ headers: ['Host: {topic}'] }, 'headers.0: must not set Host'],
  [{ headers: ['A: 1', 'a: 2'] }, 'headers.1: repeats'],
  [{ headers: ['A: {s3cret}'] }, 'headers.0: is invalid: the template has an unknown placeholder: use'],
  [{ rejectStatuses: [200] }, 'rejectStatuses: must be a list of HTTP statuses'],
  [{ events: { types: ['message.*'] } }, 'events.types.0: must be client.* or one of'],
  [{ out: [] }, 'out: must have at least one mapping'],
  [{ tls: { ca: '/ca.pem' } }, 'url: must start with https://'],
])('the definition %j is refused', (options, problem) => {
  expect(() => connectorOf(options)).toThrow(problem)
})
