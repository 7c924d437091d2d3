/** The sweep of an operator's years (`npm run years`). */
import { existsSync, mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join, resolve } from 'node:path'
import { Command, InvalidArgumentError } from 'commander'
import { Hosts } from '../../support/hosts.ts'
import { KINDS, namedPlan, nameOf, type Step, seededPlan } from './plan.ts'
import { sweep } from './sweep.ts'

function integer(text: string): number {
  if (!/^[1-9]\d{0,8}$/.test(text)) throw new InvalidArgumentError('It must be an integer from 1 to 999999999.')
  return Number(text)
}

function existingFile(path: string): string {
  if (!existsSync(path)) throw new InvalidArgumentError('There is no such file.')
  return resolve(path)
}

const command: Command = new Command('years')
  .description("Take the tutorial's cluster through an operator's years. Exits with 1 if a step fails.")
  .option('--seed <seed>', 'seed of the steps and their hosts', integer, 1)
  .option('--steps <steps>', 'number of steps up to 999, or their names, as in rebuild:alpha,age', String(KINDS.length))
  .option('--program <file>', 'main.js of another build', existingFile)
  .option('--ipv6-only', 'give the hosts no IPv4 addresses')
  .option('--list', 'list the steps without running them')
const { seed, steps, list, ...options } = command
  .parse()
  .opts<{ seed: number; steps: string; program?: string; ipv6Only?: true; list?: true }>()

function readPlan(): Step[] {
  try {
    return /^\d{1,3}$/.test(steps) ? seededPlan(seed, Number(steps)) : namedPlan(seed, steps.split(','))
  } catch (error) {
    command.error(`error: ${(error as Error).message}`)
  }
}

const write = (text: string) => new Promise((done) => process.stdout.write(`${text}\n`, done))
const print = (line: string) => write(`${process.uptime().toFixed(0).padStart(4)} s  ${line}`)

const plan = readPlan()
if (list) {
  await write(plan.map(nameOf).join(','))
  process.exit(0)
}
const unavailable = Hosts.unavailableReason({ fakeClocks: true })
if (unavailable !== null) command.error(`error: cannot create the hosts: ${unavailable}`)

const interrupt = new AbortController()
for (const signal of ['SIGINT', 'SIGTERM']) process.on(signal, () => interrupt.abort())
const logs = mkdtempSync(join(tmpdir(), 'flockmq-years-'))
const { failure, remedies, acknowledged, days } = await sweep(plan, {
  ...options,
  logs,
  print,
  signal: interrupt.signal,
})
if (failure === null) {
  rmSync(logs, { recursive: true })
  await print(`passed: ${plan.length} steps, ${days} days, ${acknowledged} messages, ${remedies.length} remedies`)
} else {
  await print(`FAILED at ${failure}\nThe nodes' logs are in ${logs}`)
}
// An interrupted step may still be waiting.
process.exit(failure === null ? 0 : 1)
