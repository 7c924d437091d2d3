import { yaml } from '../../../base/io/libraries.ts'
import { escapeJson } from '../../../base/text/escape.ts'
import type { TenantFlags } from '../../../command/common-options.ts'
import { show } from '../../../command/output.ts'
import { printFailure } from '../../../command/report-error.ts'
import type { RuleDefinition } from '../../../rules/contract.ts'
import { fetchRules, storedRules } from './stored.ts'

export async function exportRules(flags: TenantFlags): Promise<number> {
  const list = await fetchRules(flags)
  const configured = list.rules.filter(({ source }) => source === 'file').map(({ rule }) => rule.name)
  if (configured.length > 0)
    printFailure(`warning: the configuration file's rules are left out: ${configured.join(', ')}`)
  return show(flags, { rules: storedRules(list) }, ({ rules }) => formatYaml(rules))
}

/** Formats rules as a file that `apply` reads back unchanged, and that is safe to print. */
export function formatYaml(rules: readonly RuleDefinition[]): string {
  const written = rules.map(({ name, filter, enabled, ...rest }) => ({
    name,
    filter,
    ...(!enabled && { enabled }),
    ...rest,
    ...(rest.orEvery !== undefined && { orEvery: `${rest.orEvery}s` }),
  }))
  const document = new (yaml().Document)({ rules: written })
  yaml().visit(document, {
    Scalar: (_key, node) => {
      // Only double quotes have escapes. They also keep `<<` from being read as a merge key.
      if (typeof node.value === 'string' && /[^ -~]|^<<$/.test(node.value)) node.type = 'QUOTE_DOUBLE'
    },
  })
  return escapeJson(document.toString({ lineWidth: 0, doubleQuotedAsJSON: true })).replaceAll('\uFFFD', '\\ufffd')
}
