import type { Subscribe } from '../../../../src/mqtt/codec/index.ts'
import { subscriptionOf } from '../session/values.ts'
import type { Harness } from './harness.ts'

export function subscribeOf(packetId: number, ...filters: string[]): Subscribe {
  const subscriptions = filters.map((filter) => subscriptionOf(filter, { qos: 1 }))
  return { type: 'subscribe', packetId, subscriptions, properties: {} }
}

/** Keeps each new route out of the routing table until the test commits it. */
export function holdRoutes(harness: Harness) {
  const held: { filter: string; finish(error?: Error): void }[] = []
  const changeWith = harness.dist.changeWith.bind(harness.dist)
  harness.dist.changeWith = (change, done) => {
    if (change.op === 'remove') return changeWith(change, done)
    held.push({ filter: change.filter, finish: (error) => (error ? done(error) : changeWith(change, done)) })
  }
  const filters = () => held.map(({ filter }) => filter)
  /** Commits the oldest change of the filter, or fails it. */
  const commit = async (filter: string, error?: Error) => {
    const index = filters().indexOf(filter)
    if (index < 0) throw new Error(`No route for ${filter} is held`)
    held.splice(index, 1)[0]!.finish(error)
    await harness.settle(50)
  }
  const commitAll = async () => {
    while (held.length > 0) await commit(held[0]!.filter)
  }
  return { filters, commit, commitAll }
}
