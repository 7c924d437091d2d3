import { expect, test } from 'vitest'
import { LoadMeter } from '../../../../src/kv/controller/load-meter.ts'
import type { RangeDescriptor } from '../../../../src/kv/range/coprocessor.ts'

const KEY = Uint8Array.of(109)

function descriptorOf(id: string, version: number, start?: Uint8Array, end?: Uint8Array): RangeDescriptor {
  return { id, service: 'inbox', epoch: { version, confVersion: 1 }, start, end, replicas: [] }
}

const WHOLE = descriptorOf('r1', 1)

function writeLoadOf(meter: LoadMeter, descriptor: RangeDescriptor, commands: number, nowMs: number): number {
  return Math.round(meter.measure({ descriptor, term: 1, taken: { commands, queries: 0 } }, nowMs).writeLoad)
}

test('a new leader reports the last known load until it has measured for 3 s', () => {
  const meter = new LoadMeter()
  meter.observe({ descriptor: WHOLE, writeLoad: 800, queryLoad: 0 }, 0, 60_000)
  const loads = [0, 1, 2, 3, 4].map((second) => writeLoadOf(meter, WHOLE, 7 + 500 * second, second * 1_000))
  expect(loads).toEqual([800, 800, 800, 500, 500])
})

test('each side of a split starts with half of the load, whichever is reported first', () => {
  const meter = new LoadMeter()
  const [left, right] = [descriptorOf('r1', 2, undefined, KEY), descriptorOf('r2', 2, KEY)]
  meter.observe({ descriptor: WHOLE, writeLoad: 800, queryLoad: 0 }, 0, 60_000)
  expect([left, right].map((side) => writeLoadOf(meter, side, 0, 0))).toEqual([400, 400])
  meter.observe({ descriptor: left, writeLoad: 400, queryLoad: 0 }, 0, 60_000)
  meter.prune(new Set(), 0)
  expect([left, right].map((side) => writeLoadOf(meter, side, 0, 0))).toEqual([400, 400])
})

test('a peak is remembered for the window, and the age restarts with new boundaries', () => {
  const meter = new LoadMeter()
  const observe = (writeLoad: number, second: number, descriptor = WHOLE) =>
    meter.observe({ descriptor, writeLoad, queryLoad: 2 * writeLoad }, second * 1_000, 60_000)
  observe(0, 0)
  observe(900, 10)
  expect(observe(1, 70)).toEqual({ peakWriteLoad: 900, peakQueryLoad: 1_800, resizedForMs: 70_000 })
  expect(observe(0, 75)).toEqual({ peakWriteLoad: 1, peakQueryLoad: 2, resizedForMs: 75_000 })
  expect(observe(0, 80, descriptorOf('r1', 2)).resizedForMs).toBe(0)
})
