/** `api-sessions`: what operators ask over HTTP, of three nodes with very many sessions. */

import type { Command } from 'commander'
import { keepAwake } from '../brokers/child.ts'
import { Flock } from '../cluster/local-cluster.ts'
import { disconnectPacket } from '../generator/codec.ts'
import { clockMicros, LatencyRecorder } from '../generator/latency.ts'
import { Link, setOnLost } from '../generator/link.ts'
import { getPage } from '../http.ts'
import { figure, table } from '../report.ts'

interface Load {
  sessions: number
  /** Of them, clients that are connected, and whose sessions end with their connections. */
  online: number
  fillSeconds: number
  rounds: number
  set: string[]
}

/** Answers that operators wait for, and the longest that they are to wait, ms. */
const questions = [
  { name: 'page of 100', goalMs: 50, path: (client: string) => `/sessions?limit=100&after=${client}` },
  { name: 'page of 100 online', goalMs: 50, path: (client: string) => `/sessions?state=online&after=${client}` },
  { name: 'page of 100 offline', goalMs: 50, path: (client: string) => `/sessions?state=offline&after=${client}` },
  { name: 'by client id', goalMs: 10, path: (client: string) => `/sessions/${client}` },
  { name: 'by prefix', goalMs: 10, path: (client: string) => `/sessions?limit=10&prefix=${client}` },
  { name: 'explain', goalMs: 10, path: (_: string, topic: string) => `/explain?topic=${topic}` },
]

const underWay = 128
/** One client of so many subscribes, and as many share a topic: connected ones, and stored ones. */
const step = 100
const sharing = 10
/** Loopback has 28,000 ports per source address, and a closed one rests for a minute. */
const sourceAddresses = 200

export function sessionsCommand(program: Command): void {
  program
    .command('api-sessions')
    .description('pages, searches and explanations over HTTP, of three nodes with many sessions')
    .option('--sessions <n>', 'in all', Number, 100_000)
    .option('--online <n>', 'of them connected', Number, 15_000)
    .option('--fill-seconds <n>', 'ask with as many as there are by then', Number, 300)
    .option('--rounds <n>', 'requests of each kind, one after the other', Number, 300)
    .option('--set <key=value>', 'setting of FlockMQ, may be repeated', (value, all: string[]) => [...all, value], [])
    .action(async (load: Load) => void process.stdout.write(`${await measure(load)}\n`))
}

async function measure(load: Load): Promise<string> {
  const flock = await Flock.start({ nodes: 3, set: load.set, nodeOptions: [] })
  const letSleep = keepAwake()
  try {
    const began = performance.now()
    const sessions = await fill(flock, load)
    process.stderr.write(`${sessions} sessions after ${figure((performance.now() - began) / 1000)} s\n`)
    const rows: string[][] = []
    for (const question of questions) {
      const { p50, p99 } = await ask(flock, { sessions, rounds: load.rounds }, question.path)
      const met = p99 <= question.goalMs * 1000 ? 'met' : 'missed'
      rows.push([question.name, figure(p50 / 1000), figure(p99 / 1000), String(question.goalMs), met])
    }
    return table(['answer', 'p50 ms', 'p99 ms', 'goal ms', ''], rows)
  } finally {
    // Who is connected learns of the end by it.
    setOnLost(() => {})
    await Promise.all([flock.stop(), letSleep()])
  }
}

/** Clients go round the nodes. Resolves with how many there are. */
async function fill(flock: Flock, { sessions, online, fillSeconds }: Load): Promise<number> {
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
  await Promise.all(Array.from({ length: underWay }, worker))
  return next
}

/** Evenly among all. */
function isOnline(i: number, { sessions, online }: Pick<Load, 'sessions' | 'online'>): boolean {
  return Math.floor(((i + 1) * online) / sessions) > Math.floor((i * online) / sessions)
}

async function ask(
  flock: Flock,
  { sessions, rounds }: Pick<Load, 'sessions' | 'rounds'>,
  pathOf: (client: string, topic: string) => string,
) {
  const latency = new LatencyRecorder()
  const warmup = Math.ceil(rounds / 10)
  for (let round = -warmup; round < rounds; round++) {
    // By steps that meet all parts of the list, and all nodes.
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
