import { connect as begin, type IConnackPacket, type IDisconnectPacket, type MqttClient } from 'mqtt'
import { expect, test } from 'vitest'
import type { RebalanceInfo } from '../../../src/features/maintenance/rebalance.ts'
import type { ServiceInstance } from '../../../src/rpc/index.ts'
import type { Finished } from '../../modules/cli/run-cli.ts'
import { accepted } from '../../support/accepted.ts'
import { using } from '../../support/fleet.ts'
import { freePorts } from '../../support/free-ports.ts'
import type { NodeProcess } from '../../support/node-process.ts'
import { until } from '../../support/wait.ts'

interface Client {
  id: string
  mqtt: MqttClient
  disconnect: IDisconnectPacket | null
  got: string[]
}

/** Connects a client with a persistent session. */
async function connect(port: number, id: string, protocolVersion: 4 | 5): Promise<Client> {
  const properties = protocolVersion === 5 ? { properties: { sessionExpiryInterval: 60 } } : {}
  const options = { clientId: id, protocolVersion, clean: false, reconnectPeriod: 0, ...properties }
  const mqtt = begin(`mqtt://127.0.0.1:${port}`, options)
  const client: Client = { id, mqtt, disconnect: null, got: [] }
  mqtt.on('message', (_topic, payload) => client.got.push(String(payload)))
  mqtt.on('disconnect', (packet) => {
    client.disconnect = packet
  })
  await accepted(mqtt)
  return client
}

/** Returns the CONNACK that a new client gets on this port. */
function answerAt(port: number, protocolVersion: 4 | 5): Promise<IConnackPacket> {
  const client = begin(`mqtt://127.0.0.1:${port}`, { clientId: 'asks', protocolVersion, reconnectPeriod: 0 })
  client.on('error', () => {})
  return new Promise((resolve) => {
    client.on('packetreceive', (packet) => {
      if (packet.cmd === 'connack') client.end(true, () => resolve(packet))
    })
  })
}

const counts = (info: RebalanceInfo) => info.nodes.map(({ connections }) => connections)

/** Waits until this node sees both nodes as ready for rebalancing. */
async function ready(node: NodeProcess): Promise<void> {
  await until('two nodes that are ready', async () => {
    const { nodes } = (await node.get('/api/v1/rebalance')) as RebalanceInfo
    return nodes.length === 2 && nodes.every(({ error }) => error === null)
  })
}

/** Runs `flockmq rebalance`, and again if it has moved nothing and notes that a node was silent or not ready. */
function rebalance(node: NodeProcess, ...flags: string[]): Promise<Finished> {
  return until('a plan includes both nodes', async () => {
    const finished = await node.run('rebalance', ...flags)
    return !/^n\d +\S+ +- +- +\S.*No node is more than/ms.test(finished.stdout) && finished
  })
}

test('rebalancing moves clients and their sessions to a new node', async () => {
  await using(async (fleet) => {
    const [first, second] = (await freePorts(2)) as [number, number]
    const at = (port: number) =>
      [`mqtt.listeners.tcp.port=${port}`, `mqtt.rebalance.reference=127.0.0.1:${port}`].flatMap((set) => ['--set', set])
    const n1 = fleet.add(at(first))
    await n1.start()
    const clients: Client[] = []
    for (let i = 0; i < 12; i++) clients.push(await connect(first, `c${i}`, i % 3 === 0 ? 4 : 5))
    for (const { id, mqtt } of clients) await mqtt.subscribeAsync(`to/${id}`, { qos: 1 })
    const n2 = fleet.add(['--seed', n1.address, '--set', 'node.tags=gold', ...at(second)])
    await n2.start()
    await ready(n2)

    const dryRun = await rebalance(n2, '--dry-run')
    expect(dryRun).toMatchObject({ code: 0, stderr: '' })
    expect(dryRun.stdout).toMatch(/^n1 +12 +6 +-$/m)
    expect(dryRun.stdout).toMatch(/^n2 +0 +- +-$/m)
    expect(clients.every(({ mqtt }) => mqtt.connected)).toBe(true)

    // Send the command to a different node than the one that sheds clients.
    expect(await rebalance(n2, '--rate', '40')).toMatchObject({ code: 0, stderr: '' })
    const moved = () => clients.filter(({ mqtt }) => !mqtt.connected)
    await until('six are redirected', async () => moved().length === 6)
    for (const { disconnect } of moved()) {
      expect(disconnect).toMatchObject({ reasonCode: 0x9c, properties: { serverReference: `127.0.0.1:${second}` } })
    }
    expect(await n1.metric('flockmq_mqtt_moved_total')).toBe(6)

    // Messages published while the clients are moving must reach them too.
    const publisher = clients.find(({ mqtt }) => mqtt.connected)!
    const redirected = moved()
    for (const { id } of redirected) await publisher.mqtt.publishAsync(`to/${id}`, id, { qos: 1 })
    for (const client of redirected) {
      const port = Number(client.disconnect!.properties!.serverReference!.split(':')[1])
      Object.assign(client, await connect(port, client.id, 5))
      await until(`what waits for ${client.id}`, async () => client.got.includes(client.id))
    }
    await until(async () => {
      const even = (await n1.get('/api/v1/rebalance')) as RebalanceInfo
      expect(counts(even)).toEqual([6, 6])
      expect(even.nodes.every(({ excess, error }) => excess === 0 && error === null)).toBe(true)
    })

    expect((await rebalance(n1)).stdout).toContain('No node is more than 20 % above the mean.')
    expect(moved()).toEqual([])

    // A drained node has no clients or leaders, and accepts no new ones.
    const drained = await n2.runUntilOk('drain', 'n1', '--rate', '40', /no other node is ready/)
    expect(drained).toMatchObject({ code: 0, stderr: '' })
    // With two nodes, n1 is the only voter.
    expect(drained.stdout, n1.output).toContain(
      'n1 has no clients, but stopping it leaves cluster-1, dist-1, inbox-1, retain-1 without a quorum',
    )
    await until('six have left', async () => moved().length === 6)
    const takes = async () => {
      const { services } = (await n2.get('/api/v1/services')) as { services: { mqtt: ServiceInstance[] } }
      return services.mqtt.filter(({ draining }) => !draining).length
    }
    await until('the other node learns that it accepts no clients', async () => (await takes()) === 1)
    await expect(connect(first, 'late', 5)).rejects.toThrow(/0x9c|156|Use another server/i)
    expect((await n1.run('status')).code).toBe(4)
    expect((await n1.run('drain', 'n2')).stderr).toContain('Cannot drain n2: no other node')
    expect((await n1.run('drain', '--cancel')).stdout).toBe('n1 is not draining and accepts clients\n')
    await (await connect(first, 'late', 5)).mqtt.endAsync(true)

    // A traffic rule that is set on one node applies on the other.
    const set = await n2.run('traffic', 'set', 'def', '--tag', 'gold')
    expect(set.stdout).toMatch(new RegExp(`^def +gold +any +n2 \\(127.0.0.1:${second}\\)$`, 'm'))
    await until('the other node follows the rule', async () => (await answerAt(first, 5)).reasonCode === 0x9c)
    expect((await answerAt(first, 5)).properties!.serverReference).toBe(`127.0.0.1:${second}`)
    expect([(await answerAt(second, 5)).reasonCode, (await answerAt(first, 4)).returnCode]).toEqual([0, 0])
    expect((await n2.run('traffic', 'remove', 'def')).code).toBe(0)
    await until('any node serves any tenant again', async () => (await answerAt(first, 5)).reasonCode === 0)

    const levels = await n2.run('log-level', 'debug', '--node', 'n1')
    expect(levels.stdout).toMatch(/^n1 +debug +info/m)
    // The listing fails, and may be repeated, if a node does not respond within 1.5 s.
    expect((await n1.runUntilOk('log-level')).stdout).toMatch(/^n1 +debug +info.*\n^n2 +info +info/m)
    await (await connect(first, 'shown', 5)).mqtt.endAsync(true)
    await until('events in the log', async () => / DEBUG .* clientId=shown/.test(n1.output))
    expect(await n2.run('log-level', 'configured')).toMatchObject({
      code: 0,
      stdout: expect.not.stringContaining('debug'),
    })
    await Promise.all(clients.map(({ mqtt }) => mqtt.endAsync(true)))
  })
})

test('rebalancing moves 3.x clients at the given rate, can be cancelled, and rejects invalid requests', async () => {
  await using(async (fleet) => {
    const [n1, n2] = (await fleet.star(2)) as [NodeProcess, NodeProcess]
    await ready(n2)
    const port = Number(n1.listener('tcp').split(':')[1])
    const clients: Client[] = []
    for (let i = 0; i < 60; i++) clients.push(await connect(port, `c${i}`, 4))
    const gone = () => clients.filter(({ mqtt }) => !mqtt.connected).length
    const post = (body: object) => {
      const headers = { 'content-type': 'application/json' }
      return fetch(`${n2.api}/api/v1/rebalance`, { method: 'POST', headers, body: JSON.stringify(body) })
    }
    for (const wrong of [{ perSecond: 0 }, { spreadPercent: 'much' }]) {
      expect((await post(wrong)).status).toBe(400)
    }
    const beganMs = performance.now()
    // A plan that lists one of the two nodes with an error moves nothing.
    const begun = await until('a plan includes both nodes', async () => {
      const info = (await (await post({ perSecond: 1 })).json()) as RebalanceInfo
      return info.nodes.every(({ error }) => error === null) && info
    })
    const { name, excess, moving } = begun.nodes[0]!
    expect([name, excess, moving.left + moving.moved]).toEqual(['n1', 30, 30])
    await until('a second one', async () => gone() >= 2)
    expect(await n2.run('rebalance', '--cancel')).toMatchObject({ code: 0, stderr: '' })
    const left = await until('n1 reports its load', async () => {
      const entry = ((await n1.get('/api/v1/rebalance')) as RebalanceInfo).nodes[0]!
      return entry.connections !== null && entry
    })
    expect(left.moving.left).toBe(0)
    expect(left.moving.moved).toBeLessThan(30)
    // The first client moves immediately, and at most one more in each second.
    expect(left.moving.moved).toBeLessThanOrEqual(1 + Math.ceil((performance.now() - beganMs) / 1_000))
    await until('all departures are known', async () => left.moving.moved === gone())
    await Promise.all(clients.map(({ mqtt }) => mqtt.endAsync(true)))
  })
})
