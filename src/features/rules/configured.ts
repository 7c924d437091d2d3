import { BrokerError, errorMessage } from '../../base/errors.ts'
import type { Logger } from '../../base/logging.ts'
import type { Clock } from '../../base/time/clock.ts'
import { NOT_FORMED } from '../../cluster/feature-gates.ts'
import type { Config } from '../../config/index.ts'
import { rulesByTenant } from '../../config/schema-rules.ts'
import type { TenantId } from '../../domain/ids.ts'
import type { MetaAccess, MetaSettings } from '../../kv/controller/meta-settings.ts'
import type { Fields } from '../../kv/files/decide.ts'
import { FileFollower, type FileTarget, type Liveness } from '../../kv/files/follower.ts'
import { DIGEST_PREFIX } from '../../kv/files/records.ts'
import type { Setting, SettingChange } from '../../kv/meta/index.ts'
import { compileRules } from '../../rules/compile.ts'
import type { RuleDefinition, RuleHost } from '../../rules/contract.ts'
import { readDefinitions } from '../../rules/definition.ts'
import type { FeatureConfiguration, PendingDefinition } from '../descriptor.ts'
import type { RuleCatalog } from './catalog.ts'
import { checkSize, checkTogether, writeList } from './lists.ts'
import {
  CONFIGURED_SECTION,
  decodeList,
  digestOf,
  encodeList,
  keyOf,
  listOf,
  type RuleList,
  type StoredRule,
  tenantOf,
} from './records.ts'

export interface ConfiguredParts {
  meta: MetaSettings
  local: MetaAccess['local']
  catalog: RuleCatalog
  node: string
  peers: Liveness | undefined
  clock: Clock
  log: Logger
  hostOf(tenant: TenantId): RuleHost
}

const NONE = digestOf([])

/**
 * Connects the rules to this node's configuration file. A tenant's list is one field, and removing it is an edit. The
 * stored list has the digest of each node's file, which earlier releases read and write too.
 */
export class ConfiguredRules implements FeatureConfiguration {
  readonly #parts: ConfiguredParts
  readonly #follower: FileFollower
  readonly #lists = new WeakMap<Setting, RuleList | null>()
  #files = new Map<TenantId, RuleDefinition[]>()

  constructor(parts: ConfiguredParts) {
    const { node, log } = parts
    this.#parts = parts
    const target: FileTarget = {
      section: CONFIGURED_SECTION,
      noun: 'list of rules',
      blocked: () => this.#heldBack(),
      inForce: (key) => this.#stored(key) && fieldsOf(digestOf(this.#stored(key)!.rules)),
      fileOf: (key, id) => (id in this.#declared(key) ? fieldsOf(this.#declared(key)[id]!) : undefined),
      isStored: (key) => (this.#declared(key)[node] ?? NONE) === digestOf(this.#own(key)),
      store: (key, value, changes) => this.#store(key, value, changes),
      recordsOrphans: true,
      retriesRefused: true,
      refused: (key, reason) =>
        log.warn(
          { tenant: tenantOf(key), reason },
          'Cannot apply the message rules of the configuration file yet: retrying',
        ),
    }
    const nodes = (key: string): string[] => Object.keys(this.#declared(key))
    this.#follower = new FileFollower({ ...parts, self: node }, { name: 'rules', nodes, deletes: () => false, target })
  }

  apply(config: Config): void {
    this.#files = definitionsOf(config)
    const files = [...this.#files]
    this.#follower.replace(new Map(files.map(([tenant, rules]) => [keyOf(tenant), fieldsOf(digestOf(rules))])))
    this.#follower.start()
  }

  async applied(msMax: number): Promise<void> {
    const { log } = this.#parts
    await this.#follower.settled(msMax)
    const [pending] = this.pending()
    if (pending !== undefined) {
      const reason = this.#heldBack() ?? pending.problem ?? 'they could not be stored in the cluster so far'
      log.warn({ reason }, 'The message rules of the configuration file are not in effect yet')
    }
    for (const warning of this.#differences()) log.warn({}, `Configuration: ${warning}`)
  }

  pending(): PendingDefinition[] {
    return [...this.#files].flatMap(([tenant, rules]) => {
      const key = keyOf(tenant)
      if (this.#follower.unstored(key) === null || this.#follower.overruled(key).length > 0) return []
      return changedRules(rules, this.#stored(key)?.rules ?? []).map(({ name, filter }) => {
        return {
          subject: `message rule "${name}"`,
          tenant,
          filters: [filter],
          gates: [],
          problem: this.#follower.refusalOf(key),
        }
      })
    })
  }

  conflicts(config: Config): string[] {
    const { catalog, hostOf } = this.#parts
    return [...definitionsOf(config)].flatMap(([tenant, rules]) => {
      if (digestOf(rules) === digestOf(this.#files.get(tenant) ?? [])) return []
      try {
        compileRules(rules, hostOf(tenant))
        checkSize(encodeList({ ...listOf(rules), declaredBy: this.#declaredWith(keyOf(tenant), rules) }))
        checkTogether(
          rules,
          catalog.stored(tenant, 'api').flatMap(({ rule, broken }) => (broken === null ? [rule] : [])),
        )
        return []
      } catch (error) {
        return [`message rules of tenant "${tenant}": ${errorMessage(error)}`]
      }
    })
  }

  warnings(): string[] {
    const reason = this.#files.size > 0 ? this.#heldBack() : null
    return reason === null ? this.#differences() : [`rules: not in effect, because ${reason}`]
  }

  stop(): void {
    this.#follower.stop()
  }

  /** Returns why no rules can be stored yet, or null. */
  #heldBack(): string | null {
    return this.#parts.meta.state.isFormed ? null : NOT_FORMED
  }

  /** Returns a warning for each tenant whose running rules come from another node's file. */
  #differences(): string[] {
    return [...this.#files.keys()].flatMap((tenant) => {
      if (this.#follower.overruled(keyOf(tenant)).length === 0) return []
      return `rules: tenant "${tenant}" runs the rules of another node's file; give all nodes the same rules, and see \`flockmq status\``
    })
  }

  #own(key: string): RuleDefinition[] {
    return this.#files.get(tenantOf(key) as TenantId) ?? []
  }

  #stored(key: string): RuleList | null {
    const setting = this.#parts.meta.state.setting(CONFIGURED_SECTION, key)
    if (setting !== null && !this.#lists.has(setting)) this.#lists.set(setting, decodeList(setting.value))
    return setting && this.#lists.get(setting)!
  }

  #declared(key: string): Record<string, string> {
    const entries = Object.entries(this.#stored(key)?.declaredBy ?? {})
    return Object.fromEntries(entries.filter(([node]) => !this.#parts.meta.state.gone.has(node)))
  }

  /** A node whose file never had rules for the tenant gets no entry, and so does not count. */
  #declaredWith(key: string, own: readonly StoredRule[]): Record<string, string> {
    const [declared, { node }] = [this.#declared(key), this.#parts]
    return own.length > 0 || node in declared ? { ...declared, [node]: digestOf(own) } : declared
  }

  async #store(key: string, value: Fields, changes: readonly SettingChange[]): Promise<boolean> {
    const { meta, log } = this.#parts
    const [tenant, own, stored] = [tenantOf(key) as TenantId, this.#own(key), this.#stored(key) ?? listOf([])]
    const heldBack = this.#heldBack()
    if (heldBack !== null) throw new BrokerError('UNAVAILABLE', heldBack)
    const list = fieldsOf(digestOf(stored.rules)).rules === value.rules ? stored : listOf(own)
    const declaredBy = this.#declaredWith(key, own)
    const isUnused = list.rules.length === 0 && Object.values(declaredBy).every((digest) => digest === NONE)
    const next = isUnused ? null : { ...list, declaredBy }
    const expected = meta.state.setting(CONFIGURED_SECTION, key)?.version ?? 0
    if ((await writeList(meta, { section: CONFIGURED_SECTION, tenant, expected }, next, changes)) === null) return false
    if (list !== stored) log.info({ tenant, rules: own.length }, "Message rules updated from this node's configuration")
    return true
  }
}

function fieldsOf(digest: string): Fields {
  return digest === NONE ? {} : { rules: DIGEST_PREFIX + digest }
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
