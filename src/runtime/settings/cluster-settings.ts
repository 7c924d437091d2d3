import type { Logger } from '../../base/logging.ts'
import type { MetricSink, MetricSource } from '../../base/metrics.ts'
import type { Clock } from '../../base/time/clock.ts'
import { identityOf, parentOf } from '../../cluster/member-metadata.ts'
import type { Keys } from '../../cluster/overlay/index.ts'
import { isStateful } from '../../cluster/roles.ts'
import type { UnderlayPort } from '../../cluster/underlay/index.ts'
import type { NodeId } from '../../domain/ids.ts'
import { KEY_SPACE_RULES } from '../../kv/balance/rules.ts'
import type { Replication } from '../../kv/controller/rules.ts'
import type { Liveness } from '../../kv/files/follower.ts'
import { fileRecord } from '../../kv/files/records.ts'
import type { MetaObserver } from '../../kv/meta/index.ts'
import type { SettingsSource } from '../../tenant/index.ts'
import { compareSettings, type Differences } from './compare.ts'
import { storedProfile } from './profiles.ts'
import type { SettingsReport } from './report.ts'
import { CHUNKS_MAX, decodeReport, encodeReport } from './report-codec.ts'

/** The prefix of the gossip keys, which end in the number of the chunk. Older releases relay them, and read none. */
const PREFIX = 'settings/'
/** A difference is logged only after this time, so that reloading all nodes together causes no warning. */
const WARN_AFTER_MS = 10_000
const REPLICA_COUNTS = [9, 7, 5, 3, 1]
/** The kind of file record that has one key for each key space, with the field `replicas`. */
export const REPLICAS_KIND = 'replicas'

export interface ClusterSettingsOptions {
  underlay: Pick<UnderlayPort, 'self' | 'members' | 'member' | 'on'>
  keys: Keys
  meta: Pick<MetaObserver, 'state' | 'follow'>
  clock: Clock
  log: Logger
}

interface Reporter {
  name: string
  version: string
  roles: readonly string[]
  bytes: Buffer
  report: SettingsReport
  /** False while the node is down. Its last report then still protects data, but agrees to nothing. */
  isCurrent: boolean
}

/** Gossips this node's settings, and holds those of all nodes, to report differences. Until values are stored, they also protect data. */
export class ClusterSettings implements MetricSource, Liveness {
  readonly #options: ClusterSettingsOptions
  readonly #nodes = new Map<NodeId, Reporter>()
  readonly #listeners = new Set<() => void>()
  readonly #unwatch: (() => void)[]
  #comparison: Differences | null = null
  #unstored: () => string | null = () => null
  #warned: readonly string[] = []
  #cancelWarning: (() => void) | null = null

  constructor(options: ClusterSettingsOptions) {
    const { underlay, keys, meta } = options
    this.#options = options
    this.#unwatch = [
      keys.watch(PREFIX, ({ host }) => this.#read(host)),
      underlay.on((notice) => 'host' in notice && this.#read(notice.host.id)),
      meta.follow((change) => change.type === 'gone' && this.#read(change.gone.host as NodeId)),
    ]
    for (const { id } of underlay.members()) this.#read(id)
  }

  /** Replaces this node's report. A worker publishes none, because it has its node's configuration. */
  publish(report: SettingsReport): void {
    const { underlay, keys } = this.#options
    if (parentOf(underlay.self) !== undefined) return
    const chunks = encodeReport(report)
    if (this.#nodes.get(underlay.self.id)?.bytes.equals(Buffer.concat(chunks))) return
    for (let at = chunks.length; at < CHUNKS_MAX; at++) keys.delete(PREFIX + at)
    for (const [at, chunk] of chunks.entries()) keys.set(PREFIX + at, chunk)
  }

  watch(listener: () => void): void {
    this.#listeners.add(listener)
  }

  /** Adds a difference for as long as `describe` says that this node cannot store its tenant settings. */
  reportUnstored(describe: () => string | null): void {
    this.#unstored = describe
  }

  comparison(): Differences {
    this.#comparison ??= compareSettings([...this.#nodes.values()])
    const message = this.#unstored()
    if (message === null) return this.#comparison
    const { differing, differences } = this.#comparison
    return { differing: differing + 1, differences: [{ key: 'tenants.*', values: [], message }, ...differences] }
  }

  /** Returns the stored replica counts or, until they are stored, the highest that the nodes report. */
  replication(): Replication {
    const countOf = (keySpace: keyof Replication): number => {
      const stored = fileRecord(this.#options.meta.state, REPLICAS_KIND, keySpace)?.value
      if (stored) return REPLICA_COUNTS.find((count) => count === stored.replicas) ?? KEY_SPACE_RULES.voters
      const counts = Array.from(this.#nodes.values(), ({ report }) => report.values[`${keySpace}.replicas`])
      return REPLICA_COUNTS.find((count) => counts.includes(count)) ?? KEY_SPACE_RULES.voters
    }
    return { dist: countOf('dist'), inbox: countOf('inbox'), retain: countOf('retain') }
  }

  /** Returns the registered nodes that have a role, or whose roles are unknown. Workers are left out. */
  withRole(role: string): string[] {
    const { underlay, meta } = this.#options
    return ([...meta.state.members.keys()] as NodeId[]).filter((id) => {
      const record = id === underlay.self.id ? underlay.self : underlay.member(id)
      const profile = storedProfile(meta.state, id)
      if (this.#isRemoved(id) || (record && parentOf(record)) || profile?.parent) return false
      const roles: readonly string[] = (record === null ? profile : identityOf(record))?.roles ?? []
      return roles.length === 0 || roles.includes(role)
    })
  }

  /** Whether every storage node is up and has reported. A registered member whose roles are unknown counts as one. */
  haveStorageNodesReported(): boolean {
    const { underlay, meta } = this.#options
    if (!meta.state.members.has(underlay.self.id)) return false
    const ids = [...meta.state.members.keys(), ...underlay.members().map(({ id }) => id)] as NodeId[]
    return ids.every((id) => {
      if (this.#nodes.get(id)?.isCurrent || this.#isRemoved(id)) return true
      const record = id === underlay.self.id ? underlay.self : underlay.member(id)
      const roles = (record === null ? storedProfile(meta.state, id) : identityOf(record))?.roles ?? []
      return roles.length > 0 && !isStateful(roles)
    })
  }

  /** Gossip forgets a node that has been dead for long. */
  isStopped(node: string): boolean {
    const { underlay } = this.#options
    const state = node === underlay.self.id ? 'alive' : underlay.member(node as NodeId)?.state
    return state !== 'alive' && state !== 'suspect'
  }

  /** Keeps `settings` supplied with the tenant settings of the other nodes that serve clients. */
  shareTenantsWith(settings: Pick<SettingsSource, 'configurePeers'>): void {
    const { self } = this.#options.underlay
    const own = parentOf(self) ?? self.id
    const update = (): void => {
      const peers = [...this.#nodes].filter(([id, { roles }]) => id !== own && roles.includes('mqtt'))
      settings.configurePeers([...new Set(peers.map(([, { report }]) => report))])
    }
    this.watch(update)
    update()
  }

  collect(sink: MetricSink): void {
    if (parentOf(this.#options.underlay.self) !== undefined) return
    const help = 'Settings that should be equal, but differ between nodes.'
    sink.gauge('flockmq_cluster_settings_differing', help, this.comparison().differing)
  }

  stop(): void {
    for (const unwatch of this.#unwatch) unwatch()
    this.#cancelWarning?.()
  }

  #isRemoved(id: NodeId): boolean {
    const { underlay, meta } = this.#options
    return meta.state.gone.has(id) || underlay.member(id)?.state === 'left'
  }

  #read(id: NodeId): void {
    const { underlay, clock } = this.#options
    const [before, now] = [this.#nodes.get(id), this.#reporterOf(id)]
    if (now === undefined) this.#nodes.delete(id)
    else this.#nodes.set(id, now)
    if (before?.report !== now?.report || before?.name !== now?.name) {
      this.#comparison = null
      if (parentOf(underlay.self) === undefined) {
        this.#cancelWarning?.()
        this.#cancelWarning = clock.after(WARN_AFTER_MS, () => this.#warn())
      }
    }
    for (const listener of this.#listeners) listener()
  }

  #reporterOf(id: NodeId): Reporter | undefined {
    const { underlay, keys } = this.#options
    if (this.#isRemoved(id)) return undefined
    const record = id === underlay.self.id ? underlay.self : underlay.member(id)
    const last = this.#nodes.get(id)
    const outdated = last && { ...last, isCurrent: false }
    if (record === null || underlay.member(id)?.state === 'dead') return outdated
    const { name, version, roles } = identityOf(record)
    const bytes = Buffer.concat(Array.from({ length: CHUNKS_MAX }, (_, at) => keys.get(id, PREFIX + at) ?? []).flat())
    const equal = [...this.#nodes.values()].find((other) => other.bytes.equals(bytes))
    const report = equal?.report ?? (bytes.length === 0 ? null : decodeReport(bytes))
    if (report !== null) return { name, version, roles, bytes: equal?.bytes ?? bytes, report, isCurrent: true }
    // A node that has gone back to an older release would never replace its last report.
    return last?.version === version ? outdated : undefined
  }

  /** Logs each key once for as long as it differs. */
  #warn(): void {
    const { log } = this.#options
    const { differences } = this.comparison()
    for (const { key, message } of differences)
      if (!this.#warned.includes(key)) log.warn({ key }, `Setting differs between nodes: ${message}`)
    if (differences.length === 0 && this.#warned.length > 0) log.info({}, 'Settings no longer differ between nodes')
    this.#warned = differences.map(({ key }) => key)
  }
}
