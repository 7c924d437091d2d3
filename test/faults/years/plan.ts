/** Derives an operator's steps from a seed. It does no I/O. */
import { type Random, seededRandom } from '../../../src/base/time/clock.ts'

/** The first three form the cluster. The others, and retired ones, are spares. */
export const HOST_NAMES = ['alpha', 'beta', 'gamma', 'delta', 'epsilon'] as const

export const KINDS = [
  'restart',
  'power-cut',
  'renumber',
  'renumber-all',
  'lose-disk',
  'rebuild',
  'reinvite',
  'retire',
  'add-filter',
  'raise-limit',
  'restore',
  'restore-beside',
  'rotate-secret',
  'rotate-token',
  'change-password',
  'delete-admin',
  'revoke',
  'add-ca',
  'age',
  'shelve',
  'outlive-ca',
  'heed-warnings',
] as const
export type Kind = (typeof KINDS)[number]

export interface Step {
  readonly kind: Kind
  /** The members before the step, in the order in which they boot. A step for one host affects the first. */
  readonly order: readonly string[]
  /** The host that replaces a retired one. */
  readonly spare: string
}

/** Returns `count` steps. Every kind occurs once before any repeats, and a longer plan starts with the shorter one. */
export function seededPlan(seed: number, count: number): Step[] {
  const random = seededRandom(seed * 7_919 + 87)
  const kinds: Kind[] = []
  while (kinds.length < count) kinds.push(...shuffled(random, KINDS))
  return namedPlan(seed, kinds.slice(0, count))
}

/** Returns the steps with names such as `rebuild` or `power-cut:beta:gamma`. The seed orders the hosts that a name omits. */
export function namedPlan(seed: number, names: readonly string[]): Step[] {
  const random = seededRandom(seed * 104_729 + 11)
  let members: string[] = HOST_NAMES.slice(0, 3)
  const spares: string[] = HOST_NAMES.slice(3)
  return names.map((name) => {
    const [word, ...first] = name.split(':')
    const kind = KINDS.find((each) => each === word)
    if (kind === undefined) throw new Error(`Unknown step "${word}". The steps are ${KINDS.join(', ')}`)
    const unknown = first.find((host) => !members.includes(host))
    if (unknown !== undefined) throw new Error(`"${unknown}" is no member at "${name}". Use ${members.join(', ')}`)
    const step = { kind, order: [...new Set([...first, ...shuffled(random, members)])], spare: spares[0]! }
    if (kind === 'retire') {
      members = [...step.order.slice(1), spares.shift()!]
      spares.push(step.order[0]!)
    }
    return step
  })
}

/** Returns the name that gives the same step with any seed. */
export function nameOf({ kind, order }: Step): string {
  return [kind, ...order].join(':')
}

function shuffled<Item>(random: Random, items: readonly Item[]): Item[] {
  const rest = [...items]
  return items.map(() => rest.splice(random.below(rest.length), 1)[0]!)
}
