import { BrokerError, errorMessage } from '../../base/errors.ts'
import { equalKeys, FIRST_KEY, overlaps, within } from '../engine/bytes.ts'
import { DamageError } from '../engine/damage.ts'
import type { Bounds, Family, Write } from '../engine/engine.ts'
import { rowsOf } from '../engine/scan.ts'
import type { Reader } from './coprocessor.ts'
import { afterPrefix } from './schema.ts'

/**
 * States the invariants of a key space: it reads the records, and reports each violation together with the writes that
 * correct it. It does not see those writes. They change what messages imply, and never delete a message that can still
 * be delivered.
 */
export type Reconciler = (pass: Pass) => void

/** Collects the findings of a pass. */
export interface PassReport {
  /**
   * Reports a violation in the record at `key`, or in the range as a whole if `key` is null.
   * @param writes the correction. Absent if the record is malformed.
   */
  damage(key: Uint8Array | null, reason: string, writes?: readonly Write[]): void
  /** Called before `damage` if the engine failed to read. The later findings may then be wrong. */
  readFailed?(error: unknown): void
  /** Adds `by` to the tenant's count of stored records of the kind `what`. */
  count?(tenant: string, what: string, by?: number): void
  /** Reports that one more stored record was read. */
  step?(): void
  /** Reports user data that is lost or in doubt. `describe` gets the name of the owner of the record at `key`. */
  loss?(kind: 'missing' | 'uncertain' | 'rebuilt', key: Uint8Array, describe: (owner: string) => string): void
}

export interface PassScope {
  /** A check is a dry run. A mend corrects a last copy in place. A salvage corrects a copy that only a backup will read. */
  mode: 'check' | 'mend' | 'salvage'
  /** Reads all keys of `ranges`. */
  reader: Reader
  ranges: readonly Bounds[]
  /** The time for rebuilt records. */
  nowMs: number
  /** The spans that have lost records. Records that do not depend on them are skipped. By default, none is skipped. */
  damage?: readonly Bounds[]
  /** Whether `key` is absent, and the engine could not read the place where it would be. */
  mayHaveLost?(key: Uint8Array): boolean
  /** Reads another key space. */
  readerOf?(family: Family): Reader
}

/** Checks records that share a key prefix: each of them in key order, and then all together. */
export interface GroupCheck {
  visit(key: Buffer, value: Uint8Array): void
  finish(): void
}

/** One run of a reconciler. */
export class Pass {
  readonly scope: PassScope
  readonly report: PassReport
  /** The first violation and the writes of the innermost running check. */
  #reason: string | null = null
  #writes: Write[] = []

  constructor(scope: PassScope, report: PassReport) {
    this.scope = scope
    this.report = report
  }

  /** Whether the running check has found a violation. */
  get isViolated(): boolean {
    return this.#reason !== null
  }

  /**
   * Checks the record at `key`. `work` states its invariants with `expect`, and its correct value with `set`. The writes
   * are reported with the first violation, and dropped if there is none. An exception is a violation without writes.
   * @returns whether an invariant was violated
   */
  check(key: Uint8Array | null, work: () => void): boolean {
    const [reason, writes] = [this.#reason, this.#writes]
    this.#reason = null
    this.#writes = []
    try {
      work()
      if (this.#reason !== null) this.report.damage(key, this.#reason, this.#writes)
    } catch (error) {
      if (error instanceof DamageError) this.report.readFailed?.(error)
      this.report.damage(key, errorMessage(error))
    }
    const { isViolated } = this
    this.#reason = reason
    this.#writes = writes
    return isViolated
  }

  /** Returns `holds`. */
  expect(holds: boolean, reason: string): boolean {
    if (!holds) this.#reason ??= reason
    return holds
  }

  /** Makes `value` part of the running check's correction. Null deletes the key. */
  set(key: Uint8Array, value: Uint8Array | null): void {
    this.#writes.push(value === null ? { type: 'delete', key } : { type: 'put', key, value })
  }

  /** Whether the records within `bounds` must be checked. */
  affects(bounds: Bounds): boolean {
    return this.scope.damage?.some((span) => overlaps(span, bounds)) ?? true
  }

  has(key: Uint8Array): boolean {
    return this.scope.reader.get(key) !== undefined
  }

  mayHaveLost(key: Uint8Array): boolean {
    return this.scope.mayHaveLost?.(key) ?? false
  }

  /** Runs a {@link check} for each record within `bounds`. `value` is valid only during the call. A read error ends the scan. */
  visit(bounds: Bounds, visit: GroupCheck['visit']): void {
    let last: Buffer | null = null
    try {
      for (const row of rowsOf(this.scope.reader.cursor(bounds))) {
        const key = (last = Buffer.from(row.key))
        this.report.step?.()
        this.check(key, () => visit(key, row.value))
      }
    } catch (error) {
      this.report.readFailed?.(error)
      this.report.damage(last, `The records after this one cannot be read: ${errorMessage(error)}`)
    }
  }

  /** Checks each affected group of records within `bounds`. `prefixOf` returns the prefix that a key shares with its group. */
  visitGroups(bounds: Bounds, prefixOf: (key: Uint8Array) => Uint8Array, open: (prefix: Buffer) => GroupCheck): void {
    const spans = this.scope.damage === undefined ? [bounds] : this.prefixes(bounds, prefixOf).map(under)
    let group = null as { prefix: Buffer; check: GroupCheck } | null
    for (const span of spans) {
      this.visit(span, (key, value) => {
        const prefix = prefixOf(key)
        if (group === null || !equalKeys(group.prefix, prefix)) {
          const next = { prefix: Buffer.from(prefix), check: open(Buffer.from(prefix)) }
          group?.check.finish()
          group = next
        }
        group.check.visit(key, value)
      })
    }
    group?.check.finish()
  }

  /** Returns the prefixes of the affected groups within `bounds`, with one seek for each. */
  prefixes(bounds: Bounds, prefixOf: (key: Uint8Array) => Uint8Array): Buffer[] {
    const names = new Set<string>()
    const cursor = this.scope.reader.cursor(bounds)
    const add = (): Uint8Array => {
      const prefix = Buffer.from(prefixOf(cursor.key))
      if (this.affects(under(prefix))) names.add(prefix.toString('latin1'))
      return prefix
    }
    try {
      for (const span of this.scope.damage?.filter((each) => overlaps(each, bounds)) ?? [bounds]) {
        if (span.start !== undefined && cursor.seekBefore(span.start)) add()
        for (let found = cursor.seek(span.start ?? FIRST_KEY); found;) {
          const { end } = under(add())
          found = end !== undefined && within(end, span) && cursor.seek(end)
        }
      }
    } finally {
      cursor.close()
    }
    return Array.from(names, (name) => Buffer.from(name, 'latin1'))
  }
}

/** Reports the violations in one range, whose keys `reader` must be confined to. */
export function dryRun(
  reconcile: Reconciler,
  { reader, range, ...rest }: Pick<PassScope, 'reader' | 'readerOf'> & { range: Bounds },
  report: PassReport,
): void {
  const pass = new Pass({ mode: 'check', reader, ranges: [range], nowMs: 0, ...rest }, report)
  pass.check(null, () => reconcile(pass))
}

/** Throws unless `condition` holds. Inside a check, this reports a malformed record. */
export function demand(condition: unknown, reason: string): asserts condition {
  if (!condition) throw new BrokerError('STORAGE_FAILED', reason)
}

export function describeTotals({ messages, bytes }: { messages: number; bytes: number }): string {
  return `${messages} messages of ${bytes} bytes`
}

/** Returns the bounds of the keys that start with `prefix`. */
export function under(prefix: Uint8Array): Bounds {
  return { start: prefix, end: afterPrefix(new Uint8Array(prefix)) }
}
