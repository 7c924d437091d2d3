import type { BanList, FlappingOptions } from '../auth/index.ts'
import type { QueueingDelay } from '../base/scheduling/queueing-delay.ts'
import type { ListConsumers } from './admission/index.ts'
import type { Dependencies } from './dependencies.ts'
import type { AddressObserver, Metadata } from './lifecycle/exclusions.ts'
import type { UserConnections } from './lifecycle/user-connections.ts'
import type { CertificatesInUse } from './listener/certificate-reloader.ts'
import type { ListenerOptions, SocketHandoff } from './listener/index.ts'
import type { MemoryLimits } from './memory/controller.ts'
import type { Barriers } from './routing/barriers.ts'

/** The parts that the MQTT server depends on, supplied by the composition root. */
export type MqttParts = Dependencies<
  | 'router'
  | 'table'
  | 'dist'
  | 'inbox'
  | 'retain'
  | 'routes'
  | 'streams'
  | 'clients'
  | 'auth'
  | 'balancer'
  | 'callerMemory'
  | 'userProperties'
  | 'settings'
  | 'events'
  | 'traffic'
  | 'clock'
  | 'hlc'
  | 'scheduler'
  | 'log'
  | 'node'
> & {
  /** The latency of this node's proposals, to which admission control adapts. */
  delay: QueueingDelay
  /** `filling` lists the clients that admission control prefers. */
  inbox: { readonly filling?: { consumers: ListConsumers } }
  /** The bans of the cluster. If absent, no client is banned. */
  bans?: BanList
  addresses?: AddressObserver
  /** Counts the users' connections in the cluster. If absent, only those of this process count. */
  userConnections?: UserConnections
  /** Whether this node has the cluster metadata yet. */
  metadata: Metadata
  /** If absent, no restore refuses clients. */
  barriers?: Barriers
  /** Returns how many connections the open file limit allows beside the store's files. It lowers `connectionsMax`. */
  connectionsFitting?: () => number
  /**
   * Passes connections that the main process accepts to the node's worker processes. Absent if the node has no workers.
   */
  handoff?: SocketHandoff | undefined
  /** Derives the secrets of TLS session tickets. If absent, a ticket works only in the process that issued it. */
  ticketSecrets?: () => Promise<Buffer[]>
  certificatesInUse?: CertificatesInUse | undefined
  /** Runs a callback in the next event loop turn. Default: `setImmediate`. */
  defer?: (callback: () => void) => void
  /**
   * Identifies this process run. It prefixes connection ids, so that they stay unique across restarts. Default: random.
   */
  run?: string
}

export interface MqttOptions extends MemoryLimits {
  listeners: readonly ListenerOptions[]
  /** Maximum packet size that applies until the client's tenant, and so its own limit, is known. */
  packetBytesMax: number
  connectTimeoutMs: number
  connectionsMax: number
  /** The connections that the open file limit allows in this process. Default: `connectionsMax`. */
  processConnectionsMax?: number
  connectionRatePerSecond: number
  handshakesMax: number
  /** Maximum bytes of unsent output per client. */
  outputBytesPerConnectionMax: number
  flapping: FlappingOptions
  /** Maximum unacknowledged QoS 1 and 2 publishes from an MQTT 3.x client. At the limit, reads from it pause. */
  inFlight3Max: number
  /** Maximum payload bytes of a client's unacknowledged QoS 1 and 2 publishes. At the limit, reads from it pause. */
  inFlightBytesMax: number
}
