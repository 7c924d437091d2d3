import type { Engine } from '../../../src/kv/engine/engine.ts'
import type { Ready, Status } from '../../../src/kv/raft/index.ts'
import { RaftGroup } from '../../../src/kv/store/replica/raft-group.ts'
import { RangeLog } from '../../../src/kv/store/replica/range-log.ts'

/** Observes the Readys of one store's replicas. */
export interface ReadyWatcher {
  /** Called before the store acts on a Ready, with the Raft status before and after it was taken. */
  ready(range: string, group: RaftGroup, ready: Ready, before: Status, after: Status): void
}

const watchers = new WeakMap<Engine, ReadyWatcher>()
const owners = new WeakMap<RangeLog, { range: string; watcher: ReadyWatcher }>()

/** Reports the Readys of all groups on `engine` to `watcher`. */
export function watchReadys(engine: Engine, watcher: ReadyWatcher): void {
  watchers.set(engine, watcher)
}

function adopt(log: RangeLog, engine: Engine, range: string): void {
  const watcher = watchers.get(engine)
  if (watcher !== undefined) owners.set(log, { range, watcher })
}

const { open, begin } = RangeLog
RangeLog.open = (engine, range) => {
  const log = open.call(RangeLog, engine, range)
  if (log !== null) adopt(log, engine, range)
  return log
}
RangeLog.begin = (engine, range, index, term) => {
  const begun = begin.call(RangeLog, engine, range, index, term)
  adopt(begun.log, engine, range)
  return begun
}

const { take } = RaftGroup.prototype
RaftGroup.prototype.take = function (this: RaftGroup, ...args): Ready {
  const owner = owners.get(this.log)
  if (owner === undefined) return take.apply(this, args)
  const before = this.status()
  const ready = take.apply(this, args)
  owner.watcher.ready(owner.range, this, ready, before, this.status())
  return ready
}
