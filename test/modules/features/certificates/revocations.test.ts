/** Revocations and the comparison of trust on two nodes, with real connections. */
import { generateKeyPairSync, X509Certificate } from 'node:crypto'
import { once } from 'node:events'
import { readFileSync, writeFileSync } from 'node:fs'
import { request } from 'node:https'
import { join } from 'node:path'
import { type ConnectionOptions, connect as connectTls } from 'node:tls'
import { connectAsync } from 'mqtt'
import { afterAll, afterEach, beforeAll, expect, test, vi } from 'vitest'
import { keyDigestOf } from '../../../../src/auth/bans/revocation-records.ts'
import { createProgram } from '../../../../src/cli/program.ts'
import type { SettingsComparison } from '../../../../src/rpc/generated/node.ts'
import { RawClient } from '../../../clients/conformance/client.ts'
import * as wire from '../../../clients/conformance/wire.ts'
import { startBroker, type TestBroker } from '../../../support/broker.ts'
import { until } from '../../../support/wait.ts'
import { Authority, type Pem } from '../../mqtt/listener/harness.ts'

const root = new Authority('Root')
const upper = new Authority('Upper', root)
const lower = new Authority('Lower', upper)
const sibling = new Authority('Sibling', root)
const server = root.issue('server', '/CN=broker')
const stolen = root.issue('stolen', '/O=acme/CN=stolen', { chain: true })
const innocent = sibling.issue('innocent', '/O=acme/CN=innocent', { chain: true })
const deep = lower.issue('deep', '/O=acme/CN=deep', { chain: true })
const read = (file: string) => readFileSync(file, 'utf8')
const pathOf = (name: string) => join(root.directory, name)
const x509Of = ({ cert }: Pem) => new X509Certificate(read(cert))
writeFileSync(deep.cert, read(deep.cert) + read(upper.ca.cert))

function write(name: string, text: string): string {
  writeFileSync(pathOf(name), text)
  return pathOf(name)
}

const jwtKey = () => String(generateKeyPairSync('ed25519').publicKey.export({ type: 'spki', format: 'pem' }))
/** The parts of each node's files. The second node has them in another order and layout. */
const FILES = {
  ca: [read(root.ca.cert), read(sibling.ca.cert)],
  tenantCa: [read(lower.ca.cert)],
  crl: [read(root.revoke([])), read(sibling.revoke([]))],
  users: ['users: [{ name: a }, { name: b }]'],
  acl: ['pattern read a/#', 'pattern deny a/b'],
  jwt: [jwtKey(), jwtKey()],
  token: ['tenant-secret'],
}
const SECRETS = ['0123456789abcdef0123456789abcdef', 'fedcba9876543210fedcba9876543210']
const nodes: TestBroker[] = []

function settingsOf(node: string): string[] {
  const file = (name: keyof typeof FILES) =>
    write(`${node}-${name}`, node === 'n1' ? FILES[name].join('\n') : `\n${FILES[name].toReversed().join('\n\n')}\n`)
  const own = node === 'n1' ? server : root.issue(node, `/CN=${node}`)
  const tls = {
    'tls.cert': own.cert,
    'tls.key': own.key,
    'tls.ca': root.ca.cert,
    'tls.requireClientCert': true,
    'tls.tenantFromCert': 'o',
  }
  const proxy = { type: 'tcp', proxyProtocol: 'required', trustedProxies: '127.0.0.1', 'tls.fromProxy': 'fields' }
  const listeners = {
    tls: { type: 'tls', ...tls },
    wss: { type: 'wss', ...tls },
    https: { type: 'https', ...tls },
    partial: { type: 'tls', ...tls, 'tls.ca': upper.ca.cert },
    listed: {
      type: 'tls',
      ...tls,
      'tls.ca': file('ca'),
      'tls.crl': file('crl'),
      'tls.tenantCas': `acme:${file('tenantCa')}`,
    },
    file: { type: 'tcp', auth: 'file' },
    jwt: { type: 'tcp', auth: 'jwt' },
    ...(node === 'n2' && { proxy }),
  }
  return [
    ...Object.entries(listeners).flatMap(([name, fields]) =>
      Object.entries({ host: '127.0.0.1', port: 0, ...fields }).map(
        ([key, value]) => `mqtt.listeners.${name}.${key}=${value}`,
      ),
    ),
    `node.name=${node}`,
    'node.stopSecondsMax=1',
    `cluster.secret=${node === 'n1' ? SECRETS : SECRETS.toReversed()}`,
    `plugins.authFile.path=${file('users')}`,
    `plugins.authFile.acl=${file('acl')}`,
    `plugins.authJwt.keyFile=${file('jwt')}`,
    'api.token=root-secret',
    `api.tokens.ci.tokenFile=${file('token')}`,
    'api.tokens.ci.role=admin',
    'api.tokens.ci.tenant=acme',
  ]
}

const portOf = (listener: string, node = nodes.at(-1)!) =>
  Number(
    node.listeners
      .find(({ name }) => name === listener)!
      .address.split(':')
      .at(-1),
  )

async function addNode(name: string, set: string[] = [], process = false): Promise<void> {
  const joining = nodes[0] ? [`cluster.seeds=127.0.0.1:${portOf('cluster', nodes[0])}`, 'node.roles=mqtt,api'] : []
  const node = await startBroker({ set: [...settingsOf(name), ...joining, ...set], process })
  nodes.push(node)
  await until('the node is ready', async () => (await fetch(`${node.api}/readyz`)).ok)
}

beforeAll(async () => {
  await addNode('n1')
  await addNode('n2')
})

afterEach(async () => {
  // A write returns once its node has applied it, and the clients connect to the last node.
  for (const { key } of JSON.parse((await cli('certs', 'revoked', '--json')).text).revocations)
    await call('DELETE', `/revocations/${key}`)
})

afterAll(async () => {
  for (const node of nodes.toReversed()) await node.stop()
  for (const authority of [root, upper, lower, sibling]) authority.remove()
})

async function local(...args: string[]): Promise<{ code: number; text: string }> {
  const result = { code: -1, text: '' }
  const spies = [process.stdout, process.stderr].map((stream) =>
    vi.spyOn(stream, 'write').mockImplementation((text) => (result.text += text) !== ''),
  )
  try {
    await createProgram((code) => (result.code = code)).parseAsync(args, { from: 'user' })
  } finally {
    for (const spy of spies) spy.mockRestore()
  }
  return result
}

const cli = (...args: string[]) => local(...args, '--api', nodes[0]!.api, '--token-file', write('token', 'root-secret'))

function call(method: string, path: string, body: object | null = null, token = 'root-secret') {
  const headers = { authorization: `Bearer ${token}`, 'content-type': 'application/json' }
  return fetch(`${nodes.at(-1)!.api}/api/v1${path}`, { method, headers, body: body && JSON.stringify(body) })
}

const optionsOf = ({ cert, key }: Pem) => ({
  host: '127.0.0.1',
  ca: read(root.ca.cert),
  cert: read(cert),
  key: read(key),
})

async function overTls(pem: Pem, reasonCode: number, options: ConnectionOptions = {}) {
  const socket = connectTls({ port: portOf('tls'), ...optionsOf(pem), ...options })
  const ticket = new Promise<Buffer>((resolve) => socket.once('session', resolve))
  const isResumed = once(socket, 'secureConnect').then(() => socket.isSessionReused())
  const client = new RawClient(socket, 5)
  client.send(wire.connect({ version: 5, clientId: '' }))
  await client.expect('connack', { reasonCode })
  return { client, isResumed: await isResumed, session: () => ticket }
}

async function overHttps(pem: Pem): Promise<number> {
  const options = { port: portOf('https'), method: 'POST', path: '/a', agent: false, ...optionsOf(pem) }
  const [response] = await once(request(options).end('x'), 'response')
  return response.resume().statusCode
}

async function overProxy(commonName: string, fields: string, reasonCode: number): Promise<RawClient> {
  const sized = (type: number, ...parts: Buffer[]) =>
    Buffer.concat([Buffer.of(type, 0, Buffer.concat(parts).length), ...parts])
  const ssl = sized(0x20, Buffer.of(3, 0, 0, 0, 0), sized(0x22, Buffer.from(commonName)))
  const body = sized(
    0x11,
    Buffer.of(127, 0, 0, 1, 127, 0, 0, 1, 0, 1, 0, 2),
    ssl,
    sized(5, Buffer.from(`${fields}&end`)),
  )
  const client = await RawClient.open(portOf('proxy'), 5)
  client.send(Buffer.from('\r\n\r\n\0\r\nQUIT\n!'), body, wire.connect({ version: 5, clientId: '' }))
  await client.expect('connack', { reasonCode })
  return client
}

/** Waits for every node, because each learns of a difference by gossip, and `doctor` asks the first. */
async function expectDifferences(...keys: string[]): Promise<string> {
  return await until(async () => {
    const all: SettingsComparison[] = []
    for (const { api } of nodes) {
      const response = await fetch(`${api}/api/v1/status`, { headers: { authorization: 'Bearer root-secret' } })
      const { settings } = (await response.json()) as { settings: SettingsComparison }
      expect(settings.differences.map(({ key }) => key)).toEqual(keys.map((key) => `trust/${key}`))
      all.push(settings)
    }
    return JSON.stringify(all)
  })
}

test('a revoked key is out on every listener, also renewed, resumed and after a restore', async () => {
  const first = await overTls(stolen, 0)
  const proxied = await overProxy('stolen', 'O=acme', 0)
  const web = await connectAsync(`wss://127.0.0.1:${portOf('wss')}/mqtt`, {
    ...optionsOf(stolen),
    protocolVersion: 5,
    reconnectPeriod: 0,
  })
  const webEnded = new Promise((resolve) => web.on('disconnect', ({ reasonCode }) => resolve(reasonCode)))
  expect(await overHttps(stolen)).toBeLessThan(300)

  expect((await cli('certs', 'revoke', stolen.cert, '--reason', 'lost')).text).toMatch(/key +acme\/stolen .* lost/)
  for (const client of [first.client, proxied]) await client.expectError(0x87)
  expect(await webEnded).toBe(0x87)
  await web.endAsync(true)
  expect(await overTls(stolen, 0x87, { session: await first.session() })).toMatchObject({ isResumed: true })
  await local('certs', 'renew', stolen.cert, '--days', '1', '--ca', root.ca.cert, '--ca-key', root.ca.key)
  await overTls(stolen, 0x87)
  expect(await overHttps(stolen)).toBe(403)
  await overProxy('stolen', '', 0x87)
  for (const client of [await overProxy('stolen', 'O=umbrella', 0), (await overTls(innocent, 0)).client]) client.drop()
  expect(await (await call('GET', '/bans')).json()).toEqual({ bans: [], next: null })

  writeFileSync(pathOf('backup'), Buffer.from(await (await call('GET', '/backup')).arrayBuffer()))
  await cli('certs', 'unrevoke', stolen.cert)
  const again = await overTls(stolen, 0, { port: portOf('tls', nodes[0]) })
  await cli('restore', pathOf('backup'), '--on-conflict', 'skip')
  await until(() => overTls(stolen, 0x87))
  again.client.drop()
})

test.each(['TLSv1.2', 'TLSv1.3'] as const)(
  'a revoked intermediate that is not listed cannot hide in a session of %s',
  async (maxVersion) => {
    // The first client after a revocation was deleted turns resumption on again.
    const direct = await overTls(stolen, 0)
    const [full, other] = [await overTls(deep, 0, { maxVersion }), await overTls(innocent, 0, { maxVersion })]
    const session = await full.session()
    const resumed = await overTls(deep, 0, { maxVersion, session })
    expect(resumed.isResumed).toBe(true)
    await cli('certs', 'revoke', upper.ca.cert)
    await full.client.expectError(0x87)
    await resumed.client.expectError(0x89)
    await overTls(deep, 0x87, { maxVersion, session })
    const back = await overTls(innocent, 0, { maxVersion, session: await other.session() })
    for (const { client } of [direct, other, back]) {
      await client.expectSilence()
      client.drop()
    }
  },
)

test('a revoked root ends all below it, even where only an intermediate is listed', async () => {
  const ca = Buffer.from(keyDigestOf(x509Of(root.ca).publicKey), 'hex').toString('base64url')
  const clients = [
    (await overTls(stolen, 0)).client,
    (await overTls(deep, 0, { port: portOf('partial') })).client,
    (await overTls(innocent, 0, { port: portOf('listed') })).client,
    await overProxy('any', `ca=${ca}`, 0),
  ]
  await cli('certs', 'revoke', root.ca.cert)
  for (const client of clients) await client.expectError(0x87)
  // The command goes to n1, which learns of the listener of n2 by gossip.
  await until(async () =>
    expect((await cli('certs', 'revoke', root.ca.cert)).text).toMatch(/listener "proxy".* remove the CA at the proxy/),
  )
  expect(await (await call('GET', '/revocations')).text()).toContain('remove the CA at the proxy')
})

test("a tenant's token and bad input change no revocation", async () => {
  const key = keyDigestOf(x509Of(stolen).publicKey)
  const [path, body] = [`/revocations/${key}`, { certificate: read(stolen.cert) }]
  expect((await call('PUT', path, body, 'tenant-secret')).status).toBe(403)
  expect((await call('DELETE', path, null, 'tenant-secret')).status).toBe(403)
  expect((await call('PUT', `/tenants/acme/bans/key/${key}`, {}, 'tenant-secret')).status).toBe(400)
  for (const certificate of ['text', read(server.cert)])
    expect((await call('PUT', path, { certificate })).status).toBe(400)
  await expect(cli('certs', 'unrevoke', key)).rejects.toThrow('is not revoked')
  await expect(cli('certs', 'revoke', stolen.key)).rejects.toThrow('it holds no certificate')
  await expect(cli('certs', 'revoke', pathOf('n1-ca'))).rejects.toThrow('holds 2 certificates')
})

test('a ban of a certificate says when it would not shut the device out', async () => {
  const ban = (...args: string[]) => cli('bans', 'add', 'certificate', ...args)
  const { cert } = root.issue('banned', '/O=acme/CN=banned')
  await expect(ban(cert)).rejects.toThrow(/another tenant.*certs revoke/)
  expect((await ban(cert, '--tenant', 'acme')).text).not.toContain('warning')
  await local('certs', 'create-ca', '--devices', '--out', pathOf('device-ca.pem'))
  await expect(ban(pathOf('device-ca.pem'), '--all-tenants')).rejects.toThrow(/is a CA.*certs revoke/)
  for (const file of [root.ca.cert, server.cert])
    expect(await ban(file)).toEqual({ code: 0, text: expect.stringMatching(/warning: .*certs revoke/) })
})

test('status and doctor report the files that differ as loaded, until they are equal again', async () => {
  await expectDifferences()
  write('n2-ca', FILES.ca.join('') + read(upper.ca.cert))
  await local('certs', 'create-ca', '--devices', '--out', pathOf('other-ca.pem'))
  write('n2-tenantCa', read(pathOf('other-ca.pem')))
  write('n2-crl', read(root.revoke([stolen])) + FILES.crl[1])
  write('n2-users', 'users: [{ name: a }]')
  write('n2-acl', 'pattern read a/#')
  write('n2-jwt', jwtKey())
  expect((await call('POST', '/config/reload')).status).toBe(200)
  await expectDifferences(
    ...['ca', 'crl', 'tenantCas'].map((option) => `mqtt.listeners.listed.tls.${option}`),
    ...['authFile.acl', 'authFile.path', 'authJwt.keyFile'].map((option) => `plugins.${option}`),
  )
  const finding = {
    severity: 'error',
    message: expect.stringMatching(/tls.crl differs \(variant 1 on n1; variant 2 on n2\).*config reload/),
  }
  expect(JSON.parse((await cli('doctor', '--json')).text).findings).toContainEqual(expect.objectContaining(finding))
  settingsOf('n2')
  write('n2-users', '# The same users\nusers:\n  - name: b\n  - name: a\n')
  await call('POST', '/config/reload')
  await expectDifferences()
})

test('the workers of a node that starts later enforce revocations, and its secrets are compared', {
  tags: ['long'],
}, async () => {
  await cli('certs', 'revoke', stolen.cert)
  await addNode('n3', ['node.workers=2', `cluster.secret=${SECRETS},${'a'.repeat(32)}`], true)
  for (let i = 0; i < 4; i++) await overTls(stolen, 0x87)
  const connected = await Promise.all([1, 2, 3, 4].map(() => overTls(deep, 0)))
  await cli('certs', 'revoke', lower.ca.cert)
  for (const { client } of connected) await client.expectError(0x87)
  write('n3-token', 'another-secret')
  await call('POST', '/config/reload')
  expect(await expectDifferences('api.tokens', 'cluster.secret')).not.toMatch(/[\da-f]{8}/)
})
