import { within } from '../../kv/engine/bytes.ts'
import type { Bounds } from '../../kv/engine/engine.ts'
import { nameOf } from './schema.ts'

/** Length in bytes of the sequence number at the end of a session store key. */
const NUMBER_BYTES = 8

interface Row {
  key: Uint8Array
  value: Uint8Array
}

/** Rows by name, grouped by their name without its trailing sequence number. */
type RowsByPrefix = Map<string, Map<string, Row>>

/**
 * Indexes the keys that one batch of commands has written, by inbox and then by prefix. A scan within one inbox visits
 * only that inbox's prefixes, so the cost of a batch is linear in the number of its sessions. A `name` is `nameOf(key)`.
 */
export class WrittenKeys {
  readonly #byInbox = new Map<string, RowsByPrefix>()
  /** The writes since the last scan, in order; null is a deletion. Most batches never scan, and so index nothing. */
  #unindexed: { name: string; row: Row | null }[] = []

  put(name: string, key: Uint8Array, value: Uint8Array): void {
    this.#unindexed.push({ name, row: { key, value } })
  }

  delete(name: string): void {
    this.#unindexed.push({ name, row: null })
  }

  #index(): void {
    for (const { name, row } of this.#unindexed) {
      if (row !== null) this.#add(name, row)
      else this.#byInbox.get(inboxOf(name))?.get(name.slice(0, -NUMBER_BYTES))?.delete(name)
    }
    this.#unindexed = []
  }

  #add(name: string, row: Row): void {
    const [inbox, prefix] = [inboxOf(name), name.slice(0, -NUMBER_BYTES)]
    let byPrefix = this.#byInbox.get(inbox)
    if (byPrefix === undefined) this.#byInbox.set(inbox, (byPrefix = new Map()))
    let rows = byPrefix.get(prefix)
    if (rows === undefined) byPrefix.set(prefix, (rows = new Map()))
    rows.set(name, row)
  }

  /** Returns the rows within `bounds`, in no particular order. */
  within(bounds: Bounds): Row[] {
    this.#index()
    const found: Row[] = []
    if (this.#byInbox.size === 0) return found
    const [from, to] = [bounds.start, bounds.end].map((bound) => (bound === undefined ? undefined : nameOf(bound)))
    const inbox = inboxOf(from ?? '')
    const isOneInbox = inbox !== '' && to?.startsWith(inbox) === true
    for (const byPrefix of isOneInbox ? [this.#byInbox.get(inbox) ?? []] : this.#byInbox.values()) {
      for (const [prefix, rows] of byPrefix) {
        if (rows.size === 0 || (to !== undefined && prefix >= to)) continue
        if (from !== undefined && prefix < from && !from.startsWith(prefix)) continue
        for (const row of rows.values()) if (within(row.key, bounds)) found.push(row)
      }
    }
    return found
  }
}

/** Returns the start of a name up to its second 0x00, which ends the inbox's name. Empty if it has fewer. */
function inboxOf(name: string): string {
  return name.slice(0, name.indexOf('\0', name.indexOf('\0') + 1) + 1)
}
