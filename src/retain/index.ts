import type { Clock } from '../base/time/clock.ts'
import type { TenantId } from '../domain/ids.ts'
import type { TenantWalk } from '../kv/client/tenant-walk.ts'
import type { RangeObserver } from '../kv/range/coprocessor.ts'
import type { RangeBytes } from '../tenant/usage/range-bytes.ts'
import type { Retain } from './contract.ts'
import { RetainExporter } from './export.ts'
import { LastValues } from './last-values.ts'
import { RetainObserver } from './observer.ts'
import type { RetainRanges } from './ranges.ts'
import type { OtherNodes } from './remote-barrier.ts'
import { RetainRestorer } from './restore.ts'
import { commandBytes, type RetainCommand } from './store/codec.ts'
import { type RetainCoprocessor, retainCoprocessor } from './store/coprocessor.ts'
import type { UsageUpdate } from './store/usage-index.ts'
import { RetainStoreClient, tenantRemoval } from './store-client.ts'
import { RetainedTree } from './tree.ts'

export { createRetainClient, RETAIN_SERVICE, type RetainClient } from './client.ts'
export type * from './contract.ts'
export { RetainFull } from './errors.ts'
export type { RetainExporter } from './export.ts'
export { PendingWrites } from './pending-writes.ts'
export type { RetainRanges } from './ranges.ts'
export { type OtherNodes, RemoteBarrier } from './remote-barrier.ts'
export type { RetainRestorer } from './restore.ts'
export { PAGE_MESSAGES_MAX, RetainServer } from './server.ts'
export { type RetainCoprocessor, retainCoprocessor } from './store/coprocessor.ts'
export { covers, type KnownValue, type LastValueResult, type LastValueStep, NO_VALUE } from './store/last-value.ts'
export { retainedBytes, TOMBSTONE_MS, topicKey } from './store/schema.ts'
export type { RetainedCount, RetainedLevels, RetainedTree } from './tree.ts'

export interface RetainOptions {
  /**
   * Opens this node's replicas of the ranges that store retained messages. `commandBytes` returns a command's size,
   * which is used to limit queues and batches of commands.
   */
  serve: (
    coprocessor: RetainCoprocessor,
    observer: RangeObserver<UsageUpdate>,
    options: { commandBytes: (command: RetainCommand) => number },
  ) => RetainRanges
  clock: Pick<Clock, 'after' | 'monotonic'>
  others: OtherNodes
}

/** Creates the `retain` service of one node: its ranges and its client. */
export function createRetain(options: RetainOptions): Retain & {
  readonly exporter: RetainExporter
  readonly restorer: RetainRestorer
  readonly bytes: RangeBytes
  readonly tree: RetainedTree
  readonly lastValues: LastValues
  readonly removal: TenantWalk
  forget(tenant: TenantId): void
} {
  const { serve, clock, others } = options
  const observer = new RetainObserver()
  const ranges = serve(retainCoprocessor, observer, { commandBytes })
  return Object.assign(new RetainStoreClient(ranges, observer, clock, others), {
    exporter: new RetainExporter(ranges),
    restorer: new RetainRestorer(ranges),
    lastValues: new LastValues(ranges, observer),
    removal: tenantRemoval(ranges),
    bytes: observer.bytes,
    tree: new RetainedTree(ranges),
  })
}
