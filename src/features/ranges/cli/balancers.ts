import type { Result } from '../../../api-client/client.ts'
import { apiRequest } from '../../../command/api-client.ts'
import { type ShowFlags, show } from '../../../command/output.ts'
import { formatTable } from '../../../command/table.ts'

type BalancerList = Result<'GET /balancers'>
type RuleInfo = BalancerList['rules'][number]

/** Prints the state of each balancer and the actions that the balancers currently plan. */
export async function balancers(flags: ShowFlags): Promise<number> {
  return show(flags, await fetchList(flags), formatBalancers)
}

/** Prints the rules in effect for the balancers, which place, split and merge ranges. */
export async function rules(flags: ShowFlags): Promise<number> {
  const { rules: found } = await fetchList(flags)
  return show(flags, found, formatRules)
}

export async function setRule(name: string, value: string, flags: ShowFlags): Promise<number> {
  const rule = await apiRequest(flags, 'PUT /balancers/rules/{name}', {
    to: 'set a policy',
    params: { name },
    body: { value },
  })
  return show(flags, rule, formatRule)
}

export async function unsetRule(name: string, flags: ShowFlags): Promise<number> {
  const rule = await apiRequest(flags, 'DELETE /balancers/rules/{name}', { to: 'unset a policy', params: { name } })
  return show(flags, rule, formatRule)
}

function fetchList(flags: ShowFlags): Promise<BalancerList> {
  return apiRequest(flags, 'GET /balancers', { to: 'list the balancers' })
}

export function formatBalancers({ balancers: all, plan }: BalancerList): string {
  const rows = all.map(({ name, enabled, source }) => {
    const items = plan.filter(({ balancer }) => balancer === name).length
    return [name, enabled ? 'on' : 'off', source, items === 0 ? '-' : String(items)]
  })
  const table = formatTable([['BALANCER', 'STATE', 'SOURCE', 'PLANNED'], ...rows])
  if (plan.length === 0) return `${table}\nNo actions are planned.\n`
  const lines = plan.map(({ balancer, range, node, action, reason }) => [range, balancer, action, node, reason])
  return `${table}\nPlanned actions:\n${formatTable([['RANGE', 'BALANCER', 'ACTION', 'BY', 'REASON'], ...lines])}`
}

export function formatRules(found: readonly RuleInfo[]): string {
  const rows = found.map(({ name, value, source, otherwise }) => {
    return [name, value === '' ? '-' : value, source, source === 'set' ? otherwise : '-']
  })
  return formatTable([['POLICY', 'VALUE', 'SOURCE', 'IF UNSET'], ...rows])
}

function formatRule({ name, value, source }: RuleInfo): string {
  return `${name} is ${value === '' ? 'empty' : value} (${source})\n`
}
