/** An operator upgrades one node of a cluster that is too old for a rolling upgrade, and then stops all nodes as it says. */
import { expect, onTestFinished, test } from 'vitest'
import { until } from '../../support/wait.ts'
import { Client } from '../client.ts'
import { Installation } from '../installation.ts'
import { isInHistory, obtainRelease } from '../release.ts'
import { Cluster, NODES } from './cluster.ts'

const RELEASE = '6a84a155'

test.runIf(isInHistory(RELEASE))(
  'one new node does not harm a cluster of 0.7.0 (skipped without the git history)',
  { tags: 'long' },
  async () => {
    const cluster = new Cluster({ engine: 'auto' })
    onTestFinished(() => cluster.end())
    const release = obtainRelease(RELEASE, process.env.RELEASE_DIR, cluster.directory, { types: false })
    const current = new Installation('.')
    await cluster.addPeers(NODES.length)
    await Promise.all(NODES.map((node) => cluster.start(node, release)))
    await cluster.healthy()
    const ports = cluster.mqttPorts
    const session = { clean: false, protocolVersion: 4 } as const
    const device = await Client.connect(ports[1]!, 'device', session)
    await device.subscribe('t', 1)
    await device.disconnect()

    await cluster.stop(0, 'SIGTERM')
    await cluster.start(0, current)
    const upgraded = cluster.nodes[0]!
    await until('the new node names the old ones', async () => {
      const response = await upgraded.fetch('GET', '/readyz')
      return response.status === 503 && /Node n2 runs version 0\.7\.0.*Stop all nodes/.test(await response.text())
    })
    await expect(Client.connect(ports[0]!, 'refused', session)).rejects.toThrow()
    // Some of these client ids belong to the new node in the registry of the old ones.
    const sent = Array.from({ length: 12 }, (_, index) => `m${index}`)
    for (const [index, payload] of sent.entries()) {
      const publisher = await Client.connect(ports[1 + (index % 2)]!, `publisher-${index}`, session)
      await publisher.publish('t', payload, { qos: 1 })
      await publisher.disconnect()
    }
    for (const node of cluster.nodes.slice(1)) await node.ready()

    for (const node of NODES) await cluster.stop(node, 'SIGTERM')
    await Promise.all(NODES.map((node) => cluster.start(node, current)))
    await cluster.healthy()
    const { packets } = await Client.connect(ports[0]!, 'device', session)
    const received = () => packets.flatMap((packet) => (packet.cmd === 'publish' ? String(packet.payload) : []))
    await until('the queue has arrived', () => received().length >= sent.length)
    expect(received()).toEqual(sent)
  },
)
