/** Runs real nodes with workers, and real clients. */
import { execFile } from 'node:child_process'
import { existsSync, mkdtempSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { connect } from 'node:net'
import { join } from 'node:path'
import { setTimeout as delay } from 'node:timers/promises'
import { promisify } from 'node:util'
import { connectAsync, type IClientOptions, MqttClient } from 'mqtt'
import { afterAll, expect, onTestFinished, test } from 'vitest'
import type { RebalanceInfo } from '../../../src/features/maintenance/rebalance.ts'
import { encodeConnect } from '../../../src/loadgen/codec.ts'
import { childrenOf, rssMib } from '../../../src/loadgen/proc.ts'
import { BURST_MIN, WINDOW_MIN } from '../../../src/runtime/workers/accept-credit.ts'
import { builtMain } from '../../support/build.ts'
import { HeldTimers } from '../../support/held-timers.ts'
import { killNodes, NodeProcess } from '../../support/node-process.ts'
import { until } from '../../support/wait.ts'
import { Authority } from '../mqtt/listener/harness.ts'

/** A node counts a worker as unresponsive after eight polls without a report, and then avoids it. */
const workerPolls = new HeldTimers('#poll', 250)
const authority = new Authority()
const { cert, key } = authority.issue('server', '/CN=broker')
const ca = readFileSync(authority.ca.cert)
const directory = mkdtempSync('/tmp/flockmq-workers-')
afterAll(async () => {
  await killNodes()
  workerPolls.remove()
  authority.remove()
  rmSync(directory, { recursive: true, force: true })
})

async function startNode(name: string, workers: number, more: string[] = [], prefix: string[] = []) {
  const data = join(directory, name)
  const file = join(directory, `${name}.yml`)
  if (!existsSync(file)) writeFileSync(file, 'log: { level: info }\n')
  const node = new NodeProcess(data, {
    name,
    workers,
    set: more,
    args: ['--config', file],
    prefix,
    env: workerPolls.env,
  })
  await node.start()
  await node.logged(/^ready /m)
  const address = (listener: string) => node.listener(listener)
  // biome-ignore lint/suspicious/noExplicitAny: the tests match parts of many responses
  const api = (path: string, method = 'GET', body?: object) => node.call<any>(method, path, body)
  const metric = async (metricName: string) => {
    const text = await node.metrics()
    return [...text.matchAll(new RegExp(`^flockmq_${metricName}(?:{.*})? (\\S+)$`, 'gm'))].map(([, n]) => Number(n))
  }
  const client = async (clientId: string, options: IClientOptions = {}, url = node.mqttUrl) => {
    const connected = await connectAsync(url, { clientId, protocolVersion: 5, reconnectPeriod: 0, ...options }, false)
    onTestFinished(() => void connected.end(true))
    return connected.on('error', () => {})
  }
  const whole = () => until(async () => expect(await metric('worker_up')).toEqual(Array(workers).fill(1)))
  if (workers > 1) await whole()
  return { process: node, pid: node.pid, data, file, address, api, metric, client, whole }
}

type TestNode = Awaited<ReturnType<typeof startNode>>

function received(client: MqttClient): string[] {
  const texts: string[] = []
  client.on('message', (_topic, payload) => texts.push(String(payload)))
  client.on('disconnect', ({ reasonCode }) => texts.push(`disconnect 0x${reasonCode!.toString(16)}`))
  return texts
}

function isAccepted(node: { address(listener: string): string }, clientId: string): Promise<boolean> {
  return new Promise((resolve) => {
    const socket = connect(Number(node.address('tcp').split(':').at(-1)), '127.0.0.1').on('error', () => {})
    onTestFinished(() => void socket.destroy())
    socket.on('data', (connack) => resolve(connack[3] === 0)).on('close', () => resolve(false))
    socket.write(encodeConnect({ version: 4, clientId, clean: true }))
  })
}

const PERSISTENT = { clean: false, properties: { sessionExpiryInterval: 600 } }
const socketPath = join(directory, 'mqtt.sock')
const LISTENERS = [
  ...['type=tls', 'port=0', `tls.cert=${cert}`, `tls.key=${key}`].map((each) => `mqtt.listeners.secure.${each}`),
  ...['type=unix', `path=${socketPath}`].map((each) => `mqtt.listeners.local.${each}`),
]
let a: TestNode

/** Runs `work` while all workers of the node count as responsive, however slow they are. */
function whileResponsive<Result>(node: TestNode, work: () => Promise<Result>): Promise<Result> {
  return workerPolls.during(async () => {
    await node.whole()
    return await work()
  })
}

/** Waits until the two workers have `total` connections, and returns the number of each. */
function loadsAt(node: TestNode, total: number): Promise<[number, number]> {
  return until(async () => {
    const loads = (await node.metric('worker_connections')) as [number, number]
    expect(loads[0] + loads[1]).toBe(total)
    return loads
  })
}

/** Connects clients to a node, and expects half of them on each worker. */
async function spreadOver(node: TestNode, openers: (() => Promise<MqttClient>)[]): Promise<MqttClient[]> {
  await loadsAt(node, 0)
  const clients: MqttClient[] = []
  await whileResponsive(node, async () => {
    for (const open of openers) clients.push(await open())
  })
  expect(await loadsAt(node, openers.length)).toEqual([openers.length / 2, openers.length / 2])
  return clients
}

function spread(ids: string[], optionsOf: (id: string) => IClientOptions = () => ({})): Promise<MqttClient[]> {
  const openers = ids.map((id) => () => a.client(id, optionsOf(id)))
  return spreadOver(a, openers)
}

test('workers serve every kind of listener, and the node appears once', async () => {
  a = await startNode('a', 2, LISTENERS)
  const openLocal = async () => {
    const local = new MqttClient(() => connect(socketPath), { clientId: 'unix', reconnectPeriod: 0 })
    onTestFinished(() => void local.end(true))
    await new Promise((resolve) => local.once('connect', resolve))
    return local
  }
  const clients = await spreadOver(a, [
    openLocal,
    () => a.client('tcp', PERSISTENT),
    () => a.client('tls', { ca }, `mqtts://${a.address('secure')}`),
    () => a.client('ws', {}, `ws://${a.address('ws')}/mqtt`),
  ])
  const texts = clients.map(received)
  for (const client of clients) await client.subscribeAsync('news', { qos: 2 })
  for (const [i, client] of clients.entries()) await client.publishAsync('news', `m${i}`, { qos: 2 })
  await until(() => expect(texts).toEqual(Array(4).fill(['m0', 'm1', 'm2', 'm3'])))

  await until(async () => expect(await a.metric('worker_connections')).toEqual([2, 2]))
  // While a worker stalls, its metrics are old and the node is degraded.
  await until(async () => {
    expect(await a.metric('listener_sockets')).toEqual([1, 1, 1, 1])
    expect(await a.metric('tenant_connections')).toEqual([4])
    expect(await a.metric('cluster_hosts')).toEqual([1, 0, 0, 0, 0])
    expect(await a.api('/status')).toMatchObject({ connections: 4, cluster: { members: 1 }, health: { reasons: [] } })
    expect(await a.api('/overview')).toMatchObject({ level: 'healthy', nodes: [{ name: 'a', connections: 4 }] })
  })
  expect((await a.api('/members')).members).toMatchObject([{ name: 'a' }])
  expect((await a.api('/stores')).stores).toMatchObject([{ node: 'a' }])
  expect((await a.api('/services')).services.mqtt).toHaveLength(1)
  for (const { replicas } of (await a.api('/ranges')).ranges) expect(replicas).toMatchObject([{ kind: 'voter' }])
  // On a loaded machine, a worker can miss the deadline of its first call. The response then lists it under `silent`.
  const listed = async (query: string) => {
    const { sessions } = await until(async () => {
      const page = await a.api(`/tenants/default/${query}`)
      expect(page.silent).toEqual([])
      return page
    })
    return sessions
  }
  expect(await listed('sessions?node=a')).toMatchObject(Array(4).fill({ node: 'a' }))
  expect(await listed('clients?node=a&search=t')).toMatchObject(['tcp', 'tls'].map((client) => ({ client, node: 'a' })))
})

test('a changed connectionsMax is in force on the workers when the request returns', async () => {
  const limit = (connectionsMax: number | null) =>
    a.api('/tenants/default/settings', 'PUT', { settings: { connectionsMax } })
  await whileResponsive(a, async () => {
    for (const raised of [100, null]) {
      await limit(0)
      await expect(a.client('refused')).rejects.toMatchObject({ code: 0x97 })
      await limit(raised)
      await (await a.client('limited')).endAsync()
    }
  })
})

test('a client id is unique across workers', async () => {
  const first = received(await a.client('twin'))
  await a.client('twin')
  await until(() => expect(first).toEqual(['disconnect 0x8e']))
})

test.each([
  ['clean', 0, {}],
  ['clean', 1, {}],
  ['clean', 2, {}],
  ['persistent', 0, PERSISTENT],
  ['persistent', 1, PERSISTENT],
] as const)(
  'the %s members of a $share group on two workers all get messages at QoS %i',
  async (kind, qos, session) => {
    const topic = `jobs/${kind}/${qos}`
    const ids = [0, 1, 2, 3].map((i) => `${topic}/${i}`)
    const members = await spread(ids, () => session)
    const texts = members.map(received)
    for (const member of members) await member.subscribeAsync(`$share/g/${topic}`, { qos })
    const publisher = await a.client('dispatcher')
    const sent = Array.from({ length: 400 }, (_, i) => String(i))
    for (const text of sent) await publisher.publishAsync(topic, text, { qos })
    await until(() => expect(texts.flat().sort()).toEqual(sent.sort()))
    // The choice is random. 40 is seven standard deviations below an equal share.
    for (const { length } of texts) expect(length).toBeGreaterThan(40)
  },
)

test('a reload reaches the workers, and the connection limit counts the whole node', { tags: 'long' }, async () => {
  await until(async () => expect(await a.metric('listener_sockets')).toEqual([0, 0, 0, 0]))
  writeFileSync(a.file, 'mqtt: { limits: { connectionsMax: 2 } }\ntenants: { default: { maximumQos: 1 } }\n')
  await a.api('/config/reload', 'POST')
  for (const id of ['one', 'two']) {
    expect(await (await a.client(id)).subscribeAsync('x', { qos: 2 })).toMatchObject([{ qos: 1 }])
  }
  await expect(a.client('three')).rejects.toThrow()
  writeFileSync(a.file, 'log: { level: info }\n')
  await a.api('/config/reload', 'POST')
})

test('a killed worker loses only its own clients, publishes their wills, and is restarted', async () => {
  await until(async () => expect(await a.metric('listener_sockets')).toEqual([0, 0, 0, 0]))
  const clients = await spread(['c0', 'c1', 'c2', 'c3'], (id) => ({
    ...PERSISTENT,
    will: { topic: 'wills', payload: Buffer.from(id), qos: 1 },
  }))
  for (const client of clients) await client.subscribeAsync(['wills', 'orders'], { qos: 1 })
  const texts = clients.map(received)
  const [before] = await a.metric('tenant_connects_total')
  process.kill(childrenOf(a.pid)[0]!, 'SIGKILL')
  const lost = () => clients.filter(({ connected }) => !connected).map(({ options }) => options.clientId!)
  await until(() => expect(lost()).toHaveLength(2))
  const kept = clients.findIndex(({ connected }) => connected)
  await until(() => expect(texts[kept]!.toSorted()).toEqual(lost()))
  await a.whole()
  expect(lost()).toHaveLength(2)
  expect((await a.metric('worker_restarts_total')).sort()).toEqual([0, 1])
  expect(await a.metric('tenant_connects_total')).toEqual([before])
  expect(await a.metric('listener_sockets')).toContain(2)
})

/** Stops processes for `ms`. This is the fault under test, so its length is fixed. */
async function freeze(pids: readonly number[], ms: number): Promise<void> {
  for (const pid of pids) process.kill(pid, 'SIGSTOP')
  await delay(ms)
  for (const pid of pids) process.kill(pid, 'SIGCONT')
}

test('a node that is frozen with its workers for longer than a lease keeps its clients', { tags: 'long' }, async () => {
  const clients: MqttClient[] = []
  for (const id of ['f0', 'f1', 'f2', 'f3']) {
    const will = { topic: 'wills', payload: Buffer.from(id), qos: 1 } as const
    clients.push(await a.client(id, { protocolVersion: 4, clean: id < 'f2', will }))
  }
  await freeze([a.pid, ...childrenOf(a.pid)], 11_000)
  let acknowledged = 0
  for (const client of clients) client.publish('thawed', '', { qos: 1 }, (error) => void (error || acknowledged++))
  await until(() => expect(acknowledged).toBe(4))
  expect(clients.filter(({ connected }) => connected)).toHaveLength(4)
})

test('a worker that was stopped until it was fenced disconnects its clean subscribers', { tags: 'long' }, async () => {
  await until(async () => expect(await a.metric('listener_sockets')).toEqual([0, 0, 0, 0]))
  const clients = await spread(['s0', 's1'])
  for (const client of clients) await client.subscribeAsync('live', { qos: 1 })
  const texts = clients.map(received)
  const worker = childrenOf(a.pid)[0]!
  const fences = () => a.process.allOutput.split('Node fenced').length
  const before = fences()
  process.kill(worker, 'SIGSTOP')
  try {
    await until(() => expect(fences()).toBeGreaterThan(before))
    for (const client of clients) client.publish('live', 'missed', { qos: 1 })
    await until(() => expect(texts.flat()).toEqual(['missed']))
  } finally {
    process.kill(worker, 'SIGCONT')
  }
  await until(() => expect(texts.flat()).toContain('disconnect 0x8b'))
  // mqtt.js reports a DISCONNECT before the socket has closed.
  await until(() => expect(clients.filter(({ connected }) => connected)).toHaveLength(1))
})

test('workers end with a killed node, and a restart with fewer workers keeps the data and removes the others', {
  tags: 'long',
}, async () => {
  const sleeper = await a.client('sleeper', PERSISTENT)
  await sleeper.subscribeAsync('stored', { qos: 1 })
  await sleeper.endAsync()
  await (await a.client('writer')).publishAsync('stored', 'kept', { qos: 1 })
  const pids = childrenOf(a.pid)
  const ids = [1, 2].map((i) => JSON.parse(readFileSync(join(a.data, `workers/${i}/flockmq.json`), 'utf8')).hostId)
  a.process.signal('SIGKILL')
  await until(() => expect(pids.map(rssMib)).toEqual([null, null]))

  a = await startNode('a', 1)
  const resumed = new MqttClient(() => connect(Number(a.address('tcp').split(':')[1]), '127.0.0.1'), {
    clientId: 'sleeper',
    protocolVersion: 5,
    ...PERSISTENT,
  })
  onTestFinished(() => void resumed.end(true))
  const texts = received(resumed.on('error', () => {}))
  await until(() => expect(texts).toEqual(['kept']))
  expect(childrenOf(a.pid)).toEqual([])
  await until(() => expect(readdirSync(join(a.data, 'workers'), { recursive: true })).toEqual(['retired']))
  for (const id of ids) expect(await a.api(`/decommission/${id}`)).toMatchObject({ state: 'gone' })
  expect((await a.api('/stores')).stores).toMatchObject([{ node: 'a' }])
})

test('workers end with a node that is killed while one of them sends it a handle', async () => {
  // A starting node requests a duplicate of its listening socket. It dies before Node.js has acknowledged that handle.
  const preload = `
    import { ChildProcess } from 'node:child_process'
    const { emit } = ChildProcess.prototype
    ChildProcess.prototype.emit = function (event, ...args) {
      if (event === 'internalMessage' && args[0].msg?.type === 'duplicate') {
        console.log('handle from', String(this.pid))
        process.kill(process.pid, 'SIGKILL')
      }
      return emit.call(this, event, ...args)
    }`
  const node = new NodeProcess(join(directory, 'orphans'), { workers: 2, preload })
  await node.spawn()
  expect(await until('the node has exited', () => node.exitReport)).toContain('exited with SIGKILL')
  const sender = Number((await until('a worker sends a handle', () => /^handle from (\d+)$/m.exec(node.output)))[1])
  onTestFinished(() => void (rssMib(sender) !== null && process.kill(sender, 'SIGKILL')))
  await until('that worker has exited', () => rssMib(sender) === null)
  // The workers share the node's output, which closes when the last one has exited.
  await node.ended
})

test('rebalance, drain and shutdown reach the clients of all workers', { tags: 'long' }, async () => {
  const b = await startNode('b', 2, [`cluster.seeds=${a.address('cluster')}`, 'node.roles=mqtt,api'])
  expect((await a.api('/members')).members).toMatchObject([{ name: 'a' }, { name: 'b' }])
  const openers = Array.from({ length: 40 }, (_, i) => () => b.client(`r${i}`))
  const clients = await spreadOver(b, openers)
  const texts = clients.map(received)
  await until(async () => expect(await b.api('/status')).toMatchObject({ connections: 40 }))
  // A plan that lists one of the two nodes with an error moves nothing.
  const plan = await until('a plan includes both nodes', async () => {
    const { nodes } = (await a.api('/rebalance', 'POST', { perSecond: 1_000 })) as RebalanceInfo
    return nodes.every(({ error }) => error === null) && nodes
  })
  expect(plan).toMatchObject([{ name: 'a' }, { name: 'b', connections: 40, excess: 20 }])
  await until(async () => expect(await b.metric('worker_connections')).toEqual([10, 10]))

  await a.api('/drain/b', 'POST', { perSecond: 1_000 })
  await until(() => expect(texts).toEqual(Array(40).fill(['disconnect 0x9c'])))
  await expect(b.client('late')).rejects.toMatchObject({ code: 'ECONNREFUSED' })
  await a.api('/drain/b', 'DELETE')
  await until(async () => (await b.client('back')).endAsync().then(() => true))

  const last = [received(await b.client('last1')), received(await b.client('last2'))]
  const pids = childrenOf(b.pid)
  for (const pid of [...pids, b.pid]) process.kill(pid, 'SIGTERM')
  expect(await b.process.ended).toMatchObject({ code: 0 })
  await until(() => expect(last).toEqual(Array(2).fill(['disconnect 0x8b'])))
  expect(pids.map(rssMib)).toEqual([null, null])
  expect(b.process.output).not.toMatch(/ ERROR /)
})

test('a decommission removes a node and its workers while another node with workers is stopped', {
  tags: 'long',
}, async () => {
  const c = await startNode('c', 2, [`cluster.seeds=${a.address('cluster')}`, 'node.roles=mqtt,api'])
  const ids = [1, 2].map((i) => JSON.parse(readFileSync(join(c.data, `workers/${i}/flockmq.json`), 'utf8')).hostId)
  await a.api('/decommission/c', 'POST', { yes: true })
  expect(await c.process.ended).toMatchObject({ code: 0 })
  for (const id of ids) {
    await until(async () => expect(await a.api(`/decommission/${id}`)).toMatchObject({ state: 'gone' }))
  }
})

test('startBroker runs workers, and leaves no process when it stops', { tags: 'long' }, async () => {
  const program = `
    import { readFileSync } from 'node:fs'
    import { connectAsync } from 'mqtt'
    import { startBroker } from '${(await builtMain()).replace('main.js', 'index.js')}'
    const children = () => readFileSync('/proc/self/task/' + process.pid + '/children', 'utf8').match(/\\d+/g) ?? []
    const broker = await startBroker({ node: { workers: 2 }, log: { level: 'error' } })
    const client = await connectAsync(broker.url)
    await broker.subscribe('t', ({ payload }) => console.log(String(payload), children().length))
    await client.publishAsync('t', 'received', { qos: 1 })
    await client.endAsync()
    await broker.stop()
    console.log('stopped', children().length)`
  const { stdout } = await promisify(execFile)(process.execPath, ['--input-type=module', '--eval', program])
  expect(stdout).toBe('received 2\nstopped 0\n')
})

/** Returns a function that connects `count` clients concurrently, and expects the node to accept exactly `expected`. */
function burstsTo(node: TestNode): (count: number, expected: number) => Promise<void> {
  let clients = 0
  return async (count, expected) => {
    const outcomes = await Promise.all(Array.from({ length: count }, () => isAccepted(node, `b${clients++}`)))
    expect(outcomes.filter(Boolean)).toHaveLength(expected)
  }
}

test('each worker adds its own open file limit to the connections of the node', { tags: 'long' }, async () => {
  // Half of a low limit is for clients, so each process takes 150.
  const node = await startNode('files', 2, [], ['prlimit', '--nofile=300'])
  const burst = burstsTo(node)
  for (let open = 0; open < 300; open += 50) await whileResponsive(node, () => burst(50, 50))
  await burst(50, 0)
})

test('in a burst the workers accept evenly and within the limit, and the main process takes over when they die', {
  tags: 'long',
}, async () => {
  const node = await startNode('burst', 2, ['mqtt.limits.connectionsMax=900'])
  const burst = burstsTo(node)
  await whileResponsive(node, () => burst(500, 500))
  const [first, second] = await loadsAt(node, 500)
  expect(Math.abs(first - second)).toBeLessThan(2 * WINDOW_MIN)
  await whileResponsive(node, () => burst(450, 400))
  await until(async () => expect(await node.metric('listener_accepted_total')).toContain(900))

  for (const pid of childrenOf(node.pid)) process.kill(pid, 'SIGKILL')
  await until(async () => expect(await node.metric('worker_restarts_total')).toEqual([1, 1]))
  await node.whole()
  await whileResponsive(node, () => burst(300, 300))
  // The workers die while they have credit, which must not count towards the limit any longer.
  for (const pid of childrenOf(node.pid)) process.kill(pid, 'SIGKILL')
  await until(async () => expect(await node.metric('worker_restarts_total')).toEqual([2, 2]))
  await workerPolls.during(() => burst(950, 900))
})

test('the credit of a stalled worker causes no refusal below the limit', { tags: 'long' }, async () => {
  // This is the least capacity with which three workers get credit. Two of them can then come close to the limit.
  const capacity = 3 * WINDOW_MIN
  const node = await startNode('stalled', 3, [`mqtt.limits.connectionsMax=${BURST_MIN + capacity}`])
  const burst = burstsTo(node)
  await whileResponsive(node, async () => {
    await burst(BURST_MIN, BURST_MIN)
    await Promise.all([freeze(childrenOf(node.pid).slice(0, 1), 1_000), burst(capacity + 10, capacity)])
  })
})
