/** `npm run test:all`: the checks, then all tests, including the long ones. It resumes from the results that it has recorded. */
import { execFileSync, spawnSync } from 'node:child_process'
import { existsSync, mkdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { availableParallelism } from 'node:os'
import { join, relative, resolve } from 'node:path'
import { optionsOf, USAGE, UsageError } from './all/options.js'
import { nextBatch, shardOf } from './all/plan.js'
import { hasPassed, reportOf } from './all/report.js'
import { currentTree, newResultsFile, readResults, record, resultsIn } from './all/results.js'
import { filtersOf } from './all/subjects.js'

const VITEST = 'node_modules/vitest/vitest.mjs'
const CONFIG = '--config=test/vitest.config.ts'
const REPORTER = join(import.meta.dirname, 'all/reporter.js')
const DURATIONS_PATH = 'test/suite/durations.json'
/** The checks are recorded like a test file. */
const CHECKS = { path: 'npm run check', stage: 'checks', seconds: 60 }
const STAGES = ['checks', 'quick', 'simulations', 'sockets', 'processes']
/** The seconds that are assumed for a file without a recorded duration. */
const ASSUMED_SECONDS = { quick: 1, simulations: 10, sockets: 10, processes: 30 }

const durations = JSON.parse(readFileSync(DURATIONS_PATH, 'utf8'))
const node = (args, env) => spawnSync(process.execPath, args, { stdio: 'inherit', env: { ...process.env, ...env } })
const check = () => node([process.env.npm_execpath, 'run', 'check'])
const vitest = (args, env) => node([process.env.npm_execpath, 'run', '--silent', 'test:run', '--', ...args], env)

/** Returns the files that the filters select, in the order of their stages. */
function filesOf(filters) {
  const listed = execFileSync(process.execPath, [VITEST, 'list', ...filters, CONFIG, '--filesOnly', '--json'])
  const files = JSON.parse(listed).map(({ file, projectName: stage }) => {
    const path = relative('.', file).replaceAll('\\', '/')
    return { path, stage, seconds: Math.max(durations[path] ?? ASSUMED_SECONDS[stage], 0.5) }
  })
  return [CHECKS, ...files].sort((a, b) => STAGES.indexOf(a.stage) - STAGES.indexOf(b.stage))
}

/** Runs the files, records their results in `file`, and returns how the process ended. */
function runBatch(batch, tree, file) {
  if (batch[0] === CHECKS) {
    const ended = check()
    const failures = ended.status === 0 ? [] : ['see the output of the checks']
    if (ended.signal === null) record(file, { path: CHECKS.path, tree, failures })
    return ended
  }
  const args = [...batch.map(({ path }) => path), '--reporter=default', `--reporter=${REPORTER}`]
  return vitest(args, { TEST_RESULTS_FILE: resolve(file), TEST_RESULTS_TREE: tree })
}

function runMissing(files, tree, options) {
  mkdirSync(options.results, { recursive: true })
  const results = readResults(options.results)
  let left = files.filter(({ path }) => options.again || !results.get(path)?.some((result) => result.tree === tree))
  const secondsLeft = () => options.minutes * 60 - (performance.now() - beganMs) / 1_000
  const beganMs = performance.now()
  while (left.length > 0) {
    const batch = nextBatch(left, secondsLeft(), availableParallelism())
    left = left.filter((each) => !batch.includes(each))
    console.log(`\nRunning ${batch.length} of the stage ${batch[0].stage}, with ${left.length} more to come`)
    const file = newResultsFile(options.results)
    const { status, signal } = runBatch(batch, tree, file)
    if (treeWithSeeds() !== tree) {
      rmSync(file, { force: true })
      return 'The files changed during the last batch, so its results are dropped.'
    }
    if (status !== 0 && resultsIn(file).every(hasPassed)) return `The last batch ended with ${signal ?? status}.`
    if (status !== 0 && batch[0] === CHECKS) return 'The checks have failed.'
    if (secondsLeft() <= 0) break
  }
  return null
}

/** Other seeds run other cases, so their results are kept apart. */
function treeWithSeeds() {
  const tree = currentTree()
  const seeds = ['SEED', 'MOSQUITTO_SEEDS'].filter((name) => process.env[name] !== undefined)
  return tree && [tree, ...seeds.map((name) => `${name}=${process.env[name]}`)].join(' ')
}

function saveDurations(results) {
  for (const [path, each] of results) if (hasPassed(each.at(-1))) durations[path] = each.at(-1).seconds
  writeFileSync(DURATIONS_PATH, `${JSON.stringify(durations, Object.keys(durations).filter(existsSync).sort(), 2)}\n`)
}

function runUnrecorded(args) {
  const { status } = check()
  return (status === 0 ? vitest(args).status : status) ?? 1
}

function main(args) {
  const options = optionsOf(args)
  if (options.help) {
    console.log(USAGE)
    return 0
  }
  const filters = options.subjects.flatMap(filtersOf)
  if (options.vitestArgs !== null) return runUnrecorded([...filters, ...options.vitestArgs])
  const tree = treeWithSeeds()
  if (tree === null || filters.some((filter) => /:\d+$/.test(filter))) {
    if (args.length === options.subjects.length) return runUnrecorded(filters)
    throw new UsageError('These options need a git checkout and whole test files')
  }
  const files = shardOf(filesOf(filters), options.shard, options.shards)
  const interruption = options.status ? null : runMissing(files, tree, options)
  const results = readResults(options.results)
  if (options['save-durations']) saveDurations(results)
  const { text, exitCode } = reportOf(files, results, tree)
  console.log(`\n${interruption === null ? '' : `${interruption}\n`}${text}`)
  return interruption === null ? exitCode : 1
}

try {
  process.exitCode = main(process.argv.slice(2))
} catch (error) {
  if (!(error instanceof UsageError)) throw error
  console.error(error.message)
  process.exitCode = 2
}
