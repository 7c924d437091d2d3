/**
 * The case `refused` of `fleet logins`: devices retry forever, half of them without a user and half with an outdated
 * password. The current password of those has never been used, so the broker has only its slow hash.
 */
import { setTimeout as delay } from 'node:timers/promises'
import { Device, Tally } from '../../../src/loadgen/fleet/device.ts'
import { Dialer } from '../../../src/loadgen/fleet/dialer.ts'
import type { DeviceLogin, FleetSpec } from '../../../src/loadgen/fleet/spec.ts'
import { cpuMicros } from '../../../src/loadgen/proc.ts'
import { withFleet } from '../../harness/clients/devices.ts'
import { formatNumber, medianOf, table } from '../../harness/report.ts'
import { ordinaryLogin } from './sites.ts'

export interface RefusedOptions {
  refused: number
  good: number
  /** Seconds in which the broker first sees the wrong passwords. They are reported apart. */
  warmup: number
  seconds: number
  oneAddress?: boolean
  log(line: string): void
}

/** The time from a good device's first attempt until it was online. Infinity if it never was. */
interface Delay {
  medianMillis: number
  maxMillis: number
}

/** Good devices that have logged in before, and others that log in for the first time. */
type Delays = Record<'known' | 'new', Delay>

export interface Refused {
  warmupCores: number
  cores: number
  attemptsPerSecond: number
  quiet: Delays
  busy: Delays
}

/** The good devices start evenly over this time. */
const GOOD_ARRIVAL_MS = 1000
const GOOD_SECONDS_MAX = 60

/** Returns the users that this case needs, besides those of the devices that have logged in before. */
export function refusedUsers({ refused, good }: RefusedOptions): string[] {
  return [...namesOf('outdated', refused), ...namesOf('quiet', good), ...namesOf('busy', good)]
}

/** @param known devices that have logged in before */
export async function measureRefused(pid: number, known: FleetSpec, options: RefusedOptions): Promise<Refused> {
  const { refused, good, warmup, seconds, log } = options
  const sourceAddresses = options.oneAddress ? ['127.0.0.1'] : []
  const specOf = (logins: DeviceLogin[]) => ({ ...known, sourceAddresses, devices: logins.length, logins })
  const delays = async (phase: 'quiet' | 'busy'): Promise<Delays> => ({
    known: await timeDevices({ ...known, sourceAddresses, devices: good }),
    new: await timeDevices(specOf(namesOf(phase, good).map(ordinaryLogin))),
  })
  const wrong = namesOf('outdated', refused).map((name, i) => ({
    ...ordinaryLogin(i % 2 === 0 ? name : `deleted-${i}`),
    password: `former password ${i}`,
  }))
  // The first devices of this process are slower, until V8 has compiled their code.
  await timeDevices({ ...known, devices: good })
  const quiet = await delays('quiet')
  return await withFleet(specOf(wrong), log, async ({ recorder: { counts } }) => {
    const warmupCores = await coresDuring(pid, warmup)
    const { attempts } = counts
    const cores = await coresDuring(pid, seconds)
    const attemptsPerSecond = (counts.attempts - attempts) / seconds
    const busy = await delays('busy')
    if (counts.arrivals > 0) throw new Error(`The broker accepted ${counts.arrivals} logins with a wrong password`)
    return { warmupCores, cores, attemptsPerSecond, quiet, busy }
  })
}

function namesOf(prefix: string, count: number): string[] {
  return Array.from({ length: count }, (_, i) => `${prefix}-${i}`)
}

async function coresDuring(pid: number, seconds: number): Promise<number> {
  const before = { micros: cpuMicros(pid)!, ms: performance.now() }
  await delay(seconds * 1000)
  return (cpuMicros(pid)! - before.micros) / 1000 / (performance.now() - before.ms)
}

/** Runs a few devices in this process, because the reports of a `Fleet` are too coarse for their delays. */
async function timeDevices(spec: FleetSpec): Promise<Delay> {
  const dialers = spec.brokers.map((broker) => new Dialer(broker, spec.sourceAddresses))
  const devices = Array.from({ length: spec.devices }, (_, i) => new TimedDevice(spec, dialers, i, new Tally()))
  const millis = await Promise.all(
    devices.map((device, i) => delay((i * GOOD_ARRIVAL_MS) / spec.devices).then(() => device.timeArrival())),
  )
  await Promise.all(devices.map((device) => device.stop(true)))
  return { medianMillis: medianOf(millis), maxMillis: Math.max(...millis) }
}

class TimedDevice extends Device {
  #onArrival = () => {}

  timeArrival(): Promise<number> {
    const beganMs = performance.now()
    return new Promise((resolve) => {
      this.#onArrival = () => resolve(performance.now() - beganMs)
      setTimeout(resolve, GOOD_SECONDS_MAX * 1000, Number.POSITIVE_INFINITY).unref()
      void this.connect()
    })
  }

  override onAck(type: number, packetId: number, failed: boolean): void {
    super.onAck(type, packetId, failed)
    if (!failed) this.#onArrival()
  }
}

export function refusedText(results: readonly (Refused & { site: string })[]): string {
  const mosquitto = results.find(({ site }) => site === 'mosquitto')
  const cell = (value: number) => (Number.isFinite(value) ? formatNumber(value) : 'never')
  const both = ({ medianMillis, maxMillis }: Delay) => `${cell(medianMillis)} / ${cell(maxMillis)}`
  const row = (name: string, read: (result: Refused) => string) => [name, ...results.map(read)]
  return table(
    ['refused devices', ...results.map(({ site }) => site)],
    [
      row('cores in the warm-up', (each) => cell(each.warmupCores)),
      row('cores afterwards', (each) => cell(each.cores)),
      ...(mosquitto?.cores ? [row('  ratio to mosquitto', (each) => cell(each.cores / mosquitto.cores))] : []),
      row('attempts per second', (each) => cell(each.attemptsPerSecond)),
      ...(['known', 'new'] as const).flatMap((kind) => [
        row(`${kind} good devices, median / max ms`, ({ busy }) => both(busy[kind])),
        row('  on a quiet broker', ({ quiet }) => both(quiet[kind])),
        row('  ratio of the medians', ({ busy, quiet }) => cell(busy[kind].medianMillis / quiet[kind].medianMillis)),
      ]),
    ],
  )
}
