/** The `api-sessions` benchmark: latency of session queries over HTTP, on three nodes with many sessions. */

import type { Command } from 'commander'
import { disconnectPacket } from '../../../src/loadgen/codec.ts'
import { clockMicros, LatencyRecorder } from '../../../src/loadgen/latency.ts'
import { Link, setOnLost } from '../../../src/loadgen/link.ts'
import { LocalCluster } from '../../harness/brokers/local-cluster.ts'
import { keepAwake } from '../../harness/child.ts'
import { getPage } from '../../harness/http.ts'
import { formatNumber, table } from '../../harness/report.ts'

interface Load {
  sessions: number
  /** How many of the sessions are connected. These are clean sessions, and the rest are persistent and offline. */
  online: number
  fillSeconds: number
  rounds: number
  set: string[]
}

/** The queries to measure, each with its p99 target. */
const queries = [
  { name: 'page of 100', goalMs: 50, path: (client: string) => `/sessions?limit=100&after=${client}` },
  { name: 'page of 100 online', goalMs: 50, path: (client: string) => `/sessions?state=online&after=${client}` },
  { name: 'page of 100 offline', goalMs: 50, path: (client: string) => `/sessions?state=offline&after=${client}` },
  { name: 'by client id', goalMs: 10, path: (client: string) => `/sessions/${client}` },
  { name: 'by prefix', goalMs: 10, path: (client: string) => `/sessions?limit=10&prefix=${client}` },
  { name: 'explain', goalMs: 10, path: (_: string, topic: string) => `/explain?topic=${topic}` },
]

const concurrency = 128
/** Every `step`-th client subscribes, and `sharing` subscribers have the same topic. */
const step = 100
const sharing = 10
/**
 * Spreads connections over source addresses, because each has only 28,000 ports and a closed port stays in TIME_WAIT
 * for a minute.
 */
const sourceAddresses = 200

export function sessionsCommand(program: Command): void {
  program
    .command('api-sessions')
    .description('measure session lists, lookups and explain over HTTP, on three nodes with many sessions')
    .option('--sessions <n>', 'total sessions', Number, 100_000)
    .option('--online <n>', 'how many of the sessions are connected', Number, 15_000)
    .option('--fill-seconds <n>', 'time limit for creating the sessions', Number, 300)
    .option('--rounds <n>', 'sequential requests per query', Number, 300)
    .option('--set <key=value>', 'FlockMQ setting (repeatable)', (value, all: string[]) => [...all, value], [])
    .action(async (load: Load) => void process.stdout.write(`${await measure(load)}\n`))
}

async function measure(load: Load): Promise<string> {
  const flock = await LocalCluster.start({ nodes: 3, set: load.set, nodeOptions: [] })
  const letSleep = keepAwake()
  try {
    const began = performance.now()
    const sessions = await fill(flock, load)
    process.stderr.write(`${sessions} sessions after ${formatNumber((performance.now() - began) / 1000)} s\n`)
    const rows: string[][] = []
    for (const query of queries) {
      const { p50, p99 } = await measureQuery(flock, { sessions, rounds: load.rounds }, query.path)
      const met = p99 <= query.goalMs * 1000 ? 'met' : 'missed'
      rows.push([query.name, formatNumber(p50 / 1000), formatNumber(p99 / 1000), String(query.goalMs), met])
    }
    return table(['answer', 'p50 ms', 'p99 ms', 'goal ms', ''], rows)
  } finally {
    // Stopping the nodes closes the online clients' connections, which is not a failure.
    setOnLost(() => {})
    await Promise.all([flock.stop(), letSleep()])
  }
}

/** Creates the sessions round-robin across the nodes, and returns how many were created. */
async function fill(flock: LocalCluster, { sessions, online, fillSeconds }: Load): Promise<number> {
  const endMs = performance.now() + fillSeconds * 1000
  let next = 0
  const worker = async () => {
    while (next < sessions && performance.now() < endMs) {
      const i = next++
      if (i % 10_000 === 0) process.stderr.write(`${i} sessions\n`)
      const { host, port } = flock.nodes[i % flock.nodes.length]!.target
      const localAddress = `127.0.1.${1 + (i % sourceAddresses)}`
      const stays = isOnline(i, { sessions, online })
      const link = new Link({ host, port, localAddress, version: 5, clientId: nameOf(i), clean: stays })
      await link.open(stays ? {} : { sessionExpirySeconds: 86_400 })
      if (i % step === 0) await link.subscribe([topicOf(i)], 1)
      if (!stays) await link.close(disconnectPacket)
    }
  }
  await Promise.all(Array.from({ length: concurrency }, worker))
  return next
}

/** Spreads the online sessions evenly over all indexes. */
function isOnline(i: number, { sessions, online }: Pick<Load, 'sessions' | 'online'>): boolean {
  return Math.floor(((i + 1) * online) / sessions) > Math.floor((i * online) / sessions)
}

async function measureQuery(
  flock: LocalCluster,
  { sessions, rounds }: Pick<Load, 'sessions' | 'rounds'>,
  pathOf: (client: string, topic: string) => string,
) {
  const latency = new LatencyRecorder()
  const warmup = Math.ceil(rounds / 10)
  for (let round = -warmup; round < rounds; round++) {
    // A prime stride spreads the requests over the whole list.
    const i = ((round + warmup) * 7919) % sessions
    const { host, apiPort } = flock.nodes[(round + warmup) % flock.nodes.length]!.target
    const path = pathOf(nameOf(i), topicOf(i))
    const sentAt = clockMicros()
    await getPage(`http://${host}:${apiPort}/api/v1/tenants/default${path}`)
    if (round >= 0) latency.record(sentAt, clockMicros())
  }
  return latency.summary()!
}

function nameOf(i: number): string {
  return `client-${String(i).padStart(7, '0')}`
}

function topicOf(i: number): string {
  return `bench/${Math.floor(i / step / sharing)}`
}
