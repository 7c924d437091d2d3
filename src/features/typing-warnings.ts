/** Warnings about bans, roles, users and streams that probably hold a typing error. They are computed on reading, never stored. */
import type { BanTarget } from '../auth/bans/records.ts'
import type { Role, User } from '../auth/builtin/records.ts'
import { findStrayInFilter, findStrayInPattern, strayWarnings } from '../domain/stray-characters.ts'

export interface Warned {
  /** Absent if there are none. */
  warnings?: string[]
}

/** Returns the warnings for a rule on these source networks, if a proxy hides the clients' addresses. */
export type NetworkWarnings = (networks: readonly string[]) => string[]

/** Maximum warnings of one record or one imported file. */
export const WARNINGS_MAX = 20

export function withWarnings<Item extends object>(item: Item, warnings: readonly string[]): Item & Warned {
  return warnings.length === 0 ? item : { ...item, warnings: warnings.slice(0, WARNINGS_MAX) }
}

export function banWarnings({ kind, value }: Pick<BanTarget, 'kind' | 'value'>): string[] {
  if (kind === 'client') return strayWarnings('client id', value)
  return kind === 'user' ? strayWarnings('user name', value) : []
}

export function roleWarnings({ name, rules }: Pick<Role, 'name' | 'rules'>, find = findStrayInPattern): string[] {
  const ofRules = rules.flatMap(({ topics }, index) =>
    topics.flatMap((topic) => strayWarnings(`ACL entry ${index + 1}: topic`, topic, find)),
  )
  return [...strayWarnings('role name', name), ...ofRules]
}

export function filterWarnings(filters: readonly string[]): string[] {
  return filters.flatMap((filter) => strayWarnings('topic filter', filter, findStrayInFilter))
}

export function userWarnings({
  name,
  clientId = null,
}: Pick<User, 'name'> & Partial<Pick<User, 'clientId'>>): string[] {
  return [...strayWarnings('user name', name), ...strayWarnings('client id', clientId)]
}
