/**
 * `npm run sim -- scale`: grows a simulated cluster of complete brokers from three nodes under persistent QoS 1 pairs,
 * with the default balancer rules, and reports each node's share of the inbox writes.
 */
import { type WriteCounters, type WriteShare, writeShares } from '../../bench/cluster/write-shares.ts'
import { table } from '../../bench/report.ts'
import { PERSISTENT_SESSION, ScriptedClient } from './scripted-client.ts'
import { led, until, votersOf } from './spread-cluster.ts'
import { BrokerWorld } from './world.ts'

export interface ScaleOptions {
  seed: number
  nodes: number
  pairs: number
  /** Total messages per simulated second. */
  rate: number
  /** Simulated time from adding the nodes to the end of the load. */
  seconds: number
}

export const SCALE_DEFAULTS: ScaleOptions = { seed: 1, nodes: 32, pairs: 600, rate: 2_000, seconds: 60 }

const FIRST_NODES = 3
const TICK_MS = 10
/** The shares are computed over windows of this length. */
const WINDOW_SECONDS = 10
const DRAIN_SECONDS_MAX = 10

interface Pair {
  topic: string
  publisher: ScriptedClient
  subscriber: ScriptedClient
  sent: number
}

/** Returns the report, and whether every message arrived once and in order, without a disconnect. */
export async function simulateScale(
  { seed, nodes, pairs: pairCount, rate, seconds }: ScaleOptions,
  log: (line: string) => void,
): Promise<{ text: string; passed: boolean }> {
  const it = new BrokerWorld({ seed, nodes })
  const { world, machines } = it
  const first = machines.slice(0, FIRST_NODES)
  for (const machine of first) it.start(machine)
  await it.untilReady()
  await until(it, () => led(it).every((range) => votersOf(range).length === first.length))
  it.hasUserData = true
  const pairs = await world.resolve(Promise.all(Array.from({ length: pairCount }, (_, i) => connectPair(it, i))))

  let sent = 0
  let refused = 0
  const beganMs = world.elapsedMs
  const runWindow = async (): Promise<WriteShare[]> => {
    const before = readCounters(it)
    for (let ms = 0; ms < WINDOW_SECONDS * 1_000; ms += TICK_MS) {
      for (; sent < ((world.elapsedMs - beganMs) * rate) / 1_000; sent++) {
        const pair = pairs[sent % pairs.length]!
        const messageId = 1 + (pair.sent % 65_535)
        void pair.publisher.publish(pair.topic, String(pair.sent++), { messageId }).then(({ code }) => {
          if (code >= 0x80) refused++
        })
      }
      await world.run(TICK_MS)
    }
    return writeShares(before, readCounters(it))
  }

  let shares = await runWindow()
  log(`before: ${summary(it, shares)}`)
  for (const machine of machines) it.start(machine)
  for (let passed = WINDOW_SECONDS; passed < seconds + WINDOW_SECONDS; passed += WINDOW_SECONDS) {
    shares = await runWindow()
    log(`${String(passed).padStart(4)} s: ${summary(it, shares)}`)
  }
  for (let i = 0; i < DRAIN_SECONDS_MAX && account(pairs).lost > 0; i++) await world.run(1_000)

  const totals = { ...account(pairs), refused }
  const rows = shares.map(({ node, replicas, led, applied }) => [node, `${replicas}`, percent(led), percent(applied)])
  const even = `even shares: ${percent(1 / nodes)} led, ${percent(first.length / nodes)} applied`
  const counts = Object.entries({ sent, ...totals }).map(([name, count]) => `${count} ${name}`)
  const lines = [table(['node', 'inbox replicas', 'led', 'applied'], rows), '', summary(it, shares), even]
  return { text: [...lines, counts.join(', ')].join('\n'), passed: Object.values(totals).every((count) => count === 0) }
}

/** Connects a publisher to one of the first nodes, and its persistent subscriber to the next. */
async function connectPair(it: BrokerWorld, i: number): Promise<Pair> {
  const { up } = it
  const topic = `scale/${i}`
  const publisher = new ScriptedClient(it, up[i % up.length]!)
  const subscriber = new ScriptedClient(it, up[(i + 1) % up.length]!)
  const answers = [
    await publisher.connect(`p${i}`),
    await subscriber.connect(`s${i}`, PERSISTENT_SESSION),
    await subscriber.subscribe(topic),
  ]
  if (answers.some(({ code }) => code >= 0x80)) throw new Error(`Pair ${i} was refused: ${JSON.stringify(answers)}`)
  return { topic, publisher, subscriber, sent: 0 }
}

function readCounters({ up }: BrokerWorld): WriteCounters {
  return new Map(
    up.map(({ name, node }) => {
      const inbox = node!.ranges.store.ranges().filter(({ descriptor }) => descriptor.service === 'inbox')
      return [name, new Map(inbox.map(({ descriptor, taken }) => [descriptor.id, taken.commands]))]
    }),
  )
}

function account(pairs: readonly Pair[]) {
  const totals = { lost: 0, duplicated: 0, reordered: 0, disconnects: 0 }
  for (const { publisher, subscriber, sent } of pairs) {
    const distinct = [...new Set(subscriber.got)].map(Number)
    totals.lost += sent - distinct.length
    totals.duplicated += subscriber.got.length - distinct.length
    totals.reordered += distinct.filter((sequence, i) => i > 0 && sequence < distinct[i - 1]!).length
    totals.disconnects += Number(publisher.closed) + Number(subscriber.closed)
  }
  return totals
}

function summary(it: BrokerWorld, shares: readonly WriteShare[]): string {
  const ranges = led(it).filter(({ service }) => service === 'inbox').length
  const most = (key: 'led' | 'applied') => percent(Math.max(...shares.map((share) => share[key])))
  return `${shares.length} nodes, ${ranges} inbox ranges, max led ${most('led')}, max applied ${most('applied')}`
}

function percent(share: number): string {
  return `${(share * 100).toFixed(1)} %`
}
