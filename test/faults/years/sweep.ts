/** Runs a plan, and checks the cluster after each step. */
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import type { DoctorReport, Finding } from '../../../src/features/doctor/report.ts'
import { COMMAND_PAUSE_MS, type Host, Hosts, type HostsOptions } from '../../support/hosts.ts'
import { until } from '../../support/wait.ts'
import { Checker } from './checker.ts'
import { HOST_NAMES, nameOf, type Step } from './plan.ts'
import { remedyFor } from './remedies.ts'
import { OFFICE, Site } from './site.ts'
import { STEPS } from './steps.ts'

export interface SweepOptions extends Pick<HostsOptions, 'program' | 'ipv6Only'> {
  /** An existing directory, which gets the nodes' logs at the end. */
  logs?: string
  /** Aborting it ends the sweep and removes its hosts. */
  signal?: AbortSignal
  print?(line: string): void
}

export interface Result {
  /** The step that failed and the cause, or null. */
  failure: string | null
  /** The names of the remedies that were applied. */
  remedies: string[]
  acknowledged: number
  days: number
}

export async function sweep(plan: readonly Step[], options: SweepOptions = {}): Promise<Result> {
  const { logs, signal, print = () => {} } = options
  const hosts = await Hosts.open({ ...options, names: [...HOST_NAMES, OFFICE], fakeClocks: true })
  const site = new Site(hosts)
  const inspection = new Inspection(site, print)
  const check = (heedsWarnings = false) => inspection.run(heedsWarnings)
  let current = 'installation'
  const run = async () => {
    await site.install()
    await check()
    for (const [index, step] of plan.entries()) {
      current = `step ${index + 1}, ${nameOf(step)}`
      print(current)
      const order = step.order.map((name) => hosts.named(name)) as [Host, Host, Host]
      await STEPS[step.kind]({ site, order, spare: hosts.named(step.spare), check })
      await check()
    }
    return null
  }
  const aborted = new Promise<never>((_, reject) => signal?.addEventListener('abort', () => reject(signal.reason)))
  const failure = await Promise.race([run(), aborted]).catch((error: Error) => `${current}: ${error.message}`)
  await hosts.end()
  if (logs)
    for (const { name, allOutput } of hosts.all) if (allOutput) writeFileSync(join(logs, `${name}.log`), allOutput)
  return { failure, remedies: inspection.remedies, acknowledged: inspection.checker.acknowledged, days: site.days }
}

/** The check after a step: follows `doctor` until it passes, and then requires full service. */
class Inspection {
  readonly checker = new Checker()
  readonly remedies: string[] = []
  readonly #site: Site
  readonly #print: (line: string) => void
  /** The lines that this run has printed, which include the remedies that it has applied. */
  readonly #reported = new Set<string>()
  #doctorRuns = 0

  constructor(site: Site, print: (line: string) => void) {
    this.#site = site
    this.#print = print
  }

  async run(heedsWarnings: boolean): Promise<void> {
    this.#reported.clear()
    let problems: string[] = []
    let nextMs = 0
    await until(
      () => `doctor passes and every device is served:\n${problems.join('\n')}`,
      async () => {
        if (performance.now() < nextMs) return false
        problems = await this.#followDoctor(heedsWarnings)
        if (problems.length === 0) problems = await this.#visit()
        nextMs = performance.now() + COMMAND_PAUSE_MS
        return problems.length === 0
      },
    )
    await this.#site.members[0]!.status(/ 3 members, 3 alive.*tolerates +1/s)
  }

  /** Runs `doctor` on the next member in turn. If it fails, applies at most one remedy and returns its findings. */
  async #followDoctor(heedsWarnings: boolean): Promise<string[]> {
    const { members } = this.#site
    const host = members[this.#doctorRuns++ % members.length]!
    const { code, stdout, stderr } = await host.run('doctor', '--json')
    if (code !== 0 && code !== 4) return [this.#report(`doctor exits with ${code} on ${host.name}: ${stderr.trim()}`)]
    const { findings } = JSON.parse(stdout) as DoctorReport
    const lines = findings.map(({ severity, message }) => this.#report(`${severity}: ${message}`))
    const due = findings.filter((each) => each.severity === 'error' || (heedsWarnings && remedyFor(each)))
    if (code === 0 && due.length === 0) return []
    for (const finding of due) if (await this.#apply(finding)) break
    return [`doctor fails on ${host.name}`, ...lines]
  }

  /** Applies each remedy once per node, so one that does not work leaves `doctor` failing. */
  async #apply(finding: Finding): Promise<boolean> {
    const remedy = remedyFor(finding)
    if (remedy === undefined) return false
    const lineOf = ({ name }: Host) => `remedy for ${name}: ${remedy.name}`
    const { members } = this.#site
    const named = members.filter(({ name }) => finding.nodes.length === 0 || finding.nodes.includes(name))
    const hosts = named.filter((host) => !this.#reported.has(lineOf(host)))
    if (hosts.length === 0) return false
    for (const host of hosts) this.#report(lineOf(host))
    this.remedies.push(remedy.name)
    await remedy.apply(this.#site, hosts, finding.message)
    return true
  }

  async #visit(): Promise<string[]> {
    const { violations, outages } = this.checker.check(await this.#site.visit())
    if (violations.length > 0) throw new Error(`doctor passes, but:\n${violations.join('\n')}`)
    return outages.map((outage) => this.#report(`doctor passes, but: ${outage}`))
  }

  #report(line: string): string {
    if (!this.#reported.has(line)) this.#print(`  ${line}`)
    this.#reported.add(line)
    return line
  }
}
