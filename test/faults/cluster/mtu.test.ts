import { connectAsync } from 'mqtt'
import { expect, onTestFinished, test } from 'vitest'
import { using } from '../../support/fleet.ts'
import { Network } from '../../support/network.ts'
import type { NodeProcess } from '../../support/node-process.ts'
import { until } from '../../support/wait.ts'

const healthOf = async (node: NodeProcess) => await (await node.fetch('GET', '/readyz')).text()

test.skipIf(Network.unavailableReason() !== null)(
  'both ends report a path that drops large packets until it heals',
  async () => {
    const network = Network.open(3)
    onTestFinished(() => network.end())
    const set = ['api.token=hush', 'cluster.secret=s', 'plugins.authNone.beyondLoopback=true']
    await using(
      async (fleet) => {
        const [, a, b] = (await fleet.star(3)) as [NodeProcess, NodeProcess, NodeProcess]
        await fleet.replicated(3)
        await fleet.ready()
        const [publisher, subscriber] = [await connectAsync(a.mqttUrl), await connectAsync(b.mqttUrl)]
        onTestFinished(() => {
          for (const client of [publisher, subscriber]) client.end(true)
        })
        const sizes: number[] = []
        subscriber.on('message', (_, payload) => sizes.push(payload.length))
        await subscriber.subscribeAsync('t', { qos: 1 })
        await publisher.publishAsync('t', 'x', { qos: 1 })

        network.dropLargePackets(1, 2, 1_400)
        publisher.publish('t', Buffer.alloc(20_000))
        await until(async () => expect(await healthOf(a)).toMatch(/RPC links with [^"]*n3[^"]*MTU/))
        await until(async () => expect(await healthOf(b)).toMatch(/RPC links with [^"]*n2[^"]*MTU/))
        const attempts = async () => {
          const metric = await a.scrape()
          return (
            metric('flockmq_rpc_connections_broken_total', 'deliveries') +
            metric('flockmq_rpc_attempts_failed_total', 'deliveries')
          )
        }
        const before = await attempts()
        const reports: string[] = []
        await until('two more connections have failed', async () => {
          reports.push(await healthOf(a))
          return (await attempts()) >= before + 2
        })
        expect(reports.filter((report) => !report.includes('RPC links'))).toEqual([])

        for (const index of [1, 2]) network.unblock(index)
        for (const node of [a, b]) await until(async () => expect(await healthOf(node)).not.toContain('RPC links'))
        await until('a large message arrives', async () => {
          await publisher.publishAsync('t', Buffer.alloc(30_000), { qos: 1 })
          return sizes.includes(30_000)
        })
      },
      { network, token: 'hush', set },
    )
  },
)
