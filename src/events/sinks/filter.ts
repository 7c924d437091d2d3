import { globMatches } from '../../auth/glob.ts'
import { isTenantName } from '../../auth/identity.ts'
import type { BrokerEvent } from '../../plugin/contract.ts'
import { EVENTS, type EventType } from '../catalogue.ts'
import type { SinkOptions } from './options.ts'

/** Which events somebody wants: the types once, tenants and clients for each event. */
export class EventFilter {
  readonly types: readonly EventType[]
  readonly #tenants: readonly string[]
  readonly #clients: readonly string[]

  constructor({ types, tenants, clients }: Pick<SinkOptions, 'types' | 'tenants' | 'clients'>) {
    this.types = (Object.keys(EVENTS) as EventType[]).filter((type) => fits(types, type))
    this.#tenants = tenants
    this.#clients = clients
  }

  accepts({ tenant, clientId }: BrokerEvent): boolean {
    return this.concerns(tenant) && (this.#clients.length === 0 || fits(this.#clients, clientId))
  }

  concerns(tenant: string): boolean {
    return this.#tenants.length === 0 || fits(this.#tenants, tenant)
  }
}

/** What is wrong with the options of one sink together, one line for each mistake, from the option's name on. */
export function checkSink({ type, url, types, tenant }: SinkOptions): string[] {
  const problems: string[] = []
  if (type === 'webhook' && url === null) problems.push('url: is needed with type webhook: who is to be told')
  if (types.length === 0) problems.push("types: is empty; '*' is all")
  for (const pattern of types) {
    if (Object.keys(EVENTS).some((name) => globMatches(pattern, name))) continue
    problems.push(`types: no event is called "${pattern}"; src/plugin/README.md lists them`)
  }
  if (tenant !== null && !isTenantName(tenant)) problems.push(`tenant: "${tenant}" is not the name of a tenant`)
  return problems
}

function fits(patterns: readonly string[], text: string): boolean {
  return patterns.some((pattern) => globMatches(pattern, text))
}
