/** The workloads on which builds are compared. They are plain data, so every build gets the same ones. */
import { type Random, seededRandom } from '../../../src/base/time/clock.ts'
import type { WorkHabits } from '../../faults/chaos/consumers/worker.ts'

export interface ConsumerPlan extends Pick<WorkHabits<number>, 'workMs' | 'parallel' | 'lateMs' | 'batch' | 'batchMs'> {
  version: 4 | 5
  /** The Receive Maximum. */
  window?: number
  /** When it connects, counted from the start of the load. Default: before the load. */
  joinsMs?: number
  keepAliveSeconds?: number
  /** It reads a PINGRESP only after it has handled all earlier messages, like mqtt.js with `handleMessage`. */
  blocks?: boolean
}

export interface Scenario {
  nodes: 1 | 3
  queue: 'session' | 'group' | 'ordered group'
  /** Declares the group, with default settings. Its members then have clean sessions. */
  isDeclared?: true
  /** The jobs with these numbers, counted from 0, crash every consumer. Each has an ordering key of its own. */
  badJobs?: [first: number, last: number]
  /** Every job crashes its consumer during this time, counted from the start of the load. */
  outageMs?: [from: number, to: number]
  qos: 1 | 2
  limit: number
  policy: 'oldest' | 'newest' | 'refuse'
  /** The messages that are queued before any consumer connects. */
  backlog: number
  /** Consecutive phases with an even rate each. */
  load: [messages: number, seconds: number][]
  consumers: ConsumerPlan[]
}

const DEFAULTS = { nodes: 1, queue: 'session', qos: 1, limit: 10_000, policy: 'oldest', backlog: 0 } as const
const UNBOUNDED = 100_000
const WORKER: ConsumerPlan = { version: 5, workMs: 50 }
const THREE_WORKERS = [WORKER, WORKER, WORKER]
const WORK_QUEUE = { ...DEFAULTS, isDeclared: true, load: [[540, 270]] } satisfies Partial<Scenario>

/** Consumers that some release served badly. Every comparison includes them. */
export const KNOWN_SCENARIOS: Record<string, Scenario> = {
  'slow-session': { ...DEFAULTS, load: [[20_000, 5]], consumers: [{ version: 4, workMs: 50 }] },
  'late-joiner': {
    ...DEFAULTS,
    queue: 'group',
    load: [[6_000, 2]],
    consumers: [
      { version: 4, workMs: 100 },
      { version: 4, workMs: 2, joinsMs: 5_000 },
    ],
  },
  'blocked-pings': {
    ...DEFAULTS,
    load: [[7_000, 2]],
    consumers: [{ version: 4, workMs: 50, keepAliveSeconds: 60, blocks: true }],
  },
  'large-batches': {
    ...DEFAULTS,
    queue: 'group',
    limit: 1_000_000,
    backlog: 9_000,
    load: [],
    consumers: [{ version: 5, window: 6_000, batch: 3_000 }],
  },
  surge: {
    ...DEFAULTS,
    limit: 2_000,
    load: [
      [30, 15],
      [4_000, 20],
    ],
    consumers: [{ version: 4, workMs: [1_000, 10_000], parallel: UNBOUNDED }],
  },
  'long-jobs': {
    ...DEFAULTS,
    queue: 'group',
    backlog: 1_000,
    load: [],
    consumers: [
      { version: 4, workMs: 40_000 },
      { version: 4, workMs: 10, joinsMs: 45_000 },
    ],
  },
  'bad-jobs': { ...WORK_QUEUE, queue: 'group', badJobs: [10, 14], consumers: [WORKER] },
  'bad-jobs-ordered': { ...WORK_QUEUE, queue: 'ordered group', badJobs: [10, 19], consumers: THREE_WORKERS },
  outage: { ...WORK_QUEUE, queue: 'group', outageMs: [10_000, 210_000], consumers: THREE_WORKERS },
  'outage-ordered': { ...WORK_QUEUE, queue: 'ordered group', outageMs: [10_000, 210_000], consumers: THREE_WORKERS },
}

/** Most queues are smaller than the default, because the cost of a simulation grows with its messages. */
export function randomScenario(seed: number): Scenario {
  const random = seededRandom(seed)
  const queue = pick(random, ['session', 'session', 'session', 'group', 'group', 'ordered group'])
  const limit = pick(random, [500, 1_200, 1_200, 2_000, 2_000, 4_000, 10_000])
  const messages = Math.min(8_000, limit * pick(random, [0.4, 0.7, 1, 1.5, 2]))
  const shapes: Pick<Scenario, 'backlog' | 'load'>[] = [
    { backlog: 0, load: [[messages, 2]] },
    {
      backlog: 0,
      load: [
        [messages / 2, 1],
        [0, pick(random, [10, 40])],
        [messages / 2, 1],
      ],
    },
    {
      backlog: 0,
      load: [
        [20, 10],
        [messages, pick(random, [5, 20])],
      ],
    },
    { backlog: 0, load: [[messages, 30]] },
    { backlog: Math.min(limit, messages), load: [] },
    { backlog: messages / 2, load: [[messages / 2, 15]] },
  ]
  return {
    nodes: pick(random, [1, 1, 1, 1, 3]),
    queue,
    qos: pick(random, [1, 1, 1, 1, 2]),
    limit,
    policy: pick(random, ['oldest', 'oldest', 'oldest', 'newest', 'refuse']),
    ...pick(random, shapes),
    consumers: Array.from({ length: queue === 'session' ? 1 : 1 + random.below(3) }, (_, index) => ({
      ...randomConsumer(random, messages),
      ...(index > 0 && random.below(2) === 0 && { joinsMs: pick(random, [3_000, 15_000]) }),
    })),
  }
}

function randomConsumer(random: Random, messages: number): ConsumerPlan {
  // The time per job with which a serial consumer needs between 2 s and 150 s for all messages.
  const workMs = Math.ceil(pick(random, [2_000, 20_000, 60_000, 150_000]) / messages)
  const parallel = pick(random, [8, 50, 200])
  const batch = Math.min(messages / 2, pick(random, [20, 100, 500, 3_000]))
  const habits = pick<Partial<ConsumerPlan>>(random, [
    { workMs },
    { workMs, blocks: true },
    { workMs: [workMs / 2, workMs * 1.5], blocks: true },
    { workMs: Math.min(10_000, workMs * parallel), parallel },
    { workMs: pick(random, [200, 2_000, [1_000, 10_000]]), parallel: UNBOUNDED },
    { batch, batchMs: pick(random, [1_000, 5_000]) },
    { batch },
  ])
  const version = pick(random, [4, 5, 5])
  const window = habits.batch ? 2 * batch : pick(random, [1, 20, 200, 1_000, 6_000])
  return {
    version,
    ...(version === 5 && random.below(2) === 0 && { window }),
    ...habits,
    lateMs: pick(random, [0, 0, 20, 200]),
    keepAliveSeconds: pick(random, [0, 10, 30, 60, 60]),
  }
}

function pick<const T>(random: Random, choices: readonly T[]): T {
  return choices[random.below(choices.length)]!
}
