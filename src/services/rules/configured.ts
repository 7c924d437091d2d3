import { type Clock, within } from '../../base/clock.ts'
import { DeadlineTimer } from '../../base/deadline-timer.ts'
import { errorMessage, isTemporary } from '../../base/errors.ts'
import type { Gate } from '../../base/feature-gates.ts'
import type { TenantId } from '../../base/ids.ts'
import type { Logger } from '../../base/logging.ts'
import { RetriedTasks } from '../../base/retried-tasks.ts'
import type { Config } from '../../config/index.ts'
import { rulesByTenant } from '../../config/schema-rules.ts'
import type { MetaAccess, MetaSettings } from '../../kv/controller/meta-settings.ts'
import type { Setting } from '../../kv/meta/index.ts'
import { compileRules, gatedIn } from '../../rules/compile.ts'
import type { RuleDefinition, RuleHost } from '../../rules/contract.ts'
import { readDefinitions } from '../../rules/definition.ts'
import type { PendingDefinition, ServiceConfiguration } from '../descriptor.ts'
import type { RuleCatalog } from './catalog.ts'
import { checkSize, checkTogether, writeList } from './lists.ts'
import {
  CONFIGURED_SECTION,
  decodeList,
  digestOf,
  encodeList,
  FUNCTIONS_GATE,
  keyOf,
  listOf,
  RULES_GATE,
  type RuleList,
  type StoredRule,
  tenantOf,
} from './records.ts'

export interface ConfiguredParts {
  meta: MetaSettings
  local: MetaAccess['local']
  catalog: RuleCatalog
  node: string
  clock: Clock
  log: Logger
  hostOf(tenant: TenantId): RuleHost
}

const CHECK_MS = 500
const closed = (gate: Gate): string =>
  `the feature gate "${gate}" is not open: it opens once the cluster has formed and every node supports it, unless the gates are held (see \`flockmq gates\`)`

/**
 * Stores the rules of this node's configuration file in the cluster. The stored list records what each node's file last
 * had, and a node writes only when its own file differs from that. The file that changed last therefore wins, and neither
 * a restart nor a reload brings an outdated file back.
 */
export class ConfiguredRules implements ServiceConfiguration {
  readonly #parts: ConfiguredParts
  readonly #timer: DeadlineTimer
  readonly #tasks: RetriedTasks
  readonly #onApplied: (() => void)[] = []
  #files = new Map<TenantId, RuleDefinition[]>()
  /** For each tenant, what its rules use that needs {@link FUNCTIONS_GATE}. */
  #gated = new Map<TenantId, string | null>()
  /** Why the cluster has refused a tenant's rules. The attempts go on, because a change elsewhere may make room. */
  readonly #refusals = new Map<TenantId, string>()
  /** Null until the configuration is known, after the stop, and always in a worker process. */
  #unwatch: (() => void) | null = null

  constructor(parts: ConfiguredParts) {
    const { clock, log, meta } = parts
    this.#parts = parts
    this.#timer = new DeadlineTimer(clock, () => this.#reconcile())
    this.#tasks = new RetriedTasks({
      clock,
      blocked: () => (meta.state.isOpen(RULES_GATE) ? null : closed(RULES_GATE)),
      warn: (task, reason) =>
        log.warn({ task, reason }, 'Cannot apply the rules of the configuration file yet: retrying'),
      attempted: () => this.#schedule(0),
    })
  }

  apply(config: Config): void {
    const before = this.#files
    this.#files = definitionsOf(config)
    for (const tenant of this.#refusals.keys()) {
      if (digestOf(before.get(tenant) ?? []) !== digestOf(this.#files.get(tenant) ?? [])) this.#refusals.delete(tenant)
    }
    this.#gated = new Map([...this.#files].map(([tenant, rules]) => [tenant, gatedIn(rules)]))
    this.#unwatch ??= this.#parts.local.watch((change) => {
      const section = change.type === 'setting' ? change.setting.section : 'section' in change ? change.section : null
      if (section === CONFIGURED_SECTION || change.type === 'gate' || change.type === 'gone') this.#schedule(0)
    })
    this.#reconcile()
  }

  async applied(msMax: number): Promise<void> {
    const { clock, log } = this.#parts
    if (this.#unstored().length > 0)
      await within(clock, msMax, new Promise<void>((resolve) => this.#onApplied.push(resolve)))
    if (this.#unstored().length > 0) {
      const reason =
        this.#heldBack() ?? [...this.#refusals.values()][0] ?? 'they could not be stored in the cluster so far'
      log.warn({ reason }, 'The rules of the configuration file are not in effect yet')
    }
    for (const warning of this.#differences()) log.warn({}, `Configuration: ${warning}`)
  }

  pending(): PendingDefinition[] {
    return [...this.#files].flatMap(([tenant, rules]) => {
      const stored = this.#stored(tenant)
      if (this.#next(rules, stored) === undefined) return []
      const gates: Gate[] = this.#gated.get(tenant) ? [RULES_GATE, FUNCTIONS_GATE] : [RULES_GATE]
      return changedRules(rules, listIn(stored).rules).map(({ name, filter }) => {
        return { subject: `rule "${name}"`, tenant, filters: [filter], gates, problem: this.#refusals.get(tenant) }
      })
    })
  }

  conflicts(config: Config): string[] {
    const { catalog, hostOf } = this.#parts
    return [...definitionsOf(config)].flatMap(([tenant, rules]) => {
      if (digestOf(rules) === digestOf(this.#files.get(tenant) ?? [])) return []
      try {
        compileRules(rules, hostOf(tenant))
        checkSize(encodeList(this.#next(rules, this.#stored(tenant)) ?? listOf(rules)))
        checkTogether(
          rules,
          catalog.stored(tenant, 'api').flatMap(({ rule, broken }) => (broken === null ? [rule] : [])),
        )
        return []
      } catch (error) {
        return [`rules of tenant "${tenant}": ${errorMessage(error)}`]
      }
    })
  }

  warnings(): string[] {
    const reason = this.#files.size > 0 ? this.#heldBack() : null
    return reason === null ? this.#differences() : [`rules: not in effect, because ${reason}`]
  }

  stop(): void {
    this.#unwatch?.()
    this.#unwatch = null
    this.#timer.cancel()
    for (const resolve of this.#onApplied.splice(0)) resolve()
  }

  /** Returns why a feature gate keeps some of the file's rules from being stored, or null. */
  #heldBack(): string | null {
    if (!this.#parts.meta.state.isOpen(RULES_GATE)) return closed(RULES_GATE)
    const tenant = [...this.#gated.keys()].find((each) => this.#awaitsFunctions(each))
    return tenant === undefined
      ? null
      : `tenant "${tenant}" uses ${this.#gated.get(tenant)}, and ${closed(FUNCTIONS_GATE)}`
  }

  #awaitsFunctions(tenant: TenantId): boolean {
    return Boolean(this.#gated.get(tenant)) && !this.#parts.meta.state.isOpen(FUNCTIONS_GATE)
  }

  /** Returns a warning for each tenant whose running rules come from another node's file. */
  #differences(): string[] {
    return [...this.#files].flatMap(([tenant, rules]) => {
      const stored = this.#stored(tenant)
      if (this.#next(rules, stored) !== undefined || digestOf(listIn(stored).rules) === digestOf(rules)) return []
      return [
        `rules: tenant "${tenant}" runs the rules of another node's file, which changed later; give all nodes the same rules`,
      ]
    })
  }

  #schedule(delayMs: number): void {
    if (this.#unwatch !== null) this.#timer.at(this.#parts.clock.monotonic() + delayMs)
  }

  #reconcile(): void {
    const pending = this.#unstored()
    // The digest is part of the task's name, so that a new change does not wait for the retry delay of the previous one.
    const nameOf = (tenant: TenantId) => `${tenant} (${digestOf(this.#files.get(tenant) ?? [])})`
    const storable = pending.filter((tenant) => !this.#awaitsFunctions(tenant))
    this.#tasks.reconcile(
      new Map(storable.map((tenant) => [nameOf(tenant), { delayMs: 0, run: () => this.#attempt(tenant) }])),
    )
    if (pending.length > 0) this.#schedule(CHECK_MS)
    else for (const resolve of this.#onApplied.splice(0)) resolve()
  }

  #unstored(): TenantId[] {
    const keys = this.#parts.meta.state.settings.get(CONFIGURED_SECTION)?.keys() ?? []
    const tenants = new Set([...this.#files.keys(), ...([...keys].map(tenantOf) as TenantId[])])
    return [...tenants].filter(
      (tenant) => this.#next(this.#files.get(tenant) ?? [], this.#stored(tenant)) !== undefined,
    )
  }

  #stored(tenant: TenantId): Setting | null {
    return this.#parts.meta.state.setting(CONFIGURED_SECTION, keyOf(tenant))
  }

  /** Returns the list that this node must store, null if it must remove the stored one, and undefined for no change. */
  #next(rules: readonly RuleDefinition[], stored: Setting | null): RuleList | null | undefined {
    const { meta, node } = this.#parts
    const list = listIn(stored)
    const declared = new Map(Object.entries(list.declaredBy ?? {}).filter(([id]) => !meta.state.gone.has(id)))
    const [own, none] = [digestOf(rules), digestOf([])]
    // The stored rules are orphaned if every node whose file had them was decommissioned.
    const isOrphaned = stored !== null && ![...declared.values()].includes(digestOf(list.rules))
    const takesOver = isOrphaned && (rules.length > 0 || [...declared.values()].every((digest) => digest === none))
    if ((declared.get(node) ?? none) === own && !takesOver) return undefined
    declared.set(node, own)
    if ([...declared.values()].every((digest) => digest === none)) return null
    return { ...listOf(rules), declaredBy: Object.fromEntries(declared) }
  }

  async #attempt(tenant: TenantId): Promise<void> {
    try {
      await this.#store(tenant)
      this.#refusals.delete(tenant)
    } catch (error) {
      if (!isTemporary(error)) this.#refusals.set(tenant, errorMessage(error))
      throw error
    }
  }

  async #store(tenant: TenantId): Promise<void> {
    const { meta, log } = this.#parts
    for (;;) {
      const stored = await meta.read(CONFIGURED_SECTION, keyOf(tenant))
      const rules = this.#files.get(tenant) ?? []
      const next = this.#next(rules, stored)
      if (next === undefined || this.#unwatch === null || this.#awaitsFunctions(tenant)) return
      // A conflict means that another node has stored its file, which each does once, so the loop ends.
      if (
        (await writeList(meta, { section: CONFIGURED_SECTION, tenant, expected: stored?.version ?? 0 }, next)) === null
      )
        continue
      if (digestOf(listIn(stored).rules) !== digestOf(rules))
        log.info({ tenant, rules: rules.length }, "Rules updated from this node's configuration")
      return
    }
  }
}

function listIn(stored: Setting | null): RuleList {
  return (stored && decodeList(stored.value)) ?? listOf([])
}

/** Returns the enabled rules that the stored list lacks, or has at another place in the order of the common ones. */
function changedRules(rules: readonly RuleDefinition[], stored: readonly StoredRule[]): RuleDefinition[] {
  const [own, theirs] = [rules.map((rule) => JSON.stringify(rule)), stored.map((rule) => JSON.stringify(rule))]
  const [common, order] = [own.filter((each) => theirs.includes(each)), theirs.filter((each) => own.includes(each))]
  const unchanged = common.filter((each, at) => each === order[at])
  return rules.filter(({ enabled }, at) => enabled && !unchanged.includes(own[at]!))
}

function definitionsOf({ rules }: Config): Map<TenantId, RuleDefinition[]> {
  const lists = [...rulesByTenant(rules)]
  return new Map(lists.map(([tenant, list]) => [tenant as TenantId, readDefinitions(list.map(({ rule }) => rule))]))
}
