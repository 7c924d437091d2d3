/**
 * `fleet logins`: devices with ordinary passwords log in over TLS once, and then return to a process that has never seen
 * them. Anonymous devices and Mosquitto run the same cases.
 */
import { setTimeout as delay } from 'node:timers/promises'
import { deviceName, type FleetSpec } from '../../../src/loadgen/fleet/spec.ts'
import { cpuMicros } from '../../../src/loadgen/proc.ts'
import { initSecure, type SecureSetup, tlsBroker } from '../../harness/brokers/security.ts'
import { fleetSpec, untilOnline, withFleet } from '../../harness/clients/devices.ts'
import { formatNumber, medianOf, table } from '../../harness/report.ts'
import { measureRefused, type Refused, type RefusedOptions, refusedText, refusedUsers } from './refused.ts'
import {
  type Destination,
  ordinaryLogin,
  type Provider,
  type Site,
  type SiteOptions,
  startFlockmq,
  startMosquitto,
  startWithUsers,
} from './sites.ts'

/** The cases run in this order, so that each needs only the first logins before it. */
export const LOGIN_CASES = ['restart', 'refused', 'workers', 'node'] as const
/** Time for the broker to finish the work of a start, or of devices that have left. */
const SETTLE_MS = 1000

type SiteName = Provider | 'anonymous' | 'mosquitto'

export interface LoginsOptions extends SiteOptions, RefusedOptions {
  providers: Provider[]
  cases: (typeof LOGIN_CASES)[number][]
  devices: number
  arrival: number
  rounds: number
  limit: number
  mosquitto: boolean
  checkout?: string
}

interface Arrival {
  /** The time until all devices were online, or Infinity if they never were. */
  seconds: number
  /** Per device, like the CPU time. That counts the node to which they connect, with its child processes. */
  attempts: number
  cpuMillis: number
}

export interface LoginsResult {
  arrivals: (Arrival & { site: SiteName; case: Destination | 'first' })[]
  refused: (Refused & { site: SiteName })[]
}

export async function measureLogins(given: LoginsOptions): Promise<LoginsResult> {
  const hasReturns = given.cases.some((name) => name !== 'refused')
  const options = hasReturns ? given : { ...given, devices: given.good }
  if (options.cases.includes('refused') && options.good > options.devices)
    throw new Error('--good must not exceed --devices')
  const setup = await initSecure(options.checkout)
  const result: LoginsResult = { arrivals: [], refused: [] }
  const sites: SiteName[] = [...options.providers]
  if (hasReturns) sites.unshift('anonymous')
  if (options.mosquitto) sites.unshift('mosquitto')
  for (const name of sites) await measureSite(name, setup, options, result)
  return result
}

async function measureSite(name: SiteName, setup: SecureSetup, options: LoginsOptions, result: LoginsResult) {
  const { devices, log } = options
  const names = Array.from({ length: devices }, (_, device) => deviceName(device))
  log(`--- ${name}: starting`)
  const site = await startSite(name, [...names, ...refusedUsers(options)], setup, options)
  const spec = () =>
    fleetSpec([], {
      brokers: [tlsBroker(site.server().tlsPort, setup)],
      devices,
      logins: name === 'anonymous' ? undefined : names.map(ordinaryLogin),
      arrivalSeconds: options.arrival,
      intervalSeconds: 0,
    })
  const record = async (each: Destination | 'first') => {
    log(`--- ${name}, ${each}`)
    if (each !== 'first') await site.moveTo(each)
    await delay(SETTLE_MS)
    const arrival = await arrive(site.server().pid, spec(), options)
    result.arrivals.push({ site: name, case: each, ...arrival })
    log(`--- ${name}, ${each}: ${JSON.stringify(arrival)}`)
    await delay(SETTLE_MS)
    return arrival
  }
  try {
    if (!Number.isFinite((await record('first')).seconds)) return
    for (const each of LOGIN_CASES.filter((each) => options.cases.includes(each))) {
      if (each === 'refused') {
        if (name === 'anonymous') continue
        log(`--- ${name}, refused`)
        // Mosquitto has no slow hashes to work through.
        const warmup = name === 'mosquitto' ? Math.min(options.warmup, spec().retryPauseSeconds) : options.warmup
        const refused = await measureRefused(site.server().pid, spec(), { ...options, warmup })
        result.refused.push({ site: name, ...refused })
        log(`--- ${name}, refused: ${JSON.stringify(refused)}`)
      } else if (name !== 'mosquitto' || each === 'restart') {
        for (let round = 0; round < options.rounds; round++) await record(each)
      }
    }
  } finally {
    await site.stop()
  }
}

function startSite(name: SiteName, users: readonly string[], setup: SecureSetup, options: SiteOptions): Promise<Site> {
  if (name === 'mosquitto') return startMosquitto(setup, users.map(ordinaryLogin))
  if (name === 'anonymous') return startFlockmq(setup, { ...options, set: ['plugins.auth=none', ...options.set] })
  return startWithUsers(name, users, setup, options)
}

function arrive(pid: number, spec: FleetSpec, { limit, log }: LoginsOptions): Promise<Arrival> {
  const beforeMicros = cpuMicros(pid)!
  return withFleet(spec, log, async (fleet) => {
    await untilOnline(fleet, limit)
    return {
      seconds: fleet.recorder.allOnlineSeconds ?? Number.POSITIVE_INFINITY,
      attempts: fleet.recorder.counts.attempts / spec.devices,
      cpuMillis: (cpuMicros(pid)! - beforeMicros) / 1000 / spec.devices,
    }
  })
}

/** Formats the medians of the rounds. */
export function loginsText({ arrivals, refused }: LoginsResult): string {
  const sites = [...new Set(arrivals.map(({ site }) => site))]
  const rows = ['first', ...LOGIN_CASES].flatMap((name) => {
    const roundsOf = (site: SiteName) => arrivals.filter((each) => each.site === site && each.case === name)
    const median = (site: SiteName, key: keyof Arrival) => medianOf(roundsOf(site).map((each) => each[key]))
    return sites
      .filter((site) => roundsOf(site).length > 0)
      .map((site) => {
        const seconds = median(site, 'seconds')
        const ratio = roundsOf('anonymous').length > 0 ? formatNumber(seconds / median('anonymous', 'seconds')) : ''
        const times = Number.isFinite(seconds) ? [formatNumber(seconds), ratio] : ['never', '']
        return [name, site, ...times, formatNumber(median(site, 'attempts')), formatNumber(median(site, 'cpuMillis'))]
      })
  })
  const head = ['logins', 'users', 'all online, s', 'ratio to anonymous', 'attempts each', 'CPU ms each']
  return [table(head, rows), ...(refused.length > 0 ? [refusedText(refused)] : [])].join('\n\n')
}
