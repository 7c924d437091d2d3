/** Runs the built `flockmq bench` against FlockMQ and Mosquitto. */
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { connectAsync } from 'mqtt'
import { afterAll, beforeAll, describe, test, vi } from 'vitest'
import { run } from '../../../src/cli/index.ts'
import type { FleetResult } from '../../../src/loadgen/fleet/result.ts'
import type { BenchResult } from '../../../src/loadgen/remote/result.ts'
import { hasMosquittoBroker, Program } from '../../clients/libraries/programs.ts'
import { startBroker, type TestBroker } from '../../support/broker.ts'
import { freePorts } from '../../support/free-ports.ts'
import { until } from '../../support/wait.ts'
import { runCli, spawnCli } from '../cli/run-cli.ts'
import { Authority } from '../mqtt/listener/harness.ts'

const PASSWORD = 'correct-horse'
const LOGIN = ['-u', 'alice', '-P', PASSWORD]
const SHORT = ['--seconds', '1', '--warmup', '0']
const LIGHT = [...SHORT, '--rate', '200', '-n', '3']
const INTACT = { lost: 0, duplicated: 0, outOfOrder: 0, rejected: 0, unacknowledged: 0, cleanedUp: true }

const directory = mkdtempSync(join(tmpdir(), 'flockmq-bench-'))
afterAll(() => rmSync(directory, { recursive: true, force: true }))

async function bench<Result = BenchResult>(...args: string[]): Promise<Result> {
  const { code, stdout, stderr } = await runCli(['bench', ...args, '--json'])
  if (code !== 0) throw new Error(`Exit code ${code}: ${stderr}`)
  return JSON.parse(stdout)
}

describe.concurrent('against FlockMQ', () => {
  let broker: TestBroker
  let authority: Authority
  let tcp: string

  beforeAll(async () => {
    authority = new Authority()
    const { cert, key } = authority.issue('server', '/CN=localhost')
    const users = join(directory, 'users.yml')
    await runCli(['passwd', users, 'alice', '--stdin'], { input: PASSWORD })
    const tls = ['type=tls', 'port=0', `tls.cert=${cert}`, `tls.key=${key}`, `tls.ca=${authority.ca.cert}`]
    const listener = [...tls, 'tls.requireClientCert=true'].map((setting) => `mqtt.listeners.tls.${setting}`)
    broker = await startBroker({ set: ['plugins.auth=file', `plugins.authFile.path=${users}`, ...listener] })
    tcp = `mqtt://127.0.0.1:${broker.port}`
  })
  afterAll(async () => {
    await broker.stop()
    authority.remove()
  })

  /** Returns the API's listing of the default tenant's sessions or retained messages, as text. */
  async function listing(what: 'sessions' | 'retained', { api } = broker): Promise<string> {
    const response = await fetch(`${api}/api/v1/tenants/default/${what}`)
    if (!response.ok) throw new Error(await response.text())
    return await response.text()
  }

  test('pairs run across TCP, WebSocket and mutual TLS, and the report has plots but no secret', async ({ expect }) => {
    const { cert, key } = authority.issue('client', '/CN=client')
    const tlsPort = broker.listeners
      .find(({ type }) => type === 'tls')!
      .address.split(':')
      .at(-1)
    const urls = [tcp, `ws://127.0.0.1:${broker.wsPort}/mqtt`, `mqtts://127.0.0.1:${tlsPort}`]
    const report = join(directory, 'report.html')
    // The run fails if nothing arrives during the measurement, so that must outlast a stall of the broker.
    const result = await bench(
      ...'pairs -n 3 --rate 40 --seconds 6 --warmup 0 -q 2 --mqtt-version 5'.split(' '),
      ...['--topic-prefix', '<script>&', '--report', report],
      ...urls.flatMap((url) => ['--url', url.replace('//', `//alice:${PASSWORD}@`)]),
      ...['--ca', authority.ca.cert, '--cert', cert, '--key', key],
    )
    expect(result).toMatchObject({ ...INTACT, urls })
    expect(result.received).toBeGreaterThan(0)
    expect(result.timeline).toContainEqual(expect.objectContaining({ phase: 'measuring', connections: 6 }))
    const html = readFileSync(report, 'utf8')
    expect(html.match(/<path class="s\d" d="M[\d. HLM]+"/g)).toHaveLength(6)
    expect(html).toContain('&#60;script&#62;&#38;/')
    expect(html).not.toMatch(/<script|src=|href=/)
    expect(html + JSON.stringify(result)).not.toContain(PASSWORD)
  })

  test('a fleet comes online over all transports, reaches its back end, and leaves nothing', async ({ expect }) => {
    const { cert, key } = authority.issue('device', '/CN=device')
    const tlsPort = broker.listeners.find(({ type }) => type === 'tls')!.address.replace(/.*:/, '')
    const urls = [tcp, `ws://127.0.0.1:${broker.wsPort}/mqtt`, `mqtts://127.0.0.1:${tlsPort}`]
    const report = join(directory, 'fleet.html')
    const result = await bench<FleetResult>(
      ...'fleet -n 6 --arrival 1 --interval 1 --seconds 8 --back-end --mqtt-version 5'.split(' '),
      ...urls.flatMap((url) => ['--url', url]),
      ...[...LOGIN, '--ca', authority.ca.cert, '--cert', cert, '--key', key, '--report', report],
    )
    expect(result).toMatchObject({ online: 6, attempts: 6, disconnects: 0, outages: [], cleanedUp: true })
    expect(result.backEnd).toMatchObject({ statuses: 6, lost: 0, disconnects: 0 })
    expect(result.backEnd?.received).toBeGreaterThan(0)
    expect(result.allOnlineSeconds).toBeGreaterThan(0.8)
    expect(result.timeline.at(-1)).toMatchObject({ online: 6 })
    const html = readFileSync(report, 'utf8')
    expect(html.match(/<path class="s\d" d="M[\d. HLM]+"/g)).toHaveLength(8)
    expect(html + JSON.stringify(result)).not.toContain(PASSWORD)
    expect(await listing('retained')).not.toContain(result.topicPrefix)
    await until(async () => expect(await listing('sessions')).not.toContain(result.clientIdPrefix))
  })

  test('each device of a fleet uses its own credential, also to clean up', async ({ expect, onTestFinished }) => {
    const own = await startBroker({ set: ['plugins.auth=builtin'] })
    onTestFinished(async () => void (await own.stop()))
    const secrets = join(directory, 'secrets.csv')
    const rules = ['allow publish bench/+/+/%c', 'allow subscribe bench/+/cmd/%c/#']
    await runCli(['roles', 'set', 'device', ...rules, '--api', own.api])
    await runCli(['roles', 'set', 'default', 'allow both #', '--api', own.api])
    const input = 'name,client_id,roles\na,id-a,device\nb,id-b,device\nc,id-c,device\nreader,,\n'
    await runCli(['users', 'import', '-', '--generate', secrets, '--api', own.api], { input })
    const text = readFileSync(secrets, 'utf8')
    writeFileSync(secrets, text.replace('\nb,', '\nb,outdated'))
    const fleet = (password: string) =>
      runCli([
        ...'bench fleet -n 3 --processes 2 --arrival 0 --interval 1 --seconds 6 --back-end --json'.split(' '),
        ...['--url', `mqtt://127.0.0.1:${own.port}`, '--credentials', secrets, '-u', 'reader', '-P', password],
      ])
    expect((await fleet('wrong')).stderr).toContain('The back end, which uses --user and --password, cannot log in')
    const { stdout, stderr } = await fleet(/^reader,(\w+)/m.exec(text)![1]!)
    expect(JSON.parse(stdout)).toMatchObject({ online: 2, rejected: 0, backEnd: { statuses: 2, lost: 0 } })
    expect(stderr).toContain('may still have 1 sessions of this fleet, and 1 retained messages')
    expect(stdout + stderr).not.toContain(/^a,(\w+)/m.exec(text)![1])
    expect(await listing('retained', own)).not.toContain('id-')
    await until(async () => expect(await listing('sessions', own)).not.toContain('id-'))
  })

  test('persistent-offline delivers every message and leaves no session', async ({ expect }) => {
    const result = await bench('persistent-offline', '--url', tcp, ...LOGIN, '-n', '3', '--messages', '20')
    expect(result).toMatchObject({ ...INTACT, sent: 60, received: 60 })
    await until(async () => expect(await listing('sessions')).not.toContain(result.clientIdPrefix))
  })

  test.for([
    // The pause is longer than the silence after which messages count as lost.
    ['persistent-offline -n 2 --messages 30 --receive-maximum 1 --pause 11 --impaired 1', 11_000],
    ['retained -n 1 --messages 50 --receive-maximum 20 --work-ms 10', 500],
    ['persistent-fan-in -n 3 --in-flight 50 --seconds 3 --warmup 0 --work-ms 20 --omit-acks 1', 20],
    ['persistent-shared -n 3 --rate 100 --seconds 3 --warmup 0 --receive-maximum 20 --work-ms 5 -q 2', 5],
  ] as const)('%s delays messages, and reports none as lost', async ([line, delayMs], { expect }) => {
    const urls = ['--url', tcp, '--url', `ws://127.0.0.1:${broker.wsPort}/mqtt`]
    const result = await bench(...line.split(' '), '--mqtt-version', '5', ...urls, ...LOGIN)
    expect(result).toMatchObject({ lost: 0, duplicated: 0, cleanedUp: true })
    expect(result.latencyMicros?.max).toBeGreaterThan(delayMs * 990)
  })

  test('retained clears its own messages and no others', async ({ expect }) => {
    const other = await connectAsync(tcp, { username: 'alice', password: PASSWORD })
    await other.publishAsync('bench/other', 'x', { qos: 1, retain: true })
    await other.endAsync()
    const result = await bench('retained', '--url', tcp, ...LOGIN, '-n', '2', '--messages', '300')
    expect(result).toMatchObject({ ...INTACT, received: 600 })
    expect(await listing('retained')).toContain('bench/other')
    expect(await listing('retained')).not.toContain(result.topicPrefix)
  })

  test('an interrupted run shows progress, and still removes its sessions', async ({ expect }) => {
    const args = ['persistent-online', '--url', tcp, ...LOGIN, '-n', '2', '--rate', '50', '--id-prefix', 'stopped']
    const running = await spawnCli(['bench', ...args, '--seconds', '600'])
    await until(() => expect(running.stderr).toMatch(/warm-up +4 clients +sent/))
    expect(await listing('sessions')).toContain('stopped')
    running.kill('SIGINT')
    expect(await running.finished).toMatchObject({ code: 1, stderr: expect.stringMatching(/flockmq: Interrupted\n$/) })
    await until(async () => expect(await listing('sessions')).not.toContain('stopped'))
  })

  test('the ramp limits the rate of new connections', async ({ expect }) => {
    const result = await bench('idle', '--url', tcp, ...LOGIN, '-n', '11', '--connect-rate', '20', '--seconds', '1')
    expect(result.received).toBe(11)
    expect(result.seconds).toBeGreaterThan(0.45)
  })

  test('a wrong password and an unreachable URL each get one line', async ({ expect }) => {
    expect(await runCli(['bench', 'pairs', '--url', tcp.replace('//', '//alice:wrong@')])).toEqual({
      code: 1,
      stdout: '',
      stderr: `flockmq: ${tcp}: The broker refused the connection: bad user name or password (0x86)\n`,
    })
    const closed = `mqtt://127.0.0.1:${(await freePorts(1))[0]}`
    expect(await runCli(['bench', 'pairs', '--url', tcp, '--url', closed, ...LOGIN])).toEqual({
      code: 1,
      stdout: '',
      stderr: `flockmq: Cannot connect to ${closed}: connection refused; is the broker running?\n`,
    })
  })
})

describe.skipIf(!hasMosquittoBroker).concurrent('against Mosquitto (skipped where it is not installed)', () => {
  let mosquitto: Program
  let url: string

  beforeAll(async () => {
    const [port] = await freePorts(1)
    const conf = join(directory, 'mosquitto.conf')
    writeFileSync(conf, `listener ${port} 127.0.0.1\nmax_qos 1\nallow_anonymous true\nlog_dest stdout\n`)
    mosquitto = new Program('mosquitto', ['-c', conf])
    await mosquitto.line(/running/)
    url = `mqtt://127.0.0.1:${port}`
  })
  afterAll(() => void mosquitto.child.kill('SIGKILL'))

  test.for([
    ['fan-out', ...LIGHT, '--mqtt-version', '3.1'],
    ['fan-in', ...LIGHT, '-q', '1'],
    ['shared', ...LIGHT, '--mqtt-version', '5'],
    ['connect', ...SHORT, '--connect-rate', '50', '--in-flight', '2'],
  ])('%s', async (args, { expect }) => {
    const result = await bench(...args, '--url', url)
    expect(result).toMatchObject(INTACT)
    expect(result.received).toBeGreaterThan(0)
    expect(result.latencyMicros?.p50).toBeGreaterThan(0)
  })

  test.for([
    ['open-p2p', 1000, 500, { mqttVersion: '3.1.1', qos: 1, payload: 16 }],
    ['open-fan-out', 15, 2500, { rate: 250 }],
    ['open-fan-in', 505, 500, { mqttVersion: '5', group: 5 }],
  ] as const)('%s at a hundredth of its size', async ([scenario, connections, perSecond, settings], { expect }) => {
    const result = await bench(scenario, '--scale', '1', '--seconds', '3', '--warmup', '0', '--url', url)
    expect(result).toMatchObject({ ...INTACT, scenario, settings, requestedPerSecond: perSecond, missing: 0 })
    expect(result.useCase).toMatch(/^singlenode-/)
    expect(result.timeline).toContainEqual(expect.objectContaining({ connections }))
    expect(result.latencyMicros?.mean).toBeGreaterThan(0)
  })

  test("open-connections has the suite's keep-alive, and connects from the given address", async ({ expect }) => {
    const flags = '--scale 1 -n 20 --seconds 1 --id-prefix suite --source-address 127.0.0.1'.split(' ')
    const result = await bench('open-connections', ...flags, '--url', url)
    expect(result).toMatchObject({ received: 20, settings: { connectRate: 50 } })
    await mosquitto.line(/from 127\.0\.0\.1:\d+ as suite\w+c19 \(p2, c1, k300\)/)
  })

  test('capacity connects from the given address', async ({ expect }) => {
    const load = '-n 2 --rate 10 --max-rate 10 --seconds 1 --warmup 0 --target-ms 10000'.split(' ')
    const source = process.platform === 'linux' ? '127.0.0.7' : '127.0.0.1'
    const flags = ['--id-prefix', 'sourced', '--source-address', source, '--url', url]
    expect(await runCli(['bench', 'capacity', ...load, ...flags])).toMatchObject({ code: 0 })
    await mosquitto.line(new RegExp(`from ${source}:\\d+ as sourced\\w+p1 `))
  })

  test("a QoS above the broker's maximum is reported before the run", async ({ expect }) => {
    const { code, stderr } = await runCli(['bench', 'pairs', '--url', url, '-q', '2', '--mqtt-version', '5'])
    expect([code, stderr]).toEqual([1, `flockmq: ${url}: The broker's Maximum QoS is 1: lower --qos\n`])
  })
})

test.for([
  ['pairs --connections 0', 'from 1 to 100000'],
  ['pairs --seconds 1e9', 'from 1 to 3600'],
  ['pairs --payload 1m', 'More than 1 GB would be in flight'],
  ['pairs --topic-prefix a/#', '--topic-prefix must'],
  ['pairs --connections 10k --connect-rate 1', 'at most 3600 s'],
  ['pairs --cert client.pem', '--cert and --key must be used together'],
  ['pairs -P secret', 'A password needs --user'],
  ['pairs --report .', 'it is a directory'],
  ['pairs --scale 10', '--scale does not apply to the pairs scenario'],
  ['open-connections --qos 1', '--qos does not apply to the open-connections scenario'],
  ['open-p2p --source-address here', 'is not an IP address'],
  ['idle --qos 1', '--qos does not apply to the idle scenario'],
  ['capacity --rate 0', 'needs a --rate from 1'],
  ['capacity --rate 20 --max-rate 10', 'to --max-rate (10)'],
  ['capacity --max-rate 1M --payload 2000', 'at most 1 GB per second'],
  ['capacity --back-end', 'applies only to the fleet scenario'],
  ['pairs --target-ms 5', 'does not apply to the pairs scenario'],
  ['pairs --arrival 1', '--arrival does not apply to the pairs scenario'],
  ['pairs --back-end', '--back-end applies only to the fleet scenario'],
  ['fleet --rate 5', '--rate does not apply to the fleet scenario'],
  ['fleet --connect-rate 5', 'use --arrival'],
  ['fleet --arrival 1m', '--seconds (30) must be more than --arrival (60)'],
  ['fleet --source-address here', 'is not an IP address'],
  ['pairs -q 1 --receive-maximum 20', '--receive-maximum needs --mqtt-version 5'],
  ['pairs --omit-acks 1', '--omit-acks needs --qos 1'],
  ['retained --mqtt-version 5 --receive-maximum 1 --omit-acks 1', 'must be less than --receive-maximum'],
  ['pairs --pause 10', 'must be shorter than --seconds (10)'],
  ['shared --impaired 1', '--impaired needs'],
  ['fleet --work-ms 5', '--work-ms does not apply to the fleet scenario'],
  ['retained --qos 0', 'needs --qos 1 or 2'],
  ['retained --messages 5', 'must not exceed --messages'],
])('bench %s is a usage error', async ([line, message], { expect }) => {
  let stderr = ''
  const spy = vi.spyOn(process.stderr, 'write').mockImplementation((text) => {
    stderr += text
    return true
  })
  const url = `mqtt+unix://${directory}/absent.sock`
  const code = await run(['bench', ...line!.split(' '), '--url', url]).finally(() => spy.mockRestore())
  expect([code, stderr]).toEqual([2, expect.stringContaining(message!)])
})
