import { existsSync } from 'node:fs'
import { join } from 'node:path'
import type { MetricSink, MetricSource } from '../../base/metrics.ts'
import { ordinaryPaths } from '../../base/text/pinned-paths.ts'
import type { Clock } from '../../base/time/clock.ts'
import { type HealthReason, STANDBY_PART } from '../../cluster/health.ts'
import { readAddresses } from '../../data-dir/address-book.ts'
import { idIn } from '../../data-dir/data-dir.ts'
import {
  emptyRecord,
  type NodeRecord,
  RECORD_FILE,
  readRecord,
  readSmallFile,
  writeRecord,
} from '../../data-dir/node-record.ts'
import { type Confirmation, decided } from '../../data-dir/repair-plan.ts'
import { replacedStores, witnessStores } from '../../data-dir/set-aside.ts'
import { membershipFile, restoreSmallFiles } from '../../data-dir/small-files.ts'
import type { DamageStatus } from '../../features/cluster/node-service/status.ts'
import type { Damage } from '../../kv/engine/damage.ts'
import type { RepairPort } from '../../kv/store/lifecycle/repair-port.ts'
import type { NodeContext } from '../../process/context.ts'

/** The kinds of finding, and whether each calls for a new store. */
const REPLACES_STORE = {
  /** The database is missing, cannot be opened or written, or has a damaged file. */
  store: true,
  /** The node read a damaged record. */
  record: true,
  /** A replica cannot be read, or differs from the majority. */
  replica: true,
  /** This node ran on old files. */
  rollback: true,
  /** A quorum of other nodes ran on old files, so this store may hold writes that the cluster has lost. */
  witness: true,
  /** After two unclean exits in a row, a child process that read the store crashed too. */
  crash: true,
  /** A small file of the data directory was damaged or outdated, and was rewritten. */
  file: false,
  /** A worker's directory is damaged, and the worker restarts with an empty one. */
  worker: false,
  /** A last copy has lost the named data. */
  lost: false,
} as const

export interface Finding {
  kind: keyof typeof REPLACES_STORE
  detail: string
  /** The range whose local replica is affected, if that is known. */
  range?: string
}

const LISTED_MAX = 20
const DETAIL_LENGTH_MAX = 500
/** Maximum number of findings in one store that are logged, and recognized when they are reported again. */
const REMEMBERED_MAX = 10_000
/** If the store cannot be set aside within this time, the replicas that the leaders have removed are rebuilt in place. */
const KEEP_MS = 30_000

/**
 * The one entry point for damage to a node's data directory. It records each finding and the phase of the repair, and
 * outlives the node's restarts within a process. `RepairDriver` and `NodeSupervisor` act on the phase.
 */
export class Repair implements RepairPort, MetricSource {
  readonly record: NodeRecord
  /**
   * Why the node runs without its store, or null. The finding is only a suspicion: it is not recorded, and the store
   * stays as it is, until the other nodes have confirmed that they have its data.
   */
  standby: Finding | null = null
  /** Set if the next start is to set the store aside. */
  confirmation: Confirmation | null = null
  /** The processes of other nodes that were still waiting when this one continued with an old copy: see `RollbackVote`. */
  resumedWith: readonly string[] = []
  /** What the repair is waiting for, or null. */
  obstacle: string | null = null
  /** The name of a node that was rolled back unnoticed. A replica that differs from the majority may then be right. */
  rolledBackPeer: string | null = null
  /** Whether the cluster had ever had another member when this node started. */
  hadPeers = false
  /** Called after each finding and each change of the local replicas, possibly in the middle of a read. */
  onChange: () => void = () => {}
  readonly #context: NodeContext
  readonly #clock: Clock
  readonly #seen = new Set<string>()
  /** Stands in for `record.lastCopies` in a data directory of an earlier release. */
  #seemsReplicated = false
  #keepsUntilMs = 0
  #hasWitness: boolean
  /** Whether a last copy has lost data since the process started. */
  #hasLoss = false
  #saved: Promise<void> = Promise.resolve()
  #isSaveQueued = false
  #isClosed = false

  constructor(context: NodeContext, clock: Clock) {
    const { dataPath, hostId } = context
    this.#context = context
    this.#clock = clock
    const stored = readRecord(dataPath)
    const record = stored !== null && (idIn(stored.identity) ?? hostId) === hostId ? stored : emptyRecord()
    this.record = record
    this.#hasWitness = witnessStores(dataPath).length > 0
    if (record.phase === 'damaged' && record.lastCopies?.length) record.phase = 'kept'
    const isIdle = record.phase === 'sound' || record.phase === 'kept'
    if (isIdle && replacedStores(dataPath, hostId).length > 0) record.phase = 'rebuilding'
    if (record.phase === 'condemned') this.confirmation = decided(hostId)
    if (record.phase === 'damaged') this.keepData()
    if (stored === null && existsSync(join(dataPath, RECORD_FILE))) {
      // This throws if the cause is not damage, such as a missing permission.
      readSmallFile(join(dataPath, RECORD_FILE))
      this.reportFile(RECORD_FILE)
    }
  }

  /** Restores the small files of the data directory. Call it before each start. */
  restoreFiles(): void {
    const { dataPath } = this.#context
    for (const name of restoreSmallFiles(dataPath, this.record)) this.reportFile(name)
    this.hadPeers = membershipFile(dataPath).read()?.cluster?.lonely === false
    const members = readAddresses(dataPath)
    // Workers, whose names end in their number, have no voters. Two nodes have one voter per range.
    const nodes = members.filter(({ name }) => !/\/\d+$/.test(name))
    this.#seemsReplicated = this.hadPeers && (members.length === 0 || nodes.length >= 2)
  }

  report({ kind, detail: text, range }: Finding): void {
    const { record } = this
    const { log, worker } = this.#context
    const detail = shorten(range === undefined ? text : `Replica of ${range}: ${text}`)
    if (worker !== undefined) return worker.damaged(detail)
    if (this.#seen.has(detail)) return
    if (kind === 'file' || kind === 'worker') {
      log.error({ kind, detail }, 'Damage found')
      log.info({ kind }, 'Repair finished')
    } else if (this.#seen.size < REMEMBERED_MAX) {
      this.#seen.add(detail)
      log.error({ kind, detail }, 'Damage found')
    }
    const at = new Date(this.#clock.now()).toISOString()
    record.findings = [...record.findings, { at, kind, detail }].slice(-LISTED_MAX)
    record.counts[kind] = (record.counts[kind] ?? 0) + 1
    if (kind === 'witness') record.isWitness = this.#hasWitness = true
    if (kind === 'lost') this.#hasLoss = true
    if (kind === 'lost' && record.phase === 'sound') record.phase = 'kept'
    if (REPLACES_STORE[kind] && record.phase !== 'damaged' && record.phase !== 'condemned') {
      record.phase = 'damaged'
      this.keepData()
    }
    void this.save()
    this.onChange()
    if (kind === 'replica' && this.rolledBackPeer !== null) {
      this.report({ kind: 'witness', detail: `The majority includes ${this.rolledBackPeer}, which was rolled back` })
    }
  }

  reportFile(name: string): void {
    this.report({ kind: 'file', detail: `The file ${name} was damaged, missing or outdated, and has been rewritten` })
  }

  /** Decides that the next start runs without the store. */
  suspend({ kind, detail }: Finding): void {
    this.standby = { kind, detail: shorten(detail) }
    const message = 'Store not in use: waiting for the other nodes to confirm that they have its data'
    this.#context.log.warn({ ...this.standby }, message)
  }

  /** Decides that the next start uses the store, although it is an old copy. */
  resume(resumedWith: readonly string[]): Promise<void> {
    this.standby = this.obstacle = null
    this.resumedWith = resumedWith
    Object.assign(this.record, { forgottenStart: undefined, batch: 0, storeNumber: 0 })
    return this.save()
  }

  get isStandby(): boolean {
    return this.standby !== null
  }

  replicasChanged(): void {
    this.onChange()
  }

  /** Whether this node has a range that no other node can take over. It is known without the store. */
  get hasLastCopy(): boolean {
    const { lastCopies, membership } = this.record
    if (this.#context.worker !== undefined) return false
    if (!this.hadPeers && membership?.cluster?.lonely !== false) return true
    return lastCopies === null ? !this.#seemsReplicated : lastCopies.length > 0
  }

  /** Whether this node is the only voter of any range. Only a running store can hand such a range over. */
  get isSoleVoter(): boolean {
    return this.hasLastCopy || Object.keys(this.record.heirs).length > 0
  }

  get hasOnlyLastCopies(): boolean {
    return this.hasLastCopy && !this.record.hasReplicated
  }

  /** Whether no other node can take over the damaged records. */
  isLastCopy({ family }: Pick<Damage, 'family'>): boolean {
    return this.hasOnlyLastCopies || (this.record.lastCopies?.includes(family ?? '') ?? false)
  }

  get keepsData(): boolean {
    const { phase, isWitness } = this.record
    if (phase !== 'damaged') return phase === 'condemned'
    return !this.hasLastCopy && (isWitness || this.#clock.monotonic() < this.#keepsUntilMs)
  }

  /** Keeps the data of removed replicas for a while, because the store is about to be set aside. */
  keepData(): void {
    this.#keepsUntilMs = this.#clock.monotonic() + KEEP_MS
  }

  /** Decides that the next start sets the store aside. */
  condemn(confirmation: Confirmation): Promise<void> {
    if (this.standby !== null) this.report(this.standby)
    this.confirmation = confirmation
    this.record.phase = 'condemned'
    return this.save()
  }

  /** Records that the store has been set aside. */
  replaced(): Promise<void> {
    const fresh: Partial<NodeRecord> = {
      phase: 'rebuilding',
      batch: 0,
      forgottenStart: undefined,
      storeNumber: (this.record.storeNumber ?? 0) + 1,
      lastCopies: [],
      heirs: {},
      uncleanStarts: 0,
      isWitness: false,
    }
    Object.assign(this.record, fresh)
    this.#seen.clear()
    this.standby = this.confirmation = this.rolledBackPeer = this.obstacle = null
    return this.save()
  }

  /** Resolves when the record is written. A failure is only logged, because a node must also run on a full disk. */
  save(): Promise<void> {
    if (this.#isSaveQueued || this.#isClosed) return this.#saved
    this.#isSaveQueued = true
    const { dataPath, log } = this.#context
    this.#saved = this.#saved
      .then(() => {
        this.#isSaveQueued = false
        return writeRecord(dataPath, this.record)
      })
      .catch((error: unknown) => log.warn({ err: error, file: RECORD_FILE }, 'Cannot write the node record'))
    return this.#saved
  }

  /** Resolves after the last write. */
  close(): Promise<void> {
    this.#isClosed = true
    return this.#saved
  }

  /** Returns undefined if no damage was ever found. */
  status(): DamageStatus | undefined {
    const { findings } = this.record
    return findings.length === 0 && !this.#isUnrepaired() ? undefined : { ...this.#describe(), findings }
  }

  health(): HealthReason[] {
    return this.#isUnrepaired()
      ? [{ part: this.isStandby ? STANDBY_PART : 'damage', message: this.#describe().summary }]
      : []
  }

  collect(sink: MetricSink): void {
    const { counts, findings } = this.record
    for (const kind of Object.keys(REPLACES_STORE)) {
      const help = 'Findings of damage in the data directory, including those before a restart'
      sink.counter('flockmq_damage_found_total', help, counts[kind] ?? 0, { kind })
    }
    sink.gauge('flockmq_damage_unrepaired', '1 while damage is not repaired', Number(this.#isUnrepaired()))
    const lastMs = findings.length === 0 ? 0 : Date.parse(findings.at(-1)!.at)
    sink.gauge('flockmq_damage_last_found_timestamp_seconds', 'When damage was last found, or 0', lastMs / 1000)
  }

  #isUnrepaired(): boolean {
    const { phase } = this.record
    return (phase === 'kept' ? this.#hasLoss : phase !== 'sound') || this.isStandby || this.#witness() !== undefined
  }

  #witness(): string | undefined {
    return this.#hasWitness ? witnessStores(this.#context.dataPath).map(ordinaryPaths)[0] : undefined
  }

  #describe(): Omit<DamageStatus, 'findings'> {
    const { phase } = this.record
    const obstacle = this.obstacle === null ? '' : `: ${this.obstacle}`
    if (this.standby !== null) {
      const { kind, detail } = this.standby
      const remedy =
        kind === 'rollback'
          ? 'If all storage nodes were rolled back, start them all. Otherwise run `flockmq recover` on a node with the newer data, or continue with this copy by a restart with --accept-loss'
          : `If most nodes report this, check their volumes. If no other node has the data, run \`flockmq salvage ${ordinaryPaths(this.#context.dataPath)} FILE\``
      const summary = `${detail}. The store stays unchanged until the other nodes confirm that they have its data${obstacle}. ${remedy}`
      return { state: 'waiting', summary }
    }
    if (phase === 'rebuilding') {
      return { state: 'rebuilding', summary: `The damaged store is being rebuilt from the other nodes${obstacle}` }
    }
    if (phase === 'kept' || (phase === 'damaged' && this.hasLastCopy)) {
      const summary =
        'Damage was found in a last copy, whose undamaged records are served: take a backup, and check the disk'
      return { state: 'last-copy', summary }
    }
    if (phase !== 'sound')
      return { state: 'waiting', summary: `The store is damaged, and waits to be rebuilt${obstacle}` }
    const witness = this.#witness()
    if (witness === undefined) return { state: 'repaired', summary: 'Damage was found and repaired: check the disk' }
    const summary = `The cluster has lost acknowledged writes: recover them with \`flockmq salvage ${witness} FILE\`, then delete that directory`
    return { state: 'last-copy', summary }
  }
}

function shorten(detail: string): string {
  return ordinaryPaths(detail).slice(0, DETAIL_LENGTH_MAX)
}
