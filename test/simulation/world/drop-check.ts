import type { TenantId } from '../../../src/domain/ids.ts'
import { groupSource } from '../../../src/features/dead-letters/admin.ts'
import { isStored, type QueuePlan } from '../../faults/chaos/consumers/plan.ts'
import { ConsumerWorkload, filterOf, TENANT as TENANT_NAME } from '../../faults/chaos/consumers/workload.ts'
import { idOf } from '../../faults/durability/peer.ts'
import { drawScenario, LARGE_QUEUE, type Scenario } from './consumer-scenario.ts'
import { checkDisk } from './disks.ts'
import { Faults } from './faults.ts'
import { Violation } from './history.ts'
import { oneOf, type Plan, planOf } from './plan.ts'
import type { Counts } from './run.ts'
import { settle } from './settled-cluster.ts'
import { STORING_MS } from './setup.ts'
import { costsOf } from './slowness.ts'
import { clusterOf, type StreamRunOptions } from './stream-check.ts'
import { BrokerWorld } from './world.ts'

const TENANT = TENANT_NAME as TenantId
const PREFIX = 'c'
/** Clients are much closer to their node than a commit takes, so a feed that waits for storage falls behind. */
const CLIENT_DELAY_MS_MAX = 0.5
const SETTLE_MS_MAX = 120_000
/** A slow node closes a connection within this time of its event. */
const MOVE_MS = 1_000
const POLL_MS = 500
/** Of each kind of violation. */
const SHOWN_MAX = 5

/** The seed decides whatever is not given. */
export type ConsumerRunOptions = StreamRunOptions & Partial<Scenario>

/** Runs one seed of the consumer workload, and checks guarantee M16. Throws if it is violated. */
export async function runConsumers(seed: number, options: ConsumerRunOptions = {}): Promise<Counts> {
  const { settleMsMax = SETTLE_MS_MAX, tell, ...given } = options
  const scenario = {
    ...drawScenario(seed, given.meanMs?.['slow node'] !== undefined),
    ...given,
    ...(given.divides && { queueMessagesMax: LARGE_QUEUE }),
  }
  const plan = planOf(seed, { delayMsMax: CLIENT_DELAY_MS_MAX, ...faultsOf(seed, scenario.durationMs), ...scenario })
  const it = await settle(new BrokerWorld({ seed, nodes: plan.nodes, ...costsOf(plan) }))
  const { world } = it
  if (tell !== undefined) it.onLogLine = tell
  await prepare(it, scenario)
  const workload = new ConsumerWorkload({
    ...clusterOf(it, (fromMs, untilMs) => faults.broken(fromMs, untilMs)),
    ...scenario,
    limits: scenario,
    prefix: PREFIX,
    wasMoved: recordMoves(it),
    deadLetters: (queue) => deadLettersOf(it, queue),
  })
  await world.resolve(workload.start())
  const faults = new Faults(plan, it)
  const startMs = world.elapsedMs
  await world.resolve(workload.load(scenario.rates, plan.durationMs), Number.POSITIVE_INFINITY)
  faults.calm()
  const violations = await world.resolve(workload.drain(settleMsMax), Number.POSITIVE_INFINITY)
  for (const endMs = world.elapsedMs + settleMsMax; violations.length === 0; await world.run(POLL_MS)) {
    const problem = (await findBacklog(it)) ?? it.up.map(checkDisk).find((what) => what !== null)
    if (problem === undefined) break
    if (world.elapsedMs > endMs) violations.push(problem)
  }
  for (const { text, excuse } of workload.checkJobs()) {
    if (excuse === null) violations.push(text)
    else it.count(`excused: ${excuse}`)
  }
  if (violations.length === 0) return { ...it.counts, ...workload.counts }
  const context = `The load began at ${startMs.toFixed(0)} ms: ${JSON.stringify(scenario)}`
  throw new Violation(`M16: ${[...firstOfEachKind(violations), context].join('\n')}`)
}

/** Odd seeds have only range operations, which excuse nothing. In half of the others, nodes die for longer than their lease. */
function faultsOf(seed: number, durationMs: number): Partial<Plan> {
  if (seed % 2 === 1) return { meanMs: { transfer: durationMs / 3, move: durationMs / 2 } }
  if (seed % 4 === 2) return { meanMs: { crash: durationMs / 2 }, patience: 10 }
  const usual = planOf(seed)
  const stretch = Math.max(1, durationMs / usual.durationMs)
  return { meanMs: Object.fromEntries(Object.entries(usual.meanMs).map(([fault, ms]) => [fault, ms * stretch])) }
}

async function prepare(it: BrokerWorld, scenario: Scenario): Promise<void> {
  const { queues, queueMessagesMax, queueDropPolicy, ackTimeoutSeconds, sendMaximum } = scenario
  const groupOrderKeys = queues
    .filter(
      ({ name, orderKey, declared }) =>
        orderKey && !declared && !(orderKey === 'publisher' && name.startsWith('$oshare')),
    )
    .map((queue) => `${groupOf(queue)}:${queue.orderKey}`)
  const settings = {
    queueMessagesMax,
    queueDropPolicy,
    ackTimeoutSeconds,
    sendMaximum,
    groupOrderKeys,
  }
  it.wires.delayMs = scenario.apartMs
  const writeMsMax = oneOf(it.world.random, [5, 20])
  for (const { node, process } of it.machines) {
    node!.configure({ [TENANT]: settings })
    process.writeMsMax = writeMsMax
  }
  await it.world.run(STORING_MS)
  for (const queue of queues) {
    const { declared, orderKey = 'none' } = queue
    it.count(`queues: ${declared ? 'declared' : isStored(queue) ? 'stored' : 'in memory'}`)
    if (declared === undefined) continue
    const definition = {
      filter: filterOf(PREFIX),
      orderKey,
      ackTimeoutSeconds,
      dropPolicy: queueDropPolicy,
      ...declared,
    }
    await it.world.resolve(it.up[0]!.node!.dataPlane.parts.groups.create(TENANT, groupOf(queue), definition))
  }
}

function recordMoves(it: BrokerWorld): (clientId: string, atMs: number) => boolean {
  const moves: { clientId: string; atMs: number }[] = []
  it.onEvent = (_node, event) => {
    if (event.type !== 'client.disconnected' || !event.detail.message.includes('slower than its peers')) return
    moves.push({ clientId: event.clientId, atMs: it.world.elapsedMs })
    it.count('excused: client moved by a slow node')
  }
  return (clientId, atMs) => moves.some((move) => move.clientId === clientId && Math.abs(move.atMs - atMs) < MOVE_MS)
}

/** Returns none while the range is unavailable. The workload calls again for as long as a message is missing. */
async function deadLettersOf({ up }: BrokerWorld, queue: QueuePlan): Promise<string[]> {
  const group = { tenant: TENANT, group: groupOf(queue), filter: filterOf(PREFIX), ordered: false }
  const page = await up[0]!
    .node!.dataPlane.parts.inbox.deadLetters.list(groupSource(group).key, { after: 0, limit: 1_000 })
    .catch(() => null)
  return page?.entries.map(({ message }) => idOf({ payload: Buffer.from(message!.payload) })) ?? []
}

/** Describes a queue that still stores messages. */
async function findBacklog({ world, up }: BrokerWorld): Promise<string | undefined> {
  const listed = up[0]!.node!.dataPlane.parts.inbox.queues.list(TENANT, { kind: null, sort: 'messages', limit: 1 })
  const described = listed.then(
    ({ queues: [deepest] }) =>
      deepest?.messages ? `stuck: ${deepest.name} keeps ${deepest.messages} messages` : undefined,
    (error) => `stuck: the queues cannot be listed: ${error}`,
  )
  return await world.resolve(described)
}

function groupOf({ name }: QueuePlan): string {
  return name.split('/')[1]!
}

function firstOfEachKind(violations: readonly string[]): string[] {
  const counts = new Map<string, number>()
  return violations.filter((violation) => {
    const kind = violation.split(':', 1)[0]!
    counts.set(kind, (counts.get(kind) ?? 0) + 1)
    return counts.get(kind)! <= SHOWN_MAX
  })
}
