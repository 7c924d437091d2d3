import { once } from 'node:events'
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { credentials, Client as GrpcClient, Metadata, status } from '@grpc/grpc-js'
import { connectAsync, type IClientOptions } from 'mqtt'
import { afterAll, beforeAll, beforeEach, describe, expect, test } from 'vitest'
import { hashPasswordForMosquitto } from '../../../src/auth/password.ts'
import { silentLogger } from '../../../src/base/logging.ts'
import { configSourceOf } from '../../../src/command/load-config.ts'
import { type LoadedConfig, loadConfig, planReload } from '../../../src/config/index.ts'
import { openDataDirectory } from '../../../src/data-dir/data-dir.ts'
import { DEFAULT_TENANT } from '../../../src/domain/ids.ts'
import { createAuthority, issueServer } from '../../../src/features/certificates/pki/issue.ts'
import type { RunningNode } from '../../../src/node/contract.ts'
import { startNode } from '../../../src/node/index.ts'
import { until } from '../../support/wait.ts'

describe('planReload', () => {
  const load = (...settings: string[]): LoadedConfig =>
    loadConfig({ file: null, settings, environment: {}, machine: { hostName: 'n1', memoryBytes: 2 ** 32, cores: 1 } })
  const FILE_AUTH = ['plugins.auth=file', 'plugins.authFile.path=users']

  test.each([
    [[], ['log.level=debug', 'log.format=json'], ['log.level'], ['log.format']],
    [
      ['tenants.a.connectionsMax=1'],
      ['tenants.constructor.connectionsMax=1'],
      ['tenants.a', 'tenants.constructor'],
      [],
    ],
    [
      [],
      ['mqtt.listeners.tcp.connectionsMax=1', 'mqtt.listeners.extra.port=1'],
      ['mqtt.listeners.tcp.connectionsMax'],
      ['mqtt.listeners.extra'],
    ],
    [[], ['api.tls.cert=a', 'api.tls.key=b'], [], ['api.tls.cert', 'api.tls.key']],
    [['api.tls.cert=a', 'api.tls.key=b'], ['api.tls.cert=c', 'api.tls.key=b'], ['api.tls.cert'], []],
    [[...FILE_AUTH, 'plugins.authFile.acl=acl'], FILE_AUTH, [], ['plugins.authFile.acl']],
  ])('from %j to %j', (before, after, applied, restartRequired) => {
    expect(planReload(load(...before), load(...after))).toMatchObject({ applied, restartRequired, problems: [] })
  })

  test('a key that needs a restart keeps its value and its source', () => {
    const { config, origins } = planReload(load('api.port=1'), load('log.level=warn')).effective
    expect([config.api.port, origins.get('api.port')]).toEqual([1, '--set'])
    expect([config.log.level, origins.get('log.level')]).toEqual(['warn', '--set'])
  })

  test('the last token cannot be removed while the API still listens beyond loopback', () => {
    const { problems } = planReload(load('api.host=0.0.0.0', 'api.token=t'), load())
    expect(problems).toEqual([expect.stringMatching(/^api\.host: .* set api\.token.*until a restart/)])
  })
})

describe('a running node', () => {
  const directory = mkdtempSync(join(tmpdir(), 'flockmq-reload-'))
  const path = (name: string) => join(directory, name)
  const log = { ...silentLogger, level: 'warn' }
  let node: RunningNode

  function write({
    cert = 'a',
    users = 'alice',
    token = 'first-token',
    limits = {},
    ...sections
  }: Record<string, unknown> = {}): void {
    const tls = { type: 'tls', port: 0, tls: { cert: path(`${cert}.pem`), key: path(`${cert}.key`) } }
    const config = {
      store: { engine: 'memory' },
      cluster: { port: 0 },
      rpc: { port: 0 },
      api: { port: 0, token },
      mqtt: { listeners: { tcp: { port: 0 }, ws: { enabled: false }, tls }, limits },
      plugins: { auth: 'file', authFile: { path: path(String(users)) } },
      log: { level: 'warn' },
      ...sections,
    }
    writeFileSync(path('flockmq.yml'), JSON.stringify(config))
  }
  const address = (name: string) => node.listeners.find((listener) => listener.name === name)!.address
  const call = (route: string, token = 'first-token', method = 'GET') =>
    fetch(`${address('api')}/api/v1${route}`, { method, headers: { authorization: `Bearer ${token}` } })
  const connect = (username: string, options: IClientOptions = {}) =>
    connectAsync(
      options.ca ? `mqtts://${address('tls')}` : `mqtt://${address('tcp')}`,
      { username, password: 'pw', reconnectPeriod: 0, ...options },
      false,
    )
  const login = (username: string, options?: IClientOptions) =>
    connect(username, options).then(
      (client) => client.endAsync().then(() => true),
      () => false,
    )

  function grpcStatus(token: string): Promise<number> {
    const client = new GrpcClient(address('rpc'), credentials.createInsecure(), { 'grpc.enable_http_proxy': 0 })
    const metadata = new Metadata()
    metadata.set('authorization', `Bearer ${token}`)
    const same = (bytes: Buffer) => bytes
    return new Promise<number>((resolve) => {
      client.makeUnaryRequest(
        '/flockmq.mqtt.v1.Mqtt/ListLocalTenants',
        same,
        same,
        Buffer.alloc(0),
        metadata,
        (error) => resolve(error?.code ?? status.OK),
      )
    }).finally(() => client.close())
  }

  beforeAll(async () => {
    for (const name of ['a', 'b']) {
      const { cert, key } = await issueServer(await createAuthority('servers'), ['127.0.0.1'])
      writeFileSync(path(`${name}.pem`), cert)
      writeFileSync(path(`${name}.key`), key)
    }
    for (const user of ['alice', 'bob'])
      writeFileSync(path(user), `${user}:${await hashPasswordForMosquitto('pw', 101)}\n`)
    writeFileSync(path('broken'), 'users: [')
    write()
    const configSource = configSourceOf({ config: path('flockmq.yml') })
    const { hostId, path: dataPath, lock } = openDataDirectory(path('data'))
    node = await startNode(configSource.initial.config, { log, hostId, dataPath, version: '1.0.0-test', configSource })
    lock.release()
    await until(() => expect(node.health().ready).toBe(true))
  })
  beforeEach(async () => {
    write()
    await node.reload()
  })
  afterAll(async () => {
    await node.stop()
    rmSync(directory, { recursive: true })
  })

  test('applies the log level and tenant settings, and shows what needs a restart', async () => {
    write({ log: { level: 'error', format: 'json' }, tenants: { default: { connectionsMax: 7 } } })
    const result = await (await call('/config/reload', 'first-token', 'POST')).json()
    expect(result).toMatchObject({ applied: ['tenants.default', 'log.level'], restartRequired: ['log.format'] })
    expect([log.level, node.messagePath.settings.of(DEFAULT_TENANT).connectionsMax]).toEqual(['error', 7])
    const running = await (await call('/config')).text()
    expect(JSON.parse(running)).toMatchObject({
      config: { log: { level: 'error', format: 'pretty' } },
      restartRequired: ['log.format'],
    })
    expect(running).not.toContain('first-token')
  })

  test('replaces the tokens of HTTP and gRPC, and ends the streams of the old ones', async () => {
    const stream = await call('/tenants/default/messages?filter=a')
    expect(stream.status).toBe(200)
    write({ token: 'second-token' })
    await node.reload()
    await stream.text()
    expect([(await call('/config')).status, (await call('/config', 'second-token')).status]).toEqual([401, 200])
    expect(await grpcStatus('first-token')).toBe(status.UNAUTHENTICATED)
    expect(await grpcStatus('second-token')).not.toBe(status.UNAUTHENTICATED)
  })

  test('ends the gRPC streams of a replaced token', async () => {
    const client = new GrpcClient(address('rpc'), credentials.createInsecure(), { 'grpc.enable_http_proxy': 0 })
    const metadata = new Metadata()
    metadata.set('authorization', 'Bearer first-token')
    const same = (bytes: Buffer) => bytes
    const request = Buffer.from('\x0a\x07default')
    const stream = client.makeServerStreamRequest('/flockmq.dist.v1.Dist/WatchRoutes', same, same, request, metadata)
    await once(stream, 'data')
    const failed = once(stream, 'error')
    write({ token: 'second-token' })
    await node.reload()
    expect(await failed).toMatchObject([{ code: status.CANCELLED }])
    client.close()
  })

  test('switches to other certificate and users files', async () => {
    write({ cert: 'b', users: 'bob' })
    expect((await node.reload()).files).toEqual(['mqtt.listeners.tls.tls', 'plugins.authFile'])
    const ca = readFileSync(path('b.pem'))
    expect([await login('bob', { ca }), await login('alice', { ca })]).toEqual([true, false])
  })

  test('applies a connection limit without closing connections', async () => {
    const client = await connect('alice')
    write({ limits: { connectionsMax: 1 } })
    await node.reload()
    expect([await login('alice'), client.connected]).toEqual([false, true])
    await client.endAsync()
  })

  test('stores a changed connector, and rejects a change that is not allowed', async () => {
    const hook = { type: 'http', url: `${address('api')}/a`, out: [{ filter: 'a/#' }] }
    const shows = (text: string) =>
      until(async () => expect(await (await call('/tenants/default/connectors/hook')).text()).toContain(text))
    for (const parameter of ['first', 'second']) {
      write({ connectors: { hook: { ...hook, url: `${hook.url}?${parameter}=1` } } })
      await node.reload()
      await shows(`?${parameter}=`)
    }
    write({ connectors: { hook: { ...hook, partitions: 7 } } })
    await expect(node.reload()).rejects.toThrow(/connectors\.hook: .*partitions.*cannot be changed/)
    write()
    expect((await node.reload()).warnings).toEqual([expect.stringContaining('connectors.hook: keeps running')])
  })

  test('stores a changed stream, and keeps one that is removed', async () => {
    const records = (count: number, topic: string) =>
      until(async () => {
        const { receivers } = (await (await call(`/tenants/default/explain?topic=${topic}`)).json()) as {
          receivers: object[]
        }
        expect(receivers).toMatchObject(Array(count).fill({ kind: 'stream', stream: 'plant.a' }))
      })
    for (const filter of ['first', 'second']) {
      write({ streams: { 'plant.a': { filters: [filter], retentionMs: '1h' } } })
      await node.reload()
      await records(1, filter)
    }
    await records(0, 'first')
    write({ streams: { 'plant.a': { filters: ['second'], partitions: 7 } } })
    await expect(node.reload()).rejects.toThrow(/streams\.plant\.a: .*partitions.*cannot be changed/)
    write({ streams: { other: { filters: ['$share/g/a'] } } })
    await expect(node.reload()).rejects.toThrow(/streams\.other\.filters.*must not begin with \$share/)
    write()
    expect((await node.reload()).warnings).toEqual([expect.stringContaining('streams.plant.a: keeps recording')])
    await records(1, 'second')
  })

  test('rejects a file that has become empty', async () => {
    writeFileSync(path('flockmq.yml'), '')
    await expect(node.reload()).rejects.toThrow(/may be truncated/)
    expect((await call('/config', 'no-such-token')).status).toBe(401)
  })

  test.each([
    [{ nonsense: 1 }, /nonsense.*unknown key/],
    [{ cert: 'missing' }, /mqtt\.listeners\.tls\.tls\.cert: cannot read/],
    [{ users: 'broken' }, /plugins\.authFile\.path/],
  ])('changes nothing if the file has %j', async (mistake, message) => {
    const before = await (await call('/config')).text()
    write({ token: 'second-token', log: { level: 'debug' }, ...mistake })
    await expect(node.reload()).rejects.toThrow(message)
    expect(await (await call('/config')).text()).toBe(before)
  })
})
