import { isDeepStrictEqual } from 'node:util'
import { BrokerError, errorMessage, isTemporary } from '../../base/errors.ts'
import type { Logger } from '../../base/logging.ts'
import { BackgroundTask } from '../../base/scheduling/background-task.ts'
import { compareAndSet, RETRY } from '../../base/scheduling/compare-and-set.ts'
import { RetriedTasks, type WantedTask } from '../../base/scheduling/retried-tasks.ts'
import { type Clock, within } from '../../base/time/clock.ts'
import type { MetaAccess, MetaSettings } from '../controller/meta-settings.ts'
import type { SettingChange } from '../meta/index.ts'
import { META_LIMITS } from '../meta/limits.ts'
import { DELETIONS_SECTION, NOTICES_SECTION } from '../meta/tenant-deletions.ts'
import { decide, defined, type Field, type Fields, type FileRecord, isEmpty, NO_RECORD } from './decide.ts'
import { DueKeys } from './due-keys.ts'
import { encodeFileRecord, fileRecord, hasReported, REPORTED_SECTION, sectionOf } from './records.ts'

/** A kind of subject in the configuration file. Its methods read this node's copy of the metadata. */
export interface FileKind {
  name: string
  /** Returns the nodes whose files count. Removed nodes are ignored. */
  nodes(key: string): Iterable<string>
  deletes(key: string, field: string, from: Field, to: Field): boolean
  /** Without a target, the value is stored only in the {@link FileRecord}, and only once the cluster has formed. */
  target?: FileTarget
  /** Without a target: the key that is stored only after all others. */
  lastKey?: string
}

/** The records of a kind that stores its values itself, such as streams. */
export interface FileTarget {
  section: string
  noun: string
  /** Returns why nothing can be stored yet, or null. */
  blocked(): string | null
  inForce(key: string): Fields | null
  /** Whether {@link store} has nothing to do, unless the value changes. */
  isStored(key: string): boolean
  /** Stores a value in one write with `changes`. Returns false after a version conflict. */
  store(key: string, value: Fields, changes: readonly SettingChange[]): Promise<boolean>
  /** Whether a subject's tenant is being deleted. The file then waits, and creates the subject again afterwards. */
  isDeleting?(key: string): boolean
  /** Whether the value stays in the {@link FileRecord} when no file has it, so that a command can remove it. */
  recordsOrphans?: boolean
  /** Whether a refused value is tried again without a change. */
  retriesRefused?: boolean
  refused(key: string, reason: string): void
  /** Whether the file leaves a field as it is, although it has another value. */
  keeps?(key: string, field: string, from: Field, to: Field): boolean
  /** Whether the removal of a field from the file must wait, because it would drop stored jobs. */
  holds?(key: string, field: string): boolean
  /**
   * Returns the fields of this node's file that still count with their earlier values.
   * @param before what the file last said, or for a file that is new, the value in force
   */
  postponed?(file: Fields, before: Fields): Fields
  /** Returns what a node's file last said, if the kind's own record has that. */
  fileOf?(key: string, node: string): Fields | undefined
}

export interface Liveness {
  isStopped(node: string): boolean
  /** Calls `listener` whenever a node's state or configuration may have changed. */
  watch(listener: () => void): void
}

export interface FollowerParts {
  /** Without it, all nodes count as running. */
  peers?: Liveness | undefined
  meta: MetaSettings
  local: MetaAccess['local']
  self: string
  clock: Clock
  log: Logger
}

interface Plan {
  key: string
  file: Fields | undefined
  value: Fields | null
  changes: SettingChange[]
  isDue: boolean
}

const CHECK_MS = 500
/** Maximum compare-and-set attempts in a row. Nodes that start together conflict, as each stores its file. */
const ATTEMPTS_MAX = 16

/** Stores what this node's file says about one kind, as {@link decide} rules. No timer runs while nothing is due. */
export class FileFollower {
  readonly #parts: FollowerParts
  readonly #kind: FileKind
  readonly #checks: BackgroundTask
  readonly #tasks: RetriedTasks
  readonly #onSettled: (() => void)[] = []
  /** Null until the configuration is known, and always in a worker process. */
  #file: ReadonlyMap<string, Fields> | null = null
  /** The first or last stored file of this process. It stands in for a record that the cluster lacks. */
  readonly #last = new Map<string, Fields | undefined>()
  /** A refused subject is due again after a reload, or when a record of its kind changes. */
  readonly #refusals = new Map<string, { reason: string; isDue: boolean }>()
  /** Used only for a kind without a target, which can have 100,000 keys. */
  readonly #dueKeys = new DueKeys((key) => this.#plan(key).isDue)
  /** The target's keys that a file may define. The others, such as 50,000 streams from the API, are never visited again. */
  readonly #targetKeys = new Set<string>()
  /** The nodes that were stopped at the last change of {@link Liveness}. */
  #stopped = new Set<string>()
  #failure: string | null = null
  #unwatch: (() => void) | null = null

  constructor(parts: FollowerParts, kind: FileKind) {
    const { clock, log } = parts
    const warning = `Cannot apply a change to a ${kind.target?.noun ?? 'setting'} yet: retrying`
    this.#parts = parts
    this.#kind = kind
    this.#checks = new BackgroundTask(clock, () => void this.#reconcile())
    this.#tasks = new RetriedTasks({
      clock,
      blocked: () => kind.target?.blocked() ?? null,
      warn: (task, reason) => {
        this.#failure = reason
        log.warn({ task, reason }, warning)
      },
      owner: this.#checks,
    })
    parts.peers?.watch(() => this.#followLiveness())
  }

  /** An edit may wait for a node that has just stopped. */
  #followLiveness(): void {
    const { meta, peers } = this.#parts
    const stopped = new Set([...meta.state.members.keys()].filter((node) => peers!.isStopped(node)))
    if (isDeepStrictEqual(stopped, this.#stopped)) return
    this.#stopped = stopped
    this.recheck()
  }

  /** Sets what the file says, by key. It is stored in the background. */
  replace(file: ReadonlyMap<string, Fields>): void {
    if (this.#file === null) for (const [key, fields] of file) this.#last.set(key, fields)
    this.#file = new Map(Array.from(file, ([key, fields]) => [key, defined(fields)]))
    this.#refusals.clear()
    this.#dueKeys.markAll(this.#keys())
    this.#reconcile()
  }

  start(): void {
    const { name, target } = this.#kind
    const sections = [sectionOf(name), REPORTED_SECTION, target?.section]
    this.#unwatch ??= this.#parts.local.watch((change) => {
      const section = change.type === 'setting' ? change.setting.section : 'section' in change ? change.section : null
      if (section === target?.section) for (const refusal of this.#refusals.values()) refusal.isDue = true
      const key = change.type === 'setting' ? change.setting.name : change.type === 'setting-removed' ? change.name : ''
      if (section === target?.section) this.#targetKeys[change.type === 'setting' ? 'add' : 'delete'](key)
      if (section === sectionOf(name) && !target) this.#dueKeys.mark(key)
      else if (section === REPORTED_SECTION ? key.startsWith(`${name}/`) : section === null && change.type !== 'member')
        this.#dueKeys.markAll(this.#keys())
      const endsDeletion =
        change.type === 'setting-removed' && (section === DELETIONS_SECTION || section === NOTICES_SECTION)
      if (endsDeletion && target?.isDeleting && this.#hasDefinitions) this.#schedule()
      if (section === null || sections.includes(section)) this.#schedule()
    })
    this.#reconcile()
  }

  stop(): void {
    this.#unwatch?.()
    this.#unwatch = null
    this.#checks.stop()
    for (const resolve of this.#onSettled.splice(0)) resolve()
  }

  /** Call it when the kind's `nodes` or `deletes` may give other results. */
  recheck(): void {
    this.#dueKeys.markAll(this.#keys())
    this.#schedule()
  }

  #schedule(delayMs?: number): void {
    if (this.#unwatch !== null && this.#file !== null) this.#checks.hurry(delayMs)
  }

  /** Whether all of the file that can be stored is known to be stored. */
  get isSettled(): boolean {
    return !this.#isActive || (this.#due().length === 0 && !this.#isChecking)
  }

  /** Why the writes of a kind without a target keep failing, and how many keys wait. Null if they do not. */
  get failure(): { reason: string; count: number } | null {
    const count = this.#dueKeys.size
    return this.#failure === null || count === 0 ? null : { reason: this.#failure, count }
  }

  get #isActive(): boolean {
    return this.#file !== null && (this.#kind.target !== undefined || this.#isFormed)
  }

  get #isFormed(): boolean {
    return this.#parts.meta.state.isFormed
  }

  get #hasDefinitions(): boolean {
    return Boolean(this.#file?.size) || this.#parts.meta.state.settings.has(sectionOf(this.#kind.name))
  }

  get #isChecking(): boolean {
    return !this.#kind.target && !this.#dueKeys.isChecked
  }

  /** Waits until the file is stored or refused, for at most `msMax`. */
  async settled(msMax: number): Promise<void> {
    if (this.#unwatch === null || this.isSettled) return
    await within(this.#parts.clock, msMax, new Promise<void>((resolve) => this.#onSettled.push(resolve)))
  }

  /** Returns the value that this node has yet to store for a subject, or null. */
  unstored(key: string): Fields | null {
    const { isDue, value } = this.#plan(key)
    return isDue ? value : null
  }

  refusalOf(key: string): string | undefined {
    return this.#refusals.get(key)?.reason
  }

  /** Returns the fields that the file sets, but in which it does not prevail. */
  overruled(key: string): string[] {
    const { file = {}, value } = this.#plan(key)
    return Object.keys(file).filter((field) => value !== null && file[field] !== value[field])
  }

  #plan(key: string): Plan {
    const { self, meta, peers } = this.#parts
    const [{ state }, kind] = [meta, this.#kind]
    const { name, target } = kind
    const [read, last] = [this.#file?.get(key), this.#last.get(key)]
    const stored = fileRecord(state, name, key)
    const postponed = read && target?.postponed?.(read, stored?.files[self] ?? stored?.value ?? {})
    const file = postponed ? { ...read, ...postponed } : read
    const fileOf = (node: string): Fields | null =>
      target?.fileOf?.(key, node) ?? stored?.files[node] ?? (hasReported(state, name, node) ? {} : null)
    const nodes = [...kind.nodes(key)].filter((node) => node !== self && !state.gone.has(node))
    const current = <Value>(byNode: Readonly<Record<string, Value>>): Record<string, Value> =>
      Object.fromEntries(Object.entries(byNode).filter(([node]) => !state.gone.has(node)))
    const { value, origins, files, waiting } = stored ?? NO_RECORD
    const isUnset = stored === null && [self, ...nodes].every((node) => fileOf(node) !== null)
    const inForce = target ? target.inForce(key) : isUnset ? {} : value
    // A first file also creates a setting that no file has had, because that undoes nothing.
    const first = Object.fromEntries(Object.entries(last ?? {}).filter(([field]) => target || field in origins))
    const isUpgraded = !this.#isFormed || (target !== undefined && [...kind.nodes(key)].includes(self))
    const isRecorded = this.#isFormed && (stored?.files[self] !== undefined || hasReported(state, name, self))
    const next = decide(
      { value: inForce, origins, files: current(files), waiting: current(waiting) },
      {
        self,
        file,
        before: fileOf(self) ?? first,
        isNew: !isRecorded && !isUpgraded,
        isUntracked: (field) =>
          isRecorded ? value?.[field] !== inForce?.[field] : isUpgraded && !state.gone.has(origins[field] ?? ''),
        isStopped: (node) => peers?.isStopped(node) ?? false,
        others: new Map(nodes.map((node) => [node, fileOf(node)])),
        deletes: (field, from, to) => kind.deletes(key, field, from, to),
        keeps: (field, from, to) => target?.keeps?.(key, field, from, to) ?? false,
        holds: (field) => target?.holds?.(key, field) ?? false,
      },
    )
    const record = target && !target.recordsOrphans ? withinFiles(next) : next
    const kept = isEmpty(record.files) && isEmpty(record.value) ? null : record
    const isChanged = target !== undefined && !isDeepStrictEqual(inForce ?? {}, next.value ?? {})
    const changes: SettingChange[] = []
    if (this.#isFormed && (isChanged || !isDeepStrictEqual(kept, stored))) {
      const [section, expected] = [sectionOf(name), state.setting(sectionOf(name), key)?.version ?? 0]
      changes.push({ section, name: key, value: kept && encodeFileRecord(kept), expected })
    }
    const isDue = (isChanged || changes.length > 0 || target?.isStored(key) === false) && !target?.isDeleting?.(key)
    return { key, file, value: next.value, changes, isDue }
  }

  /** Yields the keys that have left the file first, because they can free space for the others. */
  *#keys(): Generator<string> {
    const kind = this.#kind
    for (const key of this.#targetKeys) if ([...kind.nodes(key)].length === 0) this.#targetKeys.delete(key)
    for (const keys of [this.#parts.meta.state.settings.get(sectionOf(kind.name))?.keys() ?? [], this.#targetKeys])
      for (const key of keys) if (!this.#file?.has(key)) yield key
    yield* this.#file?.keys() ?? []
  }

  /** Returns the keys to store next. */
  #due(): string[] {
    if (this.#kind.target) return [...new Set(this.#keys())].filter((key) => this.#isDue(key))
    this.#dueKeys.check()
    return this.#dueKeys.first(META_LIMITS.changesMax, this.#kind.lastKey)
  }

  #isDue(key: string): boolean {
    return this.#refusals.get(key)?.isDue !== false && this.#plan(key).isDue
  }

  #reconcile(): void {
    if (this.#unwatch === null || !this.#isActive) return
    const { meta, self } = this.#parts
    const { name, target } = this.#kind
    const due = this.#due()
    if (this.#isChecking) return this.#schedule()
    if (due.length === 0) this.#failure = null
    const wanted = new Map<string, WantedTask>()
    const want = (task: string, keys: string[], store: () => Promise<void>): void => {
      const run = async (): Promise<void> => {
        await store()
        if (this.#dueKeys.size > 0 || !keys.some((key) => this.#isDue(key))) this.#tasks.forget(task)
      }
      wanted.set(task, { delayMs: 0, run })
    }
    if (target) for (const key of due) want(`store ${key}`, [key], () => this.#storeDefinition(key, target))
    else if (due.length > 0) want(`store ${name}`, due, () => this.#storeSettings(due))
    const isUnreported = !hasReported(meta.state, name, self) && !meta.state.gone.has(self)
    if (due.length === 0 && this.#isFormed && isUnreported)
      wanted.set(`report ${name}`, { delayMs: 0, run: () => this.#setMarker(self, Uint8Array.of(1)) })
    const removed = [...meta.state.gone.keys()].filter((node) => hasReported(meta.state, name, node))
    for (const node of removed)
      wanted.set(`forget ${name} of ${node}`, { delayMs: 0, run: () => this.#setMarker(node, null) })
    this.#tasks.reconcile(wanted)
    if (due.length === 0) for (const resolve of this.#onSettled.splice(0)) resolve()
    if (wanted.size > 0) this.#schedule(CHECK_MS)
  }

  async #setMarker(node: string, value: Uint8Array | null): Promise<void> {
    const name = `${this.#kind.name}/${node}`
    await this.#parts.meta.write('setting', [{ section: REPORTED_SECTION, name, value, expected: null }])
  }

  async #storeSettings(keys: readonly string[]): Promise<void> {
    try {
      await this.#store(keys, (plans) => {
        const changes = plans.flatMap((plan) => plan.changes)
        return this.#parts.meta.write('setting', changes)
      })
    } catch (error) {
      // Other failures are normal during start-up, and count only once they have lasted.
      if (error instanceof BrokerError && error.code === 'QUOTA_EXCEEDED') this.#failure = error.message
      throw error
    }
    this.#failure = null
    for (const key of keys) this.#dueKeys.mark(key)
  }

  async #storeDefinition(key: string, target: FileTarget): Promise<void> {
    const file = this.#file
    try {
      await this.#store([key], ([plan]) => target.store(key, plan!.value ?? {}, plan!.changes))
      this.#refusals.delete(key)
    } catch (error) {
      if (isTemporary(error) || file !== this.#file) throw error
      const reason = errorMessage(error)
      if (reason !== this.refusalOf(key)) target.refused(key, reason)
      this.#refusals.set(key, { reason, isDue: target.retriesRefused === true })
    }
  }

  #store(keys: readonly string[], write: (plans: Plan[]) => Promise<boolean>): Promise<void> {
    const contended = () => new BrokerError('OVERLOADED', `"${keys[0]}" is being changed concurrently`)
    return compareAndSet(ATTEMPTS_MAX, contended, async () => {
      if (!(await this.#parts.meta.catchUp()))
        throw new BrokerError('UNAVAILABLE', "This node's copy of the cluster metadata is behind")
      const plans = keys.map((key) => this.#plan(key)).filter(({ isDue }) => isDue)
      if (plans.length === 0 || this.#unwatch === null) return
      if (!(await write(plans))) return RETRY
      for (const { key, file } of plans) this.#last.set(key, file)
      return
    })
  }
}

/** Drops the fields that no file sets, because the target's own record has them. */
function withinFiles(record: FileRecord): FileRecord {
  const fields = Object.keys(Object.assign({}, ...Object.values(record.files)))
  return { ...record, value: defined(Object.fromEntries(fields.map((field) => [field, record.value?.[field]]))) }
}
