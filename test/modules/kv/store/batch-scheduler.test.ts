import { describe, expect, test } from 'vitest'
import type { Batch } from '../../../../src/kv/engine/engine.ts'
import { MemoryEngine } from '../../../../src/kv/engine/memory/engine.ts'
import { BatchScheduler } from '../../../../src/kv/store/batch-scheduler.ts'
import { World } from '../../../simulation/simulator/world.ts'

const WRITE = { type: 'put', key: new Uint8Array(1), value: new Uint8Array(1) } as const

function setup() {
  const world = new World({ seed: 1 })
  const written: Batch[] = []
  let land: (() => void)[] = []
  const engine = new MemoryEngine()
  engine.write = (batch) => {
    written.push(batch)
    return new Promise((resolve) => land.push(resolve))
  }
  let wakes = 0
  const batches: BatchScheduler = new BatchScheduler({
    engine,
    clock: world.clock,
    runQueue: { schedule: () => wakes++ },
    listener: { onBatchWritten: () => batches.follow(), onBatchFailed: () => {} },
  })
  const turn = (sync: boolean, ends = false) => {
    const { writeBatch } = batches
    writeBatch.meta.push(WRITE)
    writeBatch.onPersisted.push(() => {})
    if (sync) writeBatch.sync = true
    batches.endIteration(ends)
    batches.plan(false)
  }
  const landAll = () => {
    for (const each of land.splice(0)) each()
    land = []
  }
  return { world, batches, written, turn, landAll, wakes: () => wakes }
}

describe('batches', () => {
  test('a batch collected while the disk is busy starts as soon as it is free', async () => {
    const { world, written, turn, landAll } = setup()
    turn(true)
    turn(true)
    expect(written).toHaveLength(1)
    landAll()
    await world.run(0)
    expect(written).toHaveLength(2)
  })

  test('deferrable writes go with the next batch or after a timeout', async () => {
    const { world, batches, written, turn, landAll, wakes } = setup()
    turn(false)
    turn(true)
    expect(written.map(({ writes }) => writes.length)).toEqual([2])
    landAll()
    await world.run(1)
    turn(false)
    await world.run(19)
    expect([written.length, wakes()]).toEqual([1, 0])
    await world.run(2)
    expect(wakes()).toBe(1)
    batches.endIteration(false)
    expect(written.map(({ sync }) => sync)).toEqual([true, false])
  })

  test('no write is deferred while the store closes', () => {
    const { written, turn } = setup()
    turn(false, true)
    expect(written).toHaveLength(1)
  })
})
