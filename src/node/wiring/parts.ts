import type { Clock } from '../../base/clock.ts'
import type { Config } from '../../config/index.ts'
import type { MqttServer } from '../../mqtt/index.ts'
import type { LeveledLogger } from '../../telemetry/logging.ts'
import type { ClusterNode } from '../cluster-node.ts'
import type { Plugins } from '../plugins.ts'
import type { RangeNode } from '../range-node.ts'
import type { Services } from '../services.ts'

/** The started components of a node, from which the files in this folder build its services and routes. */
export interface NodeParts {
  config: Config
  cluster: ClusterNode
  ranges: RangeNode
  services: Services
  plugins: Plugins
  /** The MQTT server, or null if this node has no mqtt role. */
  mqtt: MqttServer | null
  clock: Clock
  log: LeveledLogger
}
