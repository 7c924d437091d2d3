/** `fleet storm`: a fleet arrives at a new cluster, and then nodes fail while the devices keep retrying. */
import type { FleetSpec } from '../../../src/loadgen/fleet/spec.ts'
import { LocalCluster, type LocalClusterNode } from '../../harness/brokers/local-cluster.ts'
import { createAccounts, initSecure, secured } from '../../harness/brokers/security.ts'
import { fleetSpec } from '../../harness/clients/devices.ts'
import { PRESENCE_ON, untilPresenceIsOn } from './presence.ts'
import { runTrials, type TrialEvent, type TrialOptions, type TrialsResult } from './trials.ts'

export const FAULTS = ['kill', 'restart', 'rolling', 'none'] as const
type Fault = (typeof FAULTS)[number]

/** Time for a graceful stop, before the node is killed. */
const STOP_MS_MAX = 60_000
/** The back end may be the last client to get in. Its queue must hold everything until then, so that no loss is expected. */
const BACK_END_QUEUE = ['tenants.default.queueMessagesMax=1000000', 'tenants.default.queueBytesMax=1GiB']

export interface StormOptions extends TrialOptions {
  nodes: number
  devices: number
  arrival: number
  interval: number
  timeout: number
  retryPause: number
  clean?: boolean
  secure?: boolean
  resumeTls?: boolean
  faults: Fault[]
  set: string[]
  checkout?: string
  cpuProf?: string
}

export async function storm(options: StormOptions): Promise<TrialsResult> {
  const { nodes, checkout, cpuProf, log } = options
  const set = [...BACK_END_QUEUE, ...(options.presence ? [PRESENCE_ON] : []), ...options.set]
  if (nodes < 3 && options.faults.includes('kill')) throw new Error('The fault "kill" needs at least 3 --nodes')
  const nodeOptions = cpuProf === undefined ? [] : ['--cpu-prof', `--cpu-prof-dir=${cpuProf}`]
  const setup = options.secure ? await initSecure(checkout) : undefined
  const cluster = await LocalCluster.start({ nodes, set, checkout, nodeOptions, tlsConfig: setup?.config })
  const spec: FleetSpec = fleetSpec(cluster.nodes, {
    devices: options.devices,
    clean: options.clean === true,
    arrivalSeconds: options.arrival,
    intervalSeconds: options.interval,
    timeoutSeconds: options.timeout,
    retryPauseSeconds: options.retryPause,
    resumeTls: options.resumeTls,
  })
  try {
    if (setup) log(`--- creating ${options.devices} users`)
    const accounts = setup && (await createAccounts(cluster, setup, options.devices))
    if (options.presence) await untilPresenceIsOn(cluster)
    const events = options.faults.flatMap((fault) => eventsOf(fault, cluster))
    return await runTrials(cluster, secured(spec, cluster.nodes, accounts), events, options)
  } finally {
    for (const { name, child } of cluster.nodes) log(`last output of ${name}:\n${child.output()}`)
    await cluster.stop()
  }
}

function eventsOf(fault: Fault, cluster: LocalCluster): TrialEvent[] {
  if (fault === 'none') return []
  if (fault === 'kill') return [['kill -9 of a node', async () => cluster.kill(await inboxLeader(cluster))]]
  if (fault === 'restart') return [restartAll(cluster)]
  const restart = async (node: LocalClusterNode) => {
    await node.child.stop(STOP_MS_MAX)
    cluster.relaunch(node)
    await cluster.untilReady([node])
  }
  const rolling = async () => {
    // A node that an earlier fault killed goes first, so that only one node is down at a time.
    const running = cluster.running
    for (const node of [...cluster.nodes.filter((each) => !running.includes(each)), ...running]) await restart(node)
  }
  return [['rolling restart', rolling]]
}

export function restartAll(cluster: LocalCluster): TrialEvent {
  const restart = async () => {
    await Promise.all(cluster.running.map((node) => cluster.kill(node)))
    for (const node of cluster.nodes) cluster.relaunch(node)
  }
  return ['kill -9 and start all', restart, true]
}

/** Returns the leader of an inbox range, which is the worst node to lose. */
export async function inboxLeader(cluster: LocalCluster): Promise<LocalClusterNode> {
  const leader = (await cluster.ranges.list()).find(({ service }) => service === 'inbox')?.leader
  return cluster.running.find(({ name }) => name === leader) ?? cluster.running[0]!
}
