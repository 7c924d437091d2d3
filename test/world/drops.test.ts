import { describe, expect, onTestFinished, test, vi } from 'vitest'
import { AckTimeout } from '../../src/inbox/feed/core/ack-timeout.ts'
import { Consumer } from '../../src/inbox/feed/core/consumer.ts'
import { onCommand } from './bugs.ts'
import { type ConsumerRunOptions, runConsumers } from './drop-check.ts'

const HEALTHY: ConsumerRunOptions = { nodes: 3, durationMs: 4_000, meanMs: {}, policy: 'oldest', settleMsMax: 8_000 }

test('a healthy cluster drops only what its consumers are too slow for', async () => {
  const counts = await runConsumers(1, HEALTHY)
  expect(counts.droppedTooSlow).toBeGreaterThan(0)
  expect(counts.consumersOmittedPubacks).toBe(2)
})

test('queues that refuse publishes drop nothing, also through crashes', async () => {
  const queues = ['slow', 'leaving-qos2', '$share/slow'] as const
  const counts = await runConsumers(2, {
    nodes: 3,
    durationMs: 8_000,
    meanMs: { crash: 4_000 },
    policy: 'refuse',
    queues,
  })
  expect(counts.consumersRefused).toBeGreaterThan(0)
  expect(counts.crash).toBeGreaterThan(0)
})

describe('a planted bug is caught', { tags: 'long' }, () => {
  test.each<[string, RegExp, () => void, ConsumerRunOptions]>([
    [
      "the storage window is tied to the client's window",
      /lost: window-1 lacks .* could have taken.*\nlost: \$share\/window-1 lacks/,
      tieStorageWindow,
      { queues: ['window-1', '$share/window-1'], durationMs: 6_000 },
    ],
    [
      'ackTimeoutSeconds takes nothing back',
      /lost: \$share\/hanging lacks/,
      () => vi.spyOn(AckTimeout.prototype, 'takeOverdue').mockReturnValue([]),
      { queues: ['$share/hanging'], durationMs: 1_000 },
    ],
  ])('%s', async (_, violation, plant, where) => {
    onTestFinished(() => void vi.restoreAllMocks())
    plant()
    await expect(runConsumers(1, { ...HEALTHY, ...where })).rejects.toThrow(violation)
  })
})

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
