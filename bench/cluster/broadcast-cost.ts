/** `broadcast-cost`: the CPU time of a message to persistent sessions, just below and above the size of a broadcast. */
import { setTimeout as delay } from 'node:timers/promises'
import { type Command, Option } from 'commander'
import { disconnectPacket, PUBACK } from '../../src/loadgen/codec.ts'
import { Link } from '../../src/loadgen/link.ts'
import { integerFrom } from '../harness/arguments.ts'
import type { LocalCluster } from '../harness/brokers/local-cluster.ts'
import { PipeliningClient } from '../harness/clients/pipelining-client.ts'
import { until } from '../harness/until.ts'
import { type Cost, compareSides, type SidesOptions, sidesOptions } from './two-sides.ts'

const SESSIONS = [4_900, 5_100] as const
const STATES = ['online', 'offline'] as const
/** A QoS 0 message costs much less, so it takes more of them to measure it. */
const KINDS = {
  qos0: { qos: 0, retain: false, factor: 4 },
  'qos0-retain': { qos: 0, retain: true, factor: 4 },
  qos1: { qos: 1, retain: false, factor: 1 },
  'qos1-retain': { qos: 1, retain: true, factor: 1 },
} as const
type Kind = keyof typeof KINDS

const CONNECTS_IN_FLIGHT = 100
const WAIT_MS_MAX = 600_000
/** The node counts as idle if it uses at most one tick of CPU time in this interval. */
const IDLE_MS = 150
const TICK_MICROS = 10_000

interface Given extends SidesOptions {
  messages: number
  kinds: Kind[]
  states: (typeof STATES)[number][]
}

class Device extends Link {
  received = 0

  override onPublish(head: number, packetId: number): void {
    this.received++
    if ((head & 0x06) !== 0) this.appendAck(PUBACK, packetId)
  }

  protected override onChunkEnd(): void {
    this.flush()
  }
}

export function broadcastCostCommand(program: Command): void {
  const kinds = Object.keys(KINDS)
  sidesOptions(program.command('broadcast-cost'), 1)
    .description(`CPU time per message on two alternating topics, to ${SESSIONS.join(' and to ')} persistent sessions`)
    .option('--messages <n>', 'messages in one measurement; four times as many at QoS 0', integerFrom(2), 10)
    .addOption(new Option('--kinds <names...>', 'the publishes').choices(kinds).default(kinds))
    .addOption(new Option('--states <names...>', 'the sessions').choices(STATES).default(STATES))
    .action((given: Given) =>
      compareSides(
        {
          nodes: 1,
          headings: [`CPU ms to ${SESSIONS[0]}`, `CPU ms to ${SESSIONS[1]}`],
          measure: (cluster) => measure(cluster, given),
        },
        given,
      ),
    )
}

/** Both sides share one fleet: all devices subscribe to the topics of side 1, and most to those of side 0 too. */
async function* measure(cluster: LocalCluster, given: Given): AsyncGenerator<Cost, void> {
  const { host, port } = cluster.target
  const devices = Array.from(
    { length: SESSIONS[1] },
    (_, i) => new Device({ host, port, version: 4, clientId: `device${i}`, clean: false }),
  )
  await forEach(devices, async (device, i) => {
    await device.open()
    await device.subscribe(i < SESSIONS[0] ? ['side0/#', 'side1/#'] : ['side1/#'], 1)
  })
  const publisher = new PipeliningClient({ host, port, version: 4, clientId: 'publisher' })
  await publisher.open()
  const received = () => devices.reduce((sum, device) => sum + device.received, 0)

  const cpuMsPerMessage = async (side: 0 | 1, kind: Kind, count: number, isOnline: boolean) => {
    const { qos, retain } = KINDS[kind]
    const topics = Array.from({ length: count }, (_, i) => `side${side}/${i % 2}`)
    const [cpuBefore, expected] = [cluster.cpuMicros(), received() + (isOnline ? count * SESSIONS[side] : 0)]
    await publisher.publish(topics, qos, retain)
    // No acknowledgement shows the end of QoS 0 messages, but a later publish waits behind them.
    if (qos === 0) await publisher.publish(['unmatched'], 1, false)
    await until('every online device has every message', async () => received() === expected, WAIT_MS_MAX)
    return ((await cpuWhenIdle(cluster)) - cpuBefore) / count / 1_000
  }

  for (const state of STATES.filter((each) => given.states.includes(each))) {
    const isOnline = state === 'online'
    if (!isOnline) await forEach(devices, (device) => device.close(disconnectPacket))
    await cpuWhenIdle(cluster)
    for (const kind of given.kinds) {
      const count = given.messages * KINDS[kind].factor
      // This fills the caches, and lets V8 compile both paths.
      for (const side of [0, 1] as const) await cpuMsPerMessage(side, kind, 2 * KINDS[kind].factor, isOnline)
      for (let round = 0; round < given.rounds; round++) {
        for (const side of [0, 1] as const)
          yield [`${state} ${kind}`, side, await cpuMsPerMessage(side, kind, count, isOnline)]
      }
    }
  }
}

async function forEach(devices: readonly Device[], work: (device: Device, i: number) => Promise<void>): Promise<void> {
  const entries = devices.entries()
  const worker = async () => {
    for (const [i, device] of entries) await work(device, i)
  }
  await Promise.all(Array.from({ length: CONNECTS_IN_FLIGHT }, worker))
}

/** Waits for the work that no client sees, such as deletions. Returns the CPU time before the idle interval. */
async function cpuWhenIdle(cluster: LocalCluster): Promise<number> {
  let micros = 0
  const isIdle = async () => {
    micros = cluster.cpuMicros()
    await delay(IDLE_MS)
    return cluster.cpuMicros() - micros <= TICK_MICROS
  }
  await until('the node is idle', isIdle, WAIT_MS_MAX)
  return micros
}
