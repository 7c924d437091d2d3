import { unreachable } from '../../base/assert.ts'
import { SortedMap } from '../../base/collections/sorted-map.ts'
import { compareUtf16 } from '../../base/collections/top-k.ts'
import { BASELINE_GATES } from '../../cluster/baseline-gates.ts'
import type { Gate } from '../../cluster/feature-gates.ts'
import type { ClusterRecord, MetaChange, MetaMember, Origin, RemovedNode, Setting } from './contract.ts'
import { RECORDS_GATE } from './limits.ts'

/** An in-memory copy of the cluster metadata at one revision. */
export class MetaState {
  revision = 0
  cluster: ClusterRecord | null = null
  readonly origins = new Map<string, Origin>()
  /** The settings stored in the cluster metadata, by section and then by name. */
  readonly settings = new Map<string, SortedMap<string, Setting>>()
  readonly gates = new Set<string>()
  readonly members = new Map<string, MetaMember>()
  readonly gone = new Map<string, RemovedNode>()
  readonly #changeCounts = new Map<string, number>()
  #isFormed = false

  apply(change: MetaChange): void {
    switch (change.type) {
      case 'cluster':
        this.cluster = change.cluster
        return
      case 'origin':
        this.origins.set(change.origin.service, change.origin)
        return
      case 'setting':
        return this.#set(change.setting)
      case 'setting-removed':
        return this.#remove(change.section, change.name)
      case 'gate':
        this.gates.add(change.gate)
        return
      case 'member':
        this.members.set(change.member.host, change.member)
        return
      case 'gone':
        this.gone.set(change.gone.host, change.gone)
        this.members.delete(change.gone.host)
        return
      default:
        return unreachable(change)
    }
  }

  setting(section: string, name: string): Setting | null {
    return this.settings.get(section)?.get(name) ?? null
  }

  /** Yields a section's settings whose names start with `prefix`, from the name `first` on, in UTF-16 order. */
  *settingsFrom(section: string, prefix: string, first = ''): Generator<Setting> {
    const settings = this.settings.get(section)
    for (const name of settings?.keysFrom(first > prefix ? first : prefix) ?? []) {
      if (!name.startsWith(prefix)) return
      yield settings!.get(name)!
    }
  }

  /** Returns how often a section has changed in this copy, so that a cache can outlast changes to other sections. */
  changeCount(section: string): number {
    return this.#changeCounts.get(section) ?? 0
  }

  /**
   * True once all baseline gates are open. It is false on a new node until the metadata arrives, in a new cluster until the
   * first node has registered, and during an upgrade from a release before 0.8.0.
   */
  get isFormed(): boolean {
    return (this.#isFormed ||= BASELINE_GATES.every((gate) => this.gates.has(gate)))
  }

  /** Whether the state machine accepts record commands. An operator can thus sign in to finish an upgrade. */
  get acceptsRecords(): boolean {
    return this.gates.has(RECORDS_GATE)
  }

  isOpen(gate: Gate): boolean {
    return this.gates.has(gate)
  }

  /**
   * True if the cluster rejects this incarnation of the node `host`. That is so if the incarnation was explicitly
   * barred, a newer one has registered, or the node was decommissioned.
   */
  isFenced(host: string, incarnation: number): boolean {
    if (this.gone.has(host)) return true
    const member = this.members.get(host)
    if (member === undefined) return false
    return incarnation < member.incarnation || (incarnation === member.incarnation && member.fenced)
  }

  /** Returns the list of changes that rebuilds this cluster metadata from an empty state. */
  changes(): MetaChange[] {
    const settings = [...this.settings.values()].flatMap((section) => [...section.values()])
    return [
      ...(this.cluster === null ? [] : [{ type: 'cluster', cluster: this.cluster } as const]),
      ...[...this.origins.values()].map((origin) => ({ type: 'origin', origin }) as const),
      ...settings.map((setting) => ({ type: 'setting', setting }) as const),
      ...[...this.gates].map((gate) => ({ type: 'gate', gate }) as const),
      ...[...this.members.values()].map((member) => ({ type: 'member', member }) as const),
      ...[...this.gone.values()].map((gone) => ({ type: 'gone', gone }) as const),
    ]
  }

  #set(setting: Setting): void {
    this.#changeCounts.set(setting.section, this.changeCount(setting.section) + 1)
    const section = this.settings.get(setting.section) ?? new SortedMap<string, Setting>(compareUtf16)
    this.settings.set(setting.section, section.set(setting.name, setting))
  }

  #remove(section: string, name: string): void {
    this.#changeCounts.set(section, this.changeCount(section) + 1)
    const names = this.settings.get(section)
    names?.delete(name)
    if (names?.size === 0) this.settings.delete(section)
  }
}

/** Returns the changes that turn the cluster metadata `before` into the later state `after`. */
export function difference(before: MetaState, after: MetaState): MetaChange[] {
  const known = new Set(before.changes().map(identity))
  const removed: MetaChange[] = []
  for (const [section, names] of before.settings) {
    for (const name of names.keys()) {
      if (after.setting(section, name) === null) removed.push({ type: 'setting-removed', section, name })
    }
  }
  return [...removed, ...after.changes().filter((change) => !known.has(identity(change)))]
}

/**
 * Returns a string that identifies a change to the cluster metadata, so that two changes can be compared. For a setting
 * it includes the version but not the value, because the version determines the value.
 */
function identity(change: MetaChange): string {
  switch (change.type) {
    case 'cluster':
      return JSON.stringify(['cluster', change.cluster.id])
    case 'origin': {
      const { service, store, created } = change.origin
      return JSON.stringify(['origin', service, store, created])
    }
    case 'setting': {
      const { section, name, version } = change.setting
      return JSON.stringify(['setting', section, name, version])
    }
    case 'setting-removed':
      return JSON.stringify(['setting-removed', change.section, change.name])
    case 'gate':
      return JSON.stringify(['gate', change.gate])
    case 'member': {
      const { host, incarnation, fenced, leaving, features } = change.member
      return JSON.stringify(['member', host, incarnation, fenced, leaving, features])
    }
    case 'gone':
      return JSON.stringify(['gone', change.gone.host])
    default:
      return unreachable(change)
  }
}
