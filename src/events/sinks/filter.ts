import { globMatches } from '../../base/text/glob.ts'
import { isTenantName } from '../../domain/ids.ts'
import { EVENTS, type EventType } from '../catalogue.ts'
import type { BrokerEvent } from '../contract.ts'
import type { SinkOptions } from './options.ts'

/**
 * Selects the events that an event sink receives. The configured event types are resolved once, and tenants and client
 * ids are matched for each event.
 */
export class EventFilter {
  readonly types: readonly EventType[]
  readonly #tenants: readonly string[]
  readonly #clients: readonly string[]

  constructor({ types, tenants, clients }: Pick<SinkOptions, 'types' | 'tenants' | 'clients'>) {
    this.types = (Object.keys(EVENTS) as EventType[]).filter((type) => matchesAny(types, type))
    this.#tenants = tenants
    this.#clients = clients
  }

  accepts({ tenant, clientId }: BrokerEvent): boolean {
    return this.concerns(tenant) && (this.#clients.length === 0 || matchesAny(this.#clients, clientId))
  }

  concerns(tenant: string): boolean {
    return this.#tenants.length === 0 || matchesAny(this.#tenants, tenant)
  }
}

/** Validates the combination of a sink's options. Returns one line per error, starting with the option's name. */
export function checkSink({ type, url, types, tenant }: SinkOptions): string[] {
  const problems: string[] = []
  if (type === 'webhook' && url === null) problems.push('url: is required with type webhook')
  if (types.length === 0) problems.push("types: is empty; use '*' for all events")
  for (const pattern of types) {
    if (Object.keys(EVENTS).some((name) => globMatches(pattern, name))) continue
    problems.push(`types: no event type matches "${pattern}"; see docs/reference/events.md for the list`)
  }
  if (tenant !== null && !isTenantName(tenant)) problems.push(`tenant: "${tenant}" is not a valid tenant name`)
  return problems
}

function matchesAny(patterns: readonly string[], text: string): boolean {
  return patterns.some((pattern) => globMatches(pattern, text))
}
