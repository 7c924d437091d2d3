/** `npm run model`: runs random programs against a broker, and prints how it differs from the model. */
import { readFileSync } from 'node:fs'
import { Command, InvalidArgumentError, Option } from 'commander'
import { FEATURES, type Feature } from './generate.ts'
import { type Case, parseCase, printCase } from './program.ts'
import type { Outcome } from './runner.ts'
import { judge, newReport, type Report, runSeed, shrinkCase, using } from './search.ts'
import { brokenStatements, excusing } from './statements.ts'
import { idealVenue } from './targets/ideal.ts'
import { processVenue } from './targets/processes.ts'
import { SIMULATED } from './targets/simulated.ts'
import { urlVenue } from './targets/url.ts'
import type { Venue } from './targets/venue.ts'
import { printHistory } from './trace.ts'

interface Given {
  seeds: number
  from: number
  programs: number
  with?: Feature[]
  real?: true
  url?: string
  ideal?: true
  wait: number
  show?: number
  file?: string
  tries: number
  shrink?: string | true
}

function integer(text: string): number {
  if (!/^[1-9]\d{0,14}$/.test(text)) throw new InvalidArgumentError('It must be an integer above 0.')
  return Number(text)
}

const given = new Command('model')
  .description('Run random programs against a broker, and report how it differs from the model.')
  .addHelpText('after', '\nThe exit code is 1 after a difference, and 2 if the run itself failed.')
  .option('--seeds <count>', 'number of seeds, each with its own cluster', integer, 10)
  .option('--from <seed>', 'first seed', integer, 1)
  .option('--programs <count>', 'programs for each seed', integer, 20)
  .addOption(new Option('--with <features...>', 'use these features in every program').choices(FEATURES))
  .addOption(new Option('--real', 'start real nodes in place of the simulator').conflicts(['url', 'ideal']))
  .addOption(new Option('--url <url>', 'run plain MQTT against mqtt[s]://[user:password@]host:port').conflicts('ideal'))
  .option('--ideal', 'run against the model itself, which tests the checker')
  .option('--wait <seconds>', 'how long --real and --url wait for a missing message', integer, 20)
  .addOption(
    new Option('--show <number>', 'print this program of the first seed, and what its clients saw')
      .argParser(integer)
      .conflicts('file'),
  )
  .option('--file <path>', 'run the program in this file, and print what its clients saw')
  .option('--tries <count>', 'how often --file and --shrink run a program that shows no difference', integer, 10)
  .option('--shrink [kind]', 'shrink the differences, or those whose kind contains this text')
  .parse()
  .opts<Given>()

async function chooseVenue(): Promise<Venue> {
  if (given.ideal) return idealVenue()
  if (given.url === undefined) return given.real ? processVenue(given.wait * 1_000) : SIMULATED
  const venue = urlVenue(given.url, given.wait * 1_000)
  if (given.file !== undefined) return venue
  const broken = await brokenStatements(venue)
  for (const { id, says } of broken) console.log(`The broker breaks ${id}: ${says}`)
  return excusing(venue, broken)
}

async function search(venue: Venue): Promise<string[]> {
  const report = newReport()
  const beganMs = performance.now()
  for (let seed = given.from; seed < given.from + given.seeds; seed++)
    await runSeed(venue, seed, given.programs, report)
  console.log(`${report.programs} programs in ${Math.round((performance.now() - beganMs) / 1_000)} s`)
  printPaths(report)
  for (const [kind, findings] of [...report.findings].sort(([a], [b]) => a.localeCompare(b))) {
    const shortest = findings.toSorted((a, b) => a.program.steps.length - b.program.steps.length)[0]!
    const { seed, index, difference } = shortest
    console.log(`\n${kind}, in ${findings.length} of the programs`)
    console.log(`  ${difference.client} ${difference.detail} (--from ${seed} --show ${index})`)
    await printShrunk(venue, shortest, [kind])
  }
  return [...report.findings.keys()]
}

/** The seed's earlier programs run too, so that the simulator repeats the run exactly. */
async function show(venue: Venue, index: number): Promise<string[]> {
  const last = await runSeed(venue, given.from, index, newReport())
  console.log(`${printCase(last)}\n`)
  return await printOutcome(venue, last, last)
}

async function replay(venue: Venue, path: string): Promise<string[]> {
  const read = parseCase(readFileSync(path, 'utf8'))
  const outcome = await using(venue, read.shape, given.from, async (target) => {
    for (let run = 1; ; run++) {
      const last = await judge(venue, target, read)
      if (last.differences.length > 0 || run === given.tries) return last
    }
  })
  return await printOutcome(venue, read, outcome)
}

async function printOutcome(venue: Venue, run: Case, { history, differences }: Outcome): Promise<string[]> {
  console.log(`${printHistory(history)}\n`)
  for (const { kind, client, detail } of differences) console.log(`${kind}: ${client} ${detail}`)
  if (differences.length === 0) console.log('no difference')
  const kinds = [...new Set(differences.map(({ kind }) => kind))]
  await printShrunk(venue, run, kinds)
  return kinds
}

async function printShrunk(venue: Venue, run: Case, kinds: string[]): Promise<void> {
  const { shrink, tries } = given
  for (const kind of kinds.filter((each) => shrink === true || (shrink && each.includes(shrink))))
    console.log(`\n    # ${kind}\n${printCase(await shrinkCase(venue, run, kind, tries)).replace(/^/gm, '    ')}`)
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
  const venue = { ...(await chooseVenue()), features: given.with ?? [] }
  const kinds = await (given.file ? replay(venue, given.file) : given.show ? show(venue, given.show) : search(venue))
  process.exit(kinds.length === 0 ? 0 : 1)
} catch (error) {
  console.error(`error: ${(error as Error).message}`)
  if ((error as Error).cause instanceof Error && given.url === undefined) console.error((error as Error).cause)
  process.exit(2)
}
