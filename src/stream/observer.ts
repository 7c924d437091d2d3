import { DueHeap } from '../base/collections/due-heap.ts'
import type { TenantId } from '../domain/ids.ts'
import { within } from '../kv/engine/bytes.ts'
import type { Applied, RangeDescriptor, RangeObserver, Reader } from '../kv/range/coprocessor.ts'
import type { RangeBytes } from '../tenant/usage/range-bytes.ts'
import type { StoredBytes, StreamRef } from './contract.ts'
import type { HeadUpdate } from './store/partition.ts'
import { retentionDueMs } from './store/retention.ts'
import {
  decodeHead,
  type Head,
  headKey,
  type PartitionName,
  partitionsIn,
  storedBytesOf,
  streamOf,
} from './store/schema.ts'

export interface LocalHead {
  /** The id of the range that holds the head. */
  range: string
  head: Head
}

/**
 * Tracks the partition heads in this node's replicas, and notifies those that follow a partition. Periodic work reads
 * `expiring`, `unchecked` and `resized`, and so never visits an idle partition (benchmark: `definitions`).
 */
export class StreamObserver implements RangeObserver<HeadUpdate> {
  readonly heads = new Map<PartitionName, LocalHead>()
  /** The heads that have something to expire or delete, now or later. */
  readonly expiring = new DueHeap<PartitionName>()
  /** The heads whose version has not been found to match the catalog's yet. The retention driver removes them. */
  readonly unchecked = new Set<PartitionName>()
  /** The streams whose entries in `storedBytes` have changed, by the same prefix. The store client removes them. */
  readonly resized = new Set<string>()
  /** The bytes that each stream stores, by range id and then by the common prefix of its partitions' names. */
  readonly storedBytes = new Map<string, Map<string, StoredBytes>>()
  /** Called with each head that is opened or changed. `leader` is true if this node is known to lead its range. */
  onHead: (head: Head, leader: boolean) => void = () => {}
  /** Called when the stored bytes of a partition that this node leads have changed by `bytes`. */
  onBytes: (stream: Pick<StreamRef, 'tenant' | 'id'>, bytes: number) => void = () => {}
  readonly bytes: RangeBytes = {
    bytesIn: (range, tenant) => this.#tenantBytes.get(range)?.get(tenant) ?? 0,
    tenantsIn: (range) => this.#tenantBytes.get(range)?.keys() ?? [],
    onChange: () => {},
  }
  readonly #tenantBytes = new Map<string, Map<TenantId, number>>()
  readonly #listeners = new Map<PartitionName, Set<(nextOffset: number) => void>>()

  watch(name: PartitionName, listener: (nextOffset: number) => void): () => void {
    const listeners = this.#listeners.get(name) ?? new Set()
    this.#listeners.set(name, listeners.add(listener))
    return () => {
      if (listeners.delete(listener) && listeners.size === 0) this.#listeners.delete(name)
    }
  }

  opened(range: RangeDescriptor, reader: Reader): void {
    this.closed(range)
    for (const name of partitionsIn(reader)) {
      const stored = reader.get(headKey(name))
      if (stored !== undefined) this.#note(range, { name, head: decodeHead(stored) }, false)
    }
  }

  applied(range: RangeDescriptor, { effects, leader }: Applied<HeadUpdate>): void {
    for (const update of effects) this.#note(range, update, leader)
  }

  split(parent: RangeDescriptor, child: RangeDescriptor): void {
    for (const [name, { range, head }] of this.heads) {
      if (range === parent.id && within(headKey(name), child)) this.#set(name, { range: child.id, head })
    }
  }

  closed(range: RangeDescriptor): void {
    for (const [name, local] of this.heads) if (local.range === range.id) this.#set(name, null)
    this.storedBytes.delete(range.id)
    this.#tenantBytes.delete(range.id)
  }

  #note(range: RangeDescriptor, { name, head }: HeadUpdate, leader: boolean): void {
    if (head === null) return this.#set(name, null)
    const before = this.heads.get(name)?.head ?? null
    this.#set(name, { range: range.id, head })
    this.onHead(head, leader)
    const added = storedBytesOf(head) - (before === null ? 0 : storedBytesOf(before))
    if (leader && added !== 0 && head.removedMs === 0) this.onBytes(streamOf(name), added)
    if (head.nextOffset <= (before?.nextOffset ?? 0)) return
    for (const listener of this.#listeners.get(name) ?? []) listener(head.nextOffset)
  }

  #set(name: PartitionName, local: LocalHead | null): void {
    const before = this.heads.get(name)
    // Adding first keeps the stream's total from being deleted and created again at each append.
    if (local !== null) this.#addBytes(name, local, 1)
    if (before !== undefined) this.#addBytes(name, before, -1)
    if (local === null) this.heads.delete(name)
    else this.heads.set(name, local)
    this.expiring.set(name, local === null ? Number.POSITIVE_INFINITY : retentionDueMs(local.head))
    if (local !== null && local.head.version !== before?.head.version) this.unchecked.add(name)
  }

  #addBytes(name: PartitionName, { range, head }: LocalHead, sign: 1 | -1): void {
    const bytes = storedBytesOf(head)
    if (bytes === 0 || head.removedMs > 0) return
    const streams = this.storedBytes.get(range) ?? new Map<string, StoredBytes>()
    this.storedBytes.set(range, streams)
    const prefix = name.slice(0, -1)
    const total = streams.get(prefix) ?? { ...streamOf(name), bytes: 0 }
    total.bytes += sign * bytes
    this.resized.add(prefix)
    if (total.bytes === 0) streams.delete(prefix)
    else streams.set(prefix, total)
    const tenants = this.#tenantBytes.get(range) ?? new Map<TenantId, number>()
    this.#tenantBytes.set(range, tenants)
    const sum = (tenants.get(total.tenant) ?? 0) + sign * bytes
    if (sum === 0) tenants.delete(total.tenant)
    else tenants.set(total.tenant, sum)
    this.bytes.onChange(range, total.tenant)
  }
}
