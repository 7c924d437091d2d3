/** Draws the queues, the consumers and the load of one seed. */
import { type Random, seededRandom } from '../../../src/base/time/clock.ts'
import type { QueueLimits } from '../../faults/chaos/consumers/checker.ts'
import {
  type Action,
  type ConsumerPlan,
  fixedQueues,
  type QueueName,
  type QueuePlan,
  type Step,
  UNSTATED,
} from '../../faults/chaos/consumers/plan.ts'
import { QUEUE_MESSAGES_MAX } from '../../faults/chaos/consumers/workload.ts'
import { oneOf } from './plan.ts'

export interface Scenario extends QueueLimits {
  queues: readonly QueuePlan[]
  /** The steps of the load, in publishes per second. */
  rates: readonly number[]
  durationMs: number
  /** For these four, see `ConsumerCluster`. */
  burstMs: number
  devices: number
  ackTimeoutSeconds: number
  sendMaximum: number
  /** The delay between nodes, or null for that of the clients. */
  apartMs: number | null
  divides: boolean
}

/** A limit that no run reaches. Only such queues are divided. */
export const LARGE_QUEUE = 100_000

/**
 * Longer jobs come with a lower rate and a longer run, so that every seed has a few hundred messages. At the highest
 * rate, more than a window of 20 arrives during a commit of distant nodes.
 */
const TEMPOS = [
  { jobMsMax: 5, rate: 1_000, durationMs: 1_500, queueMessagesMax: 3 * QUEUE_MESSAGES_MAX },
  { jobMsMax: 50, rate: 200, durationMs: 3_500, queueMessagesMax: QUEUE_MESSAGES_MAX },
  { jobMsMax: 400, rate: 100, durationMs: 5_000, queueMessagesMax: 200 },
  { jobMsMax: 2_000, rate: 40, durationMs: 10_000, queueMessagesMax: 200 },
  { jobMsMax: 10_000, rate: 20, durationMs: 25_000, queueMessagesMax: 200 },
] as const
/** This many publishes share their commits, which take most of a seed's CPU time. */
const BURST = 12
const QUEUES = 2

/** Returns a scenario with the named parameter sets of the chaos test, or with all of them. */
export function fixedScenario(names?: readonly QueueName[]): Scenario {
  return {
    queues: fixedQueues(names),
    rates: [200],
    durationMs: 4_000,
    queueMessagesMax: QUEUE_MESSAGES_MAX,
    queueDropPolicy: 'oldest',
    divides: false,
    burstMs: 20,
    devices: 0,
    ackTimeoutSeconds: 0,
    sendMaximum: UNSTATED,
    apartMs: null,
  }
}

/** @param isLong whether the caller extends the run, so that only the two lowest rates are affordable */
export function drawScenario(seed: number, isLong = false): Scenario {
  const random = seededRandom(seed * 104_729 + 17)
  const { jobMsMax, rate, durationMs, queueMessagesMax } = oneOf(random, isLong ? TEMPOS.slice(-2) : TEMPOS)
  const isLarge = chance(random, 0.4)
  const rates = Array.from({ length: 4 }, () => rate * oneOf(random, [0.02, 0.3, 1, 1, 1]))
  return {
    rates,
    durationMs,
    queueMessagesMax: isLarge ? LARGE_QUEUE : queueMessagesMax,
    queueDropPolicy: oneOf(random, ['oldest', 'oldest', 'newest', 'refuse']),
    divides: isLarge && chance(random, 0.4),
    burstMs: (1_000 * BURST) / rate,
    devices: oneOf(random, [1, 2, 8]),
    ackTimeoutSeconds: chance(random, 0.25) ? Math.ceil((jobMsMax * oneOf(random, [0.5, 3])) / 1_000) + 1 : 0,
    sendMaximum: chance(random, 0.1) ? 50 : UNSTATED,
    apartMs: chance(random, 0.25) ? 20 : null,
    queues: Array.from({ length: QUEUES }, (_, i) => drawQueue(random, `q${i + 1}`, jobMsMax)),
  }
}

function drawQueue(random: Random, name: string, jobMsMax: number): QueuePlan {
  const kind = oneOf(random, ['session', 'group', 'group', 'declared'] as const)
  const isOrdered = kind !== 'session' && chance(random, 0.6)
  const draw = () => drawConsumer(random, jobMsMax, kind !== 'session' && !isOrdered)
  if (kind === 'session') return { name, consumers: [{ ...draw(), script: drawUpsets(random) }] }

  const replica = chance(random, 0.6) ? draw() : null
  const consumers = drawScripts(random).map((script): ConsumerPlan => ({ ...(replica ?? draw()), script }))
  const orderKey = oneOf(random, ['publisher', 'topic', 'level3'] as const)
  const plan = { name: `$share/${name}`, consumers, ...(isOrdered && { orderKey }) }
  if (kind === 'declared') {
    const declared = { window: oneOf(random, [1, 8, 32, 32, 200]), attemptsMax: oneOf(random, [2, 3, 5]) }
    return { ...plan, declared, ...(chance(random, 0.5) && { badJob: 1 + random.below(40) }) }
  }
  // An undeclared group lasts only as long as one of its sessions.
  const hasQueue = !consumers.every(({ transient }) => transient)
  consumers[0] = hasQueue ? { ...consumers[0]!, transient: false } : { ...consumers[0]!, script: [] }
  return isOrdered && chance(random, 0.5) ? { ...plan, name: `$oshare/${name}` } : plan
}

function drawConsumer(random: Random, jobMsMax: number, mayForget: boolean): ConsumerPlan {
  const version = oneOf(random, [4, 5, 5] as const)
  const qos = oneOf(random, [1, 1, 2] as const)
  const jobMs = Math.ceil(jobMsMax * oneOf(random, [0, 0.05 + random.float() / 2, 0.5, 1]))
  const receiveMaximum = version === 5 ? oneOf(random, [1, 2 + random.below(30), 100, 1_000, UNSTATED]) : UNSTATED
  return {
    version,
    qos,
    receiveMaximum,
    transient: chance(random, 0.3),
    workMs: chance(random, 0.5) ? jobMs : [jobMs / 10, jobMs],
    parallel: oneOf(random, [1, 1, 2 + random.below(30), UNSTATED]),
    batch: chance(random, 0.2) ? 2 + random.below(40) : 1,
    ...(mayForget && qos === 1 && receiveMaximum > 1 && chance(random, 0.1) && { forgets: 1 + random.below(20) }),
  }
}

/** Returns a script for each member of a group. The first one subscribes before the load, and at least one works at its end. */
function drawScripts(random: Random): Step[][] {
  const size = 1 + random.below(4)
  const each = (script: (i: number) => Step[]) => Array.from({ length: size }, (_, i) => script(i))
  const leave = oneOf(random, ['stop', 'stop', 'crash'] as const)
  const at = 0.1 + 0.4 * random.float()
  const gap = 0.1 * random.float()
  switch (oneOf(random, ['upsets', 'scale up', 'scale down', 'rolling', 'in place', 'to zero'] as const)) {
    case 'upsets':
      return each(() => drawUpsets(random))
    case 'scale up':
      return [[], ...each((i) => [[at + i * gap, 'join']])]
    case 'scale down':
      return [drawUpsets(random), ...each((i) => [[at + i * gap, leave]])]
    case 'rolling': {
      const surge = gap * random.float()
      return [...each((i) => [[at + i * gap + surge, leave]]), ...each((i) => [[at + i * gap, 'join']])]
    }
    case 'in place':
      return each((i) => [[at + i * gap, leave === 'stop' ? 'restart' : 'drop']])
    case 'to zero':
      return [...each(() => [[at / 4, leave]]), ...each((i) => [[at + 0.15 + i * gap, 'join']])]
  }
}

const UPSETS: readonly (readonly Action[])[] = [
  ['drop'],
  ['restart'],
  ['pause', 'resume'],
  ['stop', 'join'],
  ['crash', 'join'],
]

function drawUpsets(random: Random): Step[] {
  const actions = Array.from({ length: oneOf(random, [0, 0, 1, 2, 4]) }, () => oneOf(random, UPSETS)).flat()
  const times = actions.map(() => random.float()).sort((a, b) => a - b)
  return actions.map((action, i) => [times[i]!, action])
}

function chance(random: Random, share: number): boolean {
  return random.float() < share
}
