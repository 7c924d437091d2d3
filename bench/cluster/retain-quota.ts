/** `retain-quota`: pipelined updates of retained topics on three nodes, near `retainTopicsMax` and far from it. */
import type { Command } from 'commander'
import { disconnectPacket } from '../../src/loadgen/codec.ts'
import { integerFrom } from '../harness/arguments.ts'
import type { LocalCluster } from '../harness/brokers/local-cluster.ts'
import { PipeliningClient } from '../harness/clients/pipelining-client.ts'
import { until } from '../harness/until.ts'
import { type Cost, compareSides, type SidesOptions, sidesOptions } from './two-sides.ts'

interface Given extends SidesOptions {
  updates: number
}

const TOPICS = Array.from({ length: 920 }, (_, i) => `state/${i}`)
const QUOTA = 1_000
/** One tenant for each side. The first has the default quota. */
const TENANTS = ['far', 'near'] as const

export function retainQuotaCommand(program: Command): void {
  sidesOptions(program.command('retain-quota'), 9)
    .description(
      `time of pipelined QoS 1 updates of ${TOPICS.length} retained topics, near their quota and far from it`,
    )
    .option('--updates <n>', 'messages in one measurement', integerFrom(1), 2_000)
    .action((given: Given) =>
      compareSides(
        {
          nodes: 3,
          headings: ['ms far from the quota', `ms with a quota of ${QUOTA}`],
          measure: (cluster) => measure(cluster, given),
        },
        given,
      ),
    )
}

async function* measure(cluster: LocalCluster, { updates, rounds }: Given): AsyncGenerator<Cost, void> {
  const { leader } = (await cluster.ranges.list()).find(({ service }) => service === 'retain')!
  const places = {
    "on the retained range's leader": cluster.nodes.find(({ name }) => name === leader)!,
    'on a follower': cluster.nodes.find(({ name }) => name !== leader)!,
  }
  const topics = Array.from({ length: updates }, (_, i) => TOPICS[i % TOPICS.length]!)
  const timeOf = async ({ host, port }: { host: string; port: number }, tenant: string, some: readonly string[]) => {
    const client = new PipeliningClient({ host, port, version: 4, clientId: 'updater', username: `${tenant}/bench` })
    await client.open()
    const beganMs = performance.now()
    await client.publish(some, 1, true)
    const ms = performance.now() - beganMs
    await client.close(disconnectPacket)
    return ms
  }
  // This stores the topics, and warms up the nodes.
  for (const { target } of Object.values(places)) {
    for (const tenant of TENANTS) await timeOf(target, tenant, [...TOPICS, ...TOPICS, ...TOPICS])
  }
  await setQuota(cluster)
  for (let round = 0; round < rounds; round++) {
    for (const [name, { target }] of Object.entries(places)) {
      for (const side of [0, 1] as const) yield [name, side, await timeOf(target, TENANTS[side], topics)]
    }
  }
}

/** A change of settings waits only for the node that receives it, so each node gets the request. */
async function setQuota({ nodes }: LocalCluster): Promise<void> {
  for (const { name, target } of nodes) {
    await until(`${name} accepts the quota`, async () => {
      const response = await fetch(`http://${target.host}:${target.apiPort}/api/v1/tenants/${TENANTS[1]}/settings`, {
        method: 'PUT',
        headers: { 'content-type': 'application/json' },
        body: JSON.stringify({ settings: { retainTopicsMax: QUOTA } }),
      })
      await response.body?.cancel()
      return response.ok
    })
  }
}
