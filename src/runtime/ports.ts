import type { Random } from '../base/time/clock.ts'
import type { ClusterClock } from '../cluster/time/cluster-clock.ts'
import type { UnderlayDriver, UnderlayDriverOptions } from '../cluster/underlay/index.ts'
import type { UnderlayLoop } from '../cluster/underlay/underlay-loop.ts'
import type { MemoryPlan } from '../config/memory-plan.ts'
import type { KnownNode } from '../data-dir/address-book.ts'
import type { SuccessionStore } from '../data-dir/succession-file.ts'
import type { UsageSpool } from '../data-dir/usage-file.ts'
import type { BroadcastSizes } from '../domain/broadcast.ts'
import type { Incarnations } from '../inbox/index.ts'
import type { Engine } from '../kv/engine/engine.ts'
import type { RepairPort } from '../kv/store/lifecycle/repair-port.ts'
import type { MqttParts } from '../mqtt/index.ts'
import type { ProcessLimits } from '../process/limits.ts'
import type { openRpc } from './links.ts'

/** What a node needs from its surroundings. `node/node.ts` supplies those of a real process, and the simulator its own. */
export interface MachinePorts {
  /** Synchronized across the cluster. Calendar times use its `civilClock`, and certificates and JWTs its `wallClock`. */
  clock: ClusterClock
  random: Random
  /** Schedules a callback for the next event loop iteration. */
  defer(callback: () => void): void
  network: NetworkPort
  disk: DiskPort
  resources: ResourcesPort
  /** The feature gates that the node declares. */
  gates: readonly string[]
}

export type Gossip = UnderlayLoop & Omit<UnderlayDriver, 'setSecrets'>

export interface NetworkPort {
  gossip(options: UnderlayDriverOptions): Gossip
  rpc: typeof openRpc
  mqtt: Pick<MqttParts, 'ticketSecrets' | 'certificatesInUse' | 'run'>
}

export interface DiskPort {
  engine: Engine
  /** True if the disk has lost writes that the node had already acknowledged. */
  lossy: boolean
  repair: RepairPort | undefined
  incarnations: Incarnations
  succession: SuccessionStore
  usage: UsageSpool | undefined
  /** The other nodes, as this one last saw them. */
  addressBook: readonly KnownNode[]
}

export interface ResourcesPort extends ProcessLimits {
  memory: MemoryPlan
  broadcastSizes?: BroadcastSizes | undefined
  /** The CPU quota in cores. */
  cores(): number
  /** The total time for which the event loop has had work. */
  busyMs(): number
  cpuMs(): number
}
