import { evictOldest } from '../../base/collections/bounded-map.ts'
import { errorMessage } from '../../base/errors.ts'
import type { Logger } from '../../base/logging.ts'
import type { TenantId } from '../../domain/ids.ts'
import { isValidTopicFilter } from '../../domain/topic.ts'
import type { MetaAccess } from '../../kv/controller/meta-settings.ts'
import type { MetaChange } from '../../kv/meta/index.ts'
import { compileRules } from '../../rules/compile.ts'
import {
  InvalidRule,
  RULE_NAME_PATTERN,
  type RuleDefinition,
  type RuleHost,
  type RuleSet,
} from '../../rules/contract.ts'
import { readDefinitions } from '../../rules/definition.ts'
import { SPARKPLUG_RULES } from '../../rules/sparkplug.ts'
import {
  CONFIGURED_SECTION,
  DAMAGED,
  decodeList,
  keyOf,
  languageProblem,
  RULES_SECTION,
  type StoredRule,
  tenantOf,
} from './records.ts'
import type { RuleStatistics } from './statistics.ts'
import type { RunningRules } from './step.ts'

export type RuleSourceName = 'file' | 'api' | 'built-in'

export interface ListedRule {
  rule: StoredRule
  source: RuleSourceName
  /** Why the rule does not run as written, or null. */
  broken: string | null
}

/** The compiled rules of one tenant. The object is replaced when they change. */
export interface TenantRules extends RunningRules {
  /** The rules in their running order. The index of each is its index in `set`. */
  readonly listed: readonly ListedRule[]
}

export interface CatalogParts {
  local: MetaAccess['local']
  log: Logger
  statistics: RuleStatistics
  hostOf(tenant: TenantId): RuleHost
  /** Returns the same object until one of the tenant's settings changes. The results of `hostOf` depend on the settings too. */
  settingsOf(tenant: TenantId): { readonly sparkplugAware: boolean }
  /** Called when the rules of any tenant change. */
  changed(): void
}

const SECTIONS = { file: CONFIGURED_SECTION, api: RULES_SECTION } as const
/** Maximum compiled lists that have only built-in rules. A default setting gives one to every tenant name. */
export const BUILT_IN_LISTS_MAX = 10_000
const SHADOWED = 'The rule does not run, because the configuration file has a rule of this name: delete or rename it'
/** A broken rule with only these fields cannot change or stop a message. */
const OBSERVING_FIELDS = ['name', 'filter', 'enabled', 'when', 'changed', 'orEvery', 'forEach', 'publish']

/**
 * This process's view of the stored rules. A tenant's rules are compiled on their first use after they or the tenant's
 * settings have changed.
 */
export class RuleCatalog {
  readonly stop: () => void
  readonly #parts: CatalogParts
  readonly #compiled = new Map<string, { rules: TenantRules | null; settings: object }>()
  /** The tenants that had no stored list when they were compiled, oldest first. */
  readonly #onlyBuiltIn = new Set<string>()

  constructor(parts: CatalogParts) {
    this.#parts = parts
    this.stop = parts.local.watch((change) => this.#apply(change))
  }

  /** Returns null if the tenant has no rules. */
  of(tenant: TenantId): TenantRules | null {
    const known = this.#compiled.get(tenant)
    const settings = this.#parts.settingsOf(tenant)
    if (known?.settings === settings) return known.rules
    if (!settings.sparkplugAware && !this.#isStored(tenant)) {
      if (this.#compiled.delete(tenant)) this.#parts.statistics.detach(tenant)
      return null
    }
    const compiled = this.#compile(tenant)
    this.#compiled.set(tenant, { rules: compiled, settings })
    if (!this.#isStored(tenant)) this.#onlyBuiltIn.add(tenant)
    this.#limitBuiltIn()
    return compiled
  }

  /** Returns the tenants that have a stored list, sorted by name. */
  tenants(): TenantId[] {
    const { settings } = this.#parts.local.state
    const keys = Object.values(SECTIONS).flatMap((section) => [...(settings.get(section)?.keys() ?? [])])
    return [...new Set(keys.map(tenantOf))].sort() as TenantId[]
  }

  /** Resets the counters and last errors of a deleted tenant, whose rules from a file stay. */
  forget(tenant: string): void {
    this.#parts.statistics.detach(tenant)
    if (this.#compiled.delete(tenant)) this.#parts.changed()
  }

  /** Returns the broken rules among those that this process has compiled. */
  brokenCount(): number {
    let count = 0
    for (const { rules } of this.#compiled.values()) count += rules?.listed.filter(({ broken }) => broken).length ?? 0
    return count
  }

  /** Returns the version of the tenant's API list, or 0 if it is empty. */
  versionOf(tenant: TenantId): number {
    return this.#parts.local.state.setting(RULES_SECTION, keyOf(tenant))?.version ?? 0
  }

  /** Returns the tenant's stored rules from one source, without compiling them. */
  stored(tenant: TenantId, source: keyof typeof SECTIONS): ListedRule[] {
    const setting = this.#parts.local.state.setting(SECTIONS[source], keyOf(tenant))
    if (setting === null) return []
    const list = decodeList(setting.value)
    if (list === null) return [{ rule: { name: `damaged-${source}-list`, filter: '#' }, source, broken: DAMAGED }]
    return list.rules.map((rule) => ({ rule, source, broken: languageProblem(list) }))
  }

  /** Returns the rules that the tenant's settings add. They run last, and no limit on rules counts them. */
  builtIn(tenant: TenantId): readonly RuleDefinition[] {
    return this.#parts.settingsOf(tenant).sparkplugAware ? SPARKPLUG_RULES : []
  }

  /** Compiles the tenant's rules with `api` as its API list. The result has its own counters. */
  build(tenant: TenantId, api: readonly ListedRule[]): Pick<TenantRules, 'set' | 'listed'> {
    const host = this.#parts.hostOf(tenant)
    const listed = [...this.stored(tenant, 'file'), ...api].map((entry) => ({ ...entry }))
    const builtIn = this.builtIn(tenant)
    const flagged = builtIn.map((rule): RuleDefinition => ({ ...rule, builtIn: true }))
    const set = compileListed(listed, (own) => compileRules([...own, ...flagged], host))
    for (const rule of builtIn) listed.push({ rule, source: 'built-in', broken: null })
    return { set, listed }
  }

  #compile(tenant: TenantId): TenantRules | null {
    const { statistics, log } = this.#parts
    const { set, listed } = this.build(tenant, this.stored(tenant, 'api'))
    for (const [index, { rule, broken: reason }] of listed.entries()) {
      for (const { field, message } of set.warnings[index]!)
        log.warn({ tenant, rule: rule.name, field, reason: message }, 'A stored message rule may have a mistake')
      if (reason !== null) log.error({ tenant, rule: rule.name, reason }, 'Cannot run a stored message rule')
    }
    const { failed, warned } = statistics.attach(tenant, set)
    const { state } = this.#parts.local
    const version = Object.values(SECTIONS)
      .map((section) => state.setting(section, keyOf(tenant))?.version ?? 0)
      .join()
    return listed.length === 0 ? null : { set, listed, failed, warned, version }
  }

  #limitBuiltIn(): void {
    const oldest = evictOldest(this.#onlyBuiltIn, BUILT_IN_LISTS_MAX)
    if (oldest === undefined || this.#isStored(oldest)) return
    this.#compiled.delete(oldest)
    this.#parts.statistics.detach(oldest)
  }

  #isStored(tenant: string): boolean {
    const { state } = this.#parts.local
    if (!state.settings.has(RULES_SECTION) && !state.settings.has(CONFIGURED_SECTION)) return false
    return Object.values(SECTIONS).some((section) => state.setting(section, keyOf(tenant)) !== null)
  }

  #apply(change: MetaChange): void {
    const { statistics, changed } = this.#parts
    if (change.type !== 'setting' && change.type !== 'setting-removed') return
    const { section, name } = change.type === 'setting' ? change.setting : change
    if (section !== RULES_SECTION && section !== CONFIGURED_SECTION) return
    const tenant = tenantOf(name)
    this.#compiled.delete(tenant)
    if (!this.#isStored(tenant) && this.builtIn(tenant as TenantId).length === 0) statistics.detach(tenant)
    changed()
  }
}

type Compile = (definitions: readonly RuleDefinition[]) => RuleSet

function compileListed(listed: readonly ListedRule[], compile: Compile): RuleSet {
  try {
    if (listed.every(({ broken }) => broken === null)) return compile(readDefinitions(listed.map(({ rule }) => rule)))
  } catch (error) {
    if (!(error instanceof InvalidRule)) throw error
  }
  return compileAroundBroken(listed, compile)
}

/** Compiles each rule that can run, and a stand-in for each other one, whose `broken` it sets. */
function compileAroundBroken(listed: readonly ListedRule[], compile: Compile): RuleSet {
  const names = new Set<string>()
  const definitions = listed.map((entry, index): RuleDefinition => {
    if (names.has(entry.rule.name)) {
      entry.broken = SHADOWED
      return { name: `shadowed-${index}`, filter: '#', enabled: false }
    }
    names.add(entry.rule.name)
    if (entry.broken !== null) return standIn(entry.rule, true)
    try {
      return compile(readDefinitions([entry.rule])).definitions[0]!
    } catch (error) {
      entry.broken = errorMessage(error)
      return standIn(entry.rule, !Object.keys(entry.rule).every((field) => OBSERVING_FIELDS.includes(field)))
    }
  })
  try {
    return compile(definitions)
  } catch (error) {
    // Each rule is valid on its own, but together they exceed a limit.
    for (const entry of listed) entry.broken ??= errorMessage(error)
    return compile(definitions.map((rule) => standIn(rule, true)))
  }
}

/**
 * Returns what runs in place of a broken rule. If the rule may guard or change messages, the stand-in refuses what its
 * filter matches, because skipping a check or a stamp would let wrong data through.
 */
function standIn(rule: StoredRule, isGuard: boolean): RuleDefinition {
  return {
    name: new RegExp(RULE_NAME_PATTERN).test(rule.name) ? rule.name : 'broken',
    filter: isValidTopicFilter(rule.filter) ? rule.filter : '#',
    enabled: isGuard && (rule as Partial<RuleDefinition>).enabled !== false,
    require: 'false',
  }
}
