/** What a node lets other local users, web pages and other hosts do, if its configuration does not say. */

import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { closeSync, existsSync, fchmodSync, openSync, readFileSync, statSync, writeFileSync } from 'node:fs'
import { get, type IncomingMessage } from 'node:http'
import { Socket } from 'node:net'
import { join } from 'node:path'
import { type ChannelCredentials, Client, credentials, Metadata, status } from '@grpc/grpc-js'
import { connectAsync } from 'mqtt'
import { describe, expect, onTestFinished, test, vi } from 'vitest'
import { parse } from 'yaml'
import { apiRequest } from '../../../src/command/api-client.ts'
import { loadFlags } from '../../../src/command/load-config.ts'
import { findAccessNotes } from '../../../src/config/access-notes.ts'
import { formatConfig } from '../../../src/features/import/cli/run.ts'
import { sourceFiles } from '../../../src/features/import/cli/source-files.ts'
import { Conversion } from '../../../src/features/import/conversion.ts'
import { convertMosquitto } from '../../../src/features/import/mosquitto/index.ts'
import { type Broker, type BrokerConfig, startBroker } from '../../../src/index.ts'
import { probeRpc } from '../../../src/rpc/grpc/probe.ts'
import { startFromFile } from '../../support/broker.ts'
import { builtMain } from '../../support/build.ts'
import { freePorts } from '../../support/free-ports.ts'
import { temporaryFolder } from '../plugin/helpers.ts'

const HOST = '127.0.0.1'
const LOGINS: BrokerConfig = { plugins: { auth: 'builtin' } }

async function started(config: BrokerConfig): Promise<Broker> {
  const broker = await startBroker({ log: { level: 'error' }, store: { engine: 'memory' }, ...config })
  onTestFinished(() => broker.stop())
  return broker
}

async function httpStatus(api: string, path: string, token: string | null = null): Promise<number> {
  const response = await fetch(api + path, { headers: token === null ? {} : { authorization: `Bearer ${token}` } })
  await response.body?.cancel()
  return response.status
}

/** Returns the name of the call's status, and its message. */
function grpcStatus(address: string, token: string | null, channel: ChannelCredentials = credentials.createInsecure()) {
  const client = new Client(address, channel, {
    'grpc.ssl_target_name_override': 'localhost',
    'grpc.enable_http_proxy': 0,
  })
  const metadata = new Metadata()
  if (token !== null) metadata.set('authorization', `Bearer ${token}`)
  const same = (bytes: Buffer) => bytes
  return new Promise<string>((resolve) => {
    client.makeUnaryRequest('/flockmq.node.v1.Node/GetStatus', same, same, Buffer.alloc(0), metadata, (error) => {
      client.close()
      resolve(error === null ? 'OK' : `${status[error.code]}: ${error.details}`)
    })
  })
}

/** Runs a command with its output in a file that everyone may read, as after a shell's `>`. */
async function redirected(...args: string[]): Promise<{ mode: number; text: string }> {
  const file = join(temporaryFolder(), 'output')
  const fd = openSync(file, 'w')
  fchmodSync(fd, 0o644)
  const child = spawn(process.execPath, [await builtMain(), ...args], { stdio: ['ignore', fd, 'inherit'], env: {} })
  closeSync(fd)
  expect((await once(child, 'exit'))[0]).toBe(0)
  return { mode: statSync(file).mode & 0o777, text: readFileSync(file, 'utf8') }
}

describe('the API of a broker whose clients log in', () => {
  test('needs the token in its data directory, which commands find and a restart keeps', async () => {
    const data = join(temporaryFolder(), 'data')
    const broker = await started({ ...LOGINS, node: { data } })
    const { addresses, apiToken } = broker
    for (const path of ['/api/v1/backup', '/api/v1/tenants/default/retained', '/metrics']) {
      expect([await httpStatus(addresses.api!, path), await httpStatus(addresses.api!, path, apiToken)]).toEqual([
        401, 200,
      ])
    }
    expect(await grpcStatus(addresses.rpc!, null)).toMatch(/^UNAUTHENTICATED: Missing token/)
    expect(await grpcStatus(addresses.rpc!, apiToken)).toBe('OK')
    expect(statSync(join(data, 'api-token')).mode & 0o777).toBe(0o600)
    expect(await apiRequest({ data }, 'GET /whoami', { to: 'ask' })).toMatchObject({
      name: 'data/api-token',
      role: 'admin',
    })

    const created = await redirected('tokens', 'create', 'reader', '--role', 'read', '--data', data)
    expect(created.mode).toBe(0o600)
    expect(await httpStatus(addresses.api!, '/metrics', created.text.trim())).toBe(200)

    await broker.stop()
    expect((await started({ ...LOGINS, node: { data } })).apiToken).toBe(apiToken)
  })

  test('replaces a damaged token, and ignores it once one is configured', async () => {
    const data = join(temporaryFolder(), 'data')
    await (await started({ ...LOGINS, node: { data } })).stop()
    writeFileSync(join(data, 'api-token'), 'a\n')
    const repaired = await started({ ...LOGINS, node: { data } })
    expect(repaired.apiToken).toMatch(/^[0-9a-f]{48}$/)
    await repaired.stop()
    const { addresses, apiToken } = await started({ ...LOGINS, node: { data }, api: { token: 'a-configured-token' } })
    expect([apiToken, await httpStatus(addresses.api!, '/metrics', repaired.apiToken)]).toEqual([null, 401])
  })

  test.each<[string, BrokerConfig, number]>([
    ['one listener has logins', { mqtt: { listeners: { lan: { host: HOST, port: 0, auth: 'builtin' } } } }, 401],
    ['api.insecure is set', { ...LOGINS, api: { insecure: true } }, 200],
    ['nobody logs in', {}, 200],
  ])('if %s', async (_name, config, expected) => {
    expect(await httpStatus((await started(config)).addresses.api!, '/api/v1/members')).toBe(expected)
  })

  test('needs a token after the import of a mosquitto with passwords', async () => {
    const [source, out] = [temporaryFolder(), temporaryFolder()]
    writeFileSync(join(source, 'passwd'), '')
    const conversion = new Conversion(sourceFiles(undefined, [source]), out)
    const text = `listener ${(await freePorts(1))[0]} ${HOST}\npassword_file ${join(source, 'passwd')}\n`
    convertMosquitto(join(source, 'mosquitto.conf'), text, 'host', conversion)
    for (const [name, content] of conversion.files) writeFileSync(join(out, name), content)
    writeFileSync(join(out, 'flockmq.yml'), formatConfig('mosquitto', conversion))
    const node = await startFromFile(join(out, 'flockmq.yml'))
    onTestFinished(() => node.stop())
    expect(await httpStatus(node.listeners.find(({ name }) => name === 'api')!.address, '/api/v1/backup')).toBe(401)
    // Without a cluster secret, a local program could join as a node instead.
    expect(existsSync(join(out, 'cluster.secret'))).toBe(true)
  })
})

test('a listener without logins on loopback serves only the web pages of this machine, and listed ones', async () => {
  const site = 'https://site.example'
  const listener = (type: 'ws' | 'http', more = {}) => ({ type, host: HOST, port: 0, ...more })
  const { addresses } = await started({
    mqtt: {
      listeners: {
        ws: listener('ws'),
        listed: listener('ws', { origins: [site] }),
        logins: listener('ws', { auth: 'builtin' }),
        http: listener('http'),
        proxied: listener('http', { origins: [site] }),
      },
    },
  })
  const address = (name: string) => /[\d.]+:\d+/.exec(addresses[name]!)![0]
  const open = (name: string, origin: string | undefined) =>
    connectAsync(
      `ws://${address(name)}/mqtt`,
      { reconnectPeriod: 0, wsOptions: origin === undefined ? {} : { origin } },
      false,
    ).then(
      (client) => client.endAsync().then(() => 'connected'),
      (error: Error) => error.message,
    )
  const upgrade = async (name: string, origin: string) => {
    const headers = {
      origin,
      connection: 'upgrade',
      upgrade: 'websocket',
      'sec-websocket-protocol': 'mqtt',
      'sec-websocket-version': '13',
      'sec-websocket-key': btoa('0123456789abcdef'),
    }
    const request = get(`http://${address(name)}/mqtt`, { headers, agent: false })
    const [response] = (await Promise.race([once(request, 'response'), once(request, 'upgrade')])) as [IncomingMessage]
    response.socket.destroy()
    return response.statusCode
  }
  for (const origin of [
    site,
    'null',
    'http://localhost.site.example',
    'http://127.0.0.1.site.example',
    'http://192.0.2.1',
    '',
  ]) {
    expect([origin, await upgrade('ws', origin)]).toEqual([origin, 403])
  }
  for (const origin of [
    undefined,
    'http://localhost:5173',
    'http://127.0.0.1',
    'https://[::1]:1',
    'http://app.localhost',
    'file://',
  ]) {
    expect([origin, await open('ws', origin)]).toEqual([origin, 'connected'])
  }
  expect([
    await upgrade('listed', site),
    await upgrade('listed', 'https://other.example'),
    await upgrade('logins', site),
  ]).toEqual([101, 403, 101])

  // After DNS rebinding, a page's GET has its site's name as the Host header, and no origin.
  const read = async (name: string, host: string) => {
    const [response] = (await once(
      get(`http://${address(name)}/`, { headers: { host }, agent: false }),
      'response',
    )) as [IncomingMessage]
    return response.resume().statusCode
  }
  const hosts = ['site.example:8080', 'other.example', 'localhost:8080', '[::1]:8080', '192.0.2.1']
  expect(await Promise.all(hosts.map((host) => read('http', host)))).toEqual([403, 403, 200, 200, 200])
  expect(await Promise.all(hosts.map((host) => read('proxied', host)))).toEqual([200, 403, 200, 200, 200])
})

test('after init, a gRPC call from another host needs TLS, and nodes still use the secret', async () => {
  const directory = temporaryFolder()
  const printed = await redirected('init', directory)
  expect(printed).toEqual({ mode: 0o600, text: expect.stringContaining('shown only now') })
  const read = (name: string) => readFileSync(join(directory, name), 'utf8').trim()
  const { api, cluster } = parse(read('flockmq.yml'))
  const { addresses } = await started({ ...LOGINS, api: { ...api, host: HOST }, cluster: { ...cluster, host: HOST } })
  const [rpc, token, secret] = [addresses.rpc!, read('api-token'), read('cluster-secret')]
  expect(await grpcStatus(rpc, token)).toBe('OK')
  const probe = (given: string) =>
    probeRpc({ address: rpc, cluster: loadFlags({}).config.cluster.name, secrets: [given], tls: null })
  expect(await probe(secret)).toMatchObject({ outcome: 'ok', protection: 'secret' })
  expect(await probe('another secret')).toMatchObject({
    outcome: 'unverified',
    message: expect.stringContaining('cluster.secret differs'),
  })

  // The connections stay on loopback, but report another host as their peer.
  const peer = vi.spyOn(Socket.prototype as Socket & { _getpeername(): object }, '_getpeername')
  peer.mockReturnValue({ address: '192.0.2.1', family: 'IPv4', port: 1 })
  onTestFinished(() => peer.mockRestore())
  for (const each of [token, secret]) expect(await grpcStatus(rpc, each)).toMatch(/^UNAUTHENTICATED: .* needs TLS/)
  const tls = credentials.createSsl(Buffer.from(read('tls-ca.pem')))
  expect(await grpcStatus(rpc, token, tls)).toBe('OK')
  expect(await grpcStatus(rpc, null, tls)).toMatch(/^UNAUTHENTICATED: Missing token/)
})

test.each([
  ['', [/^mqtt\.listeners\.ws: .* web pages .*\.origins$/]],
  ['mqtt.listeners.ws.origins=*', []],
  ['plugins.auth=builtin', [/^api: requires a token.*api-token/, /^cluster: .*cluster\.secret/, /^roles: /]],
  ['plugins.auth=builtin api.token=t', [/^cluster: .*cluster\.secret/, /^roles: /]],
  ['plugins.auth=builtin api.insecure=true cluster.insecure=true', [/^roles: /]],
  ['plugins.auth=builtin api.insecure=true cluster.insecure=true roles.0.name=default', []],
  [
    'plugins.auth=file plugins.authFile.path=u plugins.authFile.guests=anonymous api.token=t cluster.secret=s',
    [/^mqtt\.listeners\.ws: /],
  ],
  [
    'plugins.auth=builtin api.token=t api.tls.cert=c api.tls.key=k cluster.secret=s',
    [/^rpc: .* needs TLS/, /^roles: /],
  ],
  ['plugins.auth=builtin api.token=t api.tls.cert=c api.tls.key=k rpc.encryption=off cluster.secret=s', [/^roles: /]],
  ['mqtt.listeners.ws.type=http', [/^mqtt\.listeners\.ws: .*Host header/]],
  [
    'plugins.auth=postgres plugins.authPostgres.url=postgres://u@127.0.0.1/d plugins.authPostgres.loginQuery=SELECT($1) api.token=t cluster.secret=s',
    [/^plugins\.authPostgres\.url: uses TLS/],
  ],
])('config check names what "%s" implies', (settings, notes) => {
  const { config } = loadFlags({ set: settings.split(' ').filter((each) => each !== '') })
  expect(findAccessNotes(config, 'api-token')).toEqual(notes.map((note) => expect.stringMatching(note)))
})
