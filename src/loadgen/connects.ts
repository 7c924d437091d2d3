/**
 * The scenarios `connect` (connection rate) and `idle` (memory per idle connection). Latency runs from connect() to
 * CONNACK.
 */

import { disconnectPacket } from './codec.ts'
import { type Context, closeAll, forEachBounded, linkOptions, noMessages, sleep } from './context.ts'
import { clockMicros } from './latency.ts'
import { Link } from './link.ts'
import { rssMib } from './proc.ts'
import { loopbackSource } from './source-address.ts'
import type { Measured } from './spec.ts'

/**
 * Runs the connection rate benchmark. Each of `inFlight` concurrent clients repeatedly connects, waits for CONNACK and
 * disconnects.
 */
export async function runConnect(context: Context): Promise<Measured> {
  const { spec, meter } = context
  let running = true
  let next = 0
  const client = async () => {
    while (running) {
      const link = newLink(context, next++)
      await timedOpen(context, link)
      await link.close(disconnectPacket)
    }
  }
  meter.enter('warm-up')
  const clients = Promise.all(Array.from({ length: spec.inFlight }, client))
  const stopProgress = meter.progress(context.report)
  // Race each sleep against the benchmark clients, so that the first client error ends the run.
  await Promise.race([sleep(spec.warmup * 1000), clients])
  meter.open()
  await Promise.race([sleep(spec.seconds * 1000), clients])
  const window = meter.close()
  running = false
  stopProgress()
  await clients
  return { ...window, latency: meter.finalLatency(0), ...noMessages, extra: {} }
}

/**
 * The number of warm-up clients, which connect and disconnect before the broker's memory is measured. They trigger lazy
 * compilation, so that the compiled code is not counted as connection memory.
 */
const warmUpClients = 200

/**
 * Runs the idle connection benchmark. It connects `connections` clients, `inFlight` at a time, and keeps them connected
 * for `seconds`.
 */
export async function runIdle(context: Context): Promise<Measured> {
  const { spec, meter } = context
  const warm = Array.from({ length: context.target.pid === 0 ? 0 : warmUpClients }, (_, i) => newLink(context, i))
  await openBounded(context, warm)
  await closeAll(warm, disconnectPacket)
  await sleep(spec.warmup * 1000)

  const links = Array.from({ length: spec.connections }, (_, i) => newLink(context, i))
  const before = rssMib(context.target.pid)
  const stopProgress = meter.progress(context.report)
  meter.open()
  await openBounded(context, links)
  const window = meter.close()
  meter.enter('holding')
  await sleep(spec.seconds * 1000)
  const after = rssMib(context.target.pid)
  meter.enter('finishing')
  stopProgress()
  await closeAll(links, disconnectPacket)
  const memory =
    before === null || after === null
      ? {}
      : { emptyMib: before, heldMib: after, kibPerConnection: ((after - before) * 1024) / links.length }
  return { ...window, latency: meter.finalLatency(0), ...noMessages, extra: memory }
}

function openBounded(context: Context, links: readonly Link[]): Promise<void> {
  return forEachBounded(links, (link) => timedOpen(context, link), context.spec.inFlight)
}

async function timedOpen(context: Context, link: Link): Promise<void> {
  await link.open()
  context.meter.received++
  context.meter.latency.record(link.openedAt, clockMicros())
}

function newLink(context: Context, i: number): Link {
  const { will } = context.spec
  const options = linkOptions(context, `c${i}`, 'publisher', i)
  const localAddress = options.openStream ? undefined : loopbackSource(options.host, i)
  return new Link({ ...(localAddress !== undefined && { localAddress }), ...options, will })
}
