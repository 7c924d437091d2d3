import type { TenantId } from '../domain/ids.ts'
import { type Message, NO_BYTES } from '../domain/message.ts'
import { presenceStateOf } from '../domain/presence.ts'
import type { Router } from '../mqtt/index.ts'
import { type Retain, RetainFull } from '../retain/index.ts'
import type { SettingsSource, TenantStates } from '../tenant/index.ts'

const NO_LIMITS = { topicsMax: Number.POSITIVE_INFINITY, bytesMax: Number.POSITIVE_INFINITY }

export interface RetainStateParts {
  router: Pick<Router, 'retainer'>
  retain: Retain
  settings: SettingsSource
  /** Nothing is stored for a tenant that is being deleted. */
  states?: Pick<TenantStates, 'of'>
}

/**
 * Retains a presence state, and returns false if a newer one is retained. Over the quota, a client without a retained
 * state gets none. An existing state must not become wrong, so it is replaced, or deleted if the user name has grown.
 */
export async function retainState(
  { router, retain, settings, states }: RetainStateParts,
  tenant: TenantId,
  message: Message,
): Promise<boolean> {
  if (states?.of(tenant) === 'deleting') return true
  const { retainTopicsMax, retainBytesMax: bytesMax } = settings.of(tenant)
  // Like `retainEnabled: false`, a limit of 0 topics only turns off the tenant's own retained messages.
  const topicsMax = retainTopicsMax || NO_LIMITS.topicsMax
  try {
    return (await retain.set(tenant, message, { topicsMax, bytesMax })) === 'stored'
  } catch (error) {
    if (!(error instanceof RetainFull)) throw error
    const stored = await retain.get(tenant, message.topic)
    const before = stored && presenceStateOf(stored)
    if (before !== null && Buffer.byteLength(before.user) >= Buffer.byteLength(presenceStateOf(message)!.user))
      return (await retain.set(tenant, message, NO_LIMITS)) === 'stored'
    if (stored !== null) await retain.set(tenant, { ...message, payload: NO_BYTES }, NO_LIMITS)
    router.retainer.reportFailed(tenant, message, error)
    return true
  }
}
