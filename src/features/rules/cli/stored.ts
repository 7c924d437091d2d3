import type { Result } from '../../../api-client/client.ts'
import { apiRequest } from '../../../command/api-client.ts'
import type { TenantFlags } from '../../../command/common-options.ts'
import { printFailure } from '../../../command/report-error.ts'
import type { RuleDefinition } from '../../../rules/contract.ts'

export type RuleList = Result<'GET /tenants/{tenant}/rules'>
export type RuleDetail = Result<'GET /tenants/{tenant}/rules/{name}'>

export const SOURCES = {
  api: 'the CLI, the console or the API',
  file: 'the configuration file',
  'built-in': 'a built-in rule',
}

export function fetchRules(flags: TenantFlags): Promise<RuleList> {
  return apiRequest(flags, 'GET /tenants/{tenant}/rules', { to: 'list rules', params: { tenant: flags.tenant } })
}

export function fetchRule(name: string, flags: TenantFlags): Promise<RuleDetail> {
  const params = { tenant: flags.tenant, name }
  return apiRequest(flags, 'GET /tenants/{tenant}/rules/{name}', { to: 'show a rule', params })
}

/** Returns the rules that a command can change, which are neither built in nor from the configuration file. */
export function storedRules({ rules }: RuleList): RuleDefinition[] {
  return rules.filter(({ source }) => source === 'api').map(({ rule }) => rule as RuleDefinition)
}

export function warnOfUnreachable({ unreachable }: { unreachable: readonly string[] }): void {
  for (const node of unreachable)
    printFailure(`warning: node ${node} has not confirmed the change, and may still use the old rules`)
}
