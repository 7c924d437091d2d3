/** The built-in rules of a tenant with `sparkplugAware`. They run after the tenant's own rules. */
import { CERTIFICATES_PREFIX, NAMESPACE } from '../domain/sparkplug.ts'
import type { RuleDefinition } from './contract.ts'

const publish = { topic: `${CERTIFICATES_PREFIX}{topic}`, retain: true }

export const SPARKPLUG_RULES: readonly RuleDefinition[] = [
  { name: 'sparkplug-nbirth', filter: `${NAMESPACE}/+/NBIRTH/+`, enabled: true, publish },
  { name: 'sparkplug-dbirth', filter: `${NAMESPACE}/+/DBIRTH/+/+`, enabled: true, publish },
]

/** No tenant's rule can have such a name, so the name identifies a built-in rule. */
export function isBuiltInName(name: string): boolean {
  return SPARKPLUG_RULES.some((rule) => rule.name === name)
}
