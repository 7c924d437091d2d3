/** Describes the queues of the consumer workload as data. The simulator draws such plans, and the chaos test uses the fixed ones. */
import type { SubscriberOptions } from '../../durability/subscriber.ts'
import type { WorkHabits } from './worker.ts'

/**
 * - `stop`: finishes its running jobs, and sends DISCONNECT.
 * - `restart`: the same, and then connects again.
 * - `crash`: breaks its connection, and stays offline until it `join`s.
 * - `drop`: breaks its connection, and connects again.
 */
export type Action = 'join' | 'stop' | 'restart' | 'crash' | 'drop' | 'pause' | 'resume'

/** An action, and its time as a share of the load's duration. */
export type Step = readonly [at: number, action: Action]

export interface ConsumerPlan
  extends Pick<WorkHabits<string>, 'workMs' | 'parallel' | 'batch' | 'forgets'>,
    Pick<SubscriberOptions, 'version' | 'qos' | 'receiveMaximum' | 'transient'> {
  /** The mean time between two losses of its connection. */
  roamMs?: number
  /** In the order of time. Unless the first step is `join`, it subscribes before the load. */
  script?: readonly Step[]
}

export interface QueuePlan {
  /** `$share/NAME` or `$oshare/NAME` for a group. Any other name is a session, which has one consumer. */
  name: string
  consumers: readonly ConsumerPlan[]
  /** Set for an ordered group. The third level of a topic names a device. */
  orderKey?: 'publisher' | 'topic' | 'level3'
  /** Set for a declared group. */
  declared?: { window: number; attemptsMax: number }
  /** The message with this number, of the first publisher, crashes every worker that runs it. */
  badJob?: number
}

/** The Receive Maximum of a client that states no window. */
export const UNSTATED = 65_535

export function isGroup({ name }: QueuePlan): boolean {
  return name.startsWith('$')
}

export function joinsLater({ script }: ConsumerPlan): boolean {
  return script?.[0]?.[1] === 'join'
}

/** Whether the queue is on disk throughout the load. */
export function isStored(plan: QueuePlan): boolean {
  const { declared, consumers, orderKey } = plan
  if (isGroup(plan) && orderKey !== undefined) return true
  return declared !== undefined || consumers.some((consumer) => !consumer.transient && !joinsLater(consumer))
}

const V3 = { version: 4, qos: 1 } as const
const WINDOW_1 = { version: 5, qos: 1, receiveMaximum: 1 } as const
const WINDOW_20 = { version: 5, qos: 1, receiveMaximum: 20 } as const
const ROAMS = { roamMs: 1_500 }

/** An interruption for a third of the load, which lets a queue overflow. */
function interrupted(begin: Action, end: Action): Step[] {
  return [
    [0.06, begin],
    [0.4, end],
  ]
}

const PAUSING = { ...WINDOW_20, script: interrupted('pause', 'resume') }

const FIXED = {
  'window-1': [WINDOW_1],
  'window-20': [WINDOW_20],
  'window-1-qos2': [{ ...WINDOW_1, qos: 2 }],
  'roaming-qos2': [{ ...WINDOW_20, ...ROAMS, qos: 2 }],
  slow: [{ ...V3, workMs: 20 }],
  pausing: [PAUSING],
  'leaving-qos2': [{ ...V3, qos: 2, script: interrupted('stop', 'join') }],
  batching: [{ ...V3, batch: 50 }],
  forgetful: [{ ...V3, forgets: 7 }],
  '$share/window-1': [WINDOW_1],
  '$share/pausing': [PAUSING],
  '$share/hanging': [
    { ...V3, script: [[0.06, 'pause']] },
    { ...WINDOW_20, forgets: 3 },
    { ...WINDOW_20, batch: 10 },
  ],
  '$share/slow': [
    { ...V3, ...ROAMS, workMs: 40 },
    { ...WINDOW_1, workMs: 40 },
  ],
  '$share/qos2': [
    { ...WINDOW_1, qos: 2 },
    { ...WINDOW_20, ...ROAMS, qos: 2 },
    { ...V3, qos: 2, script: interrupted('crash', 'join') },
  ],
  '$oshare/ordered': [WINDOW_1, { ...WINDOW_20, ...ROAMS }],
  '$oshare/alone': [PAUSING],
} satisfies Record<string, ConsumerPlan[]>
export type QueueName = keyof typeof FIXED

/** Returns the named parameter sets, or all of them. */
export function fixedQueues(names: readonly QueueName[] = Object.keys(FIXED) as QueueName[]): QueuePlan[] {
  return names.map((name) => ({
    name,
    consumers: FIXED[name],
    ...(name.startsWith('$oshare') && { orderKey: 'publisher' }),
  }))
}
