import type { TenantSettings } from './settings.ts'

/** Each limit of a group's queue, with the limit of a session's queue that it follows while only that one is set. */
export const GROUP_FALLBACKS = {
  groupQueueMessagesMax: 'queueMessagesMax',
  groupQueueBytesMax: 'queueBytesMax',
  groupQueueDropPolicy: 'queueDropPolicy',
} as const

/** Adds the group limits that follow from a tenant's overrides. A value that equals its default still counts as set. */
export function withGroupFallbacks(overrides: Partial<TenantSettings>): Partial<TenantSettings> {
  const inherited = Object.entries(GROUP_FALLBACKS)
    .map(([name, fallback]) => [name, overrides[fallback]])
    .filter(([, value]) => value !== undefined)
  return Object.assign(Object.fromEntries(inherited), overrides)
}
