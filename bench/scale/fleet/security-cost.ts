/**
 * `fleet security-cost`: what users and TLS add to a device's first arrival on one node, beside Mosquitto. CPU time and
 * memory include the node's workers.
 */
import { setTimeout as delay } from 'node:timers/promises'
import { type DeviceLogin, deviceName } from '../../../src/loadgen/fleet/spec.ts'
import { childrenOf, cpuMicros, rssMib } from '../../../src/loadgen/proc.ts'
import { createAccounts, initSecure, type SecureSetup, tlsBroker } from '../../harness/brokers/security.ts'
import { fleetSpec, untilOnline, withFleet } from '../../harness/clients/devices.ts'
import { formatNumber, table } from '../../harness/report.ts'
import { ordinaryLogin, type Site, type SiteOptions, startFlockmq, startMosquitto } from './sites.ts'

/** Each level adds to the one before it. */
export const SECURITY_LEVELS = ['plain', 'users', 'tls'] as const
type Level = (typeof SECURITY_LEVELS)[number]

/** Deferred writes take up to a second. */
const SETTLE_MS = 1500

export interface SecurityCostOptions extends SiteOptions {
  levels: Level[]
  devices: number
  /** Arrivals per second. */
  rate: number
  mosquitto: boolean
  limit: number
  checkout?: string
  log(line: string): void
}

/** All but `seconds` and `childProcesses` are per device. */
interface Cost {
  seconds: number
  attempts: number
  cpuMillis: number
  residentKib: number
  /** Leaves out mapped files. Resident memory counts the Node.js binary again for each child process. */
  anonymousKib: number
  childProcesses: number
  generatorMillis: number
}

export interface SecurityCost extends Cost {
  broker: 'flockmq' | 'mosquitto'
  level: Level
}

export async function measureSecurityCosts(options: SecurityCostOptions): Promise<SecurityCost[]> {
  const setup = await initSecure(options.checkout)
  const results: SecurityCost[] = []
  for (const level of options.levels) {
    for (const broker of options.mosquitto ? (['mosquitto', 'flockmq'] as const) : (['flockmq'] as const)) {
      options.log(`--- ${broker}, ${level}`)
      const { site, logins } = await start(broker, level !== 'plain', setup, options)
      const cost = await measure(site, level === 'tls' ? setup : null, logins, options).finally(() => site.stop())
      results.push({ broker, level, ...cost })
      options.log(`--- ${broker}, ${level}: ${JSON.stringify(cost)}`)
    }
  }
  return results
}

async function start(
  broker: SecurityCost['broker'],
  hasUsers: boolean,
  setup: SecureSetup,
  options: SecurityCostOptions,
): Promise<{ site: Site; logins: DeviceLogin[] | undefined }> {
  const { devices, set } = options
  if (broker === 'mosquitto') {
    const logins = hasUsers ? Array.from({ length: devices }, (_, i) => ordinaryLogin(deviceName(i))) : undefined
    return { site: await startMosquitto(setup, logins), logins }
  }
  const site = await startFlockmq(setup, { ...options, set: hasUsers ? set : ['plugins.auth=none', ...set] })
  const logins = hasUsers ? (await createAccounts(site.cluster, setup, devices)).devices : undefined
  // Without a restart, the devices would reuse the memory that the import has freed, and seem smaller.
  await site.moveTo('restart')
  await delay(SETTLE_MS)
  return { site, logins }
}

function measure(
  site: Site,
  tls: SecureSetup | null,
  logins: DeviceLogin[] | undefined,
  { devices, rate, limit, log }: SecurityCostOptions,
): Promise<Cost> {
  const { pid, port, tlsPort } = site.server()
  const brokers = [tls === null ? { url: `mqtt://127.0.0.1:${port}` } : tlsBroker(tlsPort, tls)]
  const spec = fleetSpec([], { brokers, devices, logins, arrivalSeconds: devices / rate, intervalSeconds: 0 })
  const usage = () => ({ micros: cpuMicros(pid)!, resident: rssMib(pid)!, anonymous: rssMib(pid, 'RssAnon')! })
  const before = usage()
  return withFleet(spec, log, async (fleet) => {
    const { recorder } = fleet
    if (!(await untilOnline(fleet, spec.arrivalSeconds + limit))) {
      throw new Error(
        `Only ${recorder.counts.online} of ${devices} devices came online: lower --rate, or raise --limit`,
      )
    }
    await delay(SETTLE_MS)
    const after = usage()
    return {
      seconds: recorder.allOnlineSeconds!,
      attempts: recorder.counts.attempts / devices,
      cpuMillis: (after.micros - before.micros) / 1000 / devices,
      residentKib: ((after.resident - before.resident) * 1024) / devices,
      anonymousKib: ((after.anonymous - before.anonymous) * 1024) / devices,
      childProcesses: childrenOf(pid).length,
      generatorMillis: fleet.cpuMicros.reduce((sum, micros) => sum + micros) / 1000 / devices,
    }
  })
}

export function securityCostText(results: readonly SecurityCost[]): string {
  const row = (name: string, key: keyof Cost) => [name, ...results.map((each) => formatNumber(each[key]))]
  const ratios = (key: keyof Cost) => {
    const cells = results.map((each) => {
      const peer = results.find(({ broker, level }) => broker === 'mosquitto' && level === each.level)
      return peer === undefined || peer === each ? '' : formatNumber(each[key] / peer[key])
    })
    return cells.some(Boolean) ? [['  ratio to mosquitto', ...cells]] : []
  }
  return table(
    ['', ...results.map(({ broker, level }) => `${broker} ${level}`)],
    [
      row('CPU ms per arrival', 'cpuMillis'),
      ...ratios('cpuMillis'),
      row('resident KiB per device', 'residentKib'),
      ...ratios('residentKib'),
      row('  without mapped files', 'anonymousKib'),
      row('child processes', 'childProcesses'),
      row('all online after, s', 'seconds'),
      row('attempts per device', 'attempts'),
      row("generator's CPU ms per device", 'generatorMillis'),
    ],
  )
}
