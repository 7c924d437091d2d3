import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { expect, onTestFinished, test } from 'vitest'
import { fewerInCi, RUNS_LONG_TESTS } from '../../suite/long.ts'
import { skipsMosquitto, startMosquitto } from '../../support/mosquitto.ts'
import { printCase } from './program.ts'
import { newReport, type Report, runSeed } from './search.ts'
import { brokenStatements, excusing } from './statements.ts'
import { processVenue } from './targets/processes.ts'
import { urlVenue } from './targets/url.ts'

/** This only ends the wait for a message that never comes. */
const WAIT_MS_MAX = 240_000
const PROGRAMS = RUNS_LONG_TESTS ? 30 : 10

/** A real run cannot be repeated exactly, so a failure prints its program. */
const unexpected = ({ findings }: Report): string[] =>
  [...findings.values()]
    .flat()
    .map((each) => `${each.difference.kind}: ${each.difference.client} ${each.difference.detail}\n${printCase(each)}`)

test.each(fewerInCi([9, 11, 6, 58]))('real nodes do not differ from the model: seed %i', async (seed) => {
  const report = newReport()
  await runSeed(processVenue(WAIT_MS_MAX), seed, PROGRAMS, report)
  expect(unexpected(report)).toEqual([])
  expect(Object.values(report.crossings).filter((count) => count > 0).length).toBeGreaterThan(5)
})

test.skipIf(skipsMosquitto())('mosquitto passes, except for the statements of MQTT that it breaks', async () => {
  const directory = mkdtempSync(join(tmpdir(), 'flockmq-model-'))
  onTestFinished(() => rmSync(directory, { recursive: true }))
  const { port, stop } = await startMosquitto(directory, [])
  onTestFinished(stop)
  const venue = urlVenue(`mqtt://127.0.0.1:${port}`, WAIT_MS_MAX)
  const excused = excusing(venue, await brokenStatements(venue))
  const report = newReport()
  await Promise.all([1, 2, 3, 4].map((seed) => runSeed(excused, seed, PROGRAMS, report)))
  expect(unexpected(report)).toEqual([])
  expect(Object.values(report.excused).reduce((sum, count) => sum + count, 0)).toBeLessThan(report.programs / 2)
})
