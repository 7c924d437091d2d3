/**
 * Sets up worker processes (`node.workers`). Covers both the main process, which supervises the workers, and the broker
 * node inside each worker.
 */

import { ordinaryPaths } from '../../base/text/pinned-paths.ts'
import type { Health } from '../../cluster/health.ts'
import type { Config } from '../../config/index.ts'
import { isExchanged } from '../../data-dir/pinned-directory.ts'
import { forgetWorker, retiredWorkers, retireWorker, retireWorkers } from '../../data-dir/worker-directories.ts'
import type { NodeId } from '../../domain/ids.ts'
import type { LogLevels } from '../../features/maintenance/log-levels.ts'
import { hasCurrentMetadata, type NodeParts, type StorageParts } from '../../features/node-parts.ts'
import type { MqttOptions, MqttServer, SocketHandoff } from '../../mqtt/index.ts'
import type { Listener } from '../../mqtt/listener/contract.ts'
import { connectionsWithin, openFilesMax } from '../../process/fd-limit.ts'
import type { WorkerReport } from '../../runtime/workers/messages.ts'
import { WorkerPool } from '../../runtime/workers/pool.ts'
import type { WorkerControl } from '../contract.ts'
import { mqttOptions, workerProgram } from '../options.ts'
import { followDefinitions } from '../pending-definitions.ts'
import type { Repair } from '../repair/repair.ts'

export interface NodeWorkers {
  /** The node's worker processes. Null if none are configured, or if this process is itself a worker. */
  pool: WorkerPool | null
  handoff: SocketHandoff | undefined
  /**
   * Each worker process is a cluster member. Returns the ids of workers from earlier runs that are no longer used, but
   * have not been removed from the cluster yet.
   */
  retired(): NodeId[]
}

/**
 * Creates the pool of worker processes without starting it. Each worker is a cluster member, so workers that are no
 * longer configured are marked for removal from the cluster.
 * @param lossy true if this node's disk has lost writes. All earlier workers are then removed, because their data may
 * be newer than the node's own.
 */
export function openWorkers(
  parts: StorageParts,
  lossy: boolean,
  repair: Pick<Repair, 'report' | 'isStandby'>,
): NodeWorkers {
  const { config, context, cluster, ranges, clock, log } = parts
  const { dataPath, worker, hostId, version } = context
  if (worker !== undefined) return { pool: null, handoff: worker.handoff, retired: () => [] }
  const count = config.node.workers > 1 && !repair.isStandby ? config.node.workers : 0
  retireWorkers(dataPath, lossy ? 0 : count, cluster.underlay.cluster?.id)
  let own = retiredWorkers(dataPath)
  const retired = () => {
    const { members, gone } = ranges.meta.state
    const removed = hasCurrentMetadata(parts) ? own.filter((id) => !members.has(id)) : []
    own = own.filter((id) => !removed.includes(id))
    try {
      for (const id of removed) forgetWorker(dataPath, id)
    } catch (error) {
      log.debug({ err: error }, 'Cannot delete the record of a removed worker: the next start will retry')
    }
    if (gone.size === 0 || ranges.led('cluster').length === 0) return own
    const orphans = cluster.memberList.withWorkers().filter(({ parent }) => gone.has(parent ?? ''))
    return [...own, ...orphans.map(({ id }) => id)]
  }
  if (count === 0) return { pool: null, handoff: undefined, retired }
  const pool = new WorkerPool({
    config,
    program: workerProgram,
    node: hostId,
    version,
    certificatesInUse: context.certificatesInUse,
    dataPath: ordinaryPaths(dataPath),
    connectionsPerProcessMax: connectionsWithin(openFilesMax(), Number.POSITIVE_INFINITY),
    // A worker opens its directory by the ordinary path, so none starts once that leads to other files.
    seed: () =>
      cluster.underlay.cluster?.founding === false && !isExchanged(dataPath) ? cluster.addresses.gossip : null,
    damaged: (detail) => repair.report({ kind: 'worker', detail }),
    retire: (index) => {
      retireWorker(dataPath, index)
      own = retiredWorkers(dataPath)
    },
    clock,
    log,
  })
  const handoff: SocketHandoff = {
    role: 'accepts',
    dispatch: (connection) => pool.dispatch(connection),
    isFull: (open) => pool.isMainFull(open),
    share: (listener) => pool.share(listener),
    unshare: (listener) => pool.unshare(listener),
  }
  return { pool, handoff, retired }
}

export interface WorkerParts extends NodeParts {
  mqtt: MqttServer
  listening: readonly Listener[]
  logLevels: LogLevels
  health(): Health
  statistics(): WorkerReport['statistics']
  usage(): WorkerReport['usage']
}

/** Returns the interface through which a worker process controls the broker node that runs inside it. */
export function workerControl(parts: WorkerParts): WorkerControl {
  const { mqtt, listening, logLevels, dataPlane } = parts
  let started = false
  let limits: { config: Config; options: MqttOptions } | null = null
  const metadata = parts.ranges.metaSettings
  return {
    redirector: mqtt.redirector,
    adopt: (listener, handle, received) => listening.find(({ name }) => name === listener)!.adopt(handle, received),
    setLogLevel: (level) => void logLevels.updateLocal(level),
    setBarriers: followDefinitions(parts.ranges.meta, dataPlane.parts.barriers),
    catchUp: (revision) => metadata.until(() => metadata.state.revision >= revision),
    limitMemory: (config, othersBytes) => {
      if (limits?.config !== config) limits = { config, options: mqttOptions(config) }
      mqtt.setLimits({ ...limits.options, processBytesMax: limits.options.processBytesMax - othersBytes })
    },
    report: () => {
      const { ready } = parts.health()
      started ||= ready && dataPlane.parts.dist.ready() && hasCurrentMetadata(parts)
      const { user, system } = process.cpuUsage()
      return {
        started,
        ready,
        connections: mqtt.connections,
        overload: mqtt.health(),
        memoryRefusal: mqtt.memoryRefusal,
        moving: mqtt.redirector.progress,
        statistics: parts.statistics(),
        usage: parts.usage(),
        cpuSeconds: (user + system) / 1e6,
        residentBytes: process.memoryUsage.rss(),
      }
    },
  }
}
