import { setCapacityShares } from '../base/collections/capacity.ts'
import { logMissing } from '../base/io/node-internals/missing.ts'
import { checkSocketInternals } from '../base/io/node-internals/sockets.ts'
import { systemClock, systemRandom } from '../base/time/clock.ts'
import { ALL_GATES } from '../cluster/feature-gates.ts'
import { UnderlayDriver } from '../cluster/underlay/index.ts'
import { readAddresses, recordAddresses } from '../data-dir/address-book.ts'
import { ClockFile } from '../data-dir/clock-file.ts'
import { StoredIncarnations } from '../data-dir/incarnations.ts'
import { SuccessionFile } from '../data-dir/succession-file.ts'
import { usageFile } from '../data-dir/usage-file.ts'
import { busyTime, cpuTimeMs } from '../process/busy-time.ts'
import { cgroupCoresMax, readOrEmpty } from '../process/cgroup.ts'
import { processLimits } from '../process/limits.ts'
import { memoryPlan } from '../process/memory-limits.ts'
import { acceptedTokens } from '../runtime/api-tokens.ts'
import { openRpc } from '../runtime/links.ts'
import { ticketSecrets } from '../runtime/ticket-secrets.ts'
import { BrokerNode, type NodeSetup, type WatchedDisk } from './broker-node.ts'
import { Endpoints, type ServedNode } from './endpoints.ts'
import type { Restarts } from './repair/driver.ts'
import { LastCopy } from './repair/last-copy.ts'
import type { OpenedEngine } from './repair/open-store.ts'
import type { Repair } from './repair/repair.ts'
import { DamageWatch } from './repair/watch.ts'
import { openWorkers } from './wiring/workers.ts'

// Import gRPC here so that it loads in parallel with the start-up of the storage engine. Otherwise `startRpc` would
// load it afterwards.
import '../rpc/grpc/index.ts'

export interface ProcessSetup extends NodeSetup {
  served: OpenedEngine
  repair: Repair
  restarts: Restarts
}

/** Runs a node on this machine's clock, sockets and files. */
export async function serveNode(setup: ProcessSetup): Promise<ServedNode> {
  const { config, context, served, repair, stops } = setup
  const { dataPath, log, worker, certificatesInUse } = context
  if (worker === undefined) for (const missing of checkSocketInternals()) logMissing(log, missing)
  const memory = memoryPlan()
  setCapacityShares(memory.shares)
  const disk = await openDisk(setup)
  const clockFile = new ClockFile(dataPath, context.clock ?? systemClock, log, (name) => repair.reportFile(name))
  stops.push(() => clockFile.close())
  const node = await BrokerNode.open(setup, {
    clock: clockFile.clock,
    random: systemRandom,
    defer: (callback) => void setImmediate(callback),
    network: {
      gossip: (options) => new UnderlayDriver(options),
      rpc: (_config, parts) => openRpc(config, { ...parts, tokens: acceptedTokens(config, context) }),
      mqtt: { ticketSecrets: () => ticketSecrets(config.cluster.secret, worker?.ticketSecret), certificatesInUse },
    },
    disk,
    resources: {
      ...processLimits(),
      memory,
      cores: () => cgroupCoresMax(readOrEmpty),
      busyMs: busyTime(),
      cpuMs: cpuTimeMs,
    },
    workers: (parts) => openWorkers(parts, served.lossy, repair),
    gates: ALL_GATES,
  })
  return await node.start(new Endpoints(node, repair))
}

async function openDisk(setup: ProcessSetup): Promise<WatchedDisk> {
  const { context, served, repair, restarts, stops } = setup
  const { dataPath, log } = context
  const { files, lossy } = served
  const lastCopy = await openLastCopy(setup)
  const engine = lastCopy?.engine ?? served.engine
  return {
    engine,
    lossy,
    repair: files === null ? undefined : repair,
    incarnations: new StoredIncarnations(dataPath, repair.record),
    succession: new SuccessionFile(dataPath, log),
    usage: usageFile(dataPath),
    addressBook: readAddresses(dataPath),
    watch({ cluster, ranges, clock }) {
      stops.push(recordAddresses(cluster.underlay, ranges.meta, dataPath, log))
      lastCopy?.attach(ranges)
      const watch = files && new DamageWatch({ context, cluster, ranges, clock, engine, repair, restarts }, files)
      stops.push(() => watch?.stop())
      // The disk has lost writes, and a marker in the data directory remembers that across restarts. Clear the marker
      // only after the first synced write, which deletes the affected replicas.
      if (lossy) void ranges.store.flushed().then(served.settled)
    },
  }
}

/** Opens the engine that replaces the damaged records of a last copy. It sits between the store and the disk. */
async function openLastCopy({ config, context, served, stops, repair }: ProcessSetup): Promise<LastCopy | null> {
  if (served.engine.damage === undefined || context.worker !== undefined) return null
  const lastCopy = new LastCopy(served.engine, { ...context, clusterName: config.cluster.name, repair })
  await lastCopy.open()
  stops.push(() => lastCopy.recount())
  return lastCopy
}
