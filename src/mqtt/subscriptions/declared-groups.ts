import { parseSharedFilter } from '../../base/topic.ts'
import type { ClientInfo } from '../connection/client-info.ts'
import type { Services } from '../services.ts'
import type { FilterRequest } from '../session/effects.ts'

/** Minimum interval between the warnings about one group, because all its workers usually make the same mistake. */
const WARN_MS = 60_000

/** The time of the last warning, by the group's settings. */
const warnedAtMs = new WeakMap<object, number>()

/** Limits a subscription to a declared group to QoS 1. Warns of one that has the name of such a group, but misses it. */
export function checkDeclaredGroup(
  request: FilterRequest,
  { tenant, clientId }: Pick<ClientInfo, 'tenant' | 'clientId'>,
  { inbox, clock, log }: Services<'inbox' | 'clock' | 'log'>,
): FilterRequest {
  const shared = request.refusal === 0 ? parseSharedFilter(request.filter) : null
  const filter = shared === null ? undefined : inbox.declared.filterOf(tenant, shared.group)
  if (shared === null || filter === undefined) return request
  if (inbox.declared.of(tenant, shared) !== undefined)
    return request.options.qos < 2 ? request : { ...request, options: { ...request.options, qos: 1 } }
  const settings = inbox.declared.of(tenant, { group: shared.group, filter, ordered: false })!
  if (clock.monotonic() - (warnedAtMs.get(settings) ?? -WARN_MS) >= WARN_MS) {
    warnedAtMs.set(settings, clock.monotonic())
    log.warn(
      { tenant, clientId, filter: request.filter, declared: `$share/${shared.group}/${filter}` },
      "Subscription differs from the declared group of its name: it forms another group, without that one's messages",
    )
  }
  return request
}
