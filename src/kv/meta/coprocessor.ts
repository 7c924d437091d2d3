import { unreachable } from '../../base/assert.ts'
import type { BaselineGate } from '../../cluster/baseline-gates.ts'
import type { Gate } from '../../cluster/feature-gates.ts'
import type { NodeId } from '../../domain/ids.ts'
import type { Bounds, Write } from '../engine/engine.ts'
import { rowsOf } from '../engine/scan.ts'
import type { Coprocessor, MutateContext, Mutation, Reader } from '../range/coprocessor.ts'
import { PendingWritesReader } from '../range/pending-writes-reader.ts'
import { applyRecordCommand } from '../records/apply.ts'
import type { RecordCommand, RecordWriteResult } from '../records/contract.ts'
import { readNumber, revisionKey } from '../records/schema.ts'
import { decodeCommands, encodeCommands } from './codec.ts'
import type {
  MetaChange,
  MetaCommand,
  MetaMember,
  MetaQuery,
  MetaQueryResult,
  MetaRefusal,
  MetaResponse,
  RemovedNode,
  Setting,
} from './contract.ts'
import { FEWER_SCANS_GATE, isRecordCommand, META_LIMITS, RAISED_META_LIMITS, RECORDS_GATE } from './limits.ts'
import {
  clusterKey,
  GATES,
  gateKey,
  goneKey,
  MEMBERS,
  type MetaTotals,
  memberKey,
  originKey,
  readRecord,
  readTotals,
  recordsEnd,
  recordsStart,
  type SettingTotals,
  type StoredChange,
  settingBounds,
  settingKey,
  totalsKey,
  totalsValue,
  writeRecord,
} from './schema.ts'
import { countChange, exceededLimit, totalsOf } from './setting-limits.ts'
import type { MetaState } from './state.ts'
import { DELETIONS_SECTION } from './tenant-deletions.ts'

export type MetaCoprocessor = Coprocessor<MetaCommand, MetaResponse, MetaQuery, MetaQueryResult, MetaChange>

/**
 * The key of the cluster setting that pauses automatic feature upgrades: while it exists, no feature gate is enabled
 * automatically.
 */
export const GATE_HOLD = { section: 'gate', name: 'hold' } as const
/** The key of the cluster setting that stores the timeline of civil time. */
export const TIMELINE_SETTING = { section: 'clock', name: 'timeline' } as const
/** The key of the cluster setting that lists the nodes with permission to stop. */
export const STOP_RESERVATIONS = { section: 'stop', name: 'reservations' } as const
/** The section that has the state of each check that an upgrade needs, by gate. Backups do not include it. */
export const GATE_CHECKS_SECTION = 'prefix-checks'
/** Sections that hold a few small settings, which may be created on a full disk. */
const ALWAYS_WRITABLE: readonly string[] = [TIMELINE_SETTING.section, STOP_RESERVATIONS.section, GATE_CHECKS_SECTION]

/** Maximum bytes in one page of a query that reads all cluster metadata, even if the query requests more. */
const PAGE_BYTES_MAX = 1 << 20

/**
 * The state machine of the range that stores the cluster's metadata, which needs consensus and so cannot be left to
 * gossip. This range is never split, and every node keeps a copy of the metadata in memory. The range also stores
 * records such as users and tokens (`kv/records`), which stay on disk and have their own revision. Settings and records
 * are opaque bytes here.
 *
 * - When a node registers a new incarnation, its earlier ones are fenced: they are rejected and can never register
 *   again.
 * - An enabled feature gate is never disabled, and a node that does not support it cannot join.
 * - The metadata's revision counts the log entries that changed something. A setting's version is the revision that
 *   wrote it, so versions are never reused, even after a removal.
 *
 * The key space and its column family are named `cluster`, because the family name `meta` is taken by each range's own
 * bookkeeping.
 */
export const metaCoprocessor: MetaCoprocessor = {
  service: 'cluster',
  version: 1,
  encode: encodeCommands,
  decode: decodeCommands,
  grows,
  alignSplitKey: () => null,
  mutate: (commands, reader, context) => new Entry(reader, context).run(commands),
  query,
  due: () => [],
  nextDueMs: () => null,
}

/**
 * Replacing a setting, or exchanging it for a tombstone, is allowed on a full disk. That is how an operator shortens or
 * deletes a stream to free space. The first timeline is allowed too, because purges and connectors wait for it.
 * So is the first permission to stop, because a node may have to restart to get a larger disk. An upgraded node
 * cannot register until it has recorded its checks. Deleting a tenant frees space, so its steps are allowed.
 */
function grows(command: MetaCommand): boolean {
  if (command.type === 'write-records') return command.writes.some(({ value }) => value !== null)
  if (command.type !== 'set') return command.type === 'append-records'
  if (command.changes.some(({ section }) => section === DELETIONS_SECTION)) return false
  const added = command.changes.filter(
    ({ section, value, expected }) => value !== null && !expected && !ALWAYS_WRITABLE.includes(section),
  )
  return added.length > command.changes.filter(({ value }) => value === null).length
}

/** Applies the commands of one Raft entry. Each command sees the writes of those before it. */
class Entry {
  readonly #overlay: PendingWritesReader
  readonly #context: MutateContext
  readonly #writes: Write[] = []
  readonly #effects: MetaChange[] = []
  readonly #totals: MetaTotals
  readonly #revision: number
  /** A gate never closes, so an open one is read once for all commands of the entry. */
  readonly #knownOpen = new Set<string>()
  /** The storage writes of the command that is being applied. */
  #pending: Write[] = []

  constructor(reader: Reader, context: MutateContext) {
    this.#overlay = new PendingWritesReader(reader)
    this.#context = context
    this.#totals = readTotals(reader.get(totalsKey))
    this.#revision = this.#totals.revision
  }

  run(commands: readonly MetaCommand[]): Mutation<MetaResponse, MetaChange> {
    let changesMetadata = false
    const outcomes = commands.map((command, at) => {
      this.#pending = []
      const outcome = isRecordCommand(command) ? this.#changeRecords(command) : this.#apply(command)
      changesMetadata ||= !isRecordCommand(command) && this.#pending.length > 0
      this.#overlay.add(at + 1, this.#pending)
      this.#writes.push(...this.#pending)
      return outcome
    })
    if (changesMetadata) {
      this.#totals.revision = this.#revision + 1
      this.#writes.push({ type: 'put', key: totalsKey, value: totalsValue(this.#totals) })
    }
    const { revision } = this.#totals
    const responses = outcomes.map((outcome): MetaResponse => {
      if (outcome === null) return { type: 'done', revision }
      return 'type' in outcome ? outcome : { type: 'done', revision, records: outcome }
    })
    return { writes: this.#writes, responses, effects: this.#effects }
  }

  #changeRecords(command: RecordCommand): MetaResponse | RecordWriteResult {
    if (!this.#isOpen(RECORDS_GATE)) {
      return this.#refuse('lacks-gate', `the feature gate "${RECORDS_GATE}" is not open`)
    }
    const { writes, result } = applyRecordCommand(command, this.#overlay, this.#avoidsScans())
    this.#pending = writes
    return result
  }

  /** Applies one command. Returns the refusal, or null on success. */
  #apply(command: Exclude<MetaCommand, RecordCommand>): MetaResponse | null {
    if (command.type === 'found') return this.#found(command)
    if (this.#get(clusterKey) === null) return this.#refuse('not-founded', 'the cluster has not been founded yet')
    switch (command.type) {
      case 'assign':
        return this.#assign(command)
      case 'created':
        return this.#created(command)
      case 'set':
        return this.#set(command)
      case 'register':
        return this.#register(command)
      case 'fence':
        return this.#fence(command.host, command.incarnation)
      case 'leave':
        return this.#leave(command.host, command.leaving)
      case 'gone':
        return this.#gone(command.host)
      default:
        return unreachable(command)
    }
  }

  #found({ id, name, founder, services }: MetaCommand & { type: 'found' }): MetaResponse | null {
    const known = this.#get(clusterKey)
    if (known?.type === 'cluster') {
      const { cluster } = known
      if (cluster.id === id && cluster.founder === founder) return null
      return this.#refuse('founded', `the cluster was already founded as "${cluster.name}" with id "${cluster.id}"`)
    }
    const cluster = { id, name, founder, foundedMs: this.#context.nowMs }
    this.#put({ type: 'cluster', cluster })
    for (const keySpace of services)
      this.#put({ type: 'origin', origin: { service: keySpace, store: founder, created: false } })
    return null
  }

  /**
   * Records which node may create the first range of a key space. It uses compare-and-set, so that two nodes can never
   * both get that permission.
   */
  #assign({ service, store, expected }: MetaCommand & { type: 'assign' }): MetaResponse | null {
    const known = this.#get(originKey(service))
    const origin = known?.type === 'origin' ? known.origin : null
    if (origin?.created)
      return this.#refuse('created', `node "${origin.store}" has already created the ranges of service "${service}"`)
    if (origin?.store === store) return null
    if ((origin?.store ?? null) !== expected) {
      return this.#refuse(
        'assigned',
        `the initial ranges of service "${service}" are to be created by "${origin?.store ?? 'no node'}"`,
      )
    }
    if (this.#get(goneKey(store)) !== null) return this.#refuse('gone', `"${store}" was decommissioned`)
    this.#put({ type: 'origin', origin: { service, store, created: false } })
    return null
  }

  #created({ service, store }: MetaCommand & { type: 'created' }): MetaResponse | null {
    const known = this.#get(originKey(service))
    const origin = known?.type === 'origin' ? known.origin : null
    if (origin?.store !== store) {
      return this.#refuse(
        'assigned',
        `the initial ranges of service "${service}" are to be created by "${origin?.store ?? 'no node'}"`,
      )
    }
    if (!origin.created) this.#put({ type: 'origin', origin: { service, store, created: true } })
    return null
  }

  #set({ changes, limits = [] }: MetaCommand & { type: 'set' }): MetaResponse | null {
    const before = changes.map(({ section, name }) => this.#setting(section, name))
    for (const [at, { section, name, expected }] of changes.entries()) {
      const current = before[at] ?? null
      if (expected === null || expected === (current?.version ?? 0)) continue
      const is = current === null ? 'does not exist' : `has version ${current.version}`
      const detail = `setting "${section}/${name}" ${is}, not ${expected}`
      return { ...this.#refuse('conflict', detail), current }
    }
    const limit = exceededLimit(limits, changes, {
      get: (section, name) => this.#setting(section, name),
      list: (section, prefix) => this.#settings(section, prefix),
      sectionTotals: (section) => this.#sectionTotals(section),
      totals: this.#totals,
    })
    if (limit >= 0) return { ...this.#refuse('limit', `the section "${limits[limit]!.section}" is full`), limit }
    const totals = { ...this.#totals }
    for (const [at, { section, name, value }] of changes.entries()) {
      const current = before[at] ?? null
      const bytes = settingKey(section, name).length
      totals.settings += Number(value !== null) - Number(current !== null)
      totals.bytes +=
        (value === null ? 0 : bytes + value.length) - (current === null ? 0 : bytes + current.value.length)
    }
    const grows = totals.bytes > this.#totals.bytes || totals.settings > this.#totals.settings
    const { settingsMax, settingsBytesMax } = this.#isOpen(RAISED_META_LIMITS.gate) ? RAISED_META_LIMITS : META_LIMITS
    if (grows && (totals.settings > settingsMax || totals.bytes > settingsBytesMax)) {
      return this.#refuse(
        'full',
        `the cluster would store ${totals.settings} settings of ${totals.bytes} bytes in total, but the limit is ${settingsMax} settings and ${settingsBytesMax} bytes`,
      )
    }
    Object.assign(this.#totals, { settings: totals.settings, bytes: totals.bytes })
    for (const { section, name, value } of changes) this.#putSetting(section, name, value)
    // Only releasing the hold can open a gate. Earlier releases check after every change, and all replicas must agree.
    const mayOpen = changes.some(({ section }) => section === GATE_HOLD.section)
    if (mayOpen || !this.#avoidsScans()) this.#openGates()
    return null
  }

  #register({ host, incarnation, features }: MetaCommand & { type: 'register' }): MetaResponse | null {
    if (this.#get(goneKey(host)) !== null) {
      return this.#refuse('gone', `node "${host}" was decommissioned: start it with an empty data directory`)
    }
    const known = this.#member(host)
    if (known === null && this.#members().length >= META_LIMITS.membersMax) {
      return this.#refuse('full', `the cluster already has the maximum of ${META_LIMITS.membersMax} members`)
    }
    if (known !== null && incarnation < known.incarnation) {
      return this.#refuse('superseded', `node "${host}" has restarted as incarnation ${known.incarnation}`)
    }
    if (known?.fenced && incarnation === known.incarnation) {
      return this.#refuse(
        'fenced',
        `incarnation ${incarnation} of node "${host}" is fenced: the node must register with a higher incarnation`,
      )
    }
    const own = [...new Set(features)].sort()
    const lacking = this.#gates().filter((gate) => !own.includes(gate))
    if (lacking.length > 0) {
      const detail = `node "${host}" lacks features that the cluster has enabled: ${lacking.join(', ')}; upgrade it`
      return this.#refuse('lacks-gate', detail)
    }
    const member = { host, incarnation, fenced: false, features: own, leaving: known?.leaving ?? false }
    if (known !== null && isSame(known, member)) return null
    this.#put({ type: 'member', member })
    this.#openGates()
    return null
  }

  #fence(host: NodeId, incarnation: number): MetaResponse | null {
    const known = this.#member(host)
    if (known === null) return this.#refuse('unknown', `node "${host}" is not a member`)
    if (incarnation > known.incarnation) {
      return this.#refuse('unknown', `node "${host}" has never registered as incarnation ${incarnation}`)
    }
    if (incarnation === known.incarnation && !known.fenced)
      this.#put({ type: 'member', member: { ...known, fenced: true } })
    return null
  }

  #leave(host: NodeId, leaving: boolean): MetaResponse | null {
    if (this.#get(goneKey(host)) !== null) return this.#refuse('gone', `node "${host}" was decommissioned`)
    const known = this.#member(host)
    if (known === null) return this.#refuse('unknown', `node "${host}" is not a member`)
    if (known.leaving !== leaving) this.#put({ type: 'member', member: { ...known, leaving } })
    return null
  }

  #gone(host: NodeId): MetaResponse | null {
    if (this.#get(goneKey(host)) !== null) return null
    const gone: RemovedNode = { host, goneMs: this.#context.nowMs }
    this.#pending.push({ type: 'delete', key: memberKey(host) })
    this.#put({ type: 'gone', gone })
    this.#openGates()
    return null
  }

  /**
   * Enables every feature gate that all members support. From then on, a node must support that feature to join the
   * cluster.
   */
  #openGates(): void {
    if (this.#setting(GATE_HOLD.section, GATE_HOLD.name) !== null) return
    const [first, ...rest] = this.#members()
    if (first === undefined) return
    const open = this.#gates()
    for (const gate of first.features) {
      if (open.includes(gate) || !rest.every(({ features }) => features.includes(gate))) continue
      this.#put({ type: 'gate', gate })
    }
  }

  #avoidsScans(): boolean {
    return this.#isOpen(FEWER_SCANS_GATE)
  }

  #isOpen(gate: string): boolean {
    if (!this.#knownOpen.has(gate) && this.#get(gateKey(gate)) !== null) this.#knownOpen.add(gate)
    return this.#knownOpen.has(gate)
  }

  #members(): MetaMember[] {
    return this.#records(MEMBERS).flatMap((change) => (change.type === 'member' ? [change.member] : []))
  }

  #gates(): string[] {
    return this.#records(GATES).flatMap((change) => (change.type === 'gate' ? [change.gate] : []))
  }

  #member(host: string): MetaMember | null {
    const change = this.#get(memberKey(host))
    return change?.type === 'member' ? change.member : null
  }

  #setting(section: string, name: string): Setting | null {
    const change = this.#get(settingKey(section, name))
    return change?.type === 'setting' ? change.setting : null
  }

  #settings(section: string, prefix: string): Setting[] {
    return this.#records(settingBounds(section, prefix)).flatMap((each) =>
      each.type === 'setting' ? each.setting : [],
    )
  }

  /** A section is scanned when its totals are first needed. From then on, each change updates them. */
  #sectionTotals(section: string): SettingTotals | null {
    if (!this.#avoidsScans()) return null
    const sections = (this.#totals.sections ??= new Map())
    if (!sections.has(section)) sections.set(section, totalsOf(this.#settings(section, '')))
    return sections.get(section)!
  }

  #putSetting(section: string, name: string, value: Uint8Array | null): void {
    const counted = this.#totals.sections?.get(section)
    if (counted !== undefined) countChange(counted, this.#setting(section, name)?.value ?? null, value)
    if (value !== null) this.#put({ type: 'setting', setting: { section, name, value, version: this.#revision + 1 } })
    else if (this.#setting(section, name) !== null) {
      this.#pending.push({ type: 'delete', key: settingKey(section, name) })
      this.#effects.push({ type: 'setting-removed', section, name })
    }
  }

  #put(effect: StoredChange): void {
    const [key, value] = writeRecord(effect)
    this.#pending.push({ type: 'put', key, value })
    this.#effects.push(effect)
  }

  /**
   * Reads a metadata record. The read sees the uncommitted writes of the current command and of earlier commands in the
   * same Raft entry.
   */
  #get(key: Uint8Array): MetaChange | null {
    const value = this.#view().get(key)
    return value === undefined ? null : readRecord(key, value)
  }

  #records(bounds: Bounds): MetaChange[] {
    return Array.from(rowsOf(this.#view().cursor(bounds)), ({ key, value }) => readRecord(key, value))
  }

  #view(): Reader {
    if (this.#pending.length === 0) return this.#overlay
    const view = new PendingWritesReader(this.#overlay)
    view.add(1, this.#pending)
    return view
  }

  #refuse(reason: MetaRefusal, detail: string): MetaResponse & { type: 'refused' } {
    return { type: 'refused', reason, detail, revision: this.#revision }
  }
}

function isSame(a: MetaMember, b: MetaMember): boolean {
  return a.incarnation === b.incarnation && a.fenced === b.fenced && a.features.join('\0') === b.features.join('\0')
}

function query(query: MetaQuery, reader: Reader): MetaQueryResult {
  if (query.type === 'records-revision') return { type: query.type, revision: readNumber(reader, revisionKey) }
  const { revision } = readTotals(reader.get(totalsKey))
  if (query.type === 'setting') {
    const key = settingKey(query.section, query.name)
    const value = reader.get(key)
    const record = value === undefined ? null : readRecord(key, value)
    return { type: 'setting', revision, setting: record?.type === 'setting' ? record.setting : null }
  }
  if (query.unless === revision) return { type: 'same', revision }
  const changes: MetaChange[] = []
  const bytesMax = Math.min(query.bytesMax, PAGE_BYTES_MAX)
  let bytes = 0
  for (const { key, value } of rowsOf(reader.cursor({ start: query.from ?? recordsStart, end: recordsEnd }))) {
    bytes += key.length + value.length
    if (changes.length > 0 && bytes > bytesMax) return { type: 'page', revision, changes, next: key.slice() }
    changes.push(readRecord(key, value))
  }
  return { type: 'page', revision, changes, next: null }
}

/**
 * True if the hold or an older node keeps a gate closed. In a new cluster neither does, so the gate is about to open.
 * @param except a node whose features do not count
 */
export function isKeptClosed(state: MetaState, gate: Gate | BaselineGate, except?: string): boolean {
  if (state.gates.has(gate)) return false
  if (state.setting(GATE_HOLD.section, GATE_HOLD.name) !== null) return true
  return [...state.members.values()].some(({ host, features }) => host !== except && !features.includes(gate))
}
