import { renameSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { connectAsync } from 'mqtt'
import { describe, expect, onTestFinished, test } from 'vitest'
import { hashPassword } from '../../../src/auth/index.ts'
import { inspectConfig } from '../../../src/config/index.ts'
import { checkFiles } from '../../../src/features/config/check-files.ts'
import { RawClient } from '../../clients/conformance/client.ts'
import * as wire from '../../clients/conformance/wire.ts'
import { type BrokerOptions, startBroker, TEST_AUTH } from '../../support/broker.ts'
import { NodeProcess } from '../../support/node-process.ts'
import { PausableClock } from '../../support/pausable-clock.ts'
import { rawConnect } from '../../support/raw-connect.ts'
import { until } from '../../support/wait.ts'
import { runCli } from '../cli/run-cli.ts'
import { temporaryFolder } from '../plugin/helpers.ts'

const HASH = await hashPassword('pw')
const ALICE = { username: 'alice', password: 'pw' }

/** Returns a function that replaces a file in a temporary directory, and returns its path. */
function fileWriter(): (name: string, text: string) => string {
  const folder = temporaryFolder()
  return (name, text) => {
    writeFileSync(join(folder, 'draft'), text)
    renameSync(join(folder, 'draft'), join(folder, name))
    return join(folder, name)
  }
}

async function login(port: number, fields: wire.ConnectFields = {}): Promise<number> {
  const client = await RawClient.open(port, 5)
  client.send(wire.connect({ version: 5, clientId: 'probe', ...fields }))
  const { reasonCode } = await client.expect('connack')
  client.drop()
  return reasonCode!
}

async function start(
  set: string[],
  options: BrokerOptions = {},
): Promise<{ port(name: string): number; api: string; wsPort: number }> {
  const broker = await startBroker({ ...options, set })
  onTestFinished(() => broker.stop())
  const port = (name: string) => Number(broker.listeners.find((each) => each.name === name)!.address.split(':')[1])
  return { port, api: broker.api, wsPort: broker.wsPort }
}

function listener(name: string, ...options: string[]): string[] {
  return ['host=127.0.0.1', 'port=0', ...options].map((option) => `mqtt.listeners.${name}.${option}`)
}

test('each listener authenticates with its own provider, and the metrics have each series once', async () => {
  const write = fileWriter()
  const { port, api } = await start([
    'plugins.auth=file',
    `plugins.authFile.path=${write('main', `alice:${HASH}\n`)}`,
    ...listener('open', 'auth=none'),
    ...listener('other', `authFile.path=${write('other', `bob:${HASH}\ncarol:${HASH}\n`)}`),
    ...listener('stored', 'auth=builtin'),
    ...listener('module', TEST_AUTH.replace('plugins.', '')),
    'plugins.authBuiltin.firstUser.name=bob',
    `plugins.authBuiltin.firstUser.passwordHash=${HASH}`,
  ])
  const codes = async (name: string) => [
    await login(port(name)),
    await login(port(name), ALICE),
    await login(port(name), { username: 'bob', password: 'pw' }),
  ]
  expect(await codes('tcp')).toEqual([0x87, 0, 0x86])
  expect(await codes('open')).toEqual([0, 0, 0])
  expect(await codes('other')).toEqual([0x87, 0x86, 0])
  expect(await codes('stored')).toEqual([0x87, 0x86, 0])
  expect(await login(port('module'))).toBe(0)
  expect(await login(port('open'), { properties: { authMethod: 'any' } })).toBe(0x8c)

  const lines = (await (await fetch(`${api}/metrics`)).text()).split('\n')
  const series = lines.filter((line) => /^flockmq_(auth|plugin)_/.test(line)).map((line) => line.split(' ')[0])
  expect(series).toEqual([...new Set(series)])
  expect(lines).toContain('flockmq_auth_users 4')
})

test("a delayed will is authorized by the current rules of its client's listener", async () => {
  const write = fileWriter()
  const clock = new PausableClock()
  const set = [
    'plugins.auth=file',
    `plugins.authFile.path=${write('main', '')}`,
    ...listener('open', 'auth=none'),
    ...listener('own', `authFile.path=${write('users', `alice:${HASH}\n`)}`),
    `mqtt.listeners.own.authFile.acl=${write('acl', 'user alice\ntopic #\n')}`,
  ]
  const { port } = await start(set, { clock })
  const watcher = await rawConnect(port('open'), { clientId: 'watcher' })
  await watcher.subscribe('+', 1)
  const probe = await rawConnect(port('own'), { clientId: 'probe', ...ALICE })
  await clock.paused(async (elapse) => {
    for (const [name, topic, willDelay] of [
      ['own', 'withdrawn', 4],
      ['own', 'kept', 5],
      ['open', 'open', 5],
    ] as const) {
      const will = { topic, payload: 'x', properties: { willDelay } }
      const properties = { sessionExpiry: 600 }
      await (await rawConnect(port(name), { clientId: topic, will, properties, ...ALICE })).disconnect(0x04)
    }
    write('acl', 'user alice\ntopic kept\n')
    await until('the new ACL applies', async () => {
      await elapse(50)
      return (await probe.publish('not/watched', '', { qos: 1 })) === 0x87
    })
    await watcher.expectSilence()
  })
  // The withdrawn will is due first.
  expect([(await watcher.receive()).topic, (await watcher.receive()).topic].sort()).toEqual(['kept', 'open'])
})

test("workers apply a listener's provider, its changed ACL, and a reloaded path", async () => {
  const write = fileWriter()
  const acl = write('acl', 'user alice\ntopic a\n')
  const configure = (path: string) => {
    const listeners = { own: { host: '127.0.0.1', port: 0, auth: 'file', authFile: { path, acl } } }
    return write('flockmq.yml', JSON.stringify({ node: { workers: 2, data: `${acl}.data` }, mqtt: { listeners } }))
  }
  const config = configure(write('users', `alice:${HASH}\n`))
  const node = new NodeProcess(`${acl}.data`, { args: ['-c', config] })
  onTestFinished(async () => void (await node.kill()))
  await node.start()
  const port = (name: string) => node.port(name)
  const clients: RawClient[] = []
  for (const clientId of ['a', 'b', 'c', 'd']) {
    expect([await login(port('tcp')), await login(port('own'))]).toEqual([0, 0x87])
    clients.push(await rawConnect(port('own'), { clientId, ...ALICE }))
  }
  const denied = () => Promise.all(clients.map(async (client) => (await client.publish('a', '', { qos: 1 })) === 0x87))
  expect(await denied()).toEqual([false, false, false, false])
  write('acl', 'user alice\ntopic b\n')
  await until(async () => expect(await denied()).toEqual([true, true, true, true]))

  configure(write('renamed', `bob:${HASH}\n`))
  const reload = await runCli(['config', 'reload', '-c', config])
  expect(reload).toMatchObject({ code: 0, stdout: expect.stringContaining('mqtt.listeners.own.authFile.path') })
  for (const client of clients) await client.expectError(0x87)
  expect(await login(port('own'), { username: 'bob', password: 'pw' })).toBe(0)
})

test('guests are accepted without a password, but not under the name of a listed user or another tenant', async () => {
  const write = fileWriter()
  const path = write('users', `alice:${HASH}\n`)
  const { port } = await start([
    ...['anonymous', 'unlisted'].flatMap((guests) =>
      listener(guests, 'auth=file', `authFile.path=${path}`, `authFile.guests=${guests}`),
    ),
    ...listener('yaml', 'auth=file', `authFile.path=${write('users.yml', '{ users: [], anonymous: allow }')}`),
  ])
  const logins = [{}, { username: '' }, { username: '', password: 'x' }, { username: 'eve' }, { username: 'acme/eve' }]
  const codes = async (name: string) => {
    const found: number[] = []
    for (const fields of [...logins, { username: 'alice' }]) found.push(await login(port(name), fields))
    return found
  }
  expect(await codes('yaml')).toEqual([0, 0, 0x86, 0x86, 0x86, 0x86])
  expect(await codes('anonymous')).toEqual([0, 0, 0, 0x86, 0x86, 0x86])
  expect(await codes('unlisted')).toEqual([0, 0, 0, 0, 0x86, 0x86])
})

test('without tenantFromUser, a / is part of the user name for each provider and in the ACL', async () => {
  const write = fileWriter()
  const { port } = await start([
    'plugins.tenantFromUser=false',
    ...listener('own', 'auth=file', `authFile.path=${write('users', `a b/c:${HASH}\n`)}`),
    `mqtt.listeners.own.authFile.acl=${write('acl', 'user a b/c\ntopic own\npattern of/%u\n')}`,
  ])
  const watcher = await rawConnect(port('tcp'), { clientId: 'watcher', username: 'acme/anna' })
  await watcher.subscribe('#')
  const client = await rawConnect(port('own'), { clientId: 'c', username: 'a b/c', password: 'pw' })
  for (const topic of ['own', 'of/c', 'of/a b/c']) await client.publish(topic, '', { qos: 1 })
  expect([(await watcher.receive()).topic, (await watcher.receive()).topic]).toEqual(['own', 'of/a b/c'])
})

test('a WebSocket listener with the path * serves every path', async () => {
  const { wsPort } = await start(['mqtt.listeners.ws.path=*'])
  for (const path of ['', '/mqtt', '/a/b?c=d']) {
    const client = await connectAsync(`ws://127.0.0.1:${wsPort}${path}`, { reconnectPeriod: 0 })
    expect(client.connected).toBe(true)
    await client.endAsync()
  }
})

describe('the configuration check', () => {
  const machine = { hostName: 'host', memoryBytes: 2 ** 32, cores: 2 }
  const inspect = (own: object, plugins: object = {}) =>
    inspectConfig({
      file: null,
      objects: [{ node: { data: temporaryFolder() }, mqtt: { listeners: { tcp: own } }, plugins }],
      settings: [],
      environment: {},
      machine,
    })

  test.each([
    [{ auth: 'none', host: '0.0.0.0' }, { auth: 'builtin' }, 'and mqtt.listeners.tcp.auth is none'],
    [{ auth: 'file' }, {}, 'plugins.authFile.path: is required'],
    [{ auth: 'http' }, {}, 'plugins.authHttp.url: is required'],
    [{ auth: 'jwt' }, {}, 'set exactly one of jwks'],
    [{ auth: ['builtin', 'jwt'] }, {}, 'set exactly one of jwks'],
    [{ auth: ['builtin', 'none'] }, {}, 'none accepts every client'],
    [{ auth: ['builtin', 'builtin'] }, {}, 'builtin is listed twice'],
    [{ auth: ['http', 'builtin'] }, { authHttp: { url: 'http://127.0.0.1:1' } }, 'builtin cannot follow it'],
    [{ auth: ['builtin', './auth.js'] }, {}, 'or a list of none, builtin'],
    [{ authFile: { path: 'users' } }, {}, 'needs mqtt.listeners.tcp.auth: file'],
    [{ authFile: { acl: 'acl' } }, { auth: 'file', authFile: { path: 'users' } }, 'tcp.authFile.path: is required'],
  ])('refuses the listener %j with the plugins %j', (own, plugins, problem) => {
    expect(inspect(own, plugins).problems).toEqual([expect.stringContaining(problem)])
  })

  test('accepts a protected public listener beside open loopback listeners', () => {
    const plugins = { authHttp: { url: 'http://127.0.0.1:1/' } }
    expect(inspect({ auth: 'http', host: '0.0.0.0' }, plugins)).toMatchObject({ problems: [], warnings: [] })
  })

  test("reads a listener's files", async () => {
    const { config } = inspect({ auth: 'file', authFile: { path: fileWriter()('users', 'alice:plain\n') } })
    expect(await checkFiles(config)).toEqual([expect.stringMatching(/^mqtt.listeners.tcp.authFile.path: .*line 1/)])
  })
})
