import type { ApplyResult, RangeChild } from '../../range/apply-result.ts'
import type { RangeDescriptor, Reader } from '../../range/coprocessor.ts'
import type { ReplicaSet } from '../replica-set.ts'
import type { Replica } from './replica.ts'

/** Notifies the service's observer and the replica's watcher of an applied entry whose writes are readable. */
export function notifyObserver<Command, Response, Query, Answer, Effect>(
  outcome: ApplyResult<Response, Effect>,
  replica: Replica<Command, Response, Query, Answer, Effect>,
  service: ReplicaSet<Command, Response, Query, Answer, Effect>,
): void {
  const { index, nowMs, descriptor, writes, effects, child, merged } = outcome
  if (writes.length > 0 || effects.length > 0) {
    const reader = replica.range.readerAs(descriptor)
    service.observer.applied(descriptor, { index, nowMs, writes, effects, leader: replica.group.leads, reader })
  }
  if (child !== null) openChild(child, descriptor, replica.group.leads, service)
  if (merged !== null) notifyMerged(merged, descriptor, replica.range.reader, service)
  const { watcher } = replica.group
  if (watcher === null) return
  if (child !== null) watcher.split?.(child.descriptor)
  if (merged !== null) watcher.merged?.(merged)
  watcher.applied(index)
}

function openChild<Command, Response, Query, Answer, Effect>(
  child: RangeChild,
  parent: RangeDescriptor,
  leads: boolean,
  service: ReplicaSet<Command, Response, Query, Answer, Effect>,
): void {
  const { observer } = service
  const { reader } = service.openChild(child, leads).range
  if (observer.split !== undefined) observer.split(parent, child.descriptor, reader)
  else observer.opened(child.descriptor, reader)
}

function notifyMerged<Command, Response, Query, Answer, Effect>(
  right: RangeDescriptor,
  left: RangeDescriptor,
  reader: Reader,
  { observer }: ReplicaSet<Command, Response, Query, Answer, Effect>,
): void {
  if (observer.merged !== undefined) return observer.merged(left, right, reader)
  observer.closed(right)
  observer.opened(left, reader)
}
