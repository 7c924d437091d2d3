import { spawnSync } from 'node:child_process'
import { expect, test } from 'vitest'
import type { PhaseResult } from '../../../bench/features/queues/large/meter.ts'
import { PHASES } from '../../../bench/features/queues/large/trial.ts'
import { verdicts } from '../../../bench/features/queues/large/verdicts.ts'
import { builtMain } from '../../support/build.ts'

test('a phase is missed if it fails, or if its time per message or its memory grows by more than half', () => {
  const phase = (name: string, messages: number, seconds: number, memoryMib: number, failure: string | null = null) =>
    ({ name, messages, seconds, memoryMib, failure, verdicts: [] }) as unknown as PhaseResult
  const tenth = [phase('fill', 10, 1, 100), phase('drain', 10, 1, 100), phase('copy', 10, 1, 100, 'stalled')]
  const full = [phase('fill', 100, 15, 151), phase('drain', 100, 16, 150), phase('backup', 100, 1, 1, 'refused')]
  const missed = verdicts(full, tenth).flatMap(({ requirement, isMet }) => (isMet ? [] : requirement))
  expect(missed).toEqual([
    'copy, at a tenth',
    'fill: memory, against a tenth',
    'drain: time per message, against a tenth',
    'backup',
  ])
})

const MERGE = ['backup', 'restore', 'drain']

test.for([
  ['--queues 50', PHASES],
  ['--members 2', PHASES],
  ['--members 1', MERGE],
] as const)('every phase completes with %s', { tags: 'long' }, async ([shape, phases]) => {
  await builtMain()
  const options = `--messages 5000 --no-tenth --down 1 --rest 1 ${shape} --phases ${phases.join(' ')}`.split(' ')
  // The exit code also depends on latencies, which a test must not judge.
  const { stdout, stderr } = spawnSync(process.execPath, ['bench/main.ts', 'large-queues', ...options], {
    encoding: 'utf8',
    timeout: 540_000,
  })
  for (const phase of ['fill', ...phases]) expect(stdout, stderr).toMatch(new RegExp(`^${phase} +[\\d.]+ s +met$`, 'm'))
})
