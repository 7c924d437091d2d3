import { expect, test } from 'vitest'
import { BatchMeter } from '../../../../src/kv/store/health/batch-metrics.ts'
import { emptyWriteBatch } from '../../../../src/kv/store/write-batch.ts'

test('the shortest sync leaves out unsynced batches, and the time that a large batch needs on any disk', () => {
  const meter = new BatchMeter()
  const write = (ms: number, bytes: number, sync = true): void => {
    const batch = { ...emptyWriteBatch(), sync }
    batch.last.push({ family: 'raft', write: { type: 'put', key: new Uint8Array(0), value: new Uint8Array(bytes) } })
    meter.begun(batch, 0)
    meter.persisted(ms)
  }
  write(1, 0, false)
  expect(meter.takeShortestSyncMs()).toBeNull()
  write(300, 0)
  write(400, 0)
  expect([meter.takeShortestSyncMs(), meter.takeShortestSyncMs()]).toEqual([300, null])
  write(300, 5_000_000)
  expect(meter.takeShortestSyncMs()).toBe(50)
})
