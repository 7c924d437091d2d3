import type { BanList } from '../../auth/index.ts'
import { BrokerError, errorMessage } from '../../base/errors.ts'
import type { Scheduler } from '../../base/scheduling/scheduler.ts'
import type { DelayedOutlet } from '../../delayed/index.ts'
import type { Dist } from '../../dist/index.ts'
import type { EventBus } from '../../events/index.ts'
import type { Router } from '../../mqtt/index.ts'
import type { TenantStates } from '../../tenant/index.ts'
import { addDeadLetter, type DeadLetterStore } from './dead-letters.ts'

const LOAD_MS_MAX = 5_000

interface OutletParts {
  scheduler: Scheduler
  router: Router
  dist: Pick<Dist, 'hasMatchLease' | 'awaitMatchLease'>
  events: EventBus
  deadLetters: DeadLetterStore
  states?: Pick<TenantStates, 'catchUp'>
  bans?: Pick<BanList, 'match' | 'loaded' | 'whenLoaded'> | undefined
}

/** Authorizes and routes delayed messages that are due. The sender may be offline, so it is authorized as for a will. */
export function delayedOutlet(parts: OutletParts): DelayedOutlet {
  const { router, dist, events, deadLetters, bans, states, scheduler } = parts
  const whenLeased: DelayedOutlet['whenReady'] = (tenant) => {
    if (dist.hasMatchLease(tenant)) return null
    return new Promise((resolve, reject) => {
      dist.awaitMatchLease(tenant, 0, (error) => (error === null ? resolve() : reject(error)))
    })
  }
  const whenReady: DelayedOutlet['whenReady'] = (tenant) => {
    // Without the stored bans and users, every sender would pass. Overdue messages are ready just after a restart.
    if (bans?.loaded === false) {
      return bans.whenLoaded(LOAD_MS_MAX).then(async () => {
        if (!bans.loaded) throw new BrokerError('UNAVAILABLE', 'This node has not loaded the bans and users yet')
        await whenReady(tenant)
      })
    }
    const catchingUp = states?.catchUp()
    if (catchingUp) return catchingUp.then(() => whenLeased(tenant) ?? undefined)
    scheduler.begin()
    if (scheduler.exhausted()) return scheduler.turn('live', `\0delayed ${tenant}`)
    return whenLeased(tenant)
  }
  return {
    whenReady,
    hasRates: (tenant) => router.hasRates(tenant),
    whenWithinRates: ({ tenant, message, sender }) => {
      let isWithin = false
      const within = new Promise<void>((resolve, reject) => {
        const admitted = (error: Error | null) => {
          isWithin = error === null
          if (isWithin) resolve()
          else reject(error)
        }
        router.admit('delayed', tenant, message, admitted, sender?.user)
      })
      return isWithin ? null : within
    },
    refusal: ({ tenant, message, sender }) => {
      if (sender === null) return null
      const { user, listener, address, fingerprint } = sender
      const clientId = message.publisher
      if (bans?.match({ clientId, address, fingerprint: fingerprint || null, identity: { tenant, user } }))
        return 'banned'
      // A topic that has become reserved is refused later, by `publish`.
      const allowed = router.authorize('delayed', tenant, message, { user, clientId, listener: listener || undefined })
      return allowed === false ? 'not-authorized' : null
    },
    copies: ({ tenant, message, sender }) => router.storedCopies(tenant, message, sender?.user ?? ''),
    publish: (tenant, message, dedup, user) =>
      router.publish('delayed', tenant, message, { dedup, user, queue: dedup.publisher }),
    keep: async (due, message, error) => {
      if (!deadLetters.isEnabled) return false
      await addDeadLetter(deadLetters, { ...due, message }, 'unpublishable', errorMessage(error))
      return true
    },
    report: ({ tenant, sender, message: { publisher, topic, qos } }, dropped) => {
      // The router has already reported a message that exceeds a quota, or that a rule refused.
      if (dropped === null || dropped === 'quota' || dropped === 'rule-refused') return
      if (dropped === 'undeliverable') return events.drop(dropped, tenant, publisher, topic, qos)
      router.reportDenied(tenant, publisher, sender?.user ?? '', { topic, qos })
    },
  }
}
