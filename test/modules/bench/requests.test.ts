import { expect, test } from 'vitest'
import { runRequests } from '../../../bench/cluster/requests/cases.ts'
import { parsePerf, perRequest, ratesOf } from '../../../bench/cluster/requests/counters.ts'

test('the cost of a request leaves out idling for the same time', () => {
  const idle = { rates: { hops: 10, syncs: NaN }, seconds: 2 }
  const busy = { rates: { hops: 24, syncs: NaN }, seconds: 5 }
  expect(perRequest(busy, idle, 10)).toEqual({ hops: 7, syncs: NaN })
})

test('the median second leaves out a burst and the last part of a second, and the mean does not', () => {
  const readings = [0, 10, 338, 350, 350].map((hops, i) => ({ atSeconds: Math.min(i, 3.5), totals: { hops } }))
  expect(ratesOf(readings, 'median second')).toEqual({ hops: 12 })
  expect(ratesOf(readings, 'mean')).toEqual({ hops: 100 })
})

test("perf's intervals add up, with both kinds of sync", () => {
  const output = [
    '  1.0,290,,raw_syscalls:sys_enter,512,100.00,,',
    '  1.0,40,,syscalls:sys_enter_futex,512,100.00,,',
    '  1.0,7,,syscalls:sys_enter_fdatasync,512,100.00,,',
    '  1.0,2,,syscalls:sys_enter_fsync,512,100.00,,',
    '  2.0,10,,raw_syscalls:sys_enter,512,100.00,,',
    '  2.1,<not counted>,,raw_syscalls:sys_enter,0,100.00,,',
  ]
  expect(parsePerf(output.join('\n')).at(-1)).toEqual({
    atSeconds: 2.1,
    totals: { 'system calls': 300, 'futex calls': 40, syncs: 9 },
  })
})

test.each(['spawn perf ENOENT', '1.0,<not supported>,,raw_syscalls:sys_enter,0'])(
  '%j is unknown, not zero',
  (output) => {
    expect(ratesOf(parsePerf(output), 'mean')['system calls']).toBeNaN()
  },
)

test('no request starts after one has failed', async () => {
  const started: number[] = []
  const request = async (index: number) => {
    started.push(index)
    if (index === 0) throw new Error('lost')
  }
  await expect(runRequests({ requests: 100, atOnce: 2, gapMs: 0 }, request)).rejects.toThrow('lost')
  await new Promise(setImmediate)
  expect(started).toEqual([0, 1])
})
