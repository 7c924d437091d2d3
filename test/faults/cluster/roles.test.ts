import { connect as begin, type IClientOptions, type MqttClient } from 'mqtt'
import { beforeAll, expect, test } from 'vitest'
import { accepted } from '../../support/accepted.ts'
import { builtMain } from '../../support/build.ts'
import { type Fleet, using } from '../../support/fleet.ts'
import type { NodeProcess } from '../../support/node-process.ts'
import { until } from '../../support/wait.ts'

beforeAll(async () => {
  await builtMain()
})

const FRONT_END = ['--set', 'node.roles=mqtt,api']
const STORES = ['--set', 'node.roles=dist,inbox,retain,api']

interface Client {
  mqtt: MqttClient
  got: string[]
}

async function connect(node: NodeProcess, options: IClientOptions): Promise<Client> {
  const mqtt = begin(`mqtt://${node.listener('tcp')}`, { reconnectPeriod: 0, ...options })
  const got: string[] = []
  mqtt.on('message', (topic, payload) => got.push(`${topic} ${payload}`))
  await accepted(mqtt)
  return { mqtt, got }
}

interface ReplicaInfo {
  node: string
  kind: 'voter' | 'learner'
}

interface RangeInfo {
  id: string
  leader: { node: string } | null
  replicas: ReplicaInfo[]
}

async function ranges(node: NodeProcess): Promise<RangeInfo[]> {
  return ((await node.get('/api/v1/ranges')) as { ranges: RangeInfo[] }).ranges
}

/** Returns the voters of each range, as `node` reports them. */
async function voters(node: NodeProcess): Promise<string[]> {
  return (await ranges(node)).map(({ id, leader, replicas }) => {
    const names = replicas.filter(({ kind }) => kind === 'voter').map((replica) => replica.node)
    return `${id}${leader === null ? '?' : ''} ${names.sort().join()}`
  })
}

async function ready(node: NodeProcess): Promise<boolean> {
  return (await fetch(`${node.api}/readyz`)).ok
}

/** Starts three storage nodes and two nodes that only serve clients. */
async function workloads(fleet: Fleet): Promise<{ frontEnds: NodeProcess[]; stores: NodeProcess[] }> {
  const first = fleet.add(STORES)
  await first.start()
  const seed = ['--seed', first.address]
  const stores = [first, fleet.add([...STORES, ...seed]), fleet.add([...STORES, ...seed])]
  const frontEnds = [fleet.add([...FRONT_END, ...seed]), fleet.add([...FRONT_END, ...seed])]
  await Promise.all([...stores.slice(1), ...frontEnds].map((node) => node.start()))
  await fleet.waitUntilFormed()
  await until('three voters of each range, on the nodes that are to have them', async () => {
    const expected = ['cluster-1', 'dist-1', 'inbox-1', 'retain-1'].map((id) => `${id} n1,n2,n3`)
    const seen = await Promise.all(fleet.nodes.map((node) => voters(node)))
    return seen.every((each) => each.join('; ') === expected.join('; '))
  })
  await until('all ready', async () => (await Promise.all(fleet.nodes.map(ready))).every((each) => each))
  return { frontEnds, stores }
}

test('two MQTT nodes and three storage nodes behave as one broker', async () => {
  await using(async (fleet) => {
    const { frontEnds, stores } = await workloads(fleet)
    const [a, b] = frontEnds as [NodeProcess, NodeProcess]
    for (const store of stores) expect(store.output).not.toMatch(/\(tcp\)/)

    // The MQTT nodes replicate routes but no queues.
    for (const frontEnd of frontEnds) {
      await until(async () => expect(await frontEnd.metric('flockmq_range_voters', '"dist-1"')).toBe(3))
      expect(await frontEnd.metric('flockmq_range_voters', '"inbox-1"')).toBe(0)
    }

    // Clean and persistent subscribers on both nodes, at all three QoS levels.
    const live = await connect(b, { clientId: 'live' })
    await live.mqtt.subscribeAsync('t/#', { qos: 2 })
    const held = await connect(b, { clientId: 'held', clean: false })
    await held.mqtt.subscribeAsync('t/#', { qos: 2 })
    const publisher = await connect(a, { clientId: 'publisher' })
    await until('the routes are known at both', async () => {
      await publisher.mqtt.publishAsync('t/probe', '', { qos: 1 })
      return live.got.length > 0 && held.got.length > 0
    })
    live.got.length = held.got.length = 0
    for (let n = 0; n < 30; n++) await publisher.mqtt.publishAsync(`t/${n % 3}`, String(n), { qos: (n % 3) as 0 })
    const all = (qos: number) => Array.from({ length: 30 }, (_, n) => n).filter((n) => n % 3 === qos)
    const receivedAt = (got: readonly string[], qos: number | 'away') =>
      got.filter((each) => each.startsWith(`t/${qos} `))
    await until('the queued message', async () => [0, 1, 2].every((qos) => receivedAt(held.got, qos).length >= 10))
    await until('the live message', async () => live.got.filter((each) => !each.includes('probe')).length >= 30)
    for (const qos of [0, 1, 2]) expect(receivedAt(live.got, qos)).toEqual(all(qos).map((n) => `t/${qos} ${n}`))
    expect(await b.metric('flockmq_inbox_feeds_watching')).toBe(1)
    for (const qos of [0, 1, 2]) expect(receivedAt(held.got, qos)).toEqual(all(qos).map((n) => `t/${qos} ${n}`))

    // The session resumes on the other node, and survives the loss of the node that leads its queue.
    await held.mqtt.endAsync()
    await publisher.mqtt.publishAsync('t/away', '1', { qos: 1 })
    const back = await connect(a, { clientId: 'held', clean: false })
    await until('the message published while offline', async () => receivedAt(back.got, 'away').length > 0)
    // The list names no leader during an election.
    const leader = await until(async () => {
      const inboxes = (await ranges(a)).find(({ id }) => id === 'inbox-1')
      const found = stores.find(({ name }) => name === inboxes?.leader?.node)
      expect(found).toBeDefined()
      return found!
    })
    await leader.kill()
    for (const payload of ['2', '3']) await publisher.mqtt.publishAsync('t/away', payload, { qos: 1 })
    await until('the messages published after the reconnect', async () => receivedAt(back.got, 'away').length >= 3)
    expect(receivedAt(back.got, 'away')).toEqual(['t/away 1', 't/away 2', 't/away 3'])
    await publisher.mqtt.publishAsync('kept/x', 'k', { qos: 1, retain: true })
    await leader.start()
    await fleet.waitUntilFormed()
    const late = await connect(b, { clientId: 'late' })
    await late.mqtt.subscribeAsync('kept/#', { qos: 1 })
    await until('the retained message', async () => late.got.includes('kept/x k'))
    await Promise.all([live, back, publisher, late].map(({ mqtt }) => mqtt.endAsync()))
  })
})

test('a service that no node runs is reported until one does, and a node without the api role serves only its health', async () => {
  await using(async (fleet) => {
    const first = fleet.add(['--set', 'node.roles=mqtt,dist,inbox,api'])
    await first.start()
    const reasons = async () => JSON.stringify(await (await fetch(`${first.api}/readyz`)).json())
    expect(await ready(first)).toBe(false)
    expect(await reasons()).toMatch(/No live node has \\"retain\\" in its node.roles: start one/)
    const second = fleet.add(['--set', 'node.roles=retain', '--seed', first.address])
    await second.start()
    await until('ready with the other', () => ready(first))
    await until('the range moves there', async () => (await voters(first)).includes('retain-1 n2'))
    await until('the other is ready', () => ready(second))
    const refused = await fetch(`${second.api}/api/v1/status`)
    expect(refused.status).toBe(404)
    expect(await refused.text()).toMatch(/its node.roles lacks .*api/)
    await until(async () => expect(await second.metric('flockmq_range_voters', '"retain-1"')).toBe(1))
  })
})
