import type { TenantId } from '../../domain/ids.ts'
import type { QoS } from '../../domain/message.ts'
import { parseSharedFilter } from '../../domain/topic.ts'
import type { DeclaredGroups } from '../../inbox/index.ts'
import type { TenantSettings } from '../../plugin/index.ts'
import { REASON } from '../codec/index.ts'
import type { ClientInfo } from '../connection/client-info.ts'
import type { Dependencies } from '../dependencies.ts'
import type { FilterRequest } from '../session/effects.ts'

/** Minimum interval between equal warnings about one group, because all its workers usually make the same mistake. */
const WARN_MS = 60_000

/** The time of the last warning of each kind, by the group's settings. */
const warnedAtMs = { qos: new WeakMap<object, number>(), filter: new WeakMap<object, number>() }

/** Returns why a group that requires acknowledgements refuses a subscription, or null if none does. */
export function groupQosProblem(
  declared: DeclaredGroups,
  tenant: TenantId,
  { filter, qos }: { filter: string; qos: QoS },
  { maximumQos }: Pick<TenantSettings, 'maximumQos'>,
): string | null {
  const shared = qos === 0 || maximumQos === 0 ? parseSharedFilter(filter) : null
  if (shared === null || !declared.of(tenant, shared)?.requireAcks) return null
  const remedy = maximumQos === 0 ? "raise the tenant's maximumQos, which is 0" : 'subscribe with QoS 1'
  return `Group "${shared.group}" requires acknowledgements: ${remedy}`
}

/**
 * Limits a subscription to a declared group to QoS 1, and refuses QoS 0 if the group requires acknowledgements. Warns of a
 * subscription that has the name of a declared group, but misses it.
 */
export function checkDeclaredGroup(
  request: FilterRequest,
  { tenant, clientId, session }: Pick<ClientInfo, 'tenant' | 'clientId' | 'session'>,
  { inbox: { declared }, clock, log }: Dependencies<'inbox' | 'clock' | 'log'>,
): FilterRequest {
  const shared = request.refusal === 0 ? parseSharedFilter(request.filter) : null
  const filter = shared === null ? undefined : declared.filterOf(tenant, shared.group)
  if (shared === null || filter === undefined) return request
  const settings = declared.of(tenant, { group: shared.group, filter, ordered: false })!
  const warn = (kind: keyof typeof warnedAtMs, fields: object, text: string): void => {
    if (clock.monotonic() - (warnedAtMs[kind].get(settings) ?? -WARN_MS) < WARN_MS) return
    warnedAtMs[kind].set(settings, clock.monotonic())
    log.warn({ tenant, clientId, filter: request.filter, ...fields }, text)
  }
  if (declared.of(tenant, shared) === undefined) {
    warn(
      'filter',
      { declared: `$share/${shared.group}/${filter}` },
      "Subscription differs from the declared group of its name: it forms another group, without that one's messages",
    )
    return request
  }
  const { qos } = request.options
  const reason = groupQosProblem(declared, tenant, { filter: request.filter, qos }, session.settings!)
  if (reason === null) return qos < 2 ? request : { ...request, options: { ...request.options, qos: 1 } }
  warn('qos', { reason }, 'Subscription at QoS 0 refused')
  return { ...request, refusal: REASON.QOS_NOT_SUPPORTED, reason }
}
