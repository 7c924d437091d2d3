import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { expect, onTestFinished, test } from 'vitest'
import { fewerInCi, RUNS_LONG_TESTS } from '../../suite/long.ts'
import { skipsMosquitto, startMosquitto } from '../../support/mosquitto.ts'
import { parseProgram, printCase } from './program.ts'
import { judge, newReport, PLAIN_SHAPE, type Report, runSeed, using } from './search.ts'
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

async function mosquittoVenue() {
  const directory = mkdtempSync(join(tmpdir(), 'flockmq-model-'))
  onTestFinished(() => rmSync(directory, { recursive: true }))
  const { port, stop } = await startMosquitto(directory, [])
  onTestFinished(stop)
  return urlVenue(`mqtt://127.0.0.1:${port}`, WAIT_MS_MAX)
}

test.skipIf(skipsMosquitto())(
  'another broker may send a queued retained message after a newer one at QoS 0',
  async () => {
    const venue = await mosquittoVenue()
    const program = parseProgram(`
    b connect receiveMaximum=1
    b subscribe topic=t/b qos=1
    b stop-acks
    a publish topic=t/b qos=1
    a publish topic=t/a qos=1 retain
    b subscribe topic=t/a qos=1
    a publish topic=t/a retain
    a publish topic=t/c qos=1
    b resume`)
    const { history, differences } = await using(venue, PLAIN_SHAPE, 1, (target) =>
      judge(venue, target, { shape: PLAIN_SHAPE, program }),
    )
    expect(history.connections[0]!.arrivals.map(({ qos }) => qos)).toEqual([1, 0, 1])
    expect(differences).toEqual([])
  },
)

test.skipIf(skipsMosquitto())('mosquitto passes, except for the statements of MQTT that it breaks', async () => {
  const venue = await mosquittoVenue()
  const excused = excusing(venue, await brokenStatements(venue))
  const report = newReport()
  await Promise.all([1, 2, 3, 4].map((seed) => runSeed(excused, seed, PROGRAMS, report)))
  expect(unexpected(report)).toEqual([])
  expect(Object.values(report.excused).reduce((sum, count) => sum + count, 0)).toBeLessThan(report.programs / 2)
})
