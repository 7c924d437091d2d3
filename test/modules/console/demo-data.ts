/** Fills a demo cluster with three tenants, their clients, retained messages, backlogs, streams and a connector. */
import { once } from 'node:events'
import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import { connectAsync, type MqttClient } from 'mqtt'
import { builtMain } from '../../support/build.ts'
import { loadHistory, MINUTE_MS } from '../../support/history.ts'
import { SENSOR_TOPICS, sensorPayload, sensorWeek } from '../../support/sensor-week.ts'
import { type DemoCluster, TOKEN } from './demo-cluster.ts'

const TICK_MS = 50
const PERSISTENT = { clean: false, properties: { sessionExpiryInterval: 86_400 } }
const SITES = ['berlin', 'lyon', 'porto']
const MACHINES = ['press', 'oven', 'pump', 'robot']

/** Publishes one message, given the current time in seconds. */
type Source = (seconds: number) => void

/** Starts about 20 messages a second, and returns a function that stops them. */
export async function populate(cluster: DemoCluster): Promise<() => void> {
  const webhook = createServer((request, response) => request.resume().on('end', () => response.end()))
  await once(webhook.listen(0, '127.0.0.1'), 'listening')
  const url = `http://127.0.0.1:${(webhook.address() as AddressInfo).port}/ingest`
  const definition = { type: 'http', url, out: [{ filter: 'factory/+/+/power' }] }
  await cluster.api('POST', '/tenants/default/connectors', { name: 'energy-webhook', definition })
  await cluster.api('POST', '/tenants/default/streams', { name: 'factory', filters: ['factory/#'], partitions: 3 })
  await cluster.api('PUT', '/tenants/default/settings', { settings: { presence: true } })
  await cluster.api('PUT', '/tenants/acme/settings', { settings: { connectionsMax: 10, persistentSessionsMax: 50 } })
  await cluster.api('PUT', '/tenants/globex/settings', { settings: { connectionsMax: 500, maximumQos: 1 } })
  await cluster.createToken('grafana', 'read')
  await cluster.createToken('acme-support', 'operate', 'acme')
  await addConsumers(cluster)
  await addAccessRules(cluster)
  await addIncidents(cluster)
  const sensorTimer = await addSensors(cluster)
  const sources = (
    await Promise.all([addFactory(cluster), addFleet(cluster, 'acme', 8), addFleet(cluster, 'globex', 3)])
  ).flat()
  const timer = setInterval(() => {
    const seconds = Date.now() / 1000
    if (Math.random() < 0.8 + 0.2 * Math.sin(seconds / 40))
      sources[Math.floor(Math.random() * sources.length)]!(seconds)
  }, TICK_MS)
  return () => {
    clearInterval(timer)
    clearInterval(sensorTimer)
    webhook.close().closeAllConnections()
  }
}

async function addAccessRules(cluster: DemoCluster): Promise<void> {
  const rules = [
    { effect: 'deny', action: 'publish', topics: ['factory/+/+/firmware'] },
    { effect: 'allow', action: 'publish', topics: ['factory/+/%c/#'] },
    { effect: 'allow', action: 'subscribe', topics: ['commands/+/%c/#', 'announcements'] },
  ]
  await cluster.api('PUT', '/tenants/default/roles/machine', { rules })
  const user = { passwordHash: null, roles: ['machine'] }
  await cluster.api('POST', '/tenants/default/users', { ...user, name: 'lathe-7', clientId: 'lathe-7' })
  await cluster.api('POST', '/tenants/default/users', { ...user, name: 'lathe-2', disabled: true })
  await cluster.api('PUT', '/tenants/default/bans/client/pump-9', { reason: 'Reconnect loop', seconds: 86_400 })
}

async function addConsumers(cluster: DemoCluster): Promise<void> {
  const subscribe = async (id: string, user: string, node: number, filter: string, options = {}) => {
    const client = await cluster.connect(id, { user, node, ...options })
    await client.subscribeAsync(filter, { qos: 1 })
    return client
  }
  await subscribe('control-room', 'dashboard', 0, 'factory/#')
  for (const node of [0, 1, 2])
    await subscribe(`ingest-${node + 1}`, 'backend', node, '$share/ingest/factory/#', PERSISTENT)
  // These sessions go offline, so that their backlogs grow.
  await (await subscribe('archiver', 'backend', 1, 'factory/+/+/temperature', PERSISTENT)).endAsync()
  await (await subscribe('tablet-lyon', 'dashboard', 2, 'factory/lyon/#', PERSISTENT)).endAsync()
}

/** Causes the events that an operator looks for: a takeover, a lost connection and a wrong password. */
async function addIncidents(cluster: DemoCluster): Promise<void> {
  await cluster.connect('gate-scanner', { user: 'plant-porto', node: 1, ...PERSISTENT })
  const scanner = await cluster.connect('gate-scanner', { user: 'plant-porto', node: 2, ...PERSISTENT })
  scanner.stream.destroy()
  const login = {
    clientId: 'lyon-forklift-9',
    username: 'default/plant-porto',
    password: 'outdated',
    reconnectPeriod: 0,
  }
  await connectAsync(cluster.nodes[1]!.mqttUrl, login, false).catch(() => {})
}

/** Loads a week of temperature and humidity, and continues it with one message a minute. */
async function addSensors(cluster: DemoCluster): Promise<NodeJS.Timeout> {
  await loadHistory({ program: await builtMain(), api: cluster.nodes[0]!.api, token: TOKEN }, sensorWeek())
  const clients = await Promise.all(SENSOR_TOPICS.map((_, i) => cluster.connect(`sensor-${i + 1}`, { node: i % 3 })))
  const report = () => {
    for (const [i, client] of clients.entries())
      publish(client, SENSOR_TOPICS[i]!, sensorPayload(i, Date.now()), 1, true)
  }
  report()
  return setInterval(report, MINUTE_MS)
}

async function addFactory(cluster: DemoCluster): Promise<Source[]> {
  const machines = SITES.flatMap((site) => MACHINES.map((kind, index) => ({ site, name: `${kind}-${index + 1}` })))
  const sources = machines.map(async ({ site, name }, index): Promise<Source[]> => {
    const protocol = index % 4 === 3 ? { protocolVersion: 4 as const } : PERSISTENT
    const client = await cluster.connect(`${site}-${name}`, { user: `plant-${site}`, node: index % 3, ...protocol })
    const topic = `factory/${site}/${name}`
    await client.subscribeAsync(`commands/${site}/${name}/#`, { qos: 1 })
    const status = { state: 'running', firmware: `2.${index % 3}.1`, shift: 'late' }
    await client.publishAsync(`${topic}/status`, JSON.stringify(status), { qos: 1, retain: true })
    const wave = (seconds: number) => Math.sin(seconds / 30 + index) + Math.random() / 4
    return [
      (seconds) => publish(client, `${topic}/temperature`, (62 + 8 * wave(seconds)).toFixed(1), 1, true),
      (seconds) => publish(client, `${topic}/power`, JSON.stringify({ kw: Math.round(40 + 12 * wave(seconds)) }), 0),
    ]
  })
  return (await Promise.all(sources)).flat()
}

function addFleet(cluster: DemoCluster, tenant: string, size: number): Promise<Source[]> {
  const trucks = Array.from({ length: size }, async (_, index): Promise<Source> => {
    const id = `truck-${101 + index}`
    const client = await cluster.connect(id, { tenant, user: 'fleet', node: index % 3, ...PERSISTENT })
    await client.subscribeAsync(`fleet/${id}/route`, { qos: 1 })
    return (seconds) => {
      const position = { lat: Number((48 + Math.sin(seconds / 900 + index)).toFixed(4)), lon: 9 + index / 4 }
      publish(client, `fleet/${id}/position`, JSON.stringify(position), 1, true)
    }
  })
  return Promise.all(trucks)
}

function publish(client: MqttClient, topic: string, payload: string, qos: 0 | 1, retain = false): void {
  if (client.connected) client.publish(topic, payload, { qos, retain }, () => {})
}
