/** `npm run model`: runs random programs against a broker, and prints how it differs from the model. */
import { readFileSync } from 'node:fs'
import { Command, InvalidArgumentError, Option } from 'commander'
import { FEATURES, type Feature } from './generate.ts'
import { KNOWN_KINDS } from './known.ts'
import { type Case, parseCase, printCase } from './program.ts'
import type { Outcome } from './runner.ts'
import { judge, newReport, type Report, runSeed, shrinkCase, using, type Venue } from './search.ts'
import { brokenStatements, excusing } from './statements.ts'
import { printHistory } from './trace.ts'
import { IDEAL, PROCESSES, SIMULATED, urlVenue } from './venues.ts'

interface Given {
  seeds: number
  from: number
  programs: number
  with?: Feature[]
  real?: true
  ideal?: true
  url?: string
  file?: string
  show?: number
  tries: number
  shrink?: string | true
}

function integer(text: string): number {
  if (!/^[1-9]\d*$/.test(text)) throw new InvalidArgumentError('It must be an integer above 0.')
  return Number(text)
}

const given = new Command('model')
  .description(
    'Run random programs against a broker, and report how it differs from the model. Exits with 1 after an unexpected difference.',
  )
  .option('--seeds <count>', 'number of seeds, each with its own cluster', integer, 20)
  .option('--from <seed>', 'first seed', integer, 1)
  .option('--programs <count>', 'programs for each seed', integer, 25)
  .addOption(new Option('--with <features...>', 'use these features in every program').choices(FEATURES))
  .addOption(new Option('--real', 'start real nodes in place of the simulator').conflicts(['url', 'ideal']))
  .addOption(
    new Option('--url <url>', 'run plain MQTT against the broker at mqtt[s]://[user:password@]host:port').conflicts(
      'ideal',
    ),
  )
  .option('--ideal', 'run against the model itself, which tests the checker')
  .option('--show <index>', 'print this program of the first seed, and what its clients saw', integer)
  .option('--file <path>', 'run the program in this file, and print what its clients saw')
  .option('--tries <count>', 'how often --file and --shrink run a program that shows no difference', integer, 10)
  .option('--shrink [kind]', 'shrink the programs with unexpected differences, or those whose kind contains this text')
  .parse()
  .opts<Given>()

async function replay(venue: Venue, path: string): Promise<boolean> {
  const read = parseCase(readFileSync(path, 'utf8'))
  const outcome = await using(venue, read.shape, given.from, async (target) => {
    for (let run = 1; ; run++) {
      const { history, differences } = await judge(venue, target, read)
      if (differences.length > 0 || run === given.tries) return { history, differences, run }
    }
  })
  printOutcome(outcome)
  console.log(outcome.differences.length > 0 ? `in run ${outcome.run}` : `no difference in ${outcome.run} runs`)
  const [first] = outcome.differences.filter(
    ({ kind }) => given.shrink === true || (given.shrink && kind.includes(given.shrink)),
  )
  if (first !== undefined) printIndented(await shrinkCase(venue, read, first.kind, given.tries))
  return outcome.differences.length === 0
}

/** The earlier programs run too, so that the simulator repeats the run exactly. */
async function show(venue: Venue, index: number): Promise<boolean> {
  const last = await runSeed(venue, given.from, index, newReport())
  console.log(`${printCase(last)}\n`)
  printOutcome(last)
  return last.differences.length === 0
}

function printOutcome({ history, differences }: Outcome): void {
  console.log(`${printHistory(history)}\n`)
  for (const { kind, client, detail } of differences) console.log(`${kind}: ${client} ${detail}`)
}

async function search(venue: Venue, known: readonly string[]): Promise<boolean> {
  const report = newReport()
  const beganMs = performance.now()
  for (let seed = given.from; seed < given.from + given.seeds; seed++)
    await runSeed(venue, seed, given.programs, report)
  console.log(`${report.programs} programs in ${Math.round((performance.now() - beganMs) / 1_000)} s`)
  printPaths(report)
  for (const [kind, findings] of [...report.findings].sort(([a], [b]) => a.localeCompare(b))) {
    const [shortest] = findings.toSorted((a, b) => a.program.steps.length - b.program.steps.length)
    const { seed, index, difference } = shortest!
    const isKnown = known.includes(kind)
    console.log(`\n${isKnown ? 'known' : 'UNEXPECTED'}: ${kind}, in ${findings.length} of the programs`)
    console.log(`  In program ${index} of seed ${seed}, ${difference.client} ${difference.detail}.`)
    if (given.shrink === true ? !isKnown : given.shrink && kind.includes(given.shrink))
      printIndented(await shrinkCase(venue, shortest!, kind, given.tries))
  }
  return [...report.findings.keys()].every((kind) => known.includes(kind))
}

async function examine(venue: Venue): Promise<Venue> {
  if (given.file !== undefined) return venue
  const broken = await brokenStatements(venue)
  for (const { id, says } of broken) console.log(`The broker breaks ${id}: ${says}`)
  return excusing(venue, broken)
}

function printIndented(shrunk: Case): void {
  console.log(`\n${printCase(shrunk).replace(/^/gm, '    ')}`)
}

function printPaths({ crossings, excused }: Report): void {
  const counts = Object.entries(crossings)
  const list = (entries: [string, number][]) => entries.map(([name, count]) => `${name} ${count}`).join(', ') || 'none'
  console.log(`programs that a limit or a broken statement excuses: ${list(Object.entries(excused))}`)
  if (counts.length === 0) return
  console.log(`thresholds crossed: ${list(counts.filter(([, count]) => count > 0))}`)
  console.log(`never crossed: ${counts.flatMap(([name, count]) => (count === 0 ? name : [])).join(', ') || 'none'}`)
}

try {
  const chosen =
    given.url !== undefined
      ? await examine(urlVenue(given.url))
      : given.real
        ? PROCESSES
        : given.ideal
          ? IDEAL
          : SIMULATED
  const venue = { ...chosen, features: given.with ?? [] }
  const known = given.url !== undefined || given.ideal ? [] : KNOWN_KINDS
  const passed = given.file ? replay(venue, given.file) : given.show ? show(venue, given.show) : search(venue, known)
  process.exit((await passed) ? 0 : 1)
} catch (error) {
  console.error(process.env.DEBUG ? error : `error: ${(error as Error).message}`)
  process.exit(2)
}
