/** The `connectors` and `backlog` benchmarks. */
import { setTimeout as delay } from 'node:timers/promises'
import { type Command, InvalidArgumentError, Option } from 'commander'
import { STAMP_BYTES } from '../../../src/loadgen/codec.ts'
import { cpuMicros, rssMib } from '../../../src/loadgen/proc.ts'
import type { Target } from '../../../src/loadgen/spec.ts'
import { skipsKafka } from '../../../test/support/kafka/server.ts'
import { skipsPostgres } from '../../../test/support/postgres.ts'
import { LOCAL_BROKER, startBroker } from '../../harness/brokers/index.ts'
import { moveToGeneratorCore } from '../../harness/child.ts'
import { type PublisherOptions, Publishers } from '../../harness/clients/publishers.ts'
import { getPage } from '../../harness/http.ts'
import { count, formatNumber, table } from '../../harness/report.ts'
import { createConnector } from './api.ts'
import { httpEndpoint, kafka, mosquitto, persistentSubscriber, postgres, type Receiver } from './receivers.ts'

const TYPES = ['mqtt', 'kafka', 'postgres', 'http'] as const
type ConnectorType = (typeof TYPES)[number]

/** The goal for the MQTT bridge, Kafka and PostgreSQL, as a share of the subscriber's rate. */
const RATIO_GOAL = 0.5
const POLL_MS = 50
/** A run fails when its count has not advanced for this long. */
const STALL_MS_MAX = 40_000
/** Memory is sampled this often while the backlog builds, and again while it drains. */
const SAMPLES = 10
/** Both benchmarks may queue all their messages, and this is the most that a session's queue can be set to hold. */
const MESSAGES_MAX = 10_000_000
const QUEUE_SETTINGS = [`tenants.default.queueMessagesMax=${MESSAGES_MAX}`, 'tenants.default.queueBytesMax=16GiB']

interface Load extends PublisherOptions {
  messages: number
  set: string[]
}

interface Rate {
  perSecond: number
  cpuMicros: number
}

const RECEIVERS: Record<ConnectorType, () => Promise<Receiver>> = {
  mqtt: mosquitto,
  kafka,
  postgres,
  http: async () => {
    const endpoint = await httpEndpoint()
    await endpoint.listen()
    return endpoint
  },
}

const SKIPS: Partial<Record<ConnectorType, () => boolean>> = { kafka: skipsKafka, postgres: skipsPostgres }

export function connectorCommands(program: Command): void {
  loadOptions(program.command('connectors'), 200_000)
    .description('compare the rate of each connector with that of a persistent QoS 1 subscriber')
    .addOption(
      new Option(
        '--types <type...>',
        'connectors to measure (default: all that are installed; Kafka needs KAFKA_JARS)',
      ).choices(TYPES),
    )
    .action(async ({ types, ...load }: Load & { types?: ConnectorType[] }) => {
      const measured = types ?? TYPES.filter((type) => !SKIPS[type]?.())
      process.stdout.write(`${await compareRates(measured, load)}\n`)
    })
  loadOptions(program.command('backlog'), 1_000_000)
    .description("the broker's memory while a connector's backlog builds and drains")
    .action(async (load: Load) => void process.stdout.write(`${await measureBacklog(load)}\n`))
}

function loadOptions(command: Command, messages: number): Command {
  return command
    .option('--messages <n>', 'messages to measure', integer(SAMPLES, MESSAGES_MAX / 2), messages)
    .option('--connections <n>', 'publishers', integer(1, 10_000), 16)
    .option('--in-flight <n>', 'maximum unacknowledged messages per publisher', integer(1, 65_535), 64)
    .option('--payload <bytes>', 'payload size', integer(STAMP_BYTES, 65_536), 64)
    .option('--set <key=value>', 'FlockMQ setting (repeatable)', (value, all: string[]) => [...all, value], [])
}

function integer(min: number, max: number): (text: string) => number {
  return (text) => {
    const value = Number(text)
    if (Number.isInteger(value) && value >= min && value <= max) return value
    throw new InvalidArgumentError(`Must be an integer from ${min} to ${max}.`)
  }
}

async function compareRates(types: readonly ConnectorType[], load: Load): Promise<string> {
  const cells = ({ perSecond, cpuMicros }: Rate) => [count(perSecond), formatNumber(cpuMicros)]
  const baseline = await measureRate('subscriber', persistentSubscriber, load)
  const rows = [['persistent QoS 1 subscriber', ...cells(baseline), '1.00', '']]
  for (const type of types) {
    const rate = await measureRate(type, RECEIVERS[type], load)
    const ratio = rate.perSecond / baseline.perSecond
    const goal = type === 'http' ? '' : `${RATIO_GOAL}: ${ratio >= RATIO_GOAL ? 'met' : 'missed'}`
    rows.push([`${type} connector`, ...cells(rate), ratio.toFixed(2), goal])
  }
  return table(['receiver', 'messages/s', 'broker CPU, us/message', 'ratio', 'goal'], rows)
}

/** Measures from the first publish until the last message has arrived, after a warm-up with half as many messages. */
function measureRate(name: string, open: (broker: Target) => Promise<Receiver>, load: Load): Promise<Rate> {
  return withBroker(load, open, async (broker, publishers, receiver) => {
    const deliver = async (messages: number) => {
      const total = publishers.acknowledged + messages
      publishers.publish(messages)
      await reach(total, 'acknowledged', async () => publishers.acknowledged)
      await reach(total, `received by ${name}`, receiver.received)
    }
    await deliver(Math.ceil(load.messages / 2))
    const before = { ms: performance.now(), cpu: cpuMicros(broker.pid)! }
    await deliver(load.messages)
    const perSecond = (load.messages * 1_000) / (performance.now() - before.ms)
    process.stderr.write(`${name}: ${count(perSecond)} messages/s\n`)
    return { perSecond, cpuMicros: (cpuMicros(broker.pid)! - before.cpu) / load.messages }
  })
}

/** Queues all messages for an HTTP endpoint that is down, and then starts the endpoint. */
function measureBacklog(load: Load): Promise<string> {
  return withBroker(load, httpEndpoint, async (broker, publishers, endpoint) => {
    const beganMs = performance.now()
    const rows: string[][] = []
    const sample = async (phase: string) => {
      const backlog = publishers.acknowledged - (await endpoint.received())
      const seconds = ((performance.now() - beganMs) / 1_000).toFixed(1)
      rows.push([phase, seconds, count(backlog), count(rssMib(broker.pid) ?? 0), count(await heapMib(broker))])
      process.stderr.write(`${phase}: ${count(backlog)} messages queued\n`)
    }
    const steps = Array.from({ length: SAMPLES }, (_, i) => Math.round((load.messages * (i + 1)) / SAMPLES))
    await sample('idle')
    publishers.publish(load.messages)
    for (const step of steps) {
      await reach(step, 'acknowledged', async () => publishers.acknowledged)
      await sample('building')
    }
    await endpoint.listen()
    for (const step of steps) {
      await reach(step, 'received', endpoint.received)
      await sample('draining')
    }
    return table(['phase', 'seconds', 'backlog', 'RSS, MiB', 'heap, MiB'], rows)
  })
}

/** Starts a new broker on its own core, and the receiver, its connector and the publishers on the other one. */
async function withBroker<R extends Receiver, T>(
  load: Load,
  open: (broker: Target) => Promise<R>,
  run: (broker: Target, publishers: Publishers, receiver: R) => Promise<T>,
): Promise<T> {
  moveToGeneratorCore(process.pid)
  const { target, stop } = await startBroker({
    ...LOCAL_BROKER,
    name: 'flockmq',
    set: [...QUEUE_SETTINGS, ...load.set],
  })
  const cleanups = [stop]
  try {
    const receiver = await open(target)
    cleanups.unshift(receiver.close)
    if (receiver.definition !== null) {
      const limits = { backlog: { messagesMax: MESSAGES_MAX }, retry: { delayMsMax: 1_000 } }
      await createConnector({ url: apiUrl(target) }, 'bench', { ...receiver.definition, ...limits })
    }
    const publishers = new Publishers(target, load)
    await publishers.open()
    cleanups.unshift(() => publishers.close())
    return await run(target, publishers, receiver)
  } finally {
    for (const cleanup of cleanups) await cleanup()
  }
}

/** Waits until a count of messages has reached `total`. */
async function reach(total: number, what: string, read: () => Promise<number>): Promise<void> {
  let progress = { value: -1, ms: 0 }
  for (let value = await read(); value < total; value = await read()) {
    if (value > progress.value) progress = { value, ms: performance.now() }
    if (performance.now() - progress.ms > STALL_MS_MAX)
      throw new Error(`Stalled: ${value} of ${total} messages were ${what}`)
    await delay(POLL_MS)
  }
}

async function heapMib(broker: Target): Promise<number> {
  const metrics = (await getPage(`${apiUrl(broker)}/metrics`)).toString()
  return Number(/^nodejs_heap_size_used_bytes\S* (\S+)$/m.exec(metrics)?.[1]) / 2 ** 20
}

function apiUrl({ host, apiPort }: Target): string {
  return `http://${host}:${apiPort}`
}
