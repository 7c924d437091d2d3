import { MatchReplica } from '../../../../src/kv/lease/index.ts'
import { LeasedReplica } from '../../../../src/kv/lease-driver/leased-replica.ts'
import type { HeldResponse } from '../../../../src/kv/store/replica/watcher.ts'

/** Replaces a method, or a getter, of a class. */
function replace<Class extends object>(prototype: Class, name: keyof Class & string, by: PropertyDescriptor) {
  const before = Object.getOwnPropertyDescriptor(prototype, name)!
  Object.defineProperty(prototype, name, { ...before, ...by })
  return () => Object.defineProperty(prototype, name, before)
}

/** Bugs to plant in the match lease driver. Each function plants one and returns a function that removes it. */
export const MATCH_BUGS: Record<string, () => () => void> = {
  'responses do not wait for lease holders': () =>
    replace(LeasedReplica.prototype, 'answers', {
      value: (_index: number, answer: HeldResponse) => answer.release(),
    }),
  'a new leader does not wait for the leases of the previous leader': () => {
    const { led } = MatchReplica.prototype
    return replace(MatchReplica.prototype, 'led', {
      value(this: MatchReplica<never>) {
        led.call(this, Number.NEGATIVE_INFINITY)
      },
    })
  },
  'after a merge, leases on the right range are ignored': () =>
    replace(LeasedReplica.prototype, 'merged', { value: () => {} }),
  'leases stay valid after a suspend': () => replace(LeasedReplica.prototype, 'invalidate', { value: () => {} }),
  'a lease is valid before its index is applied': () =>
    replace(MatchReplica.prototype, 'committed', { value: () => {} }),
}
