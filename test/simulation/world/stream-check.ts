import { queryStream } from '../../../src/stream/query.ts'
import type { Listed } from '../../faults/chaos/streams/checker.ts'
import { type StreamCluster, StreamWorkload, TENANT } from '../../faults/chaos/streams/workload.ts'
import type { Dial } from '../../faults/durability/peer.ts'
import { checkDisk } from './disks.ts'
import { Faults } from './faults.ts'
import { Violation } from './history.ts'
import { oneOf, type Plan, planOf } from './plan.ts'
import type { Counts } from './run.ts'
import { settledCluster } from './settled-cluster.ts'
import type { BrokerWorld } from './world.ts'

/** Every run has these. They excuse nothing. */
const RANGE_OPERATIONS: Plan['meanMs'] = { transfer: 500, split: 1_000, merge: 400, move: 1_000 }
const SPLIT_EVERY_MS = 400
const SETTLE_MS_MAX = 120_000
const POLL_MS = 1_000

export interface StreamRunOptions extends Partial<Plan> {
  settleMsMax?: number
  /** Receives each log line of the nodes. */
  tell?: (line: string) => void
}

/** Runs one seed of the stream workload under faults, and checks guarantee M14. Throws if it is violated. */
export async function runStreams(seed: number, options: StreamRunOptions = {}): Promise<Counts> {
  const { settleMsMax = SETTLE_MS_MAX, tell, ...given } = options
  const drawn = planOf(seed, given)
  const plan = { ...drawn, meanMs: given.meanMs ?? { ...(seed % 4 === 1 ? {} : drawn.meanMs), ...RANGE_OPERATIONS } }
  const it = await settledCluster(seed, plan.nodes)
  const { world } = it
  if (tell !== undefined) it.onLogLine = tell
  const workload = new StreamWorkload(
    clusterOf(it, (fromMs, untilMs) => faults.broken(fromMs, untilMs)),
    plan.durationMs,
  )
  const missed = new Map<string, number>()
  it.onEvent = (_, event) => {
    if (event.type !== 'stream.missed') return
    missed.set(event.clientId, (missed.get(event.clientId) ?? 0) + event.detail.count)
  }
  await world.resolve(workload.start())
  workload.begin()
  const faults = new Faults(plan, it)
  for (let ms = 0; ms < plan.durationMs; ms += SPLIT_EVERY_MS) {
    await world.run(SPLIT_EVERY_MS)
    const key = workload.splitKey()
    // Only the range's leader succeeds, unless it meets a fault or another range operation.
    for (const { node } of it.up) {
      node!.ranges.store.split('stream', key).then(
        () => it.count('segment split'),
        () => {},
      )
    }
  }
  faults.calm()
  workload.calm()
  const problem = async () => {
    if (!it.up.every(({ node }) => node!.ready)) return 'a node is not ready'
    if (workload.waiting !== null) return workload.waiting
    const violations = await world.resolve(workload.verify().catch((error: unknown) => [`lost: ${error}`]))
    // Only a missing message can still arrive.
    const final = violations.find((violation) => !violation.startsWith('lost'))
    if (final !== undefined) throw new Violation(`M14: ${final}`)
    return violations[0] ?? it.up.map(checkDisk).find((what) => what !== null) ?? null
  }
  // Two clean checks in a row, so that a late repeat is found too.
  const endMs = world.elapsedMs + settleMsMax
  for (let passed = 0; passed < 2;) {
    await world.run(POLL_MS)
    const what = await problem()
    passed = what === null ? passed + 1 : 0
    if (what !== null && world.elapsedMs > endMs) throw new Violation(`M14: ${what}`)
  }
  for (const [clientId, skipped] of workload.skipped) {
    const counted = missed.get(clientId) ?? 0
    if (counted < skipped)
      throw new Violation(`M14: ${clientId} missed ${skipped} records, but ${counted} were counted`)
  }
  const streamRanges = it.up.flatMap(({ node }) => node!.ranges.led('stream')).length
  return { ...it.counts, ...workload.counts, streamRanges }
}

export function clusterOf(it: BrokerWorld, failed: StreamCluster['failed']): StreamCluster {
  const { world } = it
  const streams = () => oneOf(world.random, it.up).node!.dataPlane.parts.streams
  return {
    failed,
    dial: dialAny(it),
    random: world.random,
    now: () => world.elapsedMs,
    later: (ms, callback) => void world.clock.after(ms, callback),
    create: async (definition) => (await streams().catalog.create({ ...definition, tenant: TENANT })).id,
    list: async (name, identify) => {
      const { catalog, store } = streams()
      const stream = (await catalog.find(TENANT, name))!
      const query = { filter: null, fromMs: null, toMs: null, reverse: false, limit: 100 + world.random.below(400) }
      const listed: Listed[] = []
      let cursor: string | null = null
      do {
        const page = await queryStream(store, stream, { ...query, cursor })
        for (const { message, ...place } of page.records) {
          const { topic, payload } = message
          listed.push({ ...place, topic, id: identify({ topic, payload: Buffer.from(payload).toString() }) })
        }
        cursor = page.next
      } while (cursor !== null)
      return listed
    },
  }
}

/** Connects to a random node, which may be down. */
function dialAny(it: BrokerWorld): Dial {
  return ({ onData, onClose }) => {
    const machine = oneOf(it.world.random, it.machines)
    const socket = it.dial(machine, { leaving: (bytes) => () => onData(bytes), closed: onClose })
    if (socket === null) it.world.defer(onClose)
    return { node: machine.name, write: (bytes) => socket?.send(bytes), destroy: () => socket?.cut() }
  }
}
