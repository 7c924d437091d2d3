/** What a real process logs and prints about clients, at the default log level. */
import { once } from 'node:events'
import { mkdtempSync, readFileSync, rmSync } from 'node:fs'
import { connect as connectTcp } from 'node:net'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import mqtt, { type IClientOptions, type MqttClient } from 'mqtt'
import { afterAll, beforeAll, expect, test } from 'vitest'
import WebSocket from 'ws'
import { formatPretty } from '../../../src/telemetry/logging.ts'
import { TEST_AUTH } from '../../support/broker.ts'
import { ANY_PORTS, type CliProcess, endAll, runCli, spawnCli } from '../cli/run-cli.ts'

const UNSAFE = /[\u0080-\u009f\u202e\u2066\u2028\u2029]/
const SECRET = '0123456789abcdef0123456789abcdef'
const HOSTILE_ID = 'a\u009b31m\u202eb\u2066c\u2028d'

const root = mkdtempSync(join(tmpdir(), 'flockmq-client-log-'))
const data = join(root, 'data')
const clients: MqttClient[] = []
let node: CliProcess

async function start(directory: string, setting: string): Promise<CliProcess> {
  const settings = ['--set', 'log.format=json', '--set', `cluster.secret=${SECRET}`, '--set', setting]
  const started = await spawnCli(['start', '--data', directory, ...ANY_PORTS, ...settings])
  await started.waitFor(/"Ready"/)
  return started
}

beforeAll(async () => {
  node = await start(data, TEST_AUTH)
})

afterAll(async () => {
  for (const client of clients) client.end(true)
  await endAll()
  rmSync(root, { recursive: true, force: true })
})

/** Waits for the first log line that matches. */
async function logged(pattern: RegExp, by = node): Promise<Record<string, unknown>> {
  const [line] = await by.waitFor(new RegExp(`^.*${pattern.source}.*\\n`, 'm'))
  return JSON.parse(line)
}

async function addressOf(listener: string, of = node): Promise<string> {
  return (await logged(new RegExp(`"name":"${listener}"`), of)).address as string
}

async function connect(clientId: string, options: IClientOptions = {}): Promise<MqttClient> {
  const client = await mqtt.connectAsync(`mqtt://${await addressOf('tcp')}`, {
    clientId,
    reconnectPeriod: 0,
    ...options,
  })
  client.on('error', () => {})
  clients.push(client)
  return client
}

test('an oversized publish of a 3.1.1 client is logged with its size and the limit', async () => {
  const client = await connect('large', { protocolVersion: 4 })
  client.publish('t', Buffer.alloc(1_500_000))
  expect(await logged(/"clientId":"large"/)).toMatchObject({
    level: 'info',
    msg: 'Client disconnected by the broker',
    reason: 'packet-too-large',
    message: expect.stringContaining('PUBLISH of 1500007 bytes exceeds the limit of 1048576 bytes'),
  })
})

test('a takeover is logged, and a DISCONNECT of the client is not, whatever its reason code', async () => {
  await (await connect('polite', { protocolVersion: 5 })).endAsync(false, { reasonCode: 0x82 })
  await connect('twice', { username: 'guest' })
  await connect('twice', { username: 'guest' })
  expect(await logged(/"clientId":"twice"/)).toMatchObject({ reason: 'taken-over', user: 'guest' })
  expect(node.stdout).not.toContain('polite')
})

test('a failed login is logged with the user name, and never with a password or a token', async () => {
  await expect(connect('login', { username: 'acme/bad', password: 'hunter2' })).rejects.toThrow()
  const expected = { msg: 'Authentication failed', user: 'bad', tenant: 'acme', reason: 'bad-credentials' }
  expect(await logged(/"clientId":"login"/)).toMatchObject({ ...expected, address: '127.0.0.1' })
  const token = 'eyJhbGciOiJIUzI1NiJ9.eyJzdWIiOiJ4In0.c2lnbmF0dXJl'
  await expect(connect('jwt', { username: `${token}/bad`, password: 'hunter2' })).rejects.toThrow()
  expect(await logged(/"clientId":"jwt"/)).toMatchObject({ user: '[token]' })
  expect(node.stdout).not.toMatch(/hunter2|eyJ/)
})

test('an API token is masked as a user name and as a client id', async () => {
  const token = `fmq_${'Ab-_'.repeat(13)}`
  await expect(connect(`id-${token}`, { username: `${token}/bad`, password: 'x' })).rejects.toThrow()
  expect(await logged(/"clientId":"id-\[token\]"/)).toMatchObject({ user: '[token]' })
  await expect(connect(`secret-${SECRET}`, { username: `${SECRET}/bad`, password: 'x' })).rejects.toThrow()
  expect(await logged(/"clientId":"secret-\[token\]"/)).toMatchObject({ user: '[token]' })
  expect(node.stdout).not.toMatch(/fmq_|0123456789abcdef/)
})

test('a missing CONNECT is logged', async () => {
  // The short timeout needs its own node, because it would also apply to the clients of the other tests.
  const impatient = await start(join(root, 'impatient'), 'mqtt.limits.connectTimeoutSeconds=1')
  const [host, port] = (await addressOf('tcp', impatient)).split(':')
  const silent = connectTcp(Number(port), host).resume()
  expect(await logged(/"reason":"timeout"/, impatient)).toMatchObject({ msg: 'Connection refused', listener: 'tcp' })
  silent.destroy()
  impatient.kill('SIGKILL')
})

test('a WebSocket text message is logged', async () => {
  const socket = new WebSocket(`ws://${await addressOf('ws')}/mqtt`, 'mqtt')
  await once(socket, 'open')
  socket.send('text')
  expect(await logged(/WS_ERR_TEXT_MESSAGE/)).toMatchObject({ reason: 'protocol-error', initiator: 'broker' })
})

test('control and bidirectional characters of a client id are escaped in the log and by commands', async () => {
  await connect(HOSTILE_ID)
  const [text, json] = await Promise.all([[], ['--json']].map((more) => runCli(['sessions', '--data', data, ...more])))
  const { sessions } = JSON.parse(json!.stdout) as { sessions: { client: string }[] }
  expect(sessions.map(({ client }) => client)).toContain(HOSTILE_ID)
  const missing = await runCli(['kick', `${HOSTILE_ID}x`, '--data', data])
  expect(missing.stderr).toContain('\\u{9b}')
  await connect(HOSTILE_ID)
  expect(await logged(/31m/)).toMatchObject({ clientId: HOSTILE_ID })
  expect(text!.stdout + json!.stdout + missing.stderr + node.stdout).not.toMatch(UNSAFE)
})

test('the text format escapes fields, messages and stacks, so that no line can be forged', () => {
  const message = `${HOSTILE_ID}\nforged`
  const err = { message, stack: `Error: ${message}\n    at f (file.js:1:1)` }
  const lines = formatPretty({ time: 0, level: 'error', msg: message, clientId: message, err })
  expect(lines).not.toMatch(UNSAFE)
  expect(
    lines
      .trimEnd()
      .split('\n')
      .map((line) => line.slice(0, 6)),
  ).toEqual(['1970-0', 'Error:', '    at'])
})

test.each(['.', '..'])('a client named %s can be shown and kicked', async (clientId) => {
  const first = await connect(clientId)
  const shown = await runCli(['sessions', 'show', clientId, '--data', data, '--json'])
  expect(JSON.parse(shown.stdout).session).toMatchObject({ client: clientId })
  const closed = once(first as never, 'close')
  expect(await runCli(['kick', clientId, '--data', data])).toMatchObject({ code: 0 })
  await closed
  await connect(clientId)
  const url = `${await addressOf('api')}/api/v1/tenants/default/sessions/-?client=${clientId}`
  const headers = { authorization: `Bearer ${readFileSync(join(data, 'api-token'), 'utf8').trim()}` }
  expect(await (await fetch(url, { headers })).json()).toMatchObject({ client: clientId })
})
