/** The `fleet` benchmarks, which run the devices of `flockmq bench fleet` against local nodes. */
import { writeFileSync } from 'node:fs'
import { type Command, InvalidArgumentError, Option } from 'commander'
import { type CostOptions, costText, measureCosts, SESSION_KINDS } from './cost.ts'
import { LOGIN_CASES, type LoginsOptions, loginsText, measureLogins } from './logins.ts'
import { measureSecurityCosts, SECURITY_LEVELS, type SecurityCostOptions, securityCostText } from './security-cost.ts'
import { SESSION_TRIALS, type SessionsOptions, sessionsText, storedSessions } from './sessions.ts'
import { PROVIDERS } from './sites.ts'
import { measureStarts, type StartOptions, startsText } from './start.ts'
import { FAULTS, type StormOptions, storm } from './storm.ts'
import { comparisonText, hasPassed, trialsText } from './trials.ts'

const SECURE = 'set up as `init --tls` does, with a user, role, generated secret and bound client id per device'

interface Output {
  json?: string
  quiet?: boolean
}

export function fleetCommands(program: Command): void {
  const fleet = program.command('fleet').description('many devices with sessions and wills')
  common(fleet.command('cost'))
    .description('CPU time per first arrival, will and resume, and memory per connected device')
    .option('--baseline <directory>', 'compare with the FlockMQ built in this checkout')
    .option('--nodes <n,...>', 'cluster sizes', (text) => text.split(',').map(atLeast(1)), [1, 3])
    .option('--devices <n>', 'measured devices', atLeast(1), 15_000)
    .option('--rate <n>', 'arrivals per second', atLeast(1), 500)
    .option('--warmup <n>', 'devices that arrive before the measurement', atLeast(1), 1000)
    .option('--rounds <n>', 'runs per size and build; the median is reported', atLeast(1), 1)
    .option('--secure', SECURE)
    .option('--back-end', 'add a persistent subscriber of the status topics')
    .addOption(new Option('--presence', 'turn presence on, and compare with presence off').conflicts('baseline'))
    .addOption(
      new Option('--sessions <kinds...>', 'kinds of session to measure').choices(SESSION_KINDS).default(['persistent']),
    )
    .action(async (options: CostOptions & Output) => {
      const results = await measureCosts(options, logOf(options))
      finish(options, results, costText(results, options.presence))
    })
  trialOptions(fleet.command('storm'))
    .description('devices arrive in a burst, and then nodes fail; fails unless all come online and no message is lost')
    .option('--nodes <n>', 'nodes', atLeast(1), 3)
    .option('--devices <n>', 'devices', atLeast(1), 36_000)
    .option('--arrival <seconds>', 'time over which the devices start', atLeast(0), 5)
    .option('--interval <seconds>', 'time between the messages of a device; 0 sends none', atLeast(0), 60)
    .option('--timeout <seconds>', 'how long a device waits for a reply', atLeast(1), 15)
    .option('--retry-pause <seconds>', 'longest pause before a device retries', atLeast(0), 5)
    .option('--clean', 'use clean sessions')
    .addOption(
      new Option('--resume-tls', 'devices resume their TLS sessions; implies --secure').implies({ secure: true }),
    )
    .addOption(
      new Option('--compare-plain', 'run a plain fleet first, and report ratios; implies --secure').implies({
        secure: true,
      }),
    )
    .option('--presence', 'turn presence on; also fails unless the final state of every device is true')
    .addOption(
      new Option('--faults <names...>', 'in order: kill -9 of one node, kill -9 and start of all, a rolling restart')
        .choices(FAULTS)
        .default(['kill']),
    )
    .action(async (options: StormOptions & Output & { comparePlain?: boolean }) => {
      const plain = options.comparePlain && (await storm({ ...options, secure: false, log: logOf(options) }))
      const result = await storm({ ...options, log: logOf(options) })
      if (plain) finish(options, { plain, secured: result }, comparisonText(plain, result))
      else finish(options, result, trialsText(result))
      if (!hasPassed(result) || (plain && !hasPassed(plain))) process.exitCode = 1
    })
  trialOptions(fleet.command('sessions'))
    .description('many stored sessions with routes: start time, memory, adding nodes, and kill -9 under traffic')
    .option('--sessions <n>', 'stored sessions', atLeast(1), 100_000)
    .option(
      '--devices <n>',
      'sessions that resume and send messages; 0 skips the trials under traffic',
      atLeast(0),
      2000,
    )
    .option('--interval <seconds>', 'time between the messages of a device', atLeast(1), 4)
    .addOption(
      new Option(
        '--trials <names...>',
        'in order: kill -9 and start of one node, adding a node, kill -9 and start of all',
      )
        .choices(SESSION_TRIALS)
        .default(SESSION_TRIALS),
    )
    .option('--keep <directory>', 'keep the filled data directory here, and reuse it; its sessions expire after a week')
    .option('--fill-only', 'fill the directory for --keep, and measure nothing')
    .action(async (options: SessionsOptions & Output) => {
      const result = await storedSessions({ ...options, log: logOf(options) })
      if (!options.fillOnly) finish(options, result, sessionsText(result))
      if (result.traffic !== null && !hasPassed(result.traffic)) process.exitCode = 1
    })
  common(fleet.command('start'))
    .description('time until a node with many stored sessions is ready, at its first start and at a restart')
    .option('--sessions <n>', 'stored sessions, each with two routes', atLeast(1), 300_000)
    .option('--baseline <directory>', 'also run the FlockMQ built in this checkout')
    .option('--keep <directory>', 'keep the filled data directory here, and reuse it; its sessions expire after a week')
    .action(async (options: StartOptions & Output) => {
      const starts = await measureStarts({ ...options, log: logOf(options) })
      finish(options, starts, startsText(starts))
    })
  securityCommands(fleet)
}

function securityCommands(fleet: Command): void {
  const command = (name: string) =>
    common(fleet.command(name))
      .option('--checkout <directory>', 'run the FlockMQ built in this checkout')
      .option('--limit <seconds>', 'longest wait until all devices are online', atLeast(1), 600)
      .option('--no-mosquitto', 'leave out Mosquitto')
  command('logins')
    .description('devices with slowly hashed passwords over TLS, against anonymous devices and Mosquitto')
    .addOption(new Option('--providers <names...>', 'sources of users').choices(PROVIDERS).default(['builtin']))
    .addOption(
      new Option(
        '--cases <names...>',
        'a return after a restart; refused devices; a return to two workers; to another node',
      )
        .choices(LOGIN_CASES)
        .default(LOGIN_CASES),
    )
    .option('--devices <n>', 'devices that return', atLeast(1), 1000)
    .option('--arrival <seconds>', 'time over which the devices start', atLeast(0), 1)
    .option('--rounds <n>', 'returns per case; the median is reported', atLeast(1), 1)
    .option('--refused <n>', 'devices with a deleted user or an outdated password', atLeast(1), 300)
    .option('--good <n>', 'devices that log in beside the refused ones', atLeast(1), 50)
    .option('--warmup <seconds>', 'how long the refused devices retry before the measurement', atLeast(1), 45)
    .option('--seconds <n>', 'how long their CPU time is measured', atLeast(1), 10)
    .option('--one-address', 'connect the refused and the good devices from one address, as behind a NAT')
    .action(async (options: LoginsOptions & Output) => {
      const result = await measureLogins({ ...options, log: logOf(options) })
      finish(options, result, loginsText(result))
      if (result.arrivals.some(({ seconds }) => !Number.isFinite(seconds))) process.exitCode = 1
    })
  command('security-cost')
    .description('CPU time per first arrival and memory per device on one node, against Mosquitto')
    .addOption(
      new Option('--levels <names...>', 'anonymous in plain text; with users; with users and TLS')
        .choices(SECURITY_LEVELS)
        .default(SECURITY_LEVELS),
    )
    .option('--devices <n>', 'devices', atLeast(1), 8000)
    .option('--rate <n>', 'devices that start per second', atLeast(1), 1600)
    .action(async (options: SecurityCostOptions & Output) => {
      const results = await measureSecurityCosts({ ...options, log: logOf(options) })
      finish(options, results, securityCostText(results))
    })
}

function common(command: Command): Command {
  return command
    .option('--set <key=value>', 'FlockMQ setting (repeatable)', (value, all: string[]) => [...all, value], [])
    .option('--cpu-prof <directory>', 'write a CPU profile of each node')
    .option('--json <file>', 'write the results as JSON')
    .option('--quiet', 'do not print progress')
}

function trialOptions(command: Command): Command {
  return common(command)
    .option('--secure', SECURE)
    .option('--checkout <directory>', 'run the FlockMQ built in this checkout')
    .option('--limit <seconds>', 'longest wait until all devices are online', atLeast(1), 180)
    .option('--hold <seconds>', 'how long each trial continues after all are online', atLeast(0), 5)
    .option('--processes <n>', 'minimum number of processes that run the devices', atLeast(1))
    .option('--no-back-end', 'leave out the persistent subscriber of the data and status topics')
}

function atLeast(min: number): (text: string) => number {
  return (text) => {
    if (text.trim() !== '' && Number.isInteger(Number(text)) && Number(text) >= min) return Number(text)
    throw new InvalidArgumentError(`Must be an integer of at least ${min}.`)
  }
}

function logOf({ quiet }: Output): (line: string) => void {
  return (line) => quiet || process.stderr.write(`${line}\n`)
}

function finish({ json }: Output, result: unknown, text: string): void {
  process.stdout.write(`${text}\n`)
  if (json !== undefined) writeFileSync(json, `${JSON.stringify(result, null, 2)}\n`)
}
