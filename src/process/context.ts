import type { Logger } from '../base/logging.ts'
import type { Clock } from '../base/time/clock.ts'
import type { LoadedConfig } from '../config/index.ts'
import type { NodeId } from '../domain/ids.ts'
import type { SocketHandoff } from '../mqtt/index.ts'
import type { CertificatesInUse } from '../mqtt/listener/certificate-reloader.ts'
import type { LeveledLogger } from '../telemetry/logging.ts'

/** The context that the command line or `startBroker` passes to `startNode`. */
export interface NodeContext {
  log: Logger
  /** The node id. It is stored in the data directory and survives restarts. */
  hostId: NodeId
  /** Absolute path of the data directory, which this process has locked. */
  dataPath: string
  version: string
  certificatesInUse?: CertificatesInUse | undefined
  /**
   * Called to stop the node when the cluster rejects it. If this callback is absent, the error is logged and the
   * process exits.
   */
  refuse?: (error: Error) => void
  /** Stops the node after a failed disk write. If this is absent, the error is logged and the process exits. */
  onDiskFailure?: (error: Error) => void
  /** Set if this process is a worker, which serves client connections for the node `parent`. */
  worker?: {
    index: number
    parent: NodeId
    ticketSecret: string
    handoff: SocketHandoff
    damaged(detail: string): void
  }
}

/** The context that a running node gives its modules. Its log level can be changed at run time. */
export interface ServingContext extends NodeContext {
  log: LeveledLogger
  /** The source of the node's time and timers. The default is the system clock. */
  clock?: Clock
  /**
   * Supplies the new configuration for a reload. If it is absent, a reload reads only the certificate, users and ACL
   * files.
   */
  configSource?: ConfigSource
  /** Absent in an embedded broker and in a worker. */
  launch?: Launch
}

export interface ConfigSource {
  /** The configuration that the node was started with. */
  initial: LoadedConfig
  /** Reads the configuration again. Throws CONFIG_INVALID with one line per problem. */
  load(): LoadedConfig
}

/** How the command line has started a node. */
export interface Launch {
  /** The command without its flags, as the user would type it. */
  command: string
  /** The absolute path of the configuration file. */
  file: string | null
}
