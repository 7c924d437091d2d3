/** `npm run compare-consumers`: reports the consumers that get clearly less from a build than from a release. */
import { Command } from 'commander'
import { type Simulator, simulatorOf } from './builds.ts'
import { findLosses } from './losses.ts'
import { KNOWN_SCENARIOS, randomScenario } from './scenario.ts'

const BASELINES = ['d8d05977', 'ed383d02', 'b25156fe', '6a84a155', '5243c3a9']
/** Losses that a release has announced. Each is still compared with the other releases. */
const ANNOUNCED = [
  // A silent member that runs long jobs in parallel looks like one that would hold the backlog, and must state its window.
  { name: '69', release: 'b25156fe', measure: 'c1 timely' },
]
const KNOWN_NAMES = Object.keys(KNOWN_SCENARIOS)

const command: Command = new Command('npm run compare-consumers --')
  .description('Run the same simulated consumers against a build and earlier releases, and list those that get less.')
  .argument('[scenarios...]', `seeds, ranges such as 1-100, or ${KNOWN_NAMES.join(', ')} (default: these and 1-100)`)
  .option('--build <source>', 'the commit or checkout directory under test', '.')
  .option('--against <sources...>', 'the commits or checkout directories to compare it with', BASELINES)
  .option('--no-cache', 'simulate again even if an outcome is cached')
  .option('--verbose', 'show the scenarios without a loss too')
  .parse()
const options = command.opts<{ build: string; against: string[]; cache: boolean; verbose?: boolean }>()

function expand(argument: string): string[] {
  if (KNOWN_NAMES.includes(argument)) return [argument]
  const [, first, last = first] = /^(\d{1,6})(?:-(\d{1,6}))?$/.exec(argument) ?? []
  const length = Number(last) - Number(first) + 1
  if (length > 0) return Array.from({ length }, (_, i) => String(Number(first) + i))
  command.error(`"${argument}" is not a seed below 1000000, a range of seeds, or one of ${KNOWN_NAMES.join(', ')}`)
}

/** Prints the result of one scenario. Returns true if a consumer lost. */
async function compare(name: string, simulators: Map<string, Simulator>): Promise<boolean> {
  const scenario = KNOWN_SCENARIOS[name] ?? randomScenario(Number(name))
  const run = (source: string) =>
    simulators.get(source)!(scenario).catch((cause) => {
      throw new Error(`Scenario ${name} failed on "${source}"`, { cause })
    })
  const outcome = await run(options.build)
  if (outcome === null) {
    console.log(`skipped ${name}: ${options.build} has no declared groups`)
    return false
  }
  const details = [`scenario ${JSON.stringify(scenario)}`, `build    ${JSON.stringify(outcome)}`]
  let hasLost = false
  for (const release of options.against) {
    const released = await run(release)
    if (released === null) continue
    details.push(`${release} ${JSON.stringify(released)}`)
    for (const { measure, got, baseline, isShifted } of findLosses(outcome, released)) {
      const isAnnounced = ANNOUNCED.some(
        (each) => each.name === name && each.release === release && each.measure === measure,
      )
      const verdict = isShifted ? 'shifted' : isAnnounced ? 'announced' : 'LOSS'
      console.log(`${verdict} ${name}: ${measure} is ${got}, but ${baseline} on ${release}`)
      hasLost ||= verdict === 'LOSS'
    }
  }
  details.push(`replay   ${command.name()} ${name} --build ${options.build} --against ${options.against.join(' ')}`)
  if (!hasLost) console.log(`ok ${name}`)
  if (hasLost || options.verbose) for (const line of details) console.log(`  ${line}`)
  return hasLost
}

const names = (command.args.length > 0 ? command.args : [...KNOWN_NAMES, '1-100']).flatMap(expand)
const simulators = new Map<string, Simulator>()
for (const source of new Set([options.build, ...options.against]))
  simulators.set(source, await simulatorOf(source, options).catch(({ message }) => command.error(message)))
const losers: string[] = []
for (const name of names) {
  try {
    if (await compare(name, simulators)) losers.push(name)
  } catch (error) {
    console.error(error)
    losers.push(name)
  }
}
console.log(`${losers.length} of ${names.length} scenarios have a loss or an error. ${losers.join(' ')}`)
process.exitCode = losers.length > 0 ? 1 : 0
