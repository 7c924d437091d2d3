import { apiRequest } from '../../../command/api-client.ts'
import { CHANGE_MS_MAX } from '../../../command/definitions.ts'
import { show } from '../../../command/output.ts'
import { confirmLoss } from '../../../command/prompt.ts'
import { printFailure } from '../../../command/report-error.ts'
import { formatLine } from '../../../command/table.ts'
import { describeWarning, type RuleWarning } from '../../../rules/contract.ts'
import type { Flags } from './declaration.ts'
import { readRuleFile, type TenantChoice } from './file.ts'
import { type Plan, planApply } from './plan.ts'
import { fetchRules, SOURCES, storedRules, warnOfUnreachable } from './stored.ts'

type ApplyFlags = Flags<'apply'> & TenantChoice

/** Stores the rules of a file in one atomic change, which fails if the stored rules have changed meanwhile. */
export async function applyRules(path: string, flags: ApplyFlags): Promise<number> {
  const file = await readRuleFile(path, flags)
  const { tenant } = file
  const { dryRun = false, prune = false } = flags
  const list = await fetchRules({ ...flags, tenant })
  for (const [index, { name }] of file.rules.entries()) {
    const source = list.rules.find(({ rule }) => rule.name === name)?.source ?? 'api'
    if (source === 'api') continue
    const problem = `this name belongs to ${SOURCES[source]}`
    throw file.explain({ rule: name, index, field: 'name', position: null, problem, hint: null })
  }
  const plan = planApply(storedRules(list), file.rules, prune)
  const { rules, changes, reordered } = plan
  const changed = reordered || changes.some(({ action }) => action !== 'unchanged' && action !== 'kept')
  const deleted = changes.filter(({ action }) => action === 'delete').map(({ name }) => name)
  let warnings = list.rules.flatMap((entry) => describeAll(entry.rule.name, entry.warnings))
  if (changed && dryRun) {
    // A test of the draft makes the checks that only a node can make, such as for reserved topics, and stores nothing.
    const body = { rules, message: { topic: 'dry-run' } }
    const request = { to: 'check rules', params: { tenant }, body }
    const { steps } = await file.locating(apiRequest(flags, 'POST /tenants/{tenant}/rule-tests', request))
    warnings = steps.flatMap((step) => describeAll(step.rule, step.warnings))
  } else if (changed) {
    if (deleted.length > 0 && !flags.yes)
      await confirmLoss(`This deletes rules of tenant ${tenant} (${deleted.join(', ')})`)
    const request = {
      to: 'store rules',
      params: { tenant },
      body: { rules, version: list.version },
      msMax: CHANGE_MS_MAX,
    }
    const saved = await file.locating(apiRequest(flags, 'PUT /tenants/{tenant}/rules', request))
    warnOfUnreachable(saved)
    warnings = saved.warnings ?? []
  }
  for (const warning of warnings) printFailure(`warning: ${warning}`)
  const summary = !changed
    ? `the rules of tenant ${tenant} are up to date`
    : dryRun
      ? `dry run: the rules of tenant ${tenant} were not changed`
      : `stored the rules of tenant ${tenant}`
  return show(flags, { tenant, dryRun, changed, reordered, changes }, () => formatPlan(plan) + formatLine(summary))
}

function describeAll(rule: string, warnings: readonly RuleWarning[] = []): string[] {
  return warnings.map((warning) => describeWarning(rule, warning))
}

function formatPlan({ rules, changes, reordered }: Plan): string {
  const lines = changes.flatMap(({ name, action, fields }) => [
    `${action.padEnd(9)}  ${name}${action === 'kept' ? ' (not in the file; --prune deletes it)' : ''}`,
    ...fields.flatMap(({ field, from, to }) => [
      ...(from === null ? [] : [`  - ${field}: ${from}`]),
      ...(to === null ? [] : [`  + ${field}: ${to}`]),
    ]),
  ])
  if (reordered) lines.push(`new order: ${rules.map(({ name }) => name).join(', ')}`)
  return lines.map(formatLine).join('')
}
