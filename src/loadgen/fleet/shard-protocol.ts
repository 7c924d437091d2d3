/** The messages between a `Fleet` and its shards. A shard is a child process that runs some of the devices. */
import type { Tally } from './device.ts'
import type { FleetSpec } from './spec.ts'

export type ToShard =
  /** Shard `shard` runs the devices whose number modulo `shards` is `shard`. */
  { type: 'start'; spec: FleetSpec; shard: number; shards: number } | { type: 'stop'; isGraceful: boolean }

export type FromShard =
  | { type: 'ready' }
  | { type: 'report'; tally: Tally; cpuMicros: number }
  /** The last message. It has the number of acknowledged messages of each device that has started. */
  | { type: 'stopped'; acknowledged: Uint32Array }
