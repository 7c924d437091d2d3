/** Bans, CRLs and the audit log on two nodes, through the API and with real connections. */
import { X509Certificate } from 'node:crypto'
import { once } from 'node:events'
import { readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { type ConnectionOptions, connect as connectTls } from 'node:tls'
import { credentials, Client as GrpcClient, Metadata } from '@grpc/grpc-js'
import { connectAsync } from 'mqtt'
import { afterAll, beforeAll, expect, test, vi } from 'vitest'
import type { AuditPage } from '../../../../src/features/audit/reader.ts'
import { restore } from '../../../../src/features/backup/cli/restore.ts'
import { RawClient } from '../../../clients/conformance/client.ts'
import * as wire from '../../../clients/conformance/wire.ts'
import { startBroker, type TestBroker } from '../../../support/broker.ts'
import { rawConnect } from '../../../support/raw-connect.ts'
import { until } from '../../../support/wait.ts'
import { Authority, type Pem } from '../../mqtt/listener/harness.ts'

const authority = new Authority()
const server = authority.issue('server', '/CN=broker')
const [stolen, other] = ['stolen', 'other'].map((name) => authority.issue(name, `/CN=${name}`)) as [Pem, Pem]
const crl = authority.revoke([])
let nodes: TestBroker[] = []

beforeAll(async () => {
  const tokens = [
    'api.token=root-secret',
    'api.tokens.ci.token=ci-secret',
    'api.tokens.ci.role=admin',
    'api.tokens.ci.tenant=acme',
  ]
  const listener = (name: string, fields: Record<string, string>) =>
    Object.entries({ port: '0', ...fields }).map(([key, value]) => `mqtt.listeners.${name}.${key}=${value}`)
  const tls = { 'tls.cert': server.cert, 'tls.key': server.key, 'tls.ca': authority.ca.cert, 'tls.crl': crl }
  const listeners = [
    ...listener('proxy', { type: 'tcp', proxyProtocol: 'required' }),
    ...listener('tls', { type: 'tls', ...tls }),
    ...listener('wss', { type: 'wss', ...tls }),
  ]
  nodes = [await startBroker({ set: [...tokens, ...listeners, 'node.name=n1', 'node.stopSecondsMax=1'] })]
  const joining = [`cluster.seeds=${addressOf('cluster')}`, 'node.roles=mqtt,api', 'node.stopSecondsMax=1']
  nodes.push(await startBroker({ set: [...tokens, ...joining, 'node.name=n2'] }))
  for (const { api } of nodes) await until('the node is ready', async () => (await fetch(`${api}/readyz`)).ok)
})

afterAll(async () => {
  for (const node of nodes.toReversed()) await node.stop()
  authority.remove()
})

const addressOf = (listener: string) => nodes[0]!.listeners.find(({ name }) => name === listener)!.address
const portOf = (listener: string) => Number(addressOf(listener).split(':')[1])

function call(method: string, path: string, { token = 'root-secret', body = null as object | null } = {}) {
  const headers = { authorization: `Bearer ${token}`, 'content-type': 'application/json' }
  return fetch(`${nodes[0]!.api}/api/v1${path}`, { method, headers, body: body && JSON.stringify(body) })
}

async function connackOf(port: number, fields: wire.ConnectFields, prefix = ''): Promise<number | undefined> {
  const client = await RawClient.open(port, fields.version ?? 5)
  client.send(Buffer.from(prefix), wire.connect({ version: 5, clientId: 'any', ...fields }))
  const { reasonCode } = await client.expect('connack')
  client.drop()
  return reasonCode
}

const filesOf = ({ cert, key }: Pem) => ({
  ca: readFileSync(authority.ca.cert),
  cert: readFileSync(cert),
  key: readFileSync(key),
})

function overTls(pem: Pem, options: ConnectionOptions = {}) {
  const socket = connectTls({ host: '127.0.0.1', port: portOf('tls'), ...filesOf(pem), ...options })
  const client = new RawClient(socket, 5)
  client.send(wire.connect({ version: 5, clientId: '' }))
  return { client, socket }
}

test("a tenant's ban disconnects its clients on all nodes without their wills, and no other tenant's", async () => {
  const watcher = await rawConnect(nodes[0]!.port, { clientId: 'watcher', username: 'acme/watcher' })
  await watcher.subscribe('#', 1)
  const bystander = await rawConnect(nodes[1]!.port, { clientId: 'c0', username: 'other/eve' })
  const will = { topic: 'will', payload: 'last words', qos: 1 }
  const banned = await Promise.all(
    nodes.map(({ port }, i) => rawConnect(port, { clientId: `c${i}`, username: 'acme/eve', will })),
  )
  expect((await call('PUT', '/tenants/acme/bans/user/eve', { token: 'ci-secret' })).status).toBe(200)
  for (const client of banned) await client.expectError(0x87)
  expect(await connackOf(nodes[1]!.port, { username: 'acme/eve' })).toBe(0x8a)
  expect(await connackOf(nodes[0]!.port, { username: 'acme/eve', version: 4 })).toBe(5)
  await bystander.expectSilence()
  await call('DELETE', '/tenants/acme/bans/user/eve')
  // A client's CONNACK follows the will of its previous connection, so a will would arrive before the ping response.
  for (const clientId of ['c0', 'c1'])
    expect(await connackOf(nodes[0]!.port, { clientId, username: 'acme/eve' })).toBe(0)
  await watcher.expectSilence()
  for (const client of [watcher, bystander]) client.drop()
})

test('an address ban applies to the address in a PROXY header, and returns with a restore', async () => {
  const from = (family: string, source: string, target: string) =>
    connackOf(portOf('proxy'), {}, `PROXY ${family} ${source} ${target} 1000 1883\r\n`)
  const path = '/bans/address/203.0.113.0%2F24'
  expect((await call('PUT', path, { token: 'ci-secret' })).status).toBe(403)
  await call('PUT', path, { body: { reason: 'scanner', seconds: 3_600 } })
  expect(await from('TCP4', '203.0.113.9', '127.0.0.1')).toBe(0x8a)
  expect(await from('TCP6', '::ffff:cb00:7109', '::1')).toBe(0x8a)
  expect(await from('TCP4', '203.0.114.9', '127.0.0.1')).toBe(0)

  const before = await (await call('GET', '/bans')).json()
  expect(before).toMatchObject({ bans: [{ tenant: null, value: '203.0.113.0/24', reason: 'scanner' }], next: null })
  const [file, tokenFile] = [join(authority.directory, 'backup'), join(authority.directory, 'token')]
  writeFileSync(file, Buffer.from(await (await call('GET', '/backup')).arrayBuffer()))
  writeFileSync(tokenFile, 'root-secret')
  await call('DELETE', path)
  expect(await from('TCP4', '203.0.113.9', '127.0.0.1')).toBe(0)
  const write = vi.spyOn(process.stdout, 'write').mockReturnValue(true)
  const flags = { api: nodes[0]!.api, tokenFile, onConflict: 'skip', timeout: 60, json: true, quiet: true } as const
  await restore(file, flags).finally(() => write.mockRestore())
  expect(await (await call('GET', '/bans')).json()).toEqual(before)
  expect(await from('TCP4', '203.0.113.9', '127.0.0.1')).toBe(0x8a)
})

test('a certificate ban disconnects and refuses its holder', async () => {
  const { client } = overTls(other)
  await client.expect('connack', { reasonCode: 0 })
  const path = `/tenants/default/bans/certificate/${new X509Certificate(readFileSync(other.cert)).fingerprint256}`
  await call('PUT', path)
  await client.expectError(0x87)
  await overTls(other).client.expect('connack', { reasonCode: 0x8a })
  await call('DELETE', path)
})

test('a reloaded CRL disconnects revoked clients over TLS and WSS, and their TLS sessions do not help them', async () => {
  const overWss = () =>
    connectAsync(
      `wss://${addressOf('wss')}/mqtt`,
      { ...filesOf(stolen), protocolVersion: 5, reconnectPeriod: 0 },
      false,
    )
  const [revoked, kept] = [overTls(stolen), overTls(other)]
  const [session] = await once(revoked.socket, 'session')
  for (const { client } of [revoked, kept]) await client.expect('connack', { reasonCode: 0 })
  const resumed = overTls(stolen, { session })
  await resumed.client.expect('connack', { reasonCode: 0 })
  expect(resumed.socket.isSessionReused()).toBe(true)
  const web = await overWss()
  const webEnded = new Promise((resolve) => web.on('disconnect', ({ reasonCode }) => resolve(reasonCode)))

  authority.revoke([stolen])
  expect((await call('POST', '/config/reload')).status).toBe(200)
  for (const { client } of [revoked, resumed]) await client.expectError(0x87)
  expect(await webEnded).toBe(0x87)
  await overTls(stolen, { session }).client.expectClose()
  await expect(overWss()).rejects.toThrow()
  await kept.client.expectSilence()
  kept.client.drop()
  await web.endAsync(true)
})

function callGrpc(method: string, token: string, request: Buffer): Promise<void> {
  const client = new GrpcClient(addressOf('rpc'), credentials.createInsecure(), { 'grpc.enable_http_proxy': 0 })
  const metadata = new Metadata()
  metadata.set('authorization', `Bearer ${token}`)
  const same = (bytes: Buffer) => bytes
  return new Promise((resolve) => {
    client.makeUnaryRequest(`/flockmq.mqtt.v1.Mqtt/${method}`, same, same, request, metadata, () =>
      resolve(client.close()),
    )
  })
}

test('the audit log has changes, refusals and downloads over HTTP and gRPC, but no publishes or secrets', async () => {
  await call('POST', '/tenants/acme/users', { token: 'ci-secret', body: { name: 'bob', password: 'bob-secret' } })
  expect((await call('POST', '/tenants/acme/publish', { body: { topic: 't', payload: 'p' } })).status).toBe(200)
  await call('DELETE', '/tenants/acme/bans/client/none?token=query-secret')
  await call('PUT', '/tenants/acme/bans/client/x', { token: 'wrong-secret' })
  await (await call('GET', '/tenants/acme/backup', { token: 'ci-secret' })).arrayBuffer()
  const request = (tenant: string) => Buffer.from(`\x0a${String.fromCharCode(tenant.length)}${tenant}\x12\x01c`)
  await callGrpc('Publish', 'root-secret', request('acme'))
  await callGrpc('DisconnectClient', 'ci-secret', request('other'))
  await callGrpc('DisconnectClient', 'wrong-secret', request('acme'))

  const read = async (path: string, token: string) =>
    ((await (await call('GET', path, { token })).json()) as AuditPage).entries
  const disconnect = {
    protocol: 'grpc',
    operation: 'flockmq.mqtt.v1.Mqtt/DisconnectClient',
    outcome: 'refused',
    address: '127.0.0.1',
  }
  const expected = [
    { ...disconnect, caller: null, error: 'UNAUTHENTICATED' },
    { ...disconnect, caller: 'ci', tenant: 'other', target: { clientId: 'c' } },
    { caller: 'ci', operation: 'GET /tenants/:tenant/backup', outcome: 'ok' },
    { caller: null, tenant: 'acme', target: { kind: 'client', value: 'x' }, outcome: 'refused' },
    { caller: 'api.token', outcome: 'failed', error: 'INVALID_ARGUMENT' },
    { caller: 'ci', node: 'n1', address: '127.0.0.1', target: { name: 'bob', fields: 'password' }, outcome: 'ok' },
  ]
  // Entries are stored in the background, and a read waits only briefly for them.
  const [all, own] = await until(async () => {
    const logs = [await read('/audit', 'root-secret'), await read('/tenants/acme/audit', 'ci-secret')] as const
    expect(logs[0].slice(0, 6)).toMatchObject(expected)
    expect(logs[1].slice(0, 4)).toMatchObject(expected.filter(({ caller }) => caller !== null))
    return logs
  })
  expect(JSON.stringify(all)).not.toContain('secret')
  expect(own.filter(({ tenant, callerTenant }) => tenant !== 'acme' && callerTenant !== 'acme')).toEqual([])
  expect((await call('GET', '/audit', { token: 'ci-secret' })).status).toBe(403)
})
