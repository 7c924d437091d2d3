/** A closed loop of sensors that publish JSON at QoS 1, each with one subscriber that checks what arrives. */
import { disconnectPacket, encodePublish, PUBACK } from '../../../src/loadgen/codec.ts'
import { closeAll, openAll, sleep, untilDone } from '../../../src/loadgen/context.ts'
import { Link, type LinkOptions } from '../../../src/loadgen/link.ts'
import { cpuMicros } from '../../../src/loadgen/proc.ts'
import type { Target } from '../../../src/loadgen/spec.ts'

export interface Sample {
  perSecond: number
  /** The broker's CPU time per message. */
  cpuMicros: number
}

export interface SensorLoad {
  sensors: number
  /** Maximum readings per sensor that are unacknowledged or have not had their effect yet. It must be even. */
  inFlight: number
  warmup: number
  seconds: number
  topic(sensor: string): string
  /** Whether the subscribers expect the readings on `site/a/SENSOR/state`, or their alerts on `alerts/SENSOR`. */
  expects: 'readings' | 'alerts'
  /** The credentials and the listener of all clients. By default they are anonymous. */
  login?: Omit<LinkOptions, 'clientId'>
}

/** Each sensor repeats this many prebuilt readings. Every second one is hot, and the decimals give its position. */
const SLOTS = 512
const TEMPERATURES = Array.from({ length: SLOTS }, (_, at) => `${at % 2 ? 45 : 21}.${String(at).padStart(3, '0')}5`)
/** The start of each payload that a subscriber must receive, in order. */
const EXPECTED = {
  readings: TEMPERATURES.map((temp) => Buffer.from(`{"temp":${temp},`)),
  alerts: TEMPERATURES.filter((_, at) => at % 2).map((temp) => Buffer.from(`{"celsius":${temp},"at":`)),
}
const STALL_MS = 5_000

/** Returns the rate of readings that had their effect. Throws unless exactly the expected messages arrive, in order. */
export async function runSensors({ host, port, pid }: Target, load: SensorLoad): Promise<Sample> {
  const options = (clientId: string): LinkOptions => ({ host, port, clientId, version: 4, ...load.login })
  const sensors = Array.from({ length: load.sensors }, (_, at) => new Sensor(options(`s${at}`), load))
  const watchers = sensors.map((sensor) => new Watcher(options(`watcher-${sensor.name}`), sensor, load.expects))
  const links = [...sensors, ...watchers]
  const read = () => ({
    done: sensors.reduce((sum, { arrived }) => sum + arrived, 0),
    ms: performance.now(),
    cpu: cpuMicros(pid) ?? Number.NaN,
  })
  try {
    await openAll(links)
    await Promise.all(watchers.map((watcher) => watcher.subscribe([watcher.topic], 1)))
    for (const sensor of sensors) {
      sensor.isRunning = true
      sensor.pump()
    }
    await sleep(load.warmup * 1_000)
    const before = read()
    await sleep(load.seconds * 1_000)
    const after = read()
    for (const sensor of sensors) sensor.isRunning = false
    const isComplete = () =>
      sensors.every(({ sent, arrived, acknowledged }) => arrived === sent && acknowledged === sent)
    const hasAll = await untilDone(isComplete, () => read().done, STALL_MS)
    const wrong = watchers.find(({ problem }) => problem !== null)
    if (wrong !== undefined) throw new Error(`${wrong.topic}: ${wrong.problem}`)
    if (!hasAll) throw new Error(`Some ${load.expects} or acknowledgements did not arrive`)
    const messages = after.done - before.done
    return { perSecond: (messages * 1_000) / (after.ms - before.ms), cpuMicros: (after.cpu - before.cpu) / messages }
  } finally {
    await closeAll(links, disconnectPacket)
  }
}

class Sensor extends Link {
  readonly name: string
  sent = 0
  acknowledged = 0
  /** The readings whose effect has reached the subscriber. */
  arrived = 0
  isRunning = false
  readonly #inFlight: number
  readonly #packets: Buffer

  constructor(options: LinkOptions, { topic, inFlight }: SensorLoad) {
    super(options)
    this.name = options.clientId
    this.#inFlight = inFlight
    const header = { version: 4, qos: 1, retain: false, topic: topic(this.name) } as const
    const packets = TEMPERATURES.map((temp, at) => {
      const payload = Buffer.from(`{"temp":${temp},"humidity":48.2,"battery":97,"unit":"C","status":"ok"}`)
      return encodePublish({ ...header, payload, packetId: at + 1 })
    })
    this.#packets = Buffer.concat(packets)
  }

  /** Fills the window. It sends pairs of readings, so that the last one always raises an alert. */
  pump(): void {
    const until = this.isRunning ? (Math.min(this.acknowledged, this.arrived) + this.#inFlight) & ~1 : 0
    const packetBytes = this.#packets.length / SLOTS
    while (this.sent < until) {
      const slot = this.sent % SLOTS
      const count = Math.min(until - this.sent, SLOTS - slot)
      this.append(this.#packets, slot * packetBytes, (slot + count) * packetBytes)
      this.sent += count
    }
    this.flush()
  }

  override onAck(): void {
    this.acknowledged++
  }

  protected override onChunkEnd(): void {
    this.pump()
  }
}

class Watcher extends Link {
  readonly topic: string
  problem: string | null = null
  readonly #sensor: Sensor
  readonly #expected: readonly Buffer[]
  #received = 0

  constructor(options: LinkOptions, sensor: Sensor, expects: SensorLoad['expects']) {
    super(options)
    this.topic = expects === 'alerts' ? `alerts/${sensor.name}` : `site/a/${sensor.name}/state`
    this.#sensor = sensor
    this.#expected = EXPECTED[expects]
  }

  override onPublish(_head: number, packetId: number, payload: number, end: number): void {
    const { bytes } = this
    const expected = this.#expected[this.#received++ % this.#expected.length]!
    let same = 0
    while (same < expected.length && bytes[payload + same] === expected[same]) same++
    if (same < expected.length) this.problem ??= `expected ${expected}..., received ${bytes.subarray(payload, end)}`
    if (packetId === 0) this.problem ??= 'a message arrived at QoS 0'
    this.#sensor.arrived += SLOTS / this.#expected.length
    this.appendAck(PUBACK, packetId)
  }

  protected override onChunkEnd(): void {
    this.flush()
    this.#sensor.pump()
  }
}
