import { spawnSync } from 'node:child_process'
import { describe, expect, test } from 'vitest'
import { markingFlags } from '../../../src/node/gc-pacing.ts'
import { markingThreadFlags } from '../../../src/node/launch-settings.ts'

const GIB = 1024 ** 3

test.each([
  ['26.0.0', 64, 511, []],
  ['26.0.0', 64, 512, ['--predictable', '--external-memory-accounted-in-global-limit', '--heap-growing-percent=20']],
  ['26.0.0', 1.9, 512, []],
  ['27.0.0', 64, 512, []],
])('Node.js %s with %d GiB, of which %i MiB are used, gets the flags %j', (version, gibibytes, usedMib, flags) => {
  expect(markingFlags(version, gibibytes * GIB, usedMib * 2 ** 20)).toEqual(flags)
})

test.each([
  [1, ['--concurrent-marking-max-worker-num=1']],
  [2, ['--concurrent-marking-max-worker-num=1']],
  [4, ['--concurrent-marking-max-worker-num=3']],
  [5, []],
])('%i cores get the flags %j', (cores, flags) => {
  expect(markingThreadFlags(cores)).toEqual(flags)
})

/** Allocates objects until V8 has finished a major collection, after a first one that leaves 64 MiB. */
const OBJECTS = `
  const live = Array.from({ length: 64 }, () => new Array(2 ** 17).fill(0))
  gc()
  v8.setFlagsFromString('--trace-incremental-marking')
  let isCollected = false
  new PerformanceObserver((list) => {
    isCollected ||= list.getEntries().some(({ detail }) => detail.kind === perf_hooks.constants.NODE_PERFORMANCE_GC_MAJOR)
  }).observe({ entryTypes: ['gc'] })
  while (!isCollected) {
    live.push(Array.from({ length: 10000 }, (_, at) => ({ at })))
    await new Promise(setImmediate)
  }`

/** Adds 128 MiB of buffers to 1 GiB. They are never written, so they take no memory. */
const BUFFERS = `
  const live = [Buffer.allocUnsafeSlow(2 ** 30)]
  gc()
  v8.setFlagsFromString('--trace-incremental-marking')
  while (live.length <= 128) {
    live.push(Buffer.allocUnsafeSlow(2 ** 20))
    await new Promise(setImmediate)
  }`

const FLAGS = markingFlags(process.versions.node, 2 * GIB, GIB)

/** Sets the flags after the start, as a node does, and returns the script's output. */
function run(flags: readonly string[], script: string): string {
  const startFlags = [...markingThreadFlags(2), '--expose-gc', '--max-semi-space-size=2']
  const source = `for (const flag of ${JSON.stringify(flags)}) v8.setFlagsFromString(flag); (async () => {${script}})()`
  const { status, stdout, stderr } = spawnSync(process.execPath, [...startFlags, '-e', source], {
    encoding: 'utf8',
    maxBuffer: GIB,
  })
  expect({ status, stderr }).toEqual({ status: 0, stderr: '' })
  return stdout
}

describe.runIf(FLAGS.length > 0)('with the flags, Node.js', () => {
  test('marks on a schedule that ignores the time, once the heap has grown by a fifth', () => {
    const trace = run(FLAGS, OBJECTS)
    // V8 then takes 1 ms as the elapsed time of every step.
    expect(new Set(trace.match(/(?<=Schedule: .* elapsed: )[\d.]+/g))).toEqual(new Set(['1.0']))
    // The live objects take about 69 MiB.
    const [, limitMib] = /Start .* v8: \d+MB \/ \d+MB \/ (\d+)MB/.exec(trace)!
    expect(Number(limitMib)).toBeLessThan(100)
  })

  test('no longer begins a collection for every 64 MiB of buffers', () => {
    expect(run([], BUFFERS)).toContain('external memory pressure')
    expect(run(FLAGS, BUFFERS)).not.toContain('external memory pressure')
  })

  test('still draws other random numbers in each process', () => {
    const draw = () => run(FLAGS, `console.log(Math.random(), vm.runInNewContext('Math.random()'))`)
    expect(new Set([draw(), draw()].flatMap((output) => output.trim().split(' ').map(Number))).size).toBe(4)
  })
})
