/** `npm run model`: runs random programs against a broker, and prints how it differs from the model. */

import { mkdtempSync, readFileSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { Command, InvalidArgumentError, Option } from 'commander'
import type { Installation } from '../../compat/installation.ts'
import { obtainRelease } from '../../compat/release.ts'
import { GATE_RELEASES, type GateRelease, gatesOfRelease } from '../../support/released-gates.ts'
import { INTENDED_CHANGES, PREVIOUS_RELEASE } from './against/intended.ts'
import { describeRegression, RegressionSearch } from './against/regressions.ts'
import { FEATURES, type Feature } from './generate.ts'
import { Comparison, MIXED_RELEASE, mixedVenue } from './mixed.ts'
import { type Case, parseCase, printCase } from './program.ts'
import type { Outcome } from './runner.ts'
import { judge, newReport, type Report, runSeed, shrinkCase, using } from './search.ts'
import { brokenStatements, excusing } from './statements.ts'
import { commitVenue } from './targets/commit.ts'
import { idealVenue } from './targets/ideal.ts'
import { processVenue } from './targets/processes.ts'
import { SIMULATED, simulatedVenue } from './targets/simulated.ts'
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
  gates?: GateRelease
  mixed?: string | true
  upgraded?: string
  against?: string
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
  .addOption(
    new Option('--gates <release>', 'open only the feature gates of this release in the simulator')
      .choices(GATE_RELEASES.slice(-2))
      .conflicts(['real', 'url', 'ideal', 'mixed']),
  )
  .addOption(
    new Option(
      '--mixed [dir]',
      `compare real nodes of mixed versions with ${MIXED_RELEASE} alone, which is built from git unless it is in this directory`,
    ).conflicts(['real', 'url', 'ideal']),
  )
  .addOption(
    new Option('--upgraded <count>', 'nodes of the current build with --mixed (default: the seed decides)')
      .choices(['0', '1', '2', '3'])
      .implies({ mixed: true }),
  )
  .addOption(
    new Option(
      '--against <commit>',
      'report what the simulator delivers much later than that of this commit or checkout, or not at all',
    ).conflicts(['real', 'url', 'ideal', 'mixed', 'shrink']),
  )
  .option('--wait <seconds>', 'how long --real, --mixed and --url wait for a missing message', integer, 20)
  .addOption(
    new Option('--show <number>', 'print this program of the first seed, and what its clients saw')
      .argParser(integer)
      .conflicts('file'),
  )
  .option('--file <path>', 'run the program in this file, and print what its clients saw')
  .option(
    '--tries <count>',
    'how often --file, --shrink and --mixed run a program that shows no difference, and --against one that does',
    integer,
    10,
  )
  .option('--shrink [kind]', 'shrink the differences, or those whose kind contains this text')
  .parse()
  .opts<Given>()

function obtainMixedRelease(): Installation {
  const scratch = mkdtempSync(join(tmpdir(), 'flockmq-release-'))
  process.once('exit', () => rmSync(scratch, { recursive: true, force: true }))
  for (const signal of ['SIGINT', 'SIGTERM']) process.once(signal, () => process.exit(2))
  return obtainRelease(MIXED_RELEASE, given.mixed === true ? undefined : given.mixed, scratch, { types: false })
}

async function chooseVenue(release?: Installation): Promise<Venue> {
  if (release) return mixedVenue(release, given.wait * 1_000, given.upgraded ? Number(given.upgraded) : undefined)
  if (given.ideal) return idealVenue()
  if (given.gates) return simulatedVenue({ gates: gatesOfRelease(given.gates) })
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

async function compare(mixed: Venue, release: Installation): Promise<string[]> {
  const comparison = new Comparison(mixed, mixedVenue(release, given.wait * 1_000, 0), given.tries)
  for (let seed = given.from; seed < given.from + given.seeds; seed++) await comparison.runSeed(seed, given.programs)
  const { counts, report, suspects, worse } = comparison
  console.log(`${report.programs} programs, and the numbers of those with a difference:`)
  console.table(counts)
  printPaths(report)
  for (const suspect of suspects) {
    const { seed, index, difference, isRepeated } = suspect
    console.log(`\n${worse.includes(suspect) ? 'worse' : 'not counted'}: ${difference.kind}`)
    console.log(`  ${isRepeated ? 'repeatedly' : 'once'} with mixed versions, and never with the release alone`)
    console.log(`  ${difference.client} ${difference.detail} (--from ${seed} --show ${index})`)
  }
  return worse.map(({ difference }) => difference.kind)
}

async function compareWithCommit(newer: Venue, commit: string): Promise<string[]> {
  const intended = commit.startsWith(PREVIOUS_RELEASE) ? INTENDED_CHANGES : []
  const search = new RegressionSearch({ older: await commitVenue(commit), newer, tries: given.tries, intended })
  const kinds = await (given.file || given.show ? showRegressions(search, commit) : searchRegressions(search))
  console.log(`${search.compared} deliveries and responses compared`)
  for (const [name, count] of Object.entries(search.explained)) console.log(`intended, ${count} times: ${name}`)
  return kinds
}

async function searchRegressions(search: RegressionSearch): Promise<string[]> {
  const kinds: string[] = []
  for (let seed = given.from; seed < given.from + given.seeds; seed++) {
    for (const [i, { regressions }] of (await search.runSeed(seed, given.programs)).entries()) {
      for (const [kind, alike] of Map.groupBy(regressions, (each) => each.kind)) {
        console.log(`${describeRegression(alike[0]!)}, with ${alike.length - 1} more (--from ${seed} --show ${i + 1})`)
        kinds.push(kind)
      }
    }
  }
  return kinds
}

async function showRegressions(search: RegressionSearch, commit: string): Promise<string[]> {
  const read = given.file ? parseCase(readFileSync(given.file, 'utf8')) : null
  const all = await (read
    ? search.run(read.shape, given.from, [read.program])
    : search.runSeed(given.from, given.show!))
  const { older, newer, regressions, ...last } = all.at(-1)!
  console.log(`${printCase(last)}\n`)
  console.log(`${commit}:\n${printHistory(older.history)}\n\nthis build:\n${printHistory(newer.history)}\n`)
  for (const regression of regressions) console.log(describeRegression(regression))
  return regressions.map(({ kind }) => kind)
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

async function printOutcome(venue: Venue, run: Case, { history, differences, excuses }: Outcome): Promise<string[]> {
  console.log(`${printHistory(history)}\n`)
  for (const { kind, client, detail } of differences) console.log(`${kind}: ${client} ${detail}`)
  for (const excuse of excuses) console.log(`excused: ${excuse}`)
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

function printPaths({ crossings, excused, excusedByChecker }: Report): void {
  const counts = Object.entries(crossings)
  const list = (entries: [string, number][]) => entries.map(([name, count]) => `${name} ${count}`).join(', ') || 'none'
  console.log(`programs that a limit or a broken statement excuses: ${list(Object.entries(excused))}`)
  console.log('programs in which the checker has used an excuse:')
  for (const [name, count] of Object.entries(excusedByChecker).sort(([, a], [, b]) => b - a))
    console.log(`${String(count).padStart(6)}  ${name}`)
  if (counts.length === 0) return
  console.log(`thresholds crossed: ${list(counts.filter(([, count]) => count > 0))}`)
  console.log(`never crossed: ${counts.flatMap(([name, count]) => (count === 0 ? name : [])).join(', ') || 'none'}`)
}

try {
  const release = given.mixed === undefined ? undefined : obtainMixedRelease()
  const venue = { ...(await chooseVenue(release)), features: given.with ?? [] }
  const runSeeds = () => (release ? compare(venue, release) : search(venue))
  const runModel = () => (given.file ? replay(venue, given.file) : given.show ? show(venue, given.show) : runSeeds())
  const kinds = await (given.against ? compareWithCommit(venue, given.against) : runModel())
  process.exit(kinds.length === 0 ? 0 : 1)
} catch (error) {
  console.error(`error: ${(error as Error).message}`)
  if ((error as Error).cause instanceof Error && given.url === undefined) console.error((error as Error).cause)
  process.exit(2)
}
