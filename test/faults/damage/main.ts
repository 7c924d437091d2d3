/** The damage sweep (`npm run damage`). */
import { availableParallelism } from 'node:os'
import { Command, InvalidArgumentError, Option } from 'commander'
import { describeHarmless, tryHarmless } from './harmless.ts'
import { EVENT_NAMES, type EventName, SCOPES, type Scope } from './harmless-events.ts'
import { LEADER_WINS } from './leader-wins.ts'
import { describePlan, ENGINES, FAULTS, KIND_NAMES, type Plan, planOf, ROLES, STATES } from './plan.ts'
import { formatCounts, formatResult } from './report.ts'
import { type Result, sweep } from './sweep.ts'

interface Given extends Partial<Omit<Plan, 'seed'>> {
  seeds: number
  from: number
  seed?: number[]
  jobs: number
  list?: true
  leaderWins?: true
  harmless?: true
  event?: EventName[]
  scope?: Scope
  workers: number
}

/** The number of seeds that are searched for plans that match the filters. */
const SEARCH_MAX = 1_000_000

function integer(text: string): number {
  const number = Number(text)
  if (!Number.isInteger(number) || number < 1) throw new InvalidArgumentError('It must be an integer above 0.')
  return number
}

const command = new Command('damage')
  .description('Damage the data directory of one of three real nodes, once per seed. Exits with 1 if a seed fails.')
  .option('--seeds <count>', 'number of seeds to run', integer, 20)
  .option('--from <seed>', 'first seed', integer, 1)
  .option('--seed <seeds>', 'run only these seeds, separated by commas', (text) => text.split(',').map(integer))
  .option('--jobs <count>', 'clusters that run at the same time', integer, Math.min(8, 3 * availableParallelism()))
  .option('--list', 'list the plans without running them')
  .option('--leader-wins', 'plant the rule "the leader wins", which fails with --kind record --state outage')
  .option('--harmless', 'run the harmless events instead, on each engine, on one node and on all')
  .addOption(new Option('--event <names...>', 'with --harmless, only these events').choices(EVENT_NAMES))
  .addOption(new Option('--scope <name>', 'with --harmless, only this scope').choices(SCOPES))
  .option('--workers <count>', 'with --harmless, the workers of each node', integer, 1)
for (const [name, values] of Object.entries({
  engine: ENGINES,
  kind: KIND_NAMES,
  fault: FAULTS,
  role: ROLES,
  state: STATES,
})) {
  command.addOption(new Option(`--${name} <name>`, `skip seeds with another ${name}`).choices(values).conflicts('seed'))
}
const { seeds, from, seed, jobs, list, leaderWins, harmless, event, scope, workers, ...filters } = command
  .parse()
  .opts<Given>()

function selectPlans(): Plan[] {
  const selected: Plan[] = []
  for (let at = from; selected.length < seeds && at < from + SEARCH_MAX; at++) {
    const plan = planOf(at)
    if (Object.entries(filters).every(([name, value]) => plan[name as keyof Plan] === value)) selected.push(plan)
  }
  return selected
}

const print = (text: string) => new Promise((resolve) => process.stdout.write(`${text}\n`, resolve))

// An exit, unlike a signal's default action, lets the sweep end its nodes.
for (const signal of ['SIGINT', 'SIGTERM']) process.once(signal, () => process.exit(1))

async function sweepHarmless(): Promise<never> {
  const pending = (filters.engine ? [filters.engine] : ENGINES).flatMap((engine) =>
    (event ?? EVENT_NAMES).flatMap((name) =>
      (scope ? [scope] : SCOPES).map((each) => ({ engine, event: name, scope: each, workers })),
    ),
  )
  const count = pending.length
  let failures = 0
  const job = async () => {
    for (let plan = pending.shift(); plan !== undefined; plan = pending.shift()) {
      const beganMs = performance.now()
      const failure = list ? null : await tryHarmless(plan)
      if (failure !== null) failures++
      const seconds = ((performance.now() - beganMs) / 1_000).toFixed(0)
      await print(describeHarmless(plan) + (list ? '' : `: ${failure ?? 'passed'} in ${seconds} s`))
    }
  }
  await Promise.all(Array.from({ length: jobs }, job))
  if (!list) await print(`\n${count} events, ${failures} failed, ${process.uptime().toFixed(0)} s`)
  process.exit(failures > 0 ? 1 : 0)
}

if (harmless) await sweepHarmless()
const plans = seed?.map(planOf) ?? selectPlans()
if (plans.length === 0) command.error('error: no seed matches all filters')
if (list) {
  await print(plans.map(describePlan).join('\n'))
  process.exit(0)
}

const results: Result[] = []
await sweep(plans, {
  jobs,
  patches: leaderWins ? LEADER_WINS : {},
  onResult: (result) => {
    results.push(result)
    void print(formatResult(result))
  },
})
const failed = results.filter(({ failure }) => failure !== null).map(({ plan }) => plan.seed)
await print(
  `\n${formatCounts(results)}\n\n${results.length} seeds, ${failed.length} failed, ${process.uptime().toFixed(0)} s`,
)
if (failed.length > 0) await print(`failed: ${failed.sort((a, b) => a - b).join(',')}`)
// The requests of a failed seed may still be retrying.
process.exit(failed.length > 0 ? 1 : 0)
