/** Devices that have nothing but a certificate, on a real node. It has workers in the long tests. */
import { spawn, spawnSync } from 'node:child_process'
import { X509Certificate } from 'node:crypto'
import { once } from 'node:events'
import { readFileSync, writeFileSync } from 'node:fs'
import { createServer } from 'node:http'
import { request } from 'node:https'
import type { AddressInfo } from 'node:net'
import { join } from 'node:path'
import { json } from 'node:stream/consumers'
import { connect } from 'node:tls'
import { connectAsync } from 'mqtt'
import { afterAll, beforeAll, expect, onTestFinished, test } from 'vitest'
import { parse, stringify } from 'yaml'
import type { AuthRequest } from '../../../src/plugin/index.ts'
import { RawClient } from '../../clients/conformance/client.ts'
import * as wire from '../../clients/conformance/wire.ts'
import { RUNS_LONG_TESTS } from '../../suite/long.ts'
import { type Issued, issue, presenting, SERVER, writePem } from '../../support/client-certificates.ts'
import { Fleet } from '../../support/fleet.ts'
import { freePorts } from '../../support/free-ports.ts'
import { rawConnect } from '../../support/raw-connect.ts'
import { until } from '../../support/wait.ts'
import { runCli } from '../cli/run-cli.ts'

const [acme, beta] = [await issue('CN=Acme CA', null), await issue('CN=Beta CA', null)]
const device = (name: string, days = 2) =>
  issue(`O=acme, OU=device, CN=${name}`, acme, { days, names: [{ type: 'url', value: `urn:${name}` }] })
const fleet = new Fleet({ engine: 'auto', workers: RUNS_LONG_TESTS ? 2 : 1 })
const file = (name: string, ...blocks: string[]) => writePem(join(fleet.directory, name), ...blocks)
const config = join(fleet.directory, 'flockmq.yml')
const node = fleet.add(['-c', config])
const manual = readFileSync('docs/operations/proxies.md', 'utf8').split('## A proxy that ends TLS')[1]!
const example = (language: string) => manual.split(`\`\`\`${language}\n`)[1]!.split('```')[0]!

const logins: AuthRequest[] = []
const webhook = createServer(async (incoming, response) => {
  logins.push((await json(incoming)) as AuthRequest)
  response.end(JSON.stringify({ result: 'accepted', tenant: 'acme', user: 'any', permissions: { publish: '#' } }))
})
let watcher: RawClient

beforeAll(async () => {
  await once(webhook.listen(0, '127.0.0.1'), 'listening')
  const own = { cert: file('cert.pem', SERVER.cert), key: file('key.pem', SERVER.key) }
  const tenantCas = { acme: file('acme.pem', acme.cert), beta: file('beta.pem', beta.cert) }
  const mapping = { userFromCert: 'cn', roleFromCert: 'ou', clientIdFromCert: 'cn' }
  const tls = { ...own, ...mapping, tenantCas }
  const unbound = { ...own, ...mapping, ca: file('both.pem', acme.cert, beta.cert), requireClientCert: true }
  const proxied = { ...parse(example('yaml')).mqtt.listeners.proxied, port: 0 }
  const listeners = {
    tcp: { auth: 'none' },
    ...Object.fromEntries(['tls', 'wss', 'https'].map((type) => [type, { type, port: 0, tls }])),
    ...Object.fromEntries(['tcp', 'ws', 'http'].map((type) => [`proxied-${type}`, { ...proxied, type }])),
    hook: { type: 'tls', port: 0, auth: 'http', tls: { ...own, tenantCas } },
    unbound: { type: 'tls', port: 0, tls: { ...unbound, tenantFromCert: 'o' } },
  }
  const plugins = { auth: 'builtin', authHttp: { url: `http://127.0.0.1:${(webhook.address() as AddressInfo).port}/` } }
  writeFileSync(config, stringify({ plugins, mqtt: { listeners } }, { aliasDuplicateObjects: false }))
  await node.start()
  await node.ready()
  await node.call('PUT', '/tenants/acme/roles/device', {
    rules: [{ effect: 'allow', action: 'publish', topics: ['data/%c'] }],
  })
  watcher = await rawConnect(node.mqttPort, { clientId: 'watcher', username: 'acme/watcher', keepAlive: 0 })
  await watcher.subscribe('data/#', 1)
})

afterAll(async () => {
  watcher?.drop()
  webhook.close()
  await fleet.end()
})

async function logIn(port: number, own: Issued, reasonCode = 0, fields: wire.ConnectFields = {}): Promise<RawClient> {
  const client = new RawClient(connect({ port, ...presenting(own) }), fields.version ?? 5)
  onTestFinished(() => client.drop())
  client.send(wire.connect({ clientId: 'chosen', keepAlive: 0, ...fields }))
  client.connack = await client.expect('connack', { reasonCode })
  return client
}

async function post(port: number, own: Issued, path: string): Promise<number> {
  const [response] = await once(
    request({ port, path, method: 'POST', agent: false, ...presenting(own) }).end(),
    'response',
  )
  return response.resume().statusCode
}

/** Checks that a device can publish to its own topic and no other, on the ports of MQTT, WebSocket and HTTP. */
async function expectAdmitted(name: string, [mqtt, ws, http]: number[]): Promise<void> {
  const [own, topic] = [await device(name), `data/${name}`]
  // A worker gets the role slightly after the main process.
  const client = await until(() => logIn(mqtt!, own))
  expect(await client.publish('data/chosen', '', { qos: 1 })).toBe(0x87)
  expect(await client.publish(topic, '', { qos: 1 })).toBe(0)
  const web = await connectAsync(`wss://127.0.0.1:${ws}/mqtt`, { ...presenting(own), reconnectPeriod: 0 }, false)
  await client.expectError(0x8e)
  await web.publishAsync(topic, '', { qos: 1 })
  await web.endAsync()
  expect(await post(http!, own, '/data/chosen?clientId=chosen')).toBe(403)
  expect(await post(http!, own, `/${topic}`)).toBe(200)
  for (let i = 0; i < 3; i++) await watcher.receive({ topic })
}

test('a certificate alone admits a device over MQTT, WebSocket and HTTP', async () => {
  await expectAdmitted(
    'pump',
    ['tls', 'wss', 'https'].map((name) => node.port(name)),
  )
})

test('the device owns its session, and its will and delayed messages are published', async () => {
  const [own, port] = [await device('valve'), node.port('tls')]
  const first = await logIn(port, own, 0, { version: 4, clientId: '', clean: false })
  await expect(rawConnect(node.mqttPort, { clientId: 'valve', username: 'acme/valve' })).rejects.toThrow()
  await node.logged(/The client id is bound to another user/)
  await first.expectSilence()
  const will = { topic: 'data/valve', payload: 'will', qos: 1, properties: { willDelay: 1 } }
  const second = await logIn(port, own, 0, { clientId: '', clean: false, will, properties: { sessionExpiry: 600 } })
  expect(second.connack).toMatchObject({ sessionPresent: true, properties: { assignedClientId: 'valve' } })
  expect(await second.publish('$delayed/1/data/valve', 'delayed', { qos: 1 })).toBe(0)
  second.drop()
  const received = [await watcher.receive(), await watcher.receive()]
  expect(received.map(({ payload }) => String(payload)).sort()).toEqual(['delayed', 'will'])
})

test('a ban and a disabled user shut a device out', async () => {
  const [banned, disabled, port] = [await device('banned'), await device('disabled'), node.port('tls')]
  const clients = [await logIn(port, banned), await logIn(port, disabled)]
  await node.call('PUT', '/tenants/acme/bans/client/banned', {})
  await node.call('POST', '/tenants/acme/users', { name: 'disabled', disabled: true })
  for (const client of clients) await client.expectError(0x87)
  await until(() => logIn(port, banned, 0x8a))
  await until(() => logIn(port, disabled, 0x87))
})

test("the log and the tenant's events say that an optional certificate has expired", async () => {
  await logIn(node.port('tls'), await device('old-mqtt', -1), 0x87)
  expect(await post(node.port('https'), await device('old-http', -1), '/data/x')).toBe(401)
  for (const name of ['old-mqtt', 'old-http']) await node.logged(new RegExp(`CERT_HAS_EXPIRED.*${name}`))
  await until(async () => JSON.stringify(await node.call('GET', '/tenants/acme/events')).includes('CERT_HAS_EXPIRED'))
})

test('a webhook and `sessions show` get the certificate, and the webhook cannot override its tenant', async () => {
  const own = await device('fan')
  await logIn(node.port('hook'), own)
  const { serialNumber: serial, fingerprint256: fingerprint, validTo } = new X509Certificate(own.cert)
  const fields = {
    issuer: 'CN=Acme CA',
    altNames: ['URI:urn:fan'],
    serial,
    fingerprint,
    expiresAt: new Date(validTo).toISOString(),
  }
  const subject = { O: 'acme', OU: 'device', CN: 'fan' }
  expect(logins[0]!.certificate).toEqual({ commonName: 'fan', subject, tenant: 'acme', ...fields })
  const { stdout } = await node.runUntilOk('sessions', 'show', 'chosen', '--tenant', 'acme')
  for (const text of [own.subject, ...Object.values(fields).flat()]) expect(stdout).toContain(text)
  await logIn(node.port('hook'), await issue(own.subject, beta), 0x87)
})

test('start-up, a reload and `config check` warn of unbound CAs', async () => {
  const warning = /mqtt.listeners.unbound.tls.ca: 2 CAs are not bound to a tenant/
  await node.logged(warning)
  expect(JSON.stringify(await node.call('POST', '/config/reload'))).toMatch(warning)
  const { stdout, stderr } = await runCli(['config', 'check', '-c', config, '--data', node.data])
  expect(stdout + stderr).toMatch(warning)
})

test('the clients of a removed CA are disconnected without their wills', { tags: 'long' }, async () => {
  const port = node.port('unbound')
  const kept = await logIn(port, await device('kept'))
  const removed = []
  for (const name of ['a', 'b', 'c', 'd']) {
    const will = { topic: `data/${name}`, payload: 'will', qos: 1 }
    removed.push(await logIn(port, await issue(`O=acme, OU=device, CN=${name}`, beta), 0, { will }))
  }
  file('both.pem', (await issue(acme.subject, null, acme)).cert)
  for (const client of removed) await client.expectError(0x87)
  for (const client of [kept, await logIn(port, await device('a')), watcher]) await client.expectSilence()
})

const env = { ...process.env, PATH: `${process.env.PATH}:/usr/sbin` }
const skip = spawnSync('haproxy', ['-v'], { env }).status !== 0 && !process.env.CI

test('behind HAProxy, as in the manual (skipped without haproxy)', { tags: 'long', skip }, async () => {
  const ports = await freePorts(3)
  // HAProxy passes every client on, so that the broker must refuse the unverified ones.
  const sections = ['tcp', 'ws', 'http'].map((type, i) =>
    example('haproxy')
      .replace('listen mqtt', `listen ${type}`)
      .replace(':8883', `127.0.0.1:${ports[i]}`)
      .replace(':1884', `:${node.port(`proxied-${type}`)}`)
      .replace('verify required', 'verify optional crt-ignore-err all ca-ignore-err all'),
  )
  file('server.pem', SERVER.cert, SERVER.key)
  file('device-ca.pem', acme.cert)
  const args = ['-db', '-n', '100', '-f', file('haproxy.cfg', ...sections)]
  const haproxy = spawn('haproxy', args, { cwd: fleet.directory, env, stdio: 'ignore' })
  onTestFinished(() => void haproxy.kill('SIGKILL'))
  await expectAdmitted('proxied', ports)

  const port = ports[0]!
  const resume = async (own: Issued) => {
    const first = connect({ port, ...presenting(own) }).resume()
    const [session] = await once(first, 'session')
    first.on('error', () => {}).end()
    const socket = connect({ port, session, ...presenting() })
    const client = new RawClient(socket, 5)
    await once(socket, 'secureConnect')
    expect(socket.isSessionReused()).toBe(true)
    client.send(wire.connect({ clientId: '' }))
    return client
  }
  const own = await device('resumed')
  const resumed = await resume(own)
  await resumed.expect('connack', { reasonCode: 0 })
  await node.call('PUT', `/bans/certificate/${new X509Certificate(own.cert).fingerprint256}`, {})
  await resumed.expectError(0x87)
  const refused: [Issued, RegExp][] = [
    [await device('expired', -1), /at the proxy \(CERT_HAS_EXPIRED\)/],
    [await issue(own.subject, beta), /at the proxy \(error/],
    [await issue(`O=${'o'.repeat(60)}, OU=${'u'.repeat(60)}, CN=long`, acme), /must end with/],
  ]
  for (const [certificate, cause] of refused) {
    await (await resume(certificate)).expectClose()
    await node.logged(cause)
  }
  await logIn(port, await issue('O=acme, CN=no-role', acme), 0x87)
  await node.logged(/that names a user role/)
})
