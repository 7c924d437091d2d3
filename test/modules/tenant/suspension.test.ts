/** Suspending and resuming a tenant on two nodes, through the API and with real connections. */

import { once } from 'node:events'
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import { join } from 'node:path'
import { text } from 'node:stream/consumers'
import { credentials, Client as GrpcClient, Metadata } from '@grpc/grpc-js'
import { connectAsync, connect as connectMqtt } from 'mqtt'
import { afterAll, beforeAll, expect, onTestFinished, test, vi } from 'vitest'
import { restore } from '../../../src/features/backup/cli/restore.ts'
import { startBroker as startEmbedded } from '../../../src/index.ts'
import { RETAIN_PROTO } from '../../../src/rpc/generated/retain.ts'
import { startBroker, type TestBroker } from '../../support/broker.ts'
import { rawConnect } from '../../support/raw-connect.ts'
import { until } from '../../support/wait.ts'

const nodes: TestBroker[] = []

beforeAll(async () => {
  const http = ['mqtt.listeners.devices.type=http', 'mqtt.listeners.devices.port=0']
  const set = ['api.token=root-secret', 'node.stopSecondsMax=1', ...http]
  nodes.push(await startBroker({ set: [...set, 'node.name=n1'] }))
  nodes.push(
    await startBroker({
      set: [...set, 'node.name=n2', `cluster.seeds=${addressOf('cluster')}`, 'node.roles=mqtt,api'],
    }),
  )
  for (const { api } of nodes) await until('the node is ready', async () => (await fetch(`${api}/readyz`)).ok)
})

afterAll(async () => {
  for (const node of nodes.toReversed()) await node.stop()
})

const addressOf = (listener: string, node = nodes[0]!) =>
  `127.0.0.1:${node.listeners
    .find(({ name }) => name === listener)!
    .address.split(':')
    .at(-1)}`

function call(method: string, path: string, { token = 'root-secret', body = null as object | null, node = 0 } = {}) {
  const headers = { authorization: `Bearer ${token}`, 'content-type': 'application/json' }
  return fetch(`${nodes[node]!.api}/api/v1${path}`, { method, headers, body: body && JSON.stringify(body) })
}

async function json(...request: Parameters<typeof call>): Promise<Record<string, unknown>> {
  return (await (await call(...request)).json()) as Record<string, unknown>
}

async function tokenOf(tenant: string): Promise<string> {
  return (await json('POST', `/tenants/${tenant}/tokens`, { body: { name: 'own', role: 'admin' } })).token as string
}

async function change(tenant: string, verb: 'suspend' | 'resume'): Promise<void> {
  const state = verb === 'suspend' ? 'suspended' : 'active'
  expect(await json('POST', `/tenants/${tenant}/${verb}`)).toMatchObject({ state })
  for (const node of nodes.keys())
    await until(async () => (await json('GET', `/tenants/${tenant}/state`, { node })).state === state)
}

async function metrics(): Promise<string> {
  const headers = { authorization: 'Bearer root-secret' }
  return (await fetch(`${nodes[0]!.api}/metrics`, { headers })).text()
}

/** Lists a tenant's retained messages over gRPC, and returns the error. */
function callGrpc(tenant: string, token: string): Promise<Error | null> {
  const client = new GrpcClient(addressOf('rpc'), credentials.createInsecure(), { 'grpc.enable_http_proxy': 0 })
  onTestFinished(() => client.close())
  const metadata = new Metadata()
  metadata.set('authorization', `Bearer ${token}`)
  const request = Buffer.concat([Buffer.of(0x0a, tenant.length), Buffer.from(tenant)])
  const same = (bytes: Buffer) => bytes
  return new Promise((resolve) =>
    client.makeUnaryRequest(`/${RETAIN_PROTO.name}/List`, same, same, request, metadata, resolve),
  )
}

test('a suspended tenant is refused at every entrance, with the cause, and is admitted again when resumed', async () => {
  const token = await tokenOf('acme')
  const clients = await Promise.all(
    nodes.map(({ port }, i) => rawConnect(port, { clientId: `c${i}`, username: 'acme/eve' })),
  )
  const bystander = await rawConnect(nodes[1]!.port, { clientId: 'c0', username: 'other/eve' })
  const stream = await call('GET', '/tenants/acme/messages?filter=a', { token })
  const ended = stream.text().catch(() => 'cut')
  const headers = { authorization: `Basic ${btoa('acme/eve:any')}` }
  const post = () => fetch(`http://${addressOf('devices')}/a`, { method: 'POST', headers, body: 'x' })
  expect((await post()).ok).toBe(true)
  expect((await call('POST', '/tenants/acme/suspend', { token })).status).toBe(403)

  await change('acme', 'suspend')
  for (const client of clients) await client.expectError(0x87)
  expect(await ended).toBe('cut')
  const login = { username: 'acme/eve', protocolVersion: 5, reconnectPeriod: 0 } as const
  for (const { port } of nodes)
    await expect(connectAsync(`mqtt://127.0.0.1:${port}`, login)).rejects.toMatchObject({ code: 0x8a })
  expect(await (await post()).json()).toMatchObject({ status: 403, detail: 'The tenant is suspended' })
  const refusal = { status: 403, detail: 'Tenant "acme" is suspended', tenantState: 'suspended' }
  for (const path of ['/whoami', '/tenants/acme/sessions'])
    expect(await json('GET', path, { token })).toMatchObject(refusal)
  expect((await call('POST', '/tenants/acme/resume', { token })).status).toBe(403)
  expect(await callGrpc('acme', token)).toMatchObject({ code: 7, details: refusal.detail })
  for (const topic of ['a', '$delayed/5/a'])
    expect(await json('POST', '/tenants/acme/publish', { body: { topic, payload: 'x' } })).toMatchObject(refusal)
  expect((await call('PUT', '/tenants/acme/bans/user/mallory')).status).toBe(200)
  await until(async () => (await metrics()).includes('flockmq_mqtt_connections_suspended_total 1'))
  expect(await metrics()).not.toMatch(/connections_refused_total\S* [1-9]/)
  await bystander.expectSilence()
  bystander.drop()

  await change('acme', 'resume')
  expect((await post()).ok).toBe(true)
  expect((await call('GET', '/whoami', { token })).status).toBe(200)
  await (await connectAsync(`mqtt://127.0.0.1:${nodes[1]!.port}`, login)).endAsync()
  await until(async () => expect(JSON.stringify(await json('GET', '/audit'))).toMatch(/tenant\}?\/resume/))
})

test('a WebSocket client is disconnected, and a CONNECT that was waiting for its provider is refused', async () => {
  const webhook = createServer().listen(0, '127.0.0.1')
  await once(webhook, 'listening')
  onTestFinished(() => void webhook.close().closeAllConnections())
  const url = `http://127.0.0.1:${(webhook.address() as AddressInfo).port}/`
  const web = ['mqtt.listeners.web.type=ws', 'mqtt.listeners.web.port=0']
  const node = await startBroker({ set: ['plugins.auth=http', `plugins.authHttp.url=${url}`, ...web] })
  onTestFinished(() => node.stop())
  const post = (path: string) => until(async () => (await fetch(`${node.api}/api/v1${path}`, { method: 'POST' })).ok)
  // This waits for the feature gate.
  await post('/tenants/other/suspend')
  const beginLogin = async () => {
    const client = connectAsync(`ws://${addressOf('web', node)}/mqtt`, { protocolVersion: 5, reconnectPeriod: 0 })
    const [, response] = await once(webhook, 'request')
    return () => {
      response.end(JSON.stringify({ result: 'accepted', tenant: 'acme', user: 'eve', permissions: { publish: '#' } }))
      return client
    }
  }
  const [acceptFirst, acceptSecond] = [await beginLogin(), await beginLogin()]
  const first = await acceptFirst()
  const disconnected = new Promise((resolve) => first.once('disconnect', resolve))
  await post('/tenants/acme/suspend')
  expect(await disconnected).toMatchObject({ reasonCode: 0x87 })
  await expect(acceptSecond()).rejects.toMatchObject({ code: 0x8a })
})

test('an inbound connector fetches what the remote broker kept during the suspension', { tags: ['long'] }, async () => {
  const url = `mqtt://127.0.0.1:${nodes[0]!.port}`
  const definition = { type: 'mqtt', url, username: 'remote/bridge', in: [{ filter: '#' }] }
  await call('POST', '/tenants/bridged/connectors', { body: { name: 'in', definition } })
  const publish = (topic: string) =>
    call('POST', '/tenants/remote/publish', { body: { topic, payload: 'x', qos: 1, retain: true } })
  const hasArrived = async (topic: string) => (await call('GET', `/tenants/bridged/retained/message?topic=${topic}`)).ok
  await until(async () => (await publish('before')).ok && hasArrived('before'))
  await change('bridged', 'suspend')
  await publish('during')
  await until(async () => (await json('GET', '/tenants/bridged/connectors/in')).state === 'paused')
  expect(await hasArrived('during')).toBe(false)
  await change('bridged', 'resume')
  await until(() => hasArrived('during'))
})

test("a tenant's token can neither delete nor replace the operator's ban", async () => {
  const token = await tokenOf('banning')
  const path = '/tenants/banning/bans/user/eve'
  expect(await json('PUT', path, { token })).toMatchObject({ setBy: 'tenant' })
  expect((await call('DELETE', path, { token })).status).toBe(200)
  await Promise.all([call('PUT', path), call('PUT', path, { token, body: { seconds: 600 } })])
  expect((await call('PUT', path, { token, body: { seconds: 1 } })).status).toBe(403)
  expect(await json('DELETE', path, { token })).toMatchObject({
    status: 403,
    detail: expect.stringContaining('the operator set it'),
  })
  expect(await json('DELETE', path)).toMatchObject({ setBy: 'operator', expiresMs: null })
})

test('a suspended tenant is listed, and a restore brings its state back but never lifts it', async () => {
  const directory = mkdtempSync('/tmp/flockmq-suspension-')
  onTestFinished(() => rmSync(directory, { recursive: true }))
  const [file, tokenFile] = [join(directory, 'backup'), join(directory, 'token')]
  writeFileSync(tokenFile, 'root-secret')
  const backUp = async (path: string) => Buffer.from(await (await call('GET', path)).arrayBuffer())
  const stateAfter = async (backup: Buffer) => {
    writeFileSync(file, backup)
    const write = vi.spyOn(process.stdout, 'write').mockReturnValue(true)
    const flags = {
      api: nodes[0]!.api,
      tokenFile,
      onConflict: 'replace',
      timeout: 60,
      json: true,
      quiet: true,
    } as const
    await restore(file, flags).finally(() => write.mockRestore())
    return json('GET', '/tenants/saved/state')
  }
  await tokenOf('saved')
  const active = await backUp('/tenants/saved/backup')
  const state = await json('POST', '/tenants/saved/suspend', { body: { reason: 'unpaid' } })
  expect(await json('GET', '/tenants?prefix=saved')).toMatchObject({
    tenants: [{ tenant: 'saved', state: 'suspended' }],
  })
  expect(await stateAfter(active)).toEqual(state)
  for (const backup of [await backUp('/tenants/saved/backup'), await backUp('/backup')]) {
    await change('saved', 'resume')
    expect(await stateAfter(backup)).toEqual(state)
  }
})

test('wills, delayed messages and the backlog of a connector wait for the resumption', { tags: ['long'] }, async () => {
  let posted = ''
  const server = createServer(async (request, response) => {
    posted = (await text(request)) + posted
    response.end()
  }).listen(0, '127.0.0.1')
  await once(server, 'listening')
  onTestFinished(() => void server.close().closeAllConnections())
  const definition = {
    type: 'http',
    url: `http://127.0.0.1:${(server.address() as AddressInfo).port}/`,
    out: [{ filter: 'a/#' }],
  }
  expect(await json('POST', '/tenants/kept/connectors', { body: { name: 'hook', definition } })).toMatchObject({
    name: 'hook',
  })
  const url = `mqtt://127.0.0.1:${nodes[0]!.port}`
  const login = { username: 'kept/eve', reconnectPeriod: 0, clientId: 'reader', clean: false }
  const reader = await connectAsync(url, login)
  await reader.subscribeAsync('a/#', { qos: 1 })
  await reader.endAsync()
  const will = { topic: 'a/will', payload: 'will', qos: 1 } as const
  await connectAsync(url, { ...login, clientId: 'device', will })
  // The other tenant's message is due last, so its departure shows that the first one is overdue.
  for (const tenant of ['kept', 'other'])
    await call('POST', `/tenants/${tenant}/publish`, { body: { topic: '$delayed/5/a/late', payload: 'late', qos: 1 } })
  await change('kept', 'suspend')
  await until(async () => (await metrics()).includes('flockmq_delayed_messages 1\n'))
  expect(await metrics()).toContain('flockmq_delayed_overdue_seconds 0\n')
  expect(await metrics()).not.toContain('connector="hook"')
  expect(await json('GET', '/tenants/kept/connectors/hook')).toMatchObject({ state: 'paused', paused: false })
  expect(posted).not.toContain('late')

  await change('kept', 'resume')
  const topics: string[] = []
  const back = connectMqtt(url, login).on('message', (topic) => topics.push(topic))
  onTestFinished(() => back.endAsync(true))
  await until(() => expect(topics).toEqual(['a/will', 'a/late']))
  await until(() => posted.includes('will') && posted.includes('late'))
})

test('an embedding program can neither publish nor subscribe until the resumption', { tags: ['long'] }, async () => {
  const broker = await startEmbedded({ log: { level: 'error' } })
  onTestFinished(() => broker.stop())
  const post = (verb: string) =>
    until(async () => (await fetch(`${broker.addresses.api}/api/v1/tenants/default/${verb}`, { method: 'POST' })).ok)
  const topics: string[] = []
  await broker.subscribe('#', ({ topic }) => topics.push(topic))
  await post('suspend')
  await expect(broker.publish('refused', 'x')).rejects.toThrow('Tenant "default" is suspended')
  await expect(broker.subscribe('a', () => {})).rejects.toThrow('Tenant "default" is suspended')
  await post('resume')
  await broker.publish('accepted', 'x')
  await until(() => expect(topics).toEqual(['accepted']))
})
