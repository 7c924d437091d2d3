/** Runs `flockmq bench fleet` against brokers that this process does not control. */
import { setTimeout as sleep } from 'node:timers/promises'
import { BrokerError, errorMessage } from '../../base/errors.ts'
import { formatAddress } from '../../mqtt-client/transport.ts'
import { cleanUp } from '../cleanup.ts'
import { untilDone } from '../context.ts'
import { type LinkOptions, setOnLost } from '../link.ts'
import { type Endpoint, probeEndpoint } from '../remote/endpoint.ts'
import { completeSpec } from '../spec.ts'
import { BackEnd } from './back-end.ts'
import { Fleet, type FleetOptions } from './fleet.ts'
import { type FleetMeasurement, fleetWarnings } from './result.ts'
import { type Broker, type FleetSpec, identityOf, KEEP_ALIVE_SECONDS, statusTopic } from './spec.ts'

export interface FleetTest extends FleetOptions {
  spec: Omit<FleetSpec, 'brokers'>
  endpoints: readonly Endpoint[]
  seconds: number
  hasBackEnd: boolean
  /** Ends the run early. The cleanup still runs, and the result covers the time so far. */
  signal: AbortSignal
  onWarning(message: string): void
}

/** Throws a BrokerError with a one-line message if the run cannot start or finish. */
export async function runFleetTest(test: FleetTest): Promise<FleetMeasurement> {
  const nodes: LinkOptions[] = []
  // Concurrent probes with the first device's client id would disconnect each other.
  for (const [i, endpoint] of test.endpoints.entries()) nodes.push(await probe(endpoint, test, i))
  const spec = { ...test.spec, brokers: test.endpoints.map((endpoint, i) => brokerOf(endpoint, nodes[i]!)) }
  const backEnd = test.hasBackEnd ? new BackEnd(spec) : null
  let fleet: Fleet | undefined
  const measure = async () => {
    if (backEnd !== null) await startBackEnd(backEnd, spec)
    fleet = new Fleet(spec, test)
    try {
      await fleet.start()
      await Promise.race([
        sleep(test.seconds * 1000, 0, { signal: test.signal, ref: false }).catch(() => {}),
        fleet.failure,
      ])
      return fleet.seconds
    } finally {
      await fleet.stop(true)
    }
  }
  const [result] = await Promise.allSettled([measure().then((seconds) => measurementOf(fleet!, backEnd, seconds))])
  await backEnd?.stop(false)
  const cleanedUp = await removeFleet(spec, nodes, { devices: fleet?.started ?? 0, backEnd }, test.onWarning)
  if (result.status === 'fulfilled') return { ...result.value, cleanedUp }
  throw new BrokerError('UNAVAILABLE', errorMessage(result.reason), { cause: result.reason })
}

/** Tests the logins of the first device and of the back end. The result has the back end's, if there is one. */
async function probe(endpoint: Endpoint, { spec, hasBackEnd }: FleetTest, i: number): Promise<LinkOptions> {
  const { version, payloadBytes, clientIdPrefix } = spec
  // A device needs what the `retained` scenario needs: QoS 1 and retained messages.
  const needs = completeSpec('retained', { version, payload: payloadBytes })
  const probeShared = () => probeEndpoint(endpoint, needs, `${clientIdPrefix}t${i}`, KEEP_ALIVE_SECONDS)
  const failAs = (client: string) => (error: unknown) => {
    throw new BrokerError('UNAVAILABLE', `${client} cannot log in: ${errorMessage(error)}`, { cause: error })
  }
  const probeEach = async () => {
    const { clientId, ...login } = identityOf(spec, 0)
    const device = await probeEndpoint({ ...endpoint, ...login }, needs, clientId, KEEP_ALIVE_SECONDS).catch(
      failAs(`The first device, "${login.username}",`),
    )
    return hasBackEnd ? await probeShared().catch(failAs('The back end, which uses --user and --password,')) : device
  }
  const options = await (spec.logins === undefined ? probeShared() : probeEach())
  return { host: '', port: 0, version, clientId: clientIdPrefix, address: formatAddress(endpoint.url), ...options }
}

function brokerOf({ url, transport, username, password }: Endpoint, { keepAliveSeconds = 0 }: LinkOptions): Broker {
  const { secureContext: _, ...tls } = transport.tls
  return {
    url: url.href,
    transport: { ...transport, tls },
    keepAliveSeconds,
    ...(username === null ? {} : { username }),
    ...(password === null ? {} : { password }),
  }
}

/** Connects the back end, and waits until it has subscribed. */
export async function startBackEnd(backEnd: BackEnd, { timeoutSeconds }: FleetSpec): Promise<void> {
  await backEnd.connect()
  const isOnline = await untilDone(
    () => backEnd.isOnline,
    () => 0,
    2 * timeoutSeconds * 1000,
  )
  if (!isOnline) throw new Error(`The back end could not connect and subscribe: ${backEnd.reason}`)
}

/** Returns the results of a fleet that has stopped, once the back end has received what is queued for it. */
export async function measurementOf(
  { recorder, acknowledged, cpuMicros }: Fleet,
  backEnd: BackEnd | null,
  seconds: number,
): Promise<Omit<FleetMeasurement, 'cleanedUp'>> {
  if (backEnd !== null) {
    // An attempt causes at most two statuses: "online" and the will.
    await untilDone(
      () => backEnd.outstanding(acknowledged) === 0,
      () => backEnd.distinct(2 * recorder.counts.attempts),
    )
  }
  return {
    devices: acknowledged.length,
    seconds,
    ...recorder.counts,
    allOnlineSeconds: recorder.allOnlineSeconds,
    outages: recorder.outages,
    reasons: Object.fromEntries([...recorder.reasons].sort(([, a], [, b]) => b - a)),
    latencyMicros: recorder.latency.summary(),
    backEnd: backEnd?.counts(acknowledged) ?? null,
    processes: cpuMicros.length,
    generatorCpuPercent: Math.max(...cpuMicros) / seconds / 10_000,
    warnings: fleetWarnings(recorder.counts, backEnd?.counts(acknowledged)),
    timeline: recorder.timeline,
  }
}

/** Deletes the sessions and retained messages of a fleet. Returns false, after a warning, if some may remain. */
async function removeFleet(
  spec: FleetSpec,
  nodes: readonly LinkOptions[],
  { devices, backEnd }: { devices: number; backEnd: BackEnd | null },
  onWarning: (message: string) => void,
): Promise<boolean> {
  const numbers = Array.from({ length: devices }, (_, device) => device)
  // A device with its own credential may be the only client that is allowed to clear its status.
  const hasLogins = spec.logins !== undefined
  const sessionOf = (device: number) => ({
    ...identityOf(spec, device),
    retained: hasLogins ? [statusTopic(spec, device)] : [],
  })
  // The back end goes first, so that the broker does not queue the deletions of the retained messages for it.
  const sessions = [
    ...(backEnd === null ? [] : [{ clientId: backEnd.clientId }]),
    ...(spec.clean && !hasLogins ? [] : numbers.map(sessionOf)),
  ]
  // The cleanup notices a lost connection by its missing acknowledgements.
  setOnLost(() => {})
  const remaining = await cleanUp(nodes, {
    sessions: sessions.map((session, node) => ({ ...session, node })),
    retained: hasLogins ? [] : [numbers.map((device) => statusTopic(spec, device))],
  })
  if (remaining === null) return true
  const owners = hasLogins ? 'of this fleet' : `whose client ids start with ${spec.clientIdPrefix}`
  onWarning(
    `Cleanup failed, so the broker may still have ${remaining.sessions} sessions ${owners}, ` +
      `and ${remaining.retained} retained messages under ${spec.topicPrefix}: ` +
      errorMessage(remaining.error),
  )
  return false
}
