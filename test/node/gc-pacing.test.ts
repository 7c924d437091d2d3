import { execFileSync } from 'node:child_process'
import { expect, test } from 'vitest'
import { markingFlags } from '../../src/node/gc-pacing.ts'
import { markingThreadFlags } from '../../src/node/launch-settings.ts'

const GIB = 1024 ** 3

test.each([
  ['20.19.0', 2, 512, []],
  ['22.12.0', 2, 512, []],
  ['24.1.0', 64, 511, ['--predictable']],
  ['24.1.0', 64, 512, ['--predictable', '--external-memory-accounted-in-global-limit', '--heap-growing-percent=20']],
  ['24.1.0', 1.9, 512, []],
  ['26.0.0', 64, 512, []],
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

test('this version of Node.js accepts the flags, and its random numbers still differ between processes', () => {
  const flags = markingFlags(process.versions.node, 2 * GIB, GIB).join(' ')
  const program = `v8.setFlagsFromString('${flags}'), [Math.random(), vm.runInNewContext('Math.random()')].join(' ')`
  const run = () => execFileSync(process.execPath, [...markingThreadFlags(2), '-p', program], { encoding: 'utf8' })
  expect(new Set([run(), run()].flatMap((output) => output.trim().split(' ').map(Number))).size).toBe(4)
})
