import { expect, test } from 'vitest'
import { type Pressure, PressureMeter } from '../../../../src/kv/controller/pressure-meter.ts'

/** Returns the pressure after each second, given the busy percentage and the connections in that second. */
function measure(seconds: number, usageAt: (second: number) => [percent: number, connections: number]): Pressure[] {
  const meter = new PressureMeter()
  let busyMs = 0
  return Array.from({ length: seconds }, (_, second) => {
    const [percent, connections] = usageAt(second)
    busyMs += percent * 10
    meter.sample({ busyMs, connections }, second * 1_000)
    return meter.pressure
  })
}

const percents = (pressures: Pressure[]) => pressures.map(({ cpuPercent }) => cpuPercent)
const stormSeconds = (pressures: Pressure[]) => pressures.flatMap(({ storm }, second) => (storm ? [second] : []))

test('sustained work raises the pressure within seconds, and a burst does not make a node short of CPU', () => {
  expect(percents(measure(8, () => [100, 0]))).toEqual([0, 0, 30, 50, 70, 80, 100, 100])
  expect(Math.max(...percents(measure(30, (second) => [second % 10 < 2 ? 100 : 0, 0])))).toBe(30)
})

test('the report stays the same under a light or a steady load', () => {
  expect(new Set(percents(measure(100, (second) => [second % 29, 0])))).toEqual(new Set([0]))
  const steady = measure(100, (second) => [second % 20 < 10 ? 63 : 67, 0])
  expect(new Set(percents(steady).slice(10)).size).toBe(1)
})

test('a storm lasts while many clients arrive or leave, and for a few seconds more', () => {
  const arriving = measure(30, (second) => [0, 50 * Math.min(second, 5)])
  expect(stormSeconds(arriving)).toEqual([2, 3, 4, 5, 6, 7, 8, 9])
  expect(stormSeconds(measure(30, (second) => [0, second < 10 ? 5_000 : 0]))).toEqual([10, 11, 12, 13, 14, 15])
})

test('the usual changes of a large fleet are no storm, and no storm lasts longer than ten minutes', () => {
  expect(stormSeconds(measure(100, (second) => [0, 100_000 + 30 * second]))).toEqual([])
  expect(stormSeconds(measure(900, (second) => [0, second % 2 === 0 ? 0 : 1_000]))).toHaveLength(600)
})

test('a storm lasts while connections wait for admission, although their number is constant', () => {
  const meter = new PressureMeter()
  const pressures = Array.from({ length: 30 }, (_, second) => {
    meter.sample(
      { busyMs: 0, connections: second === 0 ? 0 : 5_000, isOverloaded: second > 2 && second <= 20 },
      second * 1_000,
    )
    return meter.pressure
  })
  expect(stormSeconds(pressures)).toEqual(Array.from({ length: 20 }, (_, i) => i + 1))
})
