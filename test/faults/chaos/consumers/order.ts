/** Checks the order of jobs by when the workers processed them. The order of arrival at each worker proves too little. */
import { type Attempt, NEVER, releasedMs } from './worker.ts'

/** A job's ordering key, and its position among the jobs of that key. */
export interface Place {
  key: string | number
  rank: number
}

export interface Disorder<Id> {
  /**
   * - `order`: the job started although an earlier one of its key was neither finished nor running on the same worker.
   * - `overlap`: the job started while another connected worker had an unacknowledged job of its key.
   */
  kind: 'order' | 'overlap'
  attempt: Attempt<Id>
  /** The attempt that it should have waited for. */
  other: Attempt<Id>
}

/** Jobs whose place is null are not checked. A job that no worker ever finished is not waited for. */
export function findDisorder<Id>(attempts: readonly Attempt<Id>[], placeOf: (id: Id) => Place | null): Disorder<Id>[] {
  const byKey = new Map<Place['key'], Attempt<Id>[]>()
  for (const attempt of attempts) {
    const key = placeOf(attempt.id)?.key
    if (key !== undefined) void (byKey.get(key)?.push(attempt) ?? byKey.set(key, [attempt]))
  }
  return [...byKey.values()].flatMap((ofKey) => disorderOfKey(ofKey, ({ id }) => placeOf(id)!.rank))
}

function disorderOfKey<Id>(attempts: readonly Attempt<Id>[], rankOf: (attempt: Attempt<Id>) => number): Disorder<Id>[] {
  const firstFinished = new Map<Id, Attempt<Id>>()
  for (const attempt of attempts) {
    if (attempt.finishedMs < (firstFinished.get(attempt.id)?.finishedMs ?? NEVER))
      firstFinished.set(attempt.id, attempt)
  }
  const jobs = [...firstFinished.values()].sort((a, b) => rankOf(a) - rankOf(b))
  const starts = attempts.filter(({ startedMs }) => startedMs !== NEVER).sort((a, b) => a.startedMs - b.startedMs)
  const startedOn = new Map<Id, Attempt<Id>['worker'][]>()
  const found: Disorder<Id>[] = []
  let held: Attempt<Id>[] = []
  let received = 0
  let finished = 0
  for (const attempt of starts) {
    const { id, worker, startedMs } = attempt
    // Jobs that take no time share their timestamps, so a finished job must also have started before this one.
    const isFinished = (job: Attempt<Id>) => job.finishedMs <= startedMs && startedOn.has(job.id)
    while (finished < jobs.length && isFinished(jobs[finished]!)) finished++
    for (let i = finished; i < jobs.length && rankOf(jobs[i]!) < rankOf(attempt); i++) {
      const other = jobs[i]!
      if (isFinished(other) || startedOn.get(other.id)?.includes(worker)) continue
      found.push({ kind: 'order', attempt, other })
      break
    }
    startedOn.set(id, [...(startedOn.get(id) ?? []), worker])

    while (received < attempts.length && attempts[received]!.receivedMs <= startedMs) held.push(attempts[received++]!)
    held = held.filter((each) => releasedMs(each) > startedMs)
    // The last job that a worker received is the least likely to have timed out, so an excuse for it hides no other.
    const lastByWorker = new Map(held.filter((each) => each.worker !== worker).map((each) => [each.worker, each]))
    for (const other of lastByWorker.values()) found.push({ kind: 'overlap', attempt, other })
  }
  return found
}

export function describeDisorder({ kind, attempt, other }: Disorder<unknown>): string {
  const start = `${kind}: ${attempt.worker.name} started ${attempt.id} at ${attempt.startedMs.toFixed(0)} ms`
  return kind === 'order'
    ? `${start}, before ${other.worker.name} finished ${other.id} at ${other.finishedMs.toFixed(0)} ms`
    : `${start}, while ${other.worker.name} had held ${other.id} since ${other.receivedMs.toFixed(0)} ms`
}
