import { type ChildProcess, spawn, spawnSync } from 'node:child_process'
import { once } from 'node:events'
import { writeFileSync } from 'node:fs'
import { connect } from 'node:net'
import { join } from 'node:path'
import { text } from 'node:stream/consumers'
import { MqttClient } from 'mqtt'
import { afterAll, beforeAll, describe, expect, test } from 'vitest'
import { runCli } from '../modules/cli/run-cli.ts'
import { Fleet } from '../support/fleet.ts'
import { freePorts } from '../support/free-ports.ts'
import type { NodeProcess } from '../support/node-process.ts'
import { repeatIfAllowed } from '../support/repeat.ts'
import { until } from '../support/wait.ts'
import { composeHaproxy } from './balancers.ts'
import { SECRETS } from './examples.ts'

/** Debian installs haproxy in /usr/sbin, which is only on root's PATH. */
const PATH = `${process.env.PATH}:/usr/sbin`
const hasHaproxy = spawnSync('haproxy', ['-v'], { env: { ...process.env, PATH } }).status === 0

const USE_ANOTHER_SERVER = 0x9c

/** A connected client, as the HTTP API lists it. */
interface Online {
  client: string
  node: string
  address: string
}

interface Behind {
  nodes: NodeProcess[]
  haproxy: ChildProcess
  /** HAProxy's MQTT port. */
  port: number
  /** Path of HAProxy's stats socket. */
  socket: string
}

describe.skipIf(!hasHaproxy)('three nodes behind haproxy, as in deploy/compose (skipped without haproxy)', () => {
  const fleet = new Fleet({ engine: 'auto', host: '127.0.0.1', env: SECRETS, token: SECRETS.FLOCKMQ_API_TOKEN })
  let behind: Behind

  beforeAll(async () => {
    behind = await start(fleet)
  })

  afterAll(async () => {
    behind?.haproxy.kill('SIGKILL')
    await fleet.end()
  })

  test('clients are spread, and each node sees the address of its clients', async () => {
    const clients: MqttClient[] = []
    // HAProxy may skip a busy node briefly, so keep connecting until every node has clients.
    let online: Online[] = []
    while (new Set(online.map(({ node }) => node)).size < behind.nodes.length) {
      clients.push(await client(behind.port, `127.0.1.${clients.length + 1}`))
      online = await untilOnline(behind.nodes[0]!, clients)
    }
    expect(online.map(({ address }) => address).sort()).toEqual(clients.map((_, i) => `127.0.1.${i + 1}`).sort())
    let arrived = ''
    clients[0]!.on('message', (_topic, payload) => {
      arrived = String(payload)
    })
    await clients[0]!.subscribeAsync('a/b', { qos: 1 })
    await repeatIfAllowed(() => clients[1]!.publishAsync('a/b', 'hello', { qos: 1 }))
    await until(() => expect(arrived).toBe('hello'))
    await Promise.all(clients.map((each) => each.endAsync(true)))
  })

  test('a drained node gets no new clients, and disconnects its own at the given rate', async () => {
    const clients = await Promise.all(Array.from({ length: 36 }, (_, i) => client(behind.port, `127.0.4.${i + 1}`)))
    const counts = await until(async () => {
      const each = await Promise.all(behind.nodes.map(connectionsOf))
      return each.reduce((sum, count) => sum + count) === clients.length ? each : null
    })
    const count = Math.max(...counts)
    const node = behind.nodes[counts.indexOf(count)]!
    const reasonCodes: number[] = []
    for (const each of clients) each.on('disconnect', ({ reasonCode }) => reasonCodes.push(reasonCode!))

    // At least 12 clients at 3 a second and the notice outlast the three failed checks after which haproxy marks a server down.
    const api = ['--api', node.api]
    const drained = runCli(['drain', '--rate', '3', ...api], { env: SECRETS })
    await until(async () => (await stateOf(behind.socket, node.name)) === 'NOLB')
    expect(await drained).toMatchObject({ code: 0 })
    await until(() => clients.every((each) => each.connected))
    await until(() => expect(reasonCodes).toEqual(Array(count).fill(USE_ANOTHER_SERVER)))

    expect(await runCli(['drain', '--cancel', ...api], { env: SECRETS })).toMatchObject({ code: 0 })
    await until(async () => (await stateOf(behind.socket, node.name)) === 'UP')
    await Promise.all(clients.map((each) => each.endAsync(true)))
  })

  test('a node that is killed leaves the rotation, and its clients reconnect to other nodes', async () => {
    // A node is ready before every range has three voters.
    for (const node of behind.nodes) await until(async () => (await toleratedBy(node)) === 1)
    const clients = await Promise.all([1, 2, 3].map((i) => client(behind.port, `127.0.2.${i}`)))
    const [first] = await untilOnline(behind.nodes[0]!, clients)
    const victim = behind.nodes.find(({ name }) => name === first!.node)!
    await victim.kill()
    await until(async () => (await stateOf(behind.socket, victim.name)) === 'DOWN')
    await until(() => clients.every((each) => each.connected))
    // A node may refuse publishes until the victim's ranges have new leaders.
    for (const each of clients)
      await repeatIfAllowed(() => each.publishAsync('a/b', 'still', { qos: 1 }), ['DISCONNECTED'])
    const more = await Promise.all([1, 2, 3, 4].map((i) => client(behind.port, `127.0.3.${i}`)))
    const survivor = behind.nodes.find((node) => node !== victim)!
    const online = await untilOnline(survivor, [...clients, ...more])
    expect(online.map(({ node }) => node)).not.toContain(victim.name)
    await Promise.all([...clients, ...more].map((each) => each.endAsync(true)))
  })
})

async function start(fleet: Fleet): Promise<Behind> {
  const folder = fleet.directory
  const users = join(folder, 'users.yml')
  const made = await runCli(['passwd', users, 'alice', '--stdin'], { input: 'secret\n' })
  expect(made).toMatchObject({ code: 0 })
  const [port, apiPort] = await freePorts(2)
  const set = ['plugins.auth=file', `plugins.authFile.path=${users}`, 'mqtt.listeners.tcp.proxyProtocol=required']
  const nodes = await fleet.addPeers(3, (i) => ({ name: `node-${i + 1}`, set }))
  await fleet.startAll()
  // Wait for the nodes first, because HAProxy assumes that a node is up until its first health check.
  await fleet.ready()
  const socket = join(folder, 'haproxy.sock')
  const haproxy = await startHaproxy({ folder, socket, port: port!, apiPort: apiPort!, nodes })
  for (const { name } of nodes) await until(async () => (await stateOf(socket, name)) === 'UP')
  return { nodes, haproxy, port: port!, socket }
}

/** Starts HAProxy with the example configuration, for nodes without TLS. */
async function startHaproxy(given: {
  folder: string
  socket: string
  port: number
  apiPort: number
  nodes: readonly NodeProcess[]
}): Promise<ChildProcess> {
  const { folder, socket, port, apiPort, nodes } = given
  const config = composeHaproxy(nodes, port, apiPort)
    .replace('maxconn 200', `maxconn 200\n    stats socket ${socket}`)
    .replaceAll(' check-ssl verify none', '')
  const file = join(folder, 'haproxy.cfg')
  writeFileSync(file, config)
  const child = spawn('haproxy', ['-db', '-f', file], { stdio: 'ignore', env: { ...process.env, PATH } })
  await once(child, 'spawn')
  return child
}

/** `UP`, `NOLB` (no new clients) or `DOWN`, as haproxy sees the node; null: haproxy does not answer yet. */
async function stateOf(socket: string, server: string): Promise<string | null> {
  const asked = connect(socket)
  asked.end('show stat\n')
  const table = await text(asked).catch(() => '')
  const row = table.split('\n').find((line) => line.startsWith(`mqtt-nodes,${server},`))
  return row?.split(',')[17]?.split(' ')[0] ?? null
}

async function client(port: number, localAddress: string): Promise<MqttClient> {
  const made = new MqttClient(() => connect({ host: '127.0.0.1', port, localAddress }), {
    protocolVersion: 5,
    username: 'alice',
    password: 'secret',
    clientId: `from-${localAddress}`,
    reconnectPeriod: 100,
    reconnectOnConnackError: true,
  })
  made.on('error', () => {})
  await new Promise<void>((resolve) => made.once('connect', () => resolve()))
  return made
}

async function get<Body>(node: NodeProcess, path: string): Promise<Body> {
  return (await node.get(`/api/v1${path}`)) as Body
}

async function connectionsOf(node: NodeProcess): Promise<number> {
  return (await get<{ connections: number }>(node, '/status')).connections
}

async function toleratedBy(node: NodeProcess): Promise<number> {
  return (await get<{ tolerance: { nodeFailures: number } }>(node, '/status')).tolerance.nodeFailures
}

/** Waits until the API lists all these clients as online. The log cannot show this, because it is rate limited. */
function untilOnline(node: NodeProcess, clients: readonly MqttClient[]): Promise<Online[]> {
  const ids = clients.map(({ options }) => options.clientId)
  return until(async () => {
    const { sessions = [] } = await get<{ sessions?: Online[] }>(node, '/tenants/default/clients?state=online')
    const online = sessions.filter(({ client }) => ids.includes(client))
    return online.length === ids.length ? online : null
  })
}
