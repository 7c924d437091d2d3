import mqtt, { type MqttClient } from 'mqtt'
import { expect, onTestFinished, test } from 'vitest'
import type { Health } from '../../../src/cluster/health.ts'
import type { ClusterOverview } from '../../../src/features/overview/monitor.ts'
import { Fleet } from '../../support/fleet.ts'
import { Network } from '../../support/network.ts'
import type { NodeProcess } from '../../support/node-process.ts'
import { ALLOW_ALL } from '../../support/roles.ts'
import { until } from '../../support/wait.ts'

const reason = Network.unavailableReason()
const overviewOf = (node: NodeProcess) => node.call<ClusterOverview>('GET', '/overview')
const healthOf = (node: NodeProcess) => node.get('/readyz') as Promise<Health>

/** Connects over TLS with a password, a persistent session and a will. `got` collects the topics that arrive. */
async function device(node: NodeProcess, clientId: string): Promise<{ client: MqttClient; got: string[] }> {
  const client = mqtt.connect(node.mqttUrl, {
    clientId,
    username: 'device',
    password: 'secret',
    ca: node.options.certificate!,
    clean: false,
    reconnectPeriod: 0,
    will: { topic: `up/will/${clientId}`, payload: Buffer.from('gone'), qos: 1 },
  })
  onTestFinished(() => void client.end(true))
  const got: string[] = []
  client.on('message', (topic) => got.push(topic))
  await new Promise((resolve, reject) => {
    client.on('connect', resolve).on('error', reject)
    client.on('close', () => reject(new Error(`${node.name} closed the connection of ${clientId}`)))
  })
  return { client, got }
}

test.skipIf(reason !== null)(
  `of five secured nodes, the two with the quorums serve, and only they are ready${reason === null ? '' : ` (skipped: ${reason})`}`,
  async () => {
    const network = Network.open(5)
    const fleet = new Fleet({ network, engine: 'rocksdb' })
    onTestFinished(() => fleet.end().finally(() => network.end()))
    await fleet.addSecured(5)
    await fleet.startAll()
    await fleet.gatesOpen()
    await fleet.ready()
    const { nodes } = fleet
    const first = nodes[0]!
    await first.call('PUT', '/tenants/default/roles/default', ALLOW_ALL)
    await first.call('POST', '/tenants/default/users', { name: 'device', password: 'secret' })
    const deciders = await until('the ranges share three nodes', async () => {
      const { tolerance, balancing } = await overviewOf(first)
      const { decidedBy = [] } = tolerance.networkSplits ?? {}
      return balancing.finished && decidedBy.length === 3 && decidedBy
    })
    const { stdout } = await first.runUntilOk('status', ...first.args)
    expect(stdout).toContain(`In any split in two, the side with 2 of ${deciders.join(', ')} serves all clients`)
    expect(stdout).toContain('to tolerate 2 node failures: flockmq balancers set voters 5')
    expect(stdout).toContain(`lead no range. The data stays on ${deciders[0]}, ${deciders[1]} and ${deciders[2]}`)

    const small = nodes.filter(({ name }) => deciders.slice(1).includes(name))
    const large = nodes.filter((node) => !small.includes(node))
    const backEnd = await device(large[0]!, 'back-end')
    await backEnd.client.subscribeAsync('up/#', { qos: 1 })
    await backEnd.client.endAsync()
    for (const [at, { name }] of small.entries()) {
      await (await device(large[at]!, name)).client.subscribeAsync('down', { qos: 1 })
    }
    const setLinks = (action: 'cut' | 'mend') => {
      for (const [from, a] of nodes.entries()) {
        for (const [to, b] of nodes.entries()) if (small.includes(a) !== small.includes(b)) network[action](from, to)
      }
    }

    setLinks('cut')
    await until(async () => {
      for (const node of small) expect(await healthOf(node)).toMatchObject({ ready: true, degraded: false })
      for (const node of large) expect(JSON.stringify(await healthOf(node))).toMatch(/"ready":false.*is cut off/)
    })
    expect(await overviewOf(small[0]!)).toMatchObject({ level: 'degraded', partitioned: false })
    expect(await overviewOf(large[0]!)).toMatchObject({ level: 'unavailable', partitioned: true })
    const owed: string[] = []
    for (const node of small) {
      const [moved, fresh] = [await device(node, node.name), await device(node, `new-${node.name}`)]
      const [state, will] = [`up/state/${node.name}`, `up/will/new-${node.name}`]
      await fresh.client.publishAsync('down', 'command', { qos: 1 })
      await fresh.client.publishAsync(state, 'online', { qos: 1, retain: true })
      await moved.client.subscribeAsync([state, will], { qos: 1 })
      fresh.client.stream.destroy()
      await until(() => expect(moved.got).toEqual(expect.arrayContaining(['down', state, will])))
      owed.push(state, will)
    }

    setLinks('mend')
    await fleet.waitUntilFormed()
    await until(async () => expect(await overviewOf(large[0]!)).toMatchObject({ level: 'healthy' }))
    const { got } = await device(large[0]!, 'back-end')
    await until(() => expect(got).toEqual(expect.arrayContaining(owed)))
  },
)
