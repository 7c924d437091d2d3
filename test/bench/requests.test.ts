import { expect, test } from 'vitest'
import { parsePerf, perRequest, quieterOf } from '../../bench/requests/counters.ts'

test('the cost of a request leaves out idling for the same time', () => {
  const idle = { hops: { amount: 20, ms: 2_000 }, syncs: { amount: NaN, ms: 1_000 } }
  const busy = { hops: { amount: 130, ms: 6_000 }, syncs: { amount: NaN, ms: 5_000 } }
  expect(perRequest(busy, idle, 10)).toEqual({ hops: 7, syncs: NaN })
})

test('a burst in one period of idling is ignored', () => {
  const [quiet, burst] = [
    { amount: 30, ms: 3_000 },
    { amount: 20, ms: 1_000 },
  ]
  expect(quieterOf({ hops: quiet, syncs: burst }, { hops: burst, syncs: quiet })).toEqual({ hops: quiet, syncs: quiet })
})

test('both kinds of sync are counted', () => {
  const output = [
    '290,,raw_syscalls:sys_enter,512,100.00,,',
    '7,,syscalls:sys_enter_fdatasync,512,100.00,,',
    '2,,syscalls:sys_enter_fsync,512,100.00,,',
  ]
  expect(parsePerf(output.join('\n'))).toEqual({ 'system calls': 290, syncs: 9 })
})

test.each(['spawn perf ENOENT', '<not counted>,,raw_syscalls:sys_enter,0,0,,'])('%j is unknown, not zero', (output) => {
  expect(parsePerf(output)).toEqual({ 'system calls': NaN, syncs: NaN })
})
