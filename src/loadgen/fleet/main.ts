/** The program of a shard: it starts its devices on schedule, and reports what they do to its parent. */
import { setTimeout as sleep } from 'node:timers/promises'
import { untilDone } from '../context.ts'
import { Device, Tally } from './device.ts'
import { Dialer } from './dialer.ts'
import type { FromShard, ToShard } from './shard-protocol.ts'
import type { FleetSpec } from './spec.ts'

const REPORT_MS = 100
/** Devices start in batches at this interval, because a timer for each would cost more than its connection. */
const ARRIVAL_TICK_MS = 5
/** Maximum devices that start in one tick, so that the shard keeps reading replies while many are due. */
const ARRIVALS_PER_TICK_MAX = 250
/** Maximum time to wait for the broker to close the connections after DISCONNECT. */
const CLOSE_MS_MAX = 10_000

const devices: Device[] = []
const tally = new Tally()
let arrivals: NodeJS.Timeout | undefined
let reportedCpu = process.cpuUsage()

function send(message: FromShard): void {
  // The callback receives the error if the parent has exited. The `disconnect` event then ends this process.
  process.send?.(message, () => {})
}

function report(): void {
  const { user, system } = process.cpuUsage(reportedCpu)
  reportedCpu = process.cpuUsage()
  send({ type: 'report', tally, cpuMicros: user + system })
  Object.assign(tally, new Tally())
}

function start(spec: FleetSpec, shard: number, shards: number): void {
  const dialers = spec.brokers.map((broker) => new Dialer(broker, spec.sourceAddresses))
  const beganMs = performance.now()
  let next = shard
  arrivals = setInterval(() => {
    const elapsed = (performance.now() - beganMs) / (spec.arrivalSeconds * 1000)
    const end = Math.min(spec.devices * Math.min(1, elapsed), next + ARRIVALS_PER_TICK_MAX * shards)
    for (; next < end; next += shards) {
      const device = new Device(spec, dialers, next, tally)
      devices.push(device)
      void device.connect()
    }
    if (next >= spec.devices) clearInterval(arrivals)
  }, ARRIVAL_TICK_MS)
  setInterval(report, REPORT_MS)
}

/** Waits for the PUBACKs of the messages that are due, because they may be the slowest of the run. */
async function drain(): Promise<void> {
  const draining = devices.filter((device) => device.isDraining)
  await untilDone(
    () => !draining.some((device) => device.isDraining),
    () => draining.reduce((sum, device) => sum + device.acknowledged, 0),
  )
}

async function stop(isGraceful: boolean): Promise<void> {
  clearInterval(arrivals)
  for (const device of devices) device.finish()
  if (isGraceful) await drain()
  await Promise.race([Promise.all(devices.map((device) => device.stop(isGraceful))), sleep(CLOSE_MS_MAX)])
  report()
  send({ type: 'stopped', acknowledged: Uint32Array.from(devices, (device) => device.acknowledged) })
}

process.on('message', (message: ToShard) => {
  if (message.type === 'start') start(message.spec, message.shard, message.shards)
  else void stop(message.isGraceful)
})
process.on('disconnect', () => process.exit())
// Ctrl-C reaches the whole process group. The parent handles it, and stops the devices so that they leave no will.
process.on('SIGINT', () => {}).on('SIGTERM', () => {})
send({ type: 'ready' })
