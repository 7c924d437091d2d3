import { globMatches } from '../base/text/glob.ts'
import type { Clock } from '../base/time/clock.ts'
import type { TenantId } from '../domain/ids.ts'
import { sameSetting, type TenantSettings } from './settings.ts'

/** A change of `presenceClientIds` that is corrected within this time loses nothing. */
export const PRESENCE_GRACE_MS = 15 * 60_000
/** Maximum patterns of a tenant in their grace period. It bounds the cost of a CONNECT. */
const REMOVED_MAX = 128

type PresenceSettings = Pick<TenantSettings, 'presence' | 'presenceClientIds'>

/** True if the patterns of the setting `presenceClientIds` include a client. An empty list includes all clients. */
export function isPresenceClient(patterns: readonly string[], clientId: string): boolean {
  for (const pattern of patterns) if (globMatches(pattern, clientId)) return true
  return patterns.length === 0
}

/**
 * Decides which connections are recorded. A pattern that was removed still counts for {@link PRESENCE_GRACE_MS}, because
 * presence is recorded only at CONNECT: a device that connected during a typing mistake would otherwise stay offline.
 */
export class PresenceClients {
  readonly #clock: Pick<Clock, 'monotonic'>
  /** The removed patterns of each tenant, with the end of their grace period. */
  readonly #removed = new Map<TenantId, Map<string, number>>()

  constructor(clock: Pick<Clock, 'monotonic'>) {
    this.#clock = clock
  }

  settingsChanged(tenant: TenantId, settings: PresenceSettings, before: PresenceSettings): void {
    if (!before.presence || sameSetting(before.presenceClientIds, settings.presenceClientIds)) return
    const removed = this.#removedOf(tenant) ?? new Map<string, number>()
    for (const pattern of before.presenceClientIds.length === 0 ? ['*'] : before.presenceClientIds) {
      if (removed.has(pattern) || removed.size < REMOVED_MAX)
        removed.set(pattern, this.#clock.monotonic() + PRESENCE_GRACE_MS)
    }
    this.#removed.set(tenant, removed)
  }

  records(tenant: TenantId, { presence, presenceClientIds }: PresenceSettings, clientId: string): boolean {
    if (!presence) return false
    if (isPresenceClient(presenceClientIds, clientId)) return true
    const removed = this.#removedOf(tenant)
    return removed !== undefined && isPresenceClient([...removed.keys()], clientId)
  }

  /** Returns the patterns whose grace period has not ended, or undefined if there is none. */
  #removedOf(tenant: TenantId): Map<string, number> | undefined {
    const removed = this.#removed.get(tenant)
    if (removed === undefined) return undefined
    const nowMs = this.#clock.monotonic()
    for (const [pattern, untilMs] of removed) if (untilMs <= nowMs) removed.delete(pattern)
    if (removed.size > 0) return removed
    this.#removed.delete(tenant)
    return undefined
  }
}

/** Returns a warning for each pattern that looks like a regular expression or a topic filter. Ids may have any character. */
export function presencePatternWarnings(patterns: readonly string[]): string[] {
  return patterns.flatMap((pattern) => {
    const syntax = /[$^+#?|\\[({]|(?<![\p{L}\p{N}])\.(?=\*)/u.exec(pattern)?.[0]
    if (syntax === undefined) return []
    return `"${syntax}" in "${pattern}" matches only itself: a pattern is neither a regular expression nor a topic filter, and its only wildcard is *, as in meter-*`
  })
}
