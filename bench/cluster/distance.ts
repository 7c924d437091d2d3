/** The `distance` benchmark: how long requests take when the nodes are far apart, and whether the cluster stays stable. */
import type { Command } from 'commander'
import { disconnectPacket } from '../../src/loadgen/codec.ts'
import { setOnLost } from '../../src/loadgen/link.ts'
import { TimedClient } from '../harness/clients/timed-client.ts'
import { formatNumber, table } from '../harness/report.ts'
import { type Address, Cloud } from './consumers/sites.ts'

interface Given {
  apart: string[]
  clients: number
  baseline?: string
}

/** The times of each kind of request, in ms. */
type Times = Map<string, number[]>

/** These run first and together, so that links are open and code is compiled. */
const WARMUP = { clients: 20, ms: 15_000 }
/** A busy publisher sends this many messages, with the default Receive Maximum in flight. */
const BURST = { messages: 1_024, inFlight: 128 }

export function distanceCommand(program: Command): void {
  program
    .command('distance')
    .description('time of CONNECT, SUBSCRIBE and PUBLISH on three nodes that are far apart; needs root')
    .option('--apart <ms...>', 'round-trip times between two nodes', ['2', '40', '150'])
    .option('--clients <n>', 'clients of each kind, one after another; the mean is reported', Number, 12)
    .option('--baseline <directory>', 'also measure the FlockMQ built in this checkout')
    .action(async (given: Given) => {
      for (const apart of given.apart) {
        for (const checkout of given.baseline === undefined ? [undefined] : [undefined, given.baseline]) {
          const report = await measure(Number(apart), checkout, given.clients)
          process.stdout.write(`${checkout === undefined ? 'current' : 'baseline'}, ${apart} ms apart\n${report}\n\n`)
        }
      }
    })
}

async function measure(apartMs: number, checkout: string | undefined, clients: number): Promise<string> {
  const cloud = await Cloud.start({ checkout, set: [], nodeOptions: [] }, apartMs)
  const failure = new Promise<never>((_, reject) => setOnLost(reject))
  try {
    return await Promise.race([run(cloud, apartMs, clients), failure])
  } finally {
    setOnLost(() => {})
    await cloud.stop()
  }
}

async function run(cloud: Cloud, apartMs: number, clients: number): Promise<string> {
  const { cluster } = cloud
  await cluster.ranges.leadAll(cluster.nodes[0]!.name)
  const follower = cloud.listeners().at(-1)!
  const warmMs = performance.now() + WARMUP.ms
  for (let round = 0; performance.now() < warmMs; round++) {
    await Promise.all(Array.from({ length: WARMUP.clients }, (_, i) => visit(follower, `warm${round}-${i}`, new Map())))
  }
  const termsBefore = await cluster.metric('flockmq_range_term')
  const times: Times = new Map()
  for (let i = 0; i < clients; i++) await visit(follower, `client${i}`, times)
  const rate = await burst(follower)
  const terms = (await cluster.metric('flockmq_range_term')) - termsBefore
  const suspicions = await cluster.metric('flockmq_cluster_state_changes_total', 'state="suspect"')
  const rows = [...times].map(([request, all]) => {
    const meanMs = all.reduce((sum, ms) => sum + ms) / all.length
    return [request, formatNumber(meanMs), (meanMs / apartMs).toFixed(1)]
  })
  return [
    table(['on a follower', 'mean ms', 'round trips'], rows),
    `one busy publisher: ${formatNumber(rate)} stored messages a second`,
    `new terms of all replicas: ${terms}; suspicions: ${suspicions}`,
  ].join('\n')
}

/** Sends the requests of one clean and one persistent client, each after the previous one's response. */
async function visit(address: Address, name: string, times: Times): Promise<void> {
  const time = async (request: string, send: () => Promise<unknown>) => {
    const beganMs = performance.now()
    await send()
    times.set(request, [...(times.get(request) ?? []), performance.now() - beganMs])
  }
  const clean = new TimedClient({ ...address, version: 4, clientId: `${name}-clean` })
  const persistent = new TimedClient({ ...address, version: 4, clientId: name, clean: false })
  await time('CONNECT, clean', () => clean.open())
  await time('SUBSCRIBE, clean', () => clean.subscribe([`live/${name}`], 1))
  await time('CONNECT, persistent', () => persistent.open())
  await time('SUBSCRIBE, persistent', () => persistent.subscribe([`stored/${name}`], 1))
  await time('PUBLISH, stored', () => clean.publish(`stored/${name}`))
  await time('PUBLISH, retained', () => clean.publish(`retained/${name}`, true))
  await Promise.all([clean, persistent].map((client) => client.close(disconnectPacket)))
}

/** Returns the rate at which one client's messages are stored for an offline session. */
async function burst(address: Address): Promise<number> {
  const publisher = new TimedClient({ ...address, version: 4, clientId: 'busy' })
  await publisher.open()
  const beganMs = performance.now()
  let left = BURST.messages
  const publishInTurn = async () => {
    while (left-- > 0) await publisher.publish('stored/client0')
  }
  await Promise.all(Array.from({ length: BURST.inFlight }, publishInTurn))
  const seconds = (performance.now() - beganMs) / 1_000
  await publisher.close(disconnectPacket)
  return BURST.messages / seconds
}
