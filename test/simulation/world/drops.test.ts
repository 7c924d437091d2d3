import { describe, expect, onTestFinished, test, vi } from 'vitest'
import { AckTimeout } from '../../../src/inbox/feed/core/ack-timeout.ts'
import { Consumer } from '../../../src/inbox/feed/core/consumer.ts'
import { Isolation } from '../../../src/inbox/feed/core/isolation.ts'
import { FullQueues } from '../../../src/inbox/queue/full-queues.ts'
import { type ConsumerPlan, fixedQueues, type QueuePlan } from '../../faults/chaos/consumers/plan.ts'
import { seeds } from '../simulator/seeds.ts'
import { onCommand } from './bugs.ts'
import { fixedScenario, LARGE_QUEUE } from './consumer-scenario.ts'
import { type ConsumerRunOptions, runConsumers } from './drop-check.ts'

const HEALTHY: ConsumerRunOptions = {
  ...fixedScenario(),
  nodes: 3,
  meanMs: {},
  ackTimeoutSeconds: 2,
  settleMsMax: 8_000,
}

test.each(seeds(20, 1))('random consumers get what is guaranteed, seed=%i', async (seed) => {
  expect((await runConsumers(seed)).consumersDeliveries).toBeGreaterThan(0)
})

test('a healthy cluster drops only what its consumers are too slow for', async () => {
  const counts = await runConsumers(1, HEALTHY)
  expect(counts.droppedTooSlow).toBeGreaterThan(0)
  expect(counts.consumersOmittedPubacks).toBe(2)
})

test('queues that refuse publishes drop nothing, also through crashes', async () => {
  const refusal = vi.spyOn(FullQueues.prototype, 'refusal')
  onTestFinished(() => refusal.mockRestore())
  const queues = ['slow', 'leaving-qos2', '$share/slow'] as const
  const counts = await runConsumers(2, {
    ...fixedScenario(queues),
    patience: 1,
    nodes: 3,
    durationMs: 8_000,
    meanMs: { crash: 4_000 },
    queueDropPolicy: 'refuse',
  })
  // Publishers wait for a connected consumer, so they need not see a refusal.
  expect(refusal.mock.results.some(({ value }) => value !== null)).toBe(true)
  expect(counts.crash).toBeGreaterThan(0)
})

const WORKER: ConsumerPlan = { version: 4, qos: 1, workMs: 100 }
const DECLARED = { window: 8, attemptsMax: 2 }

function group(plan: Partial<QueuePlan>): ConsumerRunOptions {
  const queues = [{ name: '$share/jobs', consumers: [WORKER], ...plan }]
  return { queues, rates: [100], durationMs: 1_500, devices: 2, ackTimeoutSeconds: 0, queueMessagesMax: LARGE_QUEUE }
}

test('a declared group keeps its order while all workers hang beyond the timeout', { tags: 'long' }, async () => {
  const hanging: ConsumerPlan = {
    ...WORKER,
    script: [
      [0.1, 'pause'],
      [0.8, 'resume'],
    ],
  }
  const counts = await runConsumers(1, {
    ...HEALTHY,
    ...group({ declared: DECLARED, orderKey: 'topic', consumers: [hanging, hanging] }),
    ackTimeoutSeconds: 1,
    rates: [6],
    burstMs: 500,
    durationMs: 10_000,
    devices: 1,
  })
  expect(counts.disconnectedAfterTimeout).toBeGreaterThan(0)
})

describe('a planted bug is caught', { tags: 'long' }, () => {
  test.each<[string, RegExp, () => void, ConsumerRunOptions]>([
    [
      "the storage window is tied to the client's window",
      /lost: window-1 lacks .* could have taken.*\nlost: \$share\/window-1 lacks/,
      tieStorageWindow,
      { queues: fixedQueues(['window-1', '$share/window-1']), durationMs: 6_000, apartMs: 5 },
    ],
    [
      'ackTimeoutSeconds takes nothing back',
      /lost: \$share\/hanging lacks/,
      () => vi.spyOn(AckTimeout.prototype, 'takeOverdue').mockReturnValue([]),
      { queues: fixedQueues(['$share/hanging']), durationMs: 1_000 },
    ],
    [
      'the estimated window is too small for parallel jobs',
      /lost: .* could have taken/,
      () => fixWindow(4),
      { ...group({ consumers: [{ ...WORKER, parallel: 1_000 }] }), queueMessagesMax: 100, durationMs: 3_000 },
    ],
    [
      'the estimated window never grows',
      /lost: .* could have taken/,
      () => fixWindow(32),
      {
        ...group({ consumers: [{ ...WORKER, workMs: 500, parallel: 1_000 }] }),
        queueMessagesMax: 200,
        durationMs: 8_000,
      },
    ],
    [
      'a new member gets the whole backlog',
      /window: .* before it acknowledged one/,
      () => fixWindow(1_000),
      group({ consumers: [{ ...WORKER, workMs: 2_000 }] }),
    ],
    [
      "a declared group's window is ignored",
      /window: .* but 8 are stated/,
      () => fixWindow(9),
      group({ declared: DECLARED }),
    ],
    [
      'a key moves without a handover',
      /overlap: /,
      () => onTestFinished(onCommand('member-open', ({ handover: _, ...open }, done, send) => send(open, done))),
      group({
        orderKey: 'topic',
        consumers: [
          { ...WORKER, workMs: 2_000 },
          { ...WORKER, script: [[0.2, 'join']] },
        ],
      }),
    ],
    [
      'an acknowledgement is not stored',
      /repeat: /,
      loseFirstAcknowledgement,
      group({ consumers: [{ ...WORKER, script: [[0.5, 'restart']] }] }),
    ],
    [
      'a crash counts against every job in the window',
      /dead letter: /,
      blameWholeWindow,
      // Only the first job to use up its attempts becomes a dead letter, so good ones must be ahead of the bad one.
      group({ declared: DECLARED, badJob: 5, consumers: [{ ...WORKER, workMs: 10, batch: 8 }] }),
    ],
  ])('%s', async (_, violation, plant, where) => {
    onTestFinished(() => void vi.restoreAllMocks())
    plant()
    await expect(runConsumers(1, { ...HEALTHY, ...where })).rejects.toThrow(violation)
  })
})

function fixWindow(limit: number): void {
  vi.spyOn(Consumer.prototype, 'limit', 'get').mockReturnValue(limit)
}

function loseFirstAcknowledgement(): void {
  let trims = 0
  onTestFinished(
    onCommand('member-trim', (trim, done, send) => {
      const isFirst = trim.sequences.length > 0 && trims++ === 0
      send(isFirst ? { ...trim, sequences: [] } : trim, done)
    }),
  )
}

function blameWholeWindow(): void {
  vi.spyOn(Isolation.prototype, 'admits').mockReturnValue(true)
  vi.spyOn(Isolation.prototype, 'isAlone').mockReturnValue(true)
}

/** Limits feeds to twice the window of a client whose Receive Maximum is 1. A session's own minimum is overruled in its trims. */
function tieStorageWindow(): void {
  onTestFinished(onCommand('trim', (trim, done, send) => send({ ...trim, window: trim.floor + 1 }, done)))
  const { sent } = Consumer.prototype
  vi.spyOn(Consumer.prototype, 'sent').mockImplementation(function (this: Consumer, ...args) {
    // A group adds the client's window to this.
    this.storage.size = () => this.limit
    sent.apply(this, args)
  })
}
