/** Roles in the configuration, and the export of a cluster's definitions as such a file. */
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { connectAsync } from 'mqtt'
import { expect, onTestFinished, test } from 'vitest'
import { parse, stringify } from 'yaml'
import { findAccessNotes } from '../../../../src/config/access-notes.ts'
import { inspectConfig } from '../../../../src/config/index.ts'
import { startBroker } from '../../../../src/index.ts'
import { startFromFile } from '../../../support/broker.ts'
import { repeatIfAllowed } from '../../../support/repeat.ts'
import { until } from '../../../support/wait.ts'
import { runCli } from '../../cli/run-cli.ts'

const TOKEN = 'the-token-of-this-test-0123456789'
const SENSOR = {
  name: 'sensor',
  rules: ['deny both s/%u/secret', 'allow publish s/%u/#'],
  limits: { queueBytesMax: '1MiB' },
}

function clientOf(api: string) {
  return async (method: string, path: string, body?: object) => {
    const headers = { authorization: `Bearer ${TOKEN}`, ...(body && { 'content-type': 'application/json' }) }
    const response = await repeatIfAllowed(() =>
      fetch(`${api}/api/v1${path}`, { method, headers, body: body ? JSON.stringify(body) : null }),
    )
    const json = (await response.json()) as Record<string, unknown>
    if (!response.ok) throw new Error(String(json.detail))
    return json
  }
}

function temporaryFile(): string {
  const directory = mkdtempSync(join(tmpdir(), 'flockmq-export-'))
  onTestFinished(() => rmSync(directory, { recursive: true, force: true }))
  return join(directory, 'flockmq.yml')
}

async function startWith(definitions: string, environment = {}) {
  const file = temporaryFile()
  const listeners = { tcp: { port: 0 }, ws: { enabled: false } }
  const node = stringify({
    node: { data: `${file}.data` },
    store: { engine: 'memory' },
    api: { token: TOKEN },
    mqtt: { listeners },
  })
  const edit = (text: string) => writeFileSync(file, node + text)
  edit(definitions)
  const started = await startFromFile(file, environment)
  onTestFinished(() => started.stop())
  return { edit, call: clientOf(started.listeners.find(({ name }) => name === 'api')!.address) }
}

test('an embedded broker applies its roles to added users, and a cluster that starts from its export exports the same', async () => {
  const broker = await startBroker({
    log: { level: 'error' },
    api: { token: TOKEN },
    plugins: { auth: 'builtin' },
    roles: [
      SENSOR,
      { name: 'sensor', tenant: 'acme', rules: ['allow subscribe a,b'], limits: { networks: ['10.0.0.0/8'] } },
    ],
    rules: [{ name: 'from-file', filter: 'raw/#', drop: true }],
    tenants: { default: { queueMessagesMax: 500 }, acme: { maximumQos: 1 } },
  })
  onTestFinished(() => broker.stop())
  await broker.addUser('s1', { password: 'pw', roles: ['sensor'] })
  await expect(broker.addUser('s2', { roles: ['typo'] })).rejects.toThrow('there is no role "typo"')
  const device = await connectAsync(broker.url, {
    username: 's1',
    password: 'pw',
    protocolVersion: 5,
    reconnectPeriod: 0,
  })
  await device.publishAsync('s/s1/temp', '21', { qos: 1 })
  await expect(device.publishAsync('s/s1/secret', '', { qos: 1 })).rejects.toMatchObject({ code: 0x87 })
  await device.endAsync()

  const api = broker.addresses.api!
  const call = clientOf(api)
  const dollar = `\${HOME}`
  const secrets = [`${api}/healthz?key=url-secret`, 'X-Key: header-secret']
  await call('PUT', '/tenants/acme/settings', { settings: { queueMessagesMax: 0 } })
  await call('PUT', '/tenants/acme/roles/a%2Fb', {
    rules: [{ effect: 'allow', action: 'both', topics: ['x/#', `y/${dollar}`] }],
  })
  await call('PUT', '/tenants/acme/rules/from-api', { filter: `in/${dollar}`, publish: { topic: 'out' } })
  await call('POST', '/tenants/acme/streams', { name: 'log', filters: ['x/#'], retentionMs: 36 * 3_600_000 })
  await call('POST', '/tenants/default/declared-groups', { name: 'jobs', filter: 'jobs/#', attemptsMax: 3 })
  const definition = { type: 'http', url: secrets[0], headers: [secrets[1]], out: [{ filter: 'alarms/#' }] }
  await call('POST', '/tenants/default/connectors', { name: 'hook', definition })

  const env = { FLOCKMQ_API_TOKEN: TOKEN }
  const { stdout: exported, stderr } = await runCli(['config', 'export', '--api', api], { env })
  expect(stderr).toBe('')
  expect(exported).not.toMatch(/-secret/)
  expect(parse(exported)).toMatchObject({
    tenants: { default: { queueMessagesMax: 500 }, acme: { maximumQos: 1, queueMessagesMax: 0 } },
    roles: [
      { name: 'a/b', tenant: 'acme' },
      { name: 'sensor', tenant: 'acme' },
      { name: 'sensor', rules: SENSOR.rules },
    ],
    rules: [{ name: 'from-api', tenant: 'acme' }, { name: 'from-file' }],
    streams: { log: { tenant: 'acme', filters: ['x/#'] } },
    groups: { jobs: { filter: 'jobs/#', attemptsMax: 3 } },
    connectors: { hook: { url: `\${CONNECTORS_HOOK_URL}`, headers: [`\${CONNECTORS_HOOK_HEADERS_0}`] } },
  })

  const fresh = await startWith(exported, { CONNECTORS_HOOK_URL: secrets[0], CONNECTORS_HOOK_HEADERS_0: secrets[1] })
  expect((await fresh.call('GET', '/config/export')).yaml).toBe(exported)

  await call('POST', '/tenants/default/streams', { name: 'log', filters: ['y'] })
  await expect(call('GET', '/config/export')).rejects.toThrow('each have a stream "log"')
  const ofTenant = parse((await call('GET', '/config/export?tenant=acme')).yaml as string)
  expect([Object.keys(ofTenant), ofTenant.roles.length]).toEqual([['tenants', 'roles', 'rules', 'streams'], 2])
  await broker.stop()
  await expect(broker.addUser('late')).rejects.toThrow('the broker has stopped')
})

test('only the file changes a role that it defines, and a role that leaves the file stays', async () => {
  const { call, edit } = await startWith(stringify({ roles: [SENSOR] }))
  const path = '/tenants/default/roles/sensor'
  const reload = async (roles: object[]) => {
    edit(stringify({ roles }))
    expect(await call('POST', '/config/reload')).toMatchObject({ applied: ['roles'], warnings: [] })
  }
  expect(await until(() => call('GET', path))).toMatchObject({ limits: { queueBytesMax: 2 ** 20 } })
  await expect(call('PUT', path, { rules: [] })).rejects.toThrow("defined in a node's configuration file")
  await expect(call('DELETE', `${path}?force=true`)).rejects.toThrow("defined in a node's configuration file")

  const rules = [{ effect: 'allow', action: 'subscribe', topics: ['c'] }]
  const edited = { tenant: 'default', name: 'sensor', rules, initial: false, version: expect.any(Number) }
  await reload([{ name: 'sensor', rules: ['allow subscribe c'] }])
  expect(await call('GET', path)).toEqual(edited)
  await reload([])
  expect(await call('GET', path)).toEqual(edited)
  expect(await call('DELETE', path)).toEqual({ deleted: 'sensor' })
})

test.each([
  [{ roles: [{ name: 'a', rules: ['permit a/#'] }] }, 'roles.0: Invalid ACL entry "permit a/#"'],
  [{ roles: [{ name: 'a', rules: ['allow both a/#/b'] }] }, 'roles.0: Invalid ACL entry 1 of role "a"'],
  [{ roles: [{ rules: [] }] }, 'roles.0: name is required'],
  [
    { roles: [{ name: 'a' }, { name: 'a', tenant: 'default' }] },
    'roles.1: the tenant "default" already has a role "a"',
  ],
  [{ roles: [{ name: 'a', limits: { networks: ['10.0.0.0/99'] } }] }, 'roles.0: Invalid role "a"'],
  [{ roles: { a: { rules: [] } } }, 'must be a list'],
  [{ roles: [{ name: 'a', rules: ['allow both site/*/state'] }] }, 'roles.0.rules: topic'],
  [{ plugins: { auth: 'builtin' } }, 'gets the user role "default", which allows nothing'],
])('config check reports %j', (content, expected) => {
  const file = temporaryFile()
  writeFileSync(file, stringify(content))
  const machine = { hostName: 'test', memoryBytes: 2 ** 32, cores: 1 }
  const { config, problems, warnings } = inspectConfig({ file, settings: [], environment: {}, machine })
  expect([...problems, ...warnings, ...findAccessNotes(config, 'token')].join('\n')).toContain(expected)
})
