import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterEach, beforeEach, expect, test } from 'vitest'
import { silentLogger } from '../../../src/base/logging.ts'
import { systemClock } from '../../../src/base/time/clock.ts'
import { ClockFile } from '../../../src/data-dir/clock-file.ts'

const DAY_MS = 86_400_000
let directory: string
let warnings: string[]

beforeEach(() => {
  directory = mkdtempSync(join(tmpdir(), 'flockmq-clock-'))
  warnings = []
})
afterEach(() => rmSync(directory, { recursive: true, force: true }))

function open(skewMs: number, path = directory): ClockFile {
  const log = { ...silentLogger, warn: (_fields: object, message: string) => void warnings.push(message) }
  return new ClockFile(path, { ...systemClock, now: () => Date.now() + skewMs }, log)
}

test('cluster time continues across a restart with another wall clock', async () => {
  const first = open(0)
  first.clock.establish()
  await first.close()
  const second = open(DAY_MS)
  expect(second.clock.rank).toBe(2)
  expect(Math.abs(second.clock.now() - first.clock.now())).toBeLessThan(2_000)
  await second.close()
  expect(warnings).toEqual([])
})

test.each(['', 'null', '{"rank":2}'])('the damaged checkpoint "%s" is reported and replaced', async (text) => {
  writeFileSync(join(directory, 'clock.json'), text)
  const file = open(0)
  expect(file.clock.rank).toBe(0)
  await file.close()
  await open(0).close()
  expect(warnings).toEqual([expect.stringContaining('Cannot read the clock checkpoint')])
})

test('a checkpoint that cannot be written is reported once', async () => {
  const file = open(0, join(directory, 'missing'))
  file.clock.establish()
  await file.close()
  await file.close()
  expect(warnings).toEqual([expect.stringContaining('Cannot write the clock checkpoint')])
})
