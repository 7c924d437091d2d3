import type { HostId } from '../../base/ids.ts'

/** The cluster's identity, written once by its founder. */
export interface ClusterRecord {
  id: string
  name: string
  founder: HostId
  /** Unix time in ms. */
  foundedMs: number
}

/** The only store that may create the first range of a service. */
export interface Origin {
  service: string
  store: HostId
  /** True once the range was created. It must never be created again, even if the store no longer finds it. */
  created: boolean
}

/** A cluster-wide value, such as a tenant setting or a balancer rule. */
export interface Setting {
  /** The kind of setting, such as `tenants` or `balancer`. It must not contain U+0000. */
  section: string
  name: string
  value: Uint8Array
  /** The revision that wrote it. */
  version: number
}

/** A node that belongs to the cluster. */
export interface MetaMember {
  host: HostId
  /** The latest registered incarnation. All earlier ones are fenced. */
  incarnation: number
  /** True if the latest incarnation is fenced too. */
  fenced: boolean
  /** The feature gates that the node's release supports. */
  features: readonly string[]
  /** True while the node is being decommissioned. */
  leaving: boolean
}

/** A decommissioned node. Its id is never accepted again. */
export interface GoneHost {
  host: HostId
  /** Unix time in ms. */
  goneMs: number
}

/** One change to the metadata. A snapshot is the list of changes that builds the current state from an empty one. */
export type MetaChange =
  | { type: 'cluster'; cluster: ClusterRecord }
  | { type: 'origin'; origin: Origin }
  | { type: 'setting'; setting: Setting }
  | { type: 'setting-removed'; section: string; name: string }
  | { type: 'gate'; gate: string }
  | { type: 'member'; member: MetaMember }
  | { type: 'gone'; gone: GoneHost }

export interface SettingChange {
  section: string
  name: string
  /** Null removes the setting. */
  value: Uint8Array | null
  /** The version that the setting must currently have. 0 requires that it does not exist, and null skips the check. */
  expected: number | null
}

export type MetaCommand =
  /** Founds the cluster. This is its first command. */
  | { type: 'found'; id: string; name: string; founder: HostId; services: readonly string[] }
  /** Reassigns the creation of a service's first range from `expected`, which has not created it, to `store`. */
  | { type: 'assign'; service: string; store: HostId; expected: HostId | null }
  | { type: 'created'; service: string; store: HostId }
  /** Changes several settings atomically. */
  | { type: 'set'; changes: readonly SettingChange[] }
  /** Registers a new incarnation of a node, which fences all earlier ones. */
  | { type: 'register'; host: HostId; incarnation: number; features: readonly string[] }
  /** Fences this incarnation and all earlier ones. */
  | { type: 'fence'; host: HostId; incarnation: number }
  /** Starts decommissioning a node, so that its replicas move away. `leaving: false` cancels it. */
  | { type: 'leave'; host: HostId; leaving: boolean }
  /** Completes the decommissioning of a node that has no replicas left. */
  | { type: 'gone'; host: HostId }

export type MetaRefusal =
  | 'founded'
  | 'not-founded'
  | 'assigned'
  | 'created'
  | 'conflict'
  | 'full'
  | 'superseded'
  | 'fenced'
  | 'gone'
  | 'lacks-gate'
  | 'unknown'

export type MetaResponse =
  | { type: 'done'; revision: number }
  /**
   * `detail` is a text for operators. After a version conflict, `current` is the setting, or null if it does not exist.
   */
  | { type: 'refused'; reason: MetaRefusal; detail: string; revision: number; current?: Setting | null }

export type MetaQuery =
  /**
   * `unless` is the revision that the caller already has. `from` is where the previous page ended, or null for the
   * first.
   */
  | { type: 'snapshot'; from: Uint8Array | null; bytesMax: number; unless: number | null }
  | { type: 'setting'; section: string; name: string }

export type MetaQueryResult =
  | { type: 'same'; revision: number }
  /**
   * All pages of a snapshot must have the same revision, or the caller starts again. `next` is null on the last page.
   */
  | { type: 'page'; revision: number; changes: readonly MetaChange[]; next: Uint8Array | null }
  | { type: 'setting'; revision: number; setting: Setting | null }
