import { BrokerError, errorMessage } from '../../base/errors.ts'
import { compareAndSet, RETRY } from '../../base/scheduling/compare-and-set.ts'
import type { CountLimit, MetaSettings } from '../controller/meta-settings.ts'
import { type Fields, isEmpty, isWaiting } from '../files/decide.ts'
import { fileRecord } from '../files/records.ts'
import type { Setting, SettingChange } from '../meta/index.ts'
import { clusterLimitOf } from './cluster-limits.ts'
import type { CatalogCopy } from './copy.ts'
import { type CatalogEntry, type CatalogKind, formerDefaultsIn, keyOf, limitsOf, titleOf } from './kind.ts'

/** Maximum compare-and-set attempts for one change. Nodes that start together conflict, as each stores its file. */
const ATTEMPTS_MAX = 16
export const ID_LENGTH = 12

/** A record with the version of its setting, which is 0 if there is none. */
export interface Versioned<Entry> {
  record: Entry | null
  version: number
}

/** Changes the records of a catalog with compare-and-set. A subclass makes the data of its kind match them. */
export abstract class CatalogChanges<Entry extends CatalogEntry> {
  /** The new records that come from a backup, and so are exempt from their tenant's quota. */
  readonly restored = new WeakSet<Entry>()
  readonly #copy: CatalogCopy<Entry>
  readonly #kind: CatalogKind<Entry>
  readonly #settings: MetaSettings

  constructor(copy: CatalogCopy<Entry>, settings: MetaSettings) {
    this.#copy = copy
    this.#kind = copy.kind
    this.#settings = settings
  }

  /**
   * Makes the data match a record, and stores that it does. It follows concurrent changes, and returns the latest record,
   * or null if it was deleted meanwhile.
   */
  abstract apply(record: Entry): Promise<Entry | null>

  protected abstract deleteData(tombstone: Entry): Promise<void>

  /** Returns how many records the tenant of a new record may have. Throws if the record exceeds another quota. */
  protected abstract quotaFor(record: Entry): number

  /** Returns a record in which these fields have today's defaults. A kind with `formerDefaults` overrides it. */
  protected withCurrentDefaults(record: Entry, _fields: readonly string[]): Entry {
    return record
  }

  /** Returns what an operator must know about a record whose `changed` fields have lost their former defaults. */
  protected warningAfterLifting(_record: Entry, _changed: readonly string[]): string | null {
    return null
  }

  /** Replaces a record's former defaults, except those that a configuration file states. */
  async liftLimits(key: string): Promise<{ changed: string[]; warning: string | null }> {
    let changed: string[] = []
    const record = await this.change<Entry | null>(key, (stored) => {
      changed = []
      const fields = stored === null ? [] : formerDefaultsIn(this.#kind, stored)
      if (stored === null || fields.length === 0) return stored
      const files = Object.values(fileRecord(this.#settings.state, this.#kind.section, key)?.files ?? {})
      const unstated = fields.filter((field) => files.every((file) => file[field] === undefined))
      const next = unstated.length === 0 ? stored : this.withCurrentDefaults(stored, unstated)
      changed = unstated.filter((field) => limitsOf(this.#kind, next)[field] !== limitsOf(this.#kind, stored)[field])
      return this.#withChosenLimits(next)
    })
    if (changed.length === 0) return { changed, warning: null }
    await this.apply(record!)
    return { changed, warning: this.warningAfterLifting(record!, changed) }
  }

  #withChosenLimits(record: Entry): Entry {
    return formerDefaultsIn(this.#kind, record).length > 0 ? { ...record, areLimitsChosen: true } : record
  }

  /** Reads a record from the leader of the metadata range. */
  async read(key: string): Promise<Entry | null> {
    return (await this.#readVersioned(key)).record
  }

  /**
   * Updates a stored record. `edit` returns the new record, the same one to change nothing, or null to delete it. A
   * record that is deleted or replaced by one with another id leaves a tombstone. After a concurrent change, `edit` is
   * called again.
   */
  async change<Result extends Entry | null>(
    key: string,
    edit: (stored: Entry | null) => Result | Promise<Result>,
  ): Promise<Result> {
    await this.#settings.requireFormed(`${titleOf(this.#kind)}s are not enabled yet`)
    return this.retrying(key, async () => {
      const stored = await this.#readVersioned(key)
      const next: Result = await edit(stored.record)
      // The operator may just have changed a limit through another node.
      if (stored.record === null && next !== null) await this.#settings.catchUp()
      return (await this.replace(key, stored, next, [])) ? next : RETRY
    })
  }

  /** Makes one attempt of {@link change}, in one write with `others`. Returns false after a version conflict. */
  async replace(
    key: string,
    { record, version }: Versioned<Entry>,
    next: Entry | null,
    others: readonly SettingChange[],
  ): Promise<boolean> {
    const { noun, section, tombstones, tombstoneOf, encode } = this.#kind
    if (next === record) return others.length === 0 || this.#settings.write(noun, others)
    const isChoice =
      this.#copy.liftsLimits &&
      (record === null || record.id !== next?.id || formerDefaultsIn(this.#kind, record).length === 0)
    const value = next && encode(isChoice ? this.#withChosenLimits(next) : next)
    const changes: SettingChange[] = [{ section, name: key, value, expected: version }, ...others]
    if (record !== null && record.id !== next?.id)
      changes.push({
        section: tombstones,
        name: record.id,
        value: encode(tombstoneOf?.(record) ?? record),
        expected: null,
      })
    return this.#settings.write(noun, changes, record === null && next !== null ? this.#limitsOf(next) : [])
  }

  /** Finishes a delete. */
  async purge(tombstone: Entry): Promise<void> {
    const { noun, tombstones: section } = this.#kind
    await this.deleteData(tombstone)
    await this.#settings.write(noun, [{ section, name: tombstone.id, value: null, expected: null }])
  }

  /** Like {@link apply}, with errors for the user who has requested the change. */
  async applyRequested(record: Entry): Promise<Entry> {
    const subject = this.#subjectOf(record.name)
    const latest = await this.apply(record).catch((error: unknown) =>
      unfinished(`${subject} is stored, but not in effect yet`, error),
    )
    if (latest !== null) return latest
    throw new BrokerError('CONFLICT', `${subject} was deleted by a concurrent request`)
  }

  /** Like {@link purge}, with errors for the user who has requested the change. */
  purgeRequested(record: Entry): Promise<void> {
    return this.purge(record).catch((error: unknown) =>
      unfinished(`${this.#subjectOf(record.name)} is deleted, but its messages are not yet`, error),
    )
  }

  /** Returns the record, or throws if a configuration file defines it. */
  editable(record: Entry): Entry {
    if (this.#copy.declarers(record).length === 0) return record
    throw new BrokerError(
      'CONFLICT',
      `${this.#subjectOf(record.name)} is defined in a node's configuration file: change or remove it there, and reload`,
    )
  }

  /**
   * Returns the result of a user's update. If a configuration file defines the record, the update may only apply edits
   * of a file that wait for other nodes.
   * @param checkEditable throws if a configuration file defines the record
   */
  async updated(
    record: Entry,
    fieldsOf: (record: Entry) => Fields,
    update: () => Entry | Promise<Entry>,
    checkEditable: () => void = () => this.editable(record),
  ): Promise<Entry> {
    const files = fileRecord(this.#settings.state, this.#kind.section, keyOf(record))
    if (files === null || isEmpty(files.waiting)) {
      checkEditable()
      return update()
    }
    const [before, next] = [fieldsOf(record), await update()]
    const changed = Object.entries(fieldsOf(next)).filter(([field, value]) => value !== before[field])
    if (!changed.every(([field, value]) => isWaiting(files, field, value))) checkEditable()
    return next
  }

  /** Repeats an attempt to change the record `key` while concurrent changes overtake it. */
  protected retrying<Result>(key: string, attempt: () => Promise<Result | typeof RETRY>): Promise<Result> {
    const contended = () =>
      new BrokerError('OVERLOADED', `${this.#subjectOf(key)} is being changed concurrently; try again`)
    return compareAndSet(ATTEMPTS_MAX, contended, attempt)
  }

  #subjectOf(name: string): string {
    return `${titleOf(this.#kind)} "${name}"`
  }

  #limitsOf(record: Entry): CountLimit[] {
    const { tenant, name } = record
    const { noun, section, limit } = this.#kind
    const limitOf = (who: string, prefix: string, countMax: number, command: string): CountLimit => {
      const advice = `delete one first, or have the operator raise ${limit} with \`flockmq ${command} set\``
      return {
        section,
        prefix,
        countMax,
        refusal: `Cannot create ${noun} "${name}": ${who} has the maximum of ${countMax}; ${advice}`,
      }
    }
    const cluster = limitOf('the cluster', '', clusterLimitOf(this.#settings.state, limit), 'limits')
    const quota = this.restored.has(record) ? cluster.countMax : this.quotaFor(record)
    if (quota >= cluster.countMax) return [cluster]
    return [cluster, limitOf(`tenant "${tenant}"`, keyOf({ tenant, name: '' }), quota, 'settings')]
  }

  async #readVersioned(key: string): Promise<Versioned<Entry>> {
    return this.versioned(key, await this.#settings.read(this.#kind.section, key))
  }

  /** Decodes a record in order to change it. Throws if this release cannot read it. */
  versioned(key: string, setting: Setting | null): Versioned<Entry> {
    if (setting === null) return { record: null, version: 0 }
    const record = this.#kind.decode(setting.value)
    if (record !== null) return { record, version: setting.version }
    throw new BrokerError(
      'CONFLICT',
      `${this.#subjectOf(key)} was stored by a newer version of FlockMQ; send the request to an upgraded node`,
    )
  }
}

function unfinished(what: string, cause: unknown): never {
  throw new BrokerError('UNAVAILABLE', `${what}; the cluster keeps trying. Cause: ${errorMessage(cause)}`, { cause })
}
