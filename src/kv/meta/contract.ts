import type { NodeId } from '../../domain/ids.ts'
import type { RecordCommand, RecordWriteResult } from '../records/contract.ts'

/** The cluster's identity, written once by the node that founded the cluster. */
export interface ClusterRecord {
  id: string
  name: string
  founder: NodeId
  /** When the cluster was founded, as Unix time in ms. */
  foundedMs: number
}

/** Records which node may create a key space's first range, so that two nodes never both create it. */
export interface Origin {
  service: string
  store: NodeId
  /**
   * True once the first range of the key space has been created. From then on it must never be created a second time,
   * even if the store that created it has lost its data.
   */
  created: boolean
}

/** A cluster-wide value, such as a tenant setting or a balancer rule. */
export interface Setting {
  /** The group that the setting belongs to, such as `tenants` or `balancer`. It must not contain U+0000. */
  section: string
  name: string
  value: Uint8Array
  /** The revision of the cluster metadata in which this setting was last written. */
  version: number
}

/** A node that belongs to the cluster. */
export interface MetaMember {
  host: NodeId
  /**
   * The node's latest incarnation number, which grows at each restart. Requests from earlier incarnations are rejected.
   */
  incarnation: number
  /**
   * True if the cluster has declared the node failed (fenced it). Its requests are then rejected until it registers
   * again with a new incarnation number.
   */
  fenced: boolean
  /** The feature gates that the node's release supports. */
  features: readonly string[]
  /** True while the node is being decommissioned. */
  leaving: boolean
}

/** A decommissioned node. Its id is never accepted again. */
export interface RemovedNode {
  host: NodeId
  /** When the node was decommissioned, as Unix time in ms. */
  goneMs: number
}

/**
 * One change to the cluster metadata. A snapshot is the list of changes that builds the current state from an empty
 * one.
 */
export type MetaChange =
  | { type: 'cluster'; cluster: ClusterRecord }
  | { type: 'origin'; origin: Origin }
  | { type: 'setting'; setting: Setting }
  | { type: 'setting-removed'; section: string; name: string }
  | { type: 'gate'; gate: string }
  | { type: 'member'; member: MetaMember }
  | { type: 'gone'; gone: RemovedNode }

export interface SettingChange {
  section: string
  name: string
  /** The setting's new value, or null to remove the setting. */
  value: Uint8Array | null
  /**
   * The version that the setting must currently have for the change to succeed (compare-and-set). 0 requires that the
   * setting does not exist, and null skips the check.
   */
  expected: number | null
}

/** A limit on the settings of a section whose names start with `prefix`. */
export interface SettingLimit {
  section: string
  prefix: string
  countMax: number
  /** Maximum total size of their values. */
  bytesMax?: number
}

export type MetaCommand =
  /** Records the identity of a new cluster. This is the first command that any cluster applies. */
  | { type: 'found'; id: string; name: string; founder: NodeId; services: readonly string[] }
  /**
   * Elects the node (`store`) that creates a key space's first range, so that only one node does. Fails if the current
   * choice is not `expected`, or if the range already exists.
   */
  | { type: 'assign'; service: string; store: NodeId; expected: NodeId | null }
  | { type: 'created'; service: string; store: NodeId }
  /** Changes several settings atomically. `limits` is absent in logs before 0.3.0. */
  | { type: 'set'; changes: readonly SettingChange[]; limits?: readonly SettingLimit[] }
  /**
   * Registers a node's new incarnation number, which it takes whenever it starts or recovers from being declared
   * failed. Its requests with an earlier number are then rejected.
   */
  | { type: 'register'; host: NodeId; incarnation: number; features: readonly string[] }
  /**
   * Declares a node failed (fences it). From now on, its requests are rejected if they carry this incarnation number or
   * an earlier one.
   */
  | { type: 'fence'; host: NodeId; incarnation: number }
  /** Starts decommissioning a node, so that its replicas move away. `leaving: false` cancels it. */
  | { type: 'leave'; host: NodeId; leaving: boolean }
  /** Completes the decommissioning of a node that has no replicas left. */
  | { type: 'gone'; host: NodeId }
  /**
   * A command that writes a user, a role or a similar record. It is refused until the first node has registered.
   */
  | RecordCommand

export type MetaRefusal =
  | 'founded'
  | 'not-founded'
  | 'assigned'
  | 'created'
  | 'conflict'
  | 'full'
  | 'limit'
  | 'superseded'
  | 'fenced'
  | 'gone'
  | 'lacks-gate'
  | 'unknown'

export type MetaResponse =
  /** `records` is the outcome of a {@link RecordCommand}. */
  | { type: 'done'; revision: number; records?: RecordWriteResult }
  /**
   * A rejected metadata command. `detail` explains the rejection to operators. If the reason is a version conflict,
   * `current` is the stored setting, or null if it does not exist. If the reason is `limit`, `limit` is the index of the
   * {@link SettingLimit} that the command would exceed.
   */
  | { type: 'refused'; reason: MetaRefusal; detail: string; revision: number; current?: Setting | null; limit?: number }

export type MetaQuery =
  /**
   * Requests a page of the cluster metadata. `unless` is the revision that the caller already has: if it is still
   * current, no page is returned. `from` is where the previous page ended, or null for the first page.
   */
  | { type: 'snapshot'; from: Uint8Array | null; bytesMax: number; unless: number | null }
  | { type: 'setting'; section: string; name: string }
  /**
   * Queries the revision of the stored users, roles, tokens and similar records. The other cluster metadata has a
   * separate revision.
   */
  | { type: 'records-revision' }

export type MetaQueryResult =
  | { type: 'records-revision'; revision: number }
  | { type: 'same'; revision: number }
  /**
   * One page of a snapshot of the cluster metadata. If `revision` changes between pages, the caller must start again
   * from the first page. `next` is the cursor for the next page, or null on the last.
   */
  | { type: 'page'; revision: number; changes: readonly MetaChange[]; next: Uint8Array | null }
  | { type: 'setting'; revision: number; setting: Setting | null }
