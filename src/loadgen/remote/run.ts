/** Runs one scenario of `flockmq bench` against brokers that this process does not control. */
import { randomBytes } from 'node:crypto'
import { BrokerError, errorMessage } from '../../base/errors.ts'
import { formatAddress } from '../../mqtt-client/transport.ts'
import { cleanUp, type Remaining } from '../cleanup.ts'
import { runConnect, runIdle } from '../connects.ts'
import { type Context, nodeOptions, type Scenario } from '../context.ts'
import { type LinkOptions, setOnLost } from '../link.ts'
import { Meter } from '../meter.ts'
import { runPersistentOffline } from '../offline.ts'
import { runRetained } from '../retained.ts'
import type { Measured, ScenarioName, Spec, Target } from '../spec.ts'
import { runSteady } from '../steady.ts'
import { type Endpoint, probeEndpoint } from './endpoint.ts'
import { LinkGroup } from './link-group.ts'
import { type Sample, Timeline } from './timeline.ts'

/**
 * In a fixed-rate (open-loop) run, the load generator queues messages that the broker does not accept in time. The run
 * fails if this backlog takes more bytes than this.
 */
const backlogBytesMax = 512 * 1024 * 1024

const scenarios: Partial<Record<ScenarioName, Scenario>> = {
  'persistent-offline': runPersistentOffline,
  retained: runRetained,
  connect: runConnect,
  idle: runIdle,
}

export interface LoadTest {
  spec: Spec
  endpoints: readonly Endpoint[]
  /** Maximum new connections per second, or 0 for no limit. */
  connectRate: number
  /** Default 60. */
  keepAliveSeconds?: number
  sourceOf?: Context['sourceOf']
  /** Ends the run early. The cleanup still runs. */
  signal: AbortSignal
  onSample(sample: Sample): void
  /** Called if the cleanup fails. */
  onWarning(message: string): void
}

export interface Outcome {
  /** The id of this benchmark run. It is part of every topic and client id that the run uses, after the prefix. */
  run: string
  measured: Measured
  timeline: Sample[]
  /** False if the benchmark left some of its sessions or retained messages on the broker. */
  cleanedUp: boolean
}

/** Throws a BrokerError with a one-line message if the run cannot start or finish. One run per process at a time. */
export async function runLoadTest(
  test: LoadTest,
  scenario: Scenario = scenarios[test.spec.scenario] ?? runSteady,
): Promise<Outcome> {
  const { spec, endpoints } = test
  const run = randomBytes(4).toString('hex')
  const nodes = await Promise.all(
    endpoints.map((endpoint, i) =>
      probeEndpoint(endpoint, spec, `${spec.clientPrefix}${run}t${i}`, test.keepAliveSeconds),
    ),
  )
  const group = new LinkGroup(test.connectRate)
  const ended = new AbortController()
  const context: Context = {
    spec,
    run,
    target: targetOf(nodes),
    linkOverrides: supervised(test, nodes, group),
    sourceOf: test.sourceOf,
    meter: new Meter(0),
    leftovers: { sessions: [], retained: [] },
    signal: ended.signal,
    report: () => {},
  }
  const { promise: failure, reject: fail } = Promise.withResolvers<never>()
  setOnLost(fail)
  const interrupt = () => fail(new Error('Interrupted'))
  test.signal.addEventListener('abort', interrupt)
  if (test.signal.aborted) interrupt()
  const timeline = new Timeline(
    context.meter,
    () => group.size,
    (sample) => {
      test.onSample(sample)
      if (spec.rate > 0 && group.backlogBytes > backlogBytesMax) {
        fail(new Error('The broker cannot keep up: 512 MiB of messages wait to be sent; lower --rate'))
      }
    },
  )
  const [result] = await Promise.allSettled([Promise.race([scenario(context), failure])])
  test.signal.removeEventListener('abort', interrupt)
  timeline.stop()
  ended.abort()
  if (context.leftovers.retained.length > 0) await group.settle()
  await group.close()
  const linkOverrides = supervised(test, nodes, new LinkGroup(test.connectRate))
  const remaining = await cleanUp(nodeOptions({ ...context, linkOverrides }), context.leftovers)
  if (remaining !== null) test.onWarning(describeRemaining(remaining, spec, run))
  if (result.status === 'rejected') {
    throw new BrokerError('UNAVAILABLE', describeFailure(result.reason), { cause: result.reason })
  }
  return { run, measured: result.value, timeline: timeline.samples, cleanedUp: remaining === null }
}

function targetOf(nodes: readonly Partial<LinkOptions>[]): Target {
  const [first, ...others] = nodes.map(({ host = '', port = 0 }) => ({
    host,
    port,
    pid: 0,
    apiPort: 0,
    directory: null,
  }))
  return { ...first!, others }
}

function supervised(test: LoadTest, nodes: Partial<LinkOptions>[], supervisor: LinkGroup): Partial<LinkOptions>[] {
  return nodes.map((options, i) => ({ ...options, supervisor, address: formatAddress(test.endpoints[i]!.url) }))
}

function describeFailure(error: unknown): string {
  const message = errorMessage(error)
  if (message.includes('EMFILE'))
    return `${message}; raise this shell's limit of open files with ulimit -n, or use fewer clients`
  if (message.includes('EADDRNOTAVAIL'))
    return `${message}; this machine has no free source port for that address, so add a --source-address`
  return message
}

function describeRemaining({ sessions, retained, error }: Remaining, spec: Spec, run: string): string {
  const what =
    sessions > 0
      ? `${sessions} sessions whose client ids start with ${spec.clientPrefix}${run}`
      : `up to ${retained} retained messages under ${spec.topicPrefix}/${run}/`
  return `Cleanup failed, so the broker may still have ${what}: ${errorMessage(error)}`
}
