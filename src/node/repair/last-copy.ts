import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { isDeepStrictEqual } from 'node:util'
import { readBoundedFile } from '../../base/io/bounded-read.ts'
import { storePath } from '../../data-dir/engine.ts'
import { checksumOf } from '../../data-dir/node-record.ts'
import { membershipFile } from '../../data-dir/small-files.ts'
import { mendNode, nameDamage, RESTRICTING_SECTIONS } from '../../features/mend.ts'
import type { Damage } from '../../kv/engine/damage.ts'
import type { Bounds, Engine, Family } from '../../kv/engine/engine.ts'
import { rowsOf } from '../../kv/engine/scan.ts'
import { MendingEngine, type MendPolicy } from '../../kv/mend/engine.ts'
import type { Mend, RecordDamage } from '../../kv/mend/mend.ts'
import { MetaState } from '../../kv/meta/state.ts'
import type { RecordTable } from '../../kv/records/contract.ts'
import { recordBounds } from '../../kv/records/schema.ts'
import type { NodeContext } from '../../process/context.ts'
import type { RangeNode } from '../../runtime/range-node.ts'
import type { Repair } from './repair.ts'

export interface LastCopyOptions extends Pick<NodeContext, 'dataPath' | 'hostId' | 'log'> {
  clusterName: string
  repair: Pick<Repair, 'isLastCopy' | 'report'>
}

interface MendState {
  /** The tables of permissions that have no records. Damage to them then need not deny anything. */
  emptyTables: RecordTable[]
  /** The same for the sections of settings that restrict clients. */
  emptySections: string[]
  /** The spans whose counters must be checked while the store is closed. Their bounds are hexadecimal. */
  uncounted: { family: Family; start: string | undefined; end: string | undefined }[]
}

const STATE_FILE = 'mend.json'
const STATE_BYTES_MAX = 4 * 1024 * 1024

/** The records that the store loads into memory, and that must therefore be mended before it opens. */
const LOADED: readonly [Family, Bounds][] = [
  ['meta', {}],
  ['raft', {}],
  ['cluster', { end: recordBounds('users').start }],
]
const PERMISSION_TABLES = ['bans', 'roles', 'markers'] as const
const UNCOUNTED_MAX = 1_000

/** Keeps a node serving the ranges that it alone stores, whichever of their records are damaged. */
export class LastCopy implements MendPolicy {
  readonly engine: MendingEngine
  readonly #options: LastCopyOptions
  #state!: MendState
  #ranges: Pick<RangeNode, 'meta' | 'store'> | null = null

  constructor(engine: Engine, options: LastCopyOptions) {
    this.engine = new MendingEngine(engine, this)
    this.#options = options
  }

  /** Must be called before the store opens. */
  async open(): Promise<void> {
    this.#state = await readMendState(storePath(this.#options.dataPath))
    this.engine.damage?.subscribe((damage) => {
      if (!this.isLastCopy(damage)) return
      this.#report(damage)
      // A write or a compaction may have found it, and not a read.
      setImmediate(() => this.#ranges !== null && this.isLastCopy(damage) && this.engine.replace(damage))
    })
    for (const [family, bounds] of LOADED) {
      if (!this.isLastCopy({ family, ...bounds, reason: '' })) continue
      for (const _ of rowsOf(this.engine.cursor(family, bounds)));
    }
    for (const damage of this.engine.damage?.found ?? []) {
      if (this.isLastCopy(damage)) this.engine.replace(damage)
    }
    await this.recount()
  }

  /** From now on, lost records are restored from the node's memory where it has them. */
  attach(ranges: Pick<RangeNode, 'meta' | 'store'>): void {
    this.#ranges = ranges
    const { records } = ranges.meta
    const update = () =>
      this.#save({
        emptyTables: PERMISSION_TABLES.filter((table) => records.count(table) === 0),
        emptySections: RESTRICTING_SECTIONS.filter((section) => !ranges.meta.state.settings.get(section)?.size),
      })
    ranges.meta.follow(({ type }) => {
      if (records.loaded && (type === 'setting' || type === 'setting-removed')) update()
    })
    records.watch((changed) => {
      if (records.loaded && !changed?.every(({ table }) => table === 'users' || table === 'audit')) update()
    })
    if (records.loaded) update()
  }

  /** Must be called after the store has closed. */
  async recount(): Promise<void> {
    this.#ranges = null
    const bytesOf = (hex: string | undefined) => (hex === undefined ? undefined : Buffer.from(hex, 'hex'))
    const spans = this.#state.uncounted
      .map(({ family, start, end }) => ({ family, start: bytesOf(start), end: bytesOf(end), reason: '' }))
      .filter((span) => this.isLastCopy(span))
    if (spans.length > 0) await this.engine.recount(spans)
    this.#save({ uncounted: [] })
  }

  isLastCopy(damage: Damage): boolean {
    return damage.family !== null && this.#options.repair.isLastCopy(damage)
  }

  mend(mend: Mend): void {
    const { dataPath, hostId, clusterName } = this.#options
    const ranges = this.#ranges
    const cluster = membershipFile(dataPath).read()?.cluster
    mendNode(mend, {
      storeId: hostId,
      nowMs: Date.now(),
      cluster: cluster ? { id: cluster.id, name: clusterName } : null,
      remembered: ranges?.meta.state ?? new MetaState(),
      running: ranges && ((keySpace) => ranges.store.descriptors().filter((range) => range.service === keySpace)),
      emptyTables: this.#state.emptyTables,
      emptySections: this.#state.emptySections,
    })
  }

  replaced(lost: readonly RecordDamage[]): void {
    const hexOf = (bytes: Uint8Array | undefined) => bytes && Buffer.from(bytes).toString('hex')
    const spans = lost.map(({ family, start, end }) => ({ family, start: hexOf(start), end: hexOf(end) }))
    this.#save({ uncounted: [...this.#state.uncounted, ...spans].slice(-UNCOUNTED_MAX) })
    for (const damage of lost) this.#report(damage)
    if (lost.some(({ family }) => family === 'cluster')) this.#ranges?.meta.records.invalidate()
  }

  /** Reporting a finding again has no effect. */
  #report(damage: Damage): void {
    this.#options.repair.report({ kind: 'lost', detail: nameDamage(damage) })
  }

  #save(change: Partial<MendState>): void {
    const state = { ...this.#state, ...change }
    if (isDeepStrictEqual(state, this.#state)) return
    this.#state = state
    try {
      // The file is overwritten in place, so that a failed write leaves no outdated state behind.
      const text = JSON.stringify({ state, checksum: checksumOf(state) })
      writeFileSync(join(storePath(this.#options.dataPath), STATE_FILE), text, { mode: 0o600, flush: true })
    } catch (err) {
      this.#options.log.warn({ err }, 'Cannot write the file mend.json in the store')
    }
  }
}

/** Returns the stored state. If the file is missing or damaged, nothing is known to be empty. */
async function readMendState(store: string): Promise<MendState> {
  try {
    const bytes = await readBoundedFile(join(store, STATE_FILE), STATE_BYTES_MAX)
    const { state, checksum } = JSON.parse(bytes.toString()) as { state: MendState; checksum: number }
    if (checksum === checksumOf(state)) return state
  } catch {}
  return { emptyTables: [], emptySections: [], uncounted: [] }
}
