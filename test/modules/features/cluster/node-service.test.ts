import { Client, credentials, type ServiceError, status } from '@grpc/grpc-js'
import { loadSync, type ServiceDefinition } from '@grpc/proto-loader'
import mqtt from 'mqtt'
import { afterAll, beforeAll, expect, test } from 'vitest'
import { protoDirectory } from '../../../../src/base/io/package-root.ts'
import type { MemberList } from '../../../../src/cluster/member-list.ts'
import type { RangeList } from '../../../../src/features/ranges/views.ts'
import type { NodeRpc } from '../../../../src/rpc/generated/node.ts'
import { startBroker, type TestBroker } from '../../../support/broker.ts'
import { until } from '../../../support/wait.ts'

const LOAD = { includeDirs: [protoDirectory()], longs: Number, enums: String, defaults: true }
const METHODS = loadSync('flockmq/node/v1/node.proto', LOAD)['flockmq.node.v1.Node'] as ServiceDefinition

/** Two nodes in one process. All gRPC calls and API requests go to the first. */
const nodes: TestBroker[] = []
let grpc: Client

beforeAll(async () => {
  const sys = ['mqtt.sys.enabled=true', 'mqtt.sys.periodSeconds=1']
  nodes.push(await startBroker({ set: ['node.name=n1', ...sys] }))
  nodes.push(await startBroker({ set: ['node.name=n2', `cluster.seeds=${addressOf('cluster')}`, ...sys] }))
  grpc = new Client(addressOf('rpc'), credentials.createInsecure())
  await until(async () => {
    for (const { api } of nodes) expect((await fetch(`${api}/readyz`)).status).toBe(200)
    expect((await http<MemberList>('GET', '/members')).members).toHaveLength(2)
  })
})

afterAll(async () => {
  grpc.close()
  for (const node of nodes.toReversed()) await node.stop()
})

function addressOf(listener: string): string {
  return nodes[0]!.listeners.find(({ name }) => name === listener)!.address
}

/** Calls the Node service as a program outside the cluster would. */
function call<Method extends keyof NodeRpc>(method: Method, request: object = {}): ReturnType<NodeRpc[Method]> {
  const { path, requestSerialize, responseDeserialize } = METHODS[method[0]!.toUpperCase() + method.slice(1)]!
  return new Promise((resolve, reject) => {
    const done = (error: ServiceError | null, response?: object) => (error ? reject(error) : resolve(response))
    grpc.makeUnaryRequest(path, requestSerialize, responseDeserialize, request, done)
  }) as ReturnType<NodeRpc[Method]>
}

/** Repeats a listing while it names a silent node, which says that it is incomplete. */
function fromAllNodes<Result extends { silent: readonly unknown[] }>(send: () => Promise<Result>): Promise<Result> {
  return until('every node responds', async () => {
    const result = await send()
    return result.silent.length === 0 && result
  })
}

async function http<Result>(method: string, path: string, body?: object, node = 0): Promise<Result> {
  const json = body === undefined ? {} : { headers: { 'content-type': 'application/json' }, body: JSON.stringify(body) }
  const response = await fetch(`${nodes[node]!.api}/api/v1${path}`, { method, ...json })
  const text = await response.text()
  expect(response.ok, `${method} ${path}: ${text}`).toBe(true)
  return JSON.parse(text) as Result
}

test("any node reports any node's status and statistics", async () => {
  const client = await mqtt.connectAsync({ port: nodes[1]!.port, reconnectPeriod: 0 })
  expect(await call('getStatus')).toMatchObject({ name: 'n1', connections: 0 })
  expect(await call('getStatus', { node: 'n2' })).toMatchObject({
    name: 'n2',
    connections: 1,
    cluster: { members: 2, alive: 2 },
  })
  expect(await call('getStatistics', { node: 'n2' })).toMatchObject({ connections: 1, connects: 1, publishes: true })
  const { quotas } = await fromAllNodes(() => call('listQuotas', { tenant: 'default' }))
  expect(quotas.find(({ name }) => name === 'connections')).toMatchObject({ used: 1, rate: false })
  await client.endAsync()
})

test("a node's status is the same whether it is read directly or through another node", async () => {
  await until(async () => {
    const own = await http<{ hostId: string }>('GET', '/status', undefined, 1)
    const { status } = await http<{ status: object }>('GET', `/members/${own.hostId}`)
    expect(JSON.stringify(status)).toBe(JSON.stringify(own))
  })
})

test('ranges are listed in pages, and explained, and operations reach their leader', async () => {
  const first = await call('listRanges', { limit: 1 })
  expect(first.nodes.map(({ name, error }) => [name, error ?? null])).toEqual([
    ['n1', null],
    ['n2', null],
  ])
  const rest = await call('listRanges', { after: first.next })
  const ranges = [...first.ranges, ...rest.ranges]
  expect(first.ranges).toHaveLength(1)
  expect(rest.ranges.map(({ id }) => id)).not.toContain(first.ranges[0]!.id)
  expect(new Set(ranges.map(({ service }) => service))).toEqual(new Set(['cluster', 'dist', 'inbox', 'retain']))
  const { id } = ranges.find(({ service }) => service === 'dist')!
  await until(async () => {
    const { replicas } = (await call('getRange', { id })).range
    expect(replicas.map(({ note }) => note)).toEqual(['ok', 'ok'])
    expect(replicas.filter(({ role }) => role === 'RAFT_ROLE_LEADER')).toMatchObject([{ voter: true, lag: 0 }])
  })
  // While the balancer moves the leader, an operation fails for that reason instead.
  await until(async () => {
    const { leader } = (await call('getRange', { id })).range
    // Only the leader makes this check, so the other node must forward the operation.
    const refusal = 'it is the last range'
    await expect(call('changeRange', { range: id, merge: {} })).rejects.toThrow(refusal)
    const other = nodes[leader!.node === 'n1' ? 1 : 0]!
    const forwarded = await fetch(`${other.api}/api/v1/ranges/${id}/merge`, {
      method: 'POST',
      headers: { 'content-type': 'application/json' },
      body: '{}',
    })
    expect([forwarded.status, await forwarded.text()]).toEqual([400, expect.stringContaining(refusal)])
  })
})

test('log levels are set and restored', async () => {
  const { nodes: before } = await fromAllNodes(() => call('listLogLevels'))
  expect(before.map(({ node }) => node)).toEqual(['n1', 'n2'])
  expect(await call('setLogLevel', { node: 'n2', level: 'LOG_LEVEL_ERROR' })).toEqual({
    nodes: [{ ...before[1], level: 'LOG_LEVEL_ERROR' }],
    silent: [],
  })
  const restored = before.map((entry) => ({ ...entry, level: entry.configured }))
  expect((await call('setLogLevel', { level: 'LOG_LEVEL_CONFIGURED' })).nodes).toEqual(restored)
})

test('a rebalance is planned, started and cancelled', async () => {
  for (const method of ['getRebalance', 'startRebalance'] as const) {
    const plan = { spreadPercent: 0, perSecond: 7 }
    expect(await call(method, plan)).toMatchObject({ ...plan, nodes: [{ name: 'n1' }, { name: 'n2', excess: 0 }] })
  }
  expect((await call('cancelRebalance')).nodes.map(({ error }) => error ?? null)).toEqual([null, null])
})

test('another node is drained, and its drain is cancelled', async () => {
  expect(await call('startDrain', { node: 'n2' })).toMatchObject({ node: 'n2', progress: { draining: true } })
  expect((await call('getStatus', { node: 'n2' })).health).toMatchObject({ ready: false, draining: true })
  expect(await call('getDrain')).toMatchObject({ node: 'n1', progress: { draining: false } })
  await expect(call('startDrain')).rejects.toMatchObject({ code: status.ABORTED })
  expect(await call('cancelDrain', { node: 'n2' })).toMatchObject({ progress: { draining: false } })
})

test.each<[keyof NodeRpc, object, status, string]>([
  ['getStatus', { node: 'n9' }, status.NOT_FOUND, 'Unknown node "n9"'],
  ['listRanges', { service: 'mail' }, status.INVALID_ARGUMENT, '"service" must be one of'],
  ['listRanges', { limit: 1_001 }, status.INVALID_ARGUMENT, 'must be at most 1000'],
  ['getRange', {}, status.INVALID_ARGUMENT, '"id" is required'],
  ['getRange', { id: 'mail-1' }, status.NOT_FOUND, 'There is no range "mail-1"'],
  ['changeRange', { range: 'dist-1' }, status.INVALID_ARGUMENT, 'exactly one of'],
  ['changeRange', { range: 'dist-1', split: { key: 'xyz' } }, status.INVALID_ARGUMENT, 'hexadecimal'],
  ['changeRange', { range: 'dist-1', move: { to: 'n2' } }, status.INVALID_ARGUMENT, '"move.from" is required'],
  ['startDrain', { node: 'n2', perSecond: 0 }, status.INVALID_ARGUMENT, '"perSecond" must be an integer from 1'],
  ['setLogLevel', {}, status.INVALID_ARGUMENT, '"level" is required'],
  ['startRebalance', { spreadPercent: 10_001 }, status.INVALID_ARGUMENT, '"spreadPercent" is 10001'],
  ['listQuotas', { tenant: 'no/tenant' }, status.INVALID_ARGUMENT, 'tenant'],
])('%s rejects %j', async (method, request, code, message) => {
  await expect(call(method, request)).rejects.toMatchObject({ code, details: expect.stringContaining(message) })
})

test('the routes that call other nodes work', async () => {
  const { port } = nodes[1]!
  const properties = { sessionExpiryInterval: 60 }
  const client = await mqtt.connectAsync({ port, clientId: 'c', protocolVersion: 5, properties, reconnectPeriod: 0 })
  client.on('error', () => {})
  const nodeCounts: string[] = []
  client.on('message', (topic, payload) => void (topic.endsWith('count') && nodeCounts.push(String(payload))))
  await client.subscribeAsync('$SYS/broker/nodes/count')
  const tenant = '/tenants/default'
  const { ranges } = await http<RangeList>('GET', '/ranges')
  for (const path of [`/ranges/${ranges[0]!.id}`, '/log-level', '/drain/n2', '/rebalance', '/tenants']) {
    await http('GET', path)
  }
  const trace = await http<{ id: string }>('POST', `${tenant}/traces`, { client: 'c' })
  await http('POST', `${tenant}/sessions/c/subscriptions`, { filter: 't', qos: 1 })
  await http('POST', `${tenant}/publish`, { topic: 't', payload: 'x', qos: 1, retain: true })
  const reads = ['quotas', 'sessions', 'sessions/c', 'sessions/c/subscriptions', 'explain?topic=t', 'top', 'retained']
  for (const path of [...reads, 'traces', `traces/${trace.id}`]) await http('GET', `${tenant}/${path}`)
  await until(() => expect(nodeCounts).toContain('2'))
  for (const path of [`traces/${trace.id}`, 'sessions/c']) await http('DELETE', `${tenant}/${path}`)
  await client.endAsync(true)
})
