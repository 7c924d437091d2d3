import type { Random } from '../../../src/base/time/clock.ts'
import type { RangeDescriptor } from '../../../src/kv/range/coprocessor.ts'
import type { ReplicaChange } from '../../../src/kv/store/lifecycle/replica-change.ts'
import { oneOf } from './plan.ts'

/** Returns a random replica change that an operator or balancer might make, or null if there is none. */
export function anyChange(
  { replicas }: RangeDescriptor,
  stores: readonly string[],
  random: Random,
): ReplicaChange[] | null {
  const voters = replicas.filter(({ role }) => role === 'voter').map(({ store }) => store)
  const learners = replicas.filter(({ role }) => role === 'learner').map(({ store }) => store)
  const free = stores.filter((store) => !voters.includes(store) && !learners.includes(store))
  const is = (role: ReplicaChange['role']) => (store: string) => ({ store, role })
  if (voters.length < 3) {
    const more = learners.slice(0, 3 - voters.length)
    if (voters.length + more.length === 3) return more.map(is('voter'))
    return free.length === 0 ? null : free.slice(0, 3 - voters.length).map(is('learner'))
  }
  const ways: ReplicaChange[][] = []
  if (free.length > 0) ways.push([is('learner')(oneOf(random, free))])
  if (learners.length > 0) {
    const learner = oneOf(random, learners)
    ways.push([is('none')(learner)], [is('voter')(learner)])
    // Replace a voter with a learner in one step.
    ways.push([is('voter')(learner), is('none')(oneOf(random, voters))])
    ways.push([is('voter')(learner), is('learner')(oneOf(random, voters))])
  }
  if (learners.length > 1 && voters.length === 3) ways.push(learners.slice(0, 2).map(is('voter')))
  if (voters.length > 3) {
    const gone = oneOf(random, voters)
    ways.push([is('none')(gone)], [is('learner')(gone)])
    if (voters.length > 4) ways.push([gone, voters.find((store) => store !== gone)!].map(is('none')))
  }
  return ways.length === 0 ? null : oneOf(random, ways)
}

/** Returns the next change that removes a range's replicas on lost disks, or null if it has none. */
export function repair(
  { replicas }: RangeDescriptor,
  lost: ReadonlySet<string>,
  stores: readonly string[],
): ReplicaChange[] | null {
  const dead = replicas.find(({ store }) => lost.has(store))
  if (dead === undefined) return null
  const removal: ReplicaChange = { store: dead.store, role: 'none' }
  if (dead.role === 'learner') return [removal]
  const learner = replicas.find(({ store, role }) => role === 'learner' && !lost.has(store))
  if (learner !== undefined) return [{ store: learner.store, role: 'voter' }, removal]
  const free = stores.find((store) => !replicas.some((each) => each.store === store))
  if (free !== undefined) return [{ store: free, role: 'learner' }]
  return replicas.filter(({ role }) => role === 'voter').length > 1 ? [removal] : null
}
