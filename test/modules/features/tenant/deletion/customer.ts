/** Fills a tenant with every kind of data, and looks for what is left of it. */
import { connectAsync, type IClientOptions, type MqttClient } from 'mqtt'
import { expect, onTestFinished } from 'vitest'
import type { Result } from '../../../../../src/api-client/client.ts'
import { openOfflineEngine } from '../../../../../src/cli/commands/check.ts'
import { FEATURES } from '../../../../../src/features/index.ts'
import { rowsOf } from '../../../../../src/kv/engine/scan.ts'
import { readRecord, SETTINGS } from '../../../../../src/kv/meta/schema.ts'
import { RECORD_TABLES } from '../../../../../src/kv/records/contract.ts'
import { decodeRecordKey, kindOfKey } from '../../../../../src/kv/records/schema.ts'
import type { NodeProcess } from '../../../../support/node-process.ts'
import { until } from '../../../../support/wait.ts'

export const TENANT = 'acme'
/** Its name begins with that of the deleted tenant. */
export const NEIGHBOUR = 'acme2'
/** A part of every name and payload of the deleted customer. */
export const MARK = 'bygone'
export const KEY_SPACES = FEATURES.flatMap(({ keySpace }) => keySpace?.name ?? [])
const PASSWORD = 'a-long-password'

export function deletionOf(node: NodeProcess, tenant = TENANT): Promise<Result<'GET /tenants/{tenant}/deletion'>> {
  return node.call('GET', `/tenants/${tenant}/deletion`)
}

export async function deleted(node: NodeProcess, tenant = TENANT): Promise<void> {
  await until(async () => expect((await deletionOf(node, tenant)).progress).toBeNull())
}

export async function signUp(node: NodeProcess, tenant: string, name: string): Promise<void> {
  const rules = [{ effect: 'allow', action: 'both', topics: ['#'] }]
  await node.call('PUT', `/tenants/${tenant}/roles/${name}`, { rules })
  await node.call('POST', `/tenants/${tenant}/users`, { name, password: PASSWORD, roles: [name] })
}

export async function connect(
  node: NodeProcess,
  tenant: string,
  name: string,
  options: IClientOptions = {},
): Promise<MqttClient> {
  await until(() => node.call('GET', `/tenants/${tenant}/users/${name}`))
  const client = await connectAsync(node.mqttUrl, {
    username: `${tenant}/${name}`,
    password: PASSWORD,
    protocolVersion: 5,
    reconnectPeriod: 0,
    keepalive: 0,
    will: { topic: `${name}/will`, payload: Buffer.from(name), qos: 1, retain: true },
    ...options,
  })
  client.on('error', () => {})
  onTestFinished(() => void client.end(true))
  return client
}

/** Returns a client that is still connected. */
export async function fill(node: NodeProcess, tenant: string, name: string): Promise<MqttClient> {
  const call = (method: string, path: string, body?: object) => node.call(method, `/tenants/${tenant}${path}`, body)
  const filter = `${name}/#`
  await call('PUT', '/settings', { settings: { presence: true, connectionsMax: 77 } })
  await signUp(node, tenant, name)
  await call('POST', '/tokens', { name, role: 'admin' })
  await call('PUT', `/bans/client/${name}-banned`, {})
  await call('PUT', `/rules/${name}`, {
    filter: `${name}/state`,
    changed: 'payload',
    publish: { topic: `${name}/changes` },
  })
  await call('POST', '/streams', { name, filters: [filter] })
  await call('POST', '/declared-groups', { name, filter })
  const definition = { type: 'http', url: `http://127.0.0.1:${node.port('api')}/${name}`, out: [{ filter }] }
  await call('POST', '/connectors', { name, definition })
  await call('POST', `/connectors/${name}/pause`)
  await call('POST', '/traces', { topic: filter })
  // These reads make the node record routine events and count topics.
  await Promise.all([call('GET', '/events'), call('GET', '/topics')])
  const persistent = { clean: false, properties: { sessionExpiryInterval: 3_600 } }
  const offline = await connect(node, tenant, name, { clientId: name, ...persistent })
  await offline.subscribeAsync([filter, `$share/${name}-shared/${filter}`], { qos: 1 })
  await offline.endAsync()
  const online = await connect(node, tenant, name, { clientId: `${name}-online` })
  await online.subscribeAsync(`${name}/commands`, { qos: 1 })
  await online.publishAsync(`${name}/state`, `"${name}"`, { qos: 2, retain: true })
  await online.publishAsync(`$delayed/3600/${name}/later`, name, { qos: 2 })
  await until(async () => expect(await call('GET', `/presence/${name}`)).toMatchObject({ online: false }))
  await until(() => call('GET', `/presence/${name}-online`))
  await call('GET', '/presence-counts')
  return online
}

/** Calls every GET route of the tenant as its next customer. Returns the responses that show something of the former. */
export async function shownToNext(node: NodeProcess, token: string): Promise<string[]> {
  const { paths } = (await node.get('/api/docs/openapi.json')) as { paths: Record<string, { get?: object }> }
  const own = Object.keys(paths).filter((path) => path.includes('/tenants/{tenant}/') && paths[path]!.get)
  const get = (path: string) =>
    fetch(`http://127.0.0.1:${node.port('api')}${path}`, { headers: { authorization: `Bearer ${token}` } })
  await until('the node accepts the token', async () => (await get(`/api/v1/tenants/${TENANT}/users`)).ok)
  const shown: string[] = []
  let served = 0
  for (const path of own) {
    const response = await get(path.replace('{tenant}', TENANT).replace(/\{\w+\}/g, MARK))
    if (response.headers.get('content-type')?.includes('event-stream')) await response.body!.cancel()
    else {
      const body = await response.text()
      // The audit log also has these very requests, with the names that they have asked for.
      const isOthers = ({ caller }: { caller: string }) => caller !== 'next'
      const text = path.endsWith('/audit') ? JSON.stringify(JSON.parse(body).entries.filter(isOthers)) : body
      served += Number(response.ok)
      if (response.ok && text.includes(MARK)) shown.push(`${path}: ${text}`)
    }
  }
  expect(served).toBeGreaterThan(25)
  return shown
}

/** Reads every key and value of a stopped node. Returns the key spaces, sections and tables in which `pattern` occurs. */
export async function placesOf(node: NodeProcess, pattern: RegExp): Promise<Record<string, string>> {
  const engine = await openOfflineEngine({ path: node.data } as Parameters<typeof openOfflineEngine>[0])
  const places: Record<string, string> = {}
  for (const family of [...KEY_SPACES, 'cluster'] as const) {
    for (const { key, value } of rowsOf(engine.cursor(family, {}))) {
      const text = [key, value].map((bytes) => Buffer.from(bytes).toString('latin1')).join(' = ')
      const place = family === 'cluster' ? placeInMetadata(key, value) : family
      if (place !== null && pattern.test(text)) places[place] = text
    }
  }
  await engine.close()
  return places
}

/** Returns null for what the operator keeps: the cluster's audit logs, and the usage. */
function placeInMetadata(key: Uint8Array, value: Uint8Array): string | null {
  const change = key[0] === SETTINGS.start[0] ? readRecord(key, value) : null
  if (change?.type === 'setting') return change.setting.section
  const table: string = (kindOfKey(key) && RECORD_TABLES[key[1]!]) ?? 'cluster'
  const isClusterLog =
    table === 'audit' && kindOfKey(key) === 'record' && ['', '*'].includes(decodeRecordKey(key).tenant)
  return isClusterLog || table === 'usage' ? null : table
}
