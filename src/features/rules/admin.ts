import type { Static } from '@sinclair/typebox'
import type { QueryOf } from '../../api/define-route.ts'
import { BrokerError, invalidArgument } from '../../base/errors.ts'
import { compareAndSet, RETRY } from '../../base/scheduling/compare-and-set.ts'
import { civilNow } from '../../base/time/civil-time.ts'
import type { Clock } from '../../base/time/clock.ts'
import { checkVersion } from '../../base/version-check.ts'
import type { TenantId } from '../../domain/ids.ts'
import { isValidTopicName } from '../../domain/topic.ts'
import type { MetaSettings } from '../../kv/controller/meta-settings.ts'
import type { MessageCheck } from '../../mqtt/index.ts'
import type { LastRuleError, RulesRpc } from '../../rpc/generated/rules.ts'
import type { ServiceClient, UnreachableNode } from '../../rpc/index.ts'
import { compileRules, parseRules } from '../../rules/compile.ts'
import { describeWarning, type RuleDefinition, type RuleHost } from '../../rules/contract.ts'
import { readDefinitions } from '../../rules/definition.ts'
import { type Sample, type TestResult, testRules } from '../../rules/sample.ts'
import type { CountQuotas } from '../../tenant/count-quotas.ts'
import type { ListedRule, RuleCatalog, TenantRules } from './catalog.ts'
import { CompileTime } from './compile-time.ts'
import { checkQuotas, checkTogether, writeList } from './lists.ts'
import { keyOf, listOf, RULES_SECTION, readableRules, type StoredRule } from './records.ts'
import { NODES_MS_MAX } from './rpc-service.ts'
import type { PLACEMENT, RULES, SAVED, TENANTS } from './schemas.ts'
import { sumOf } from './statistics.ts'

/** Maximum attempts of an edit that has no `version` and loses to concurrent edits. */
const ATTEMPTS_MAX = 10

export interface AdminParts {
  meta: MetaSettings
  catalog: RuleCatalog
  nodes: ServiceClient<RulesRpc>
  settings?: CountQuotas
  clock: Clock
  hostOf(tenant: TenantId): RuleHost
  check: MessageCheck
}

export type RuleEntry = Static<typeof RULES>['rules'][number]

export type Saved = Static<typeof SAVED>

export type Placement = QueryOf<typeof PLACEMENT>

/** Lists and edits a tenant's rules. Only those that were written through the API can be edited. */
export class RuleAdmin {
  readonly #parts: AdminParts
  readonly #compileTime: CompileTime

  constructor(parts: AdminParts) {
    this.#parts = parts
    this.#compileTime = new CompileTime(parts.clock)
  }

  async tenants(checkpoint: () => Promise<void>): Promise<Static<typeof TENANTS>['tenants']> {
    const { catalog } = this.#parts
    const rows = []
    for (const tenant of catalog.tenants()) {
      const listed = catalog.of(tenant)?.listed ?? []
      if (listed.length > 0)
        rows.push({ tenant, rules: listed.length, broken: listed.filter(({ broken }) => broken).length })
      await checkpoint()
    }
    return rows
  }

  /** @param showsPayload whether an error may quote the message */
  async list(tenant: TenantId, showsPayload: boolean): Promise<Static<typeof RULES>> {
    const { catalog, nodes } = this.#parts
    const version = catalog.versionOf(tenant)
    const compiled = catalog.of(tenant)
    if (compiled === null) return { version, rules: [], unreachable: [] }
    const { answers, silent } = await nodes.all((stub) => stub.getLocalRules({ tenant }), { deadlineMs: NODES_MS_MAX })
    const reports = answers.flatMap(({ answer }) => answer.rules)
    const rules = compiled.listed.map(({ rule, source, broken }, index) => {
      const own = reports.filter(({ name }) => name === compiled.set.definitions[index]!.name)
      const latest = (key: 'lastError' | 'lastWarning') => {
        const [last] = own.flatMap((report) => report[key] ?? []).sort((a, b) => b.timeMs - a.timeMs)
        return last === undefined ? null : showError(last, showsPayload)
      }
      return {
        rule: rule as RuleDefinition,
        source,
        broken,
        warnings: [...compiled.set.warnings[index]!],
        counters: sumOf(own),
        lastError: latest('lastError'),
        lastWarning: latest('lastWarning'),
      }
    })
    return { version, rules, unreachable: namesOf(silent) }
  }

  async show(
    tenant: TenantId,
    name: string,
    showsPayload: boolean,
  ): Promise<RuleEntry & { version: number; unreachable: string[] }> {
    const { rules, ...list } = await this.list(tenant, showsPayload)
    const entry = rules.find(({ rule }) => rule.name === name)
    if (entry === undefined) throw notFound(tenant, name)
    return { ...entry, ...list }
  }

  async replace(tenant: TenantId, given: unknown, version: number | undefined): Promise<Saved> {
    const rules = await this.#parse(tenant, given)
    return await this.#edit(tenant, version, () => this.#checked(tenant, rules))
  }

  async put(
    tenant: TenantId,
    name: string,
    given: { name?: unknown },
    place: Placement,
  ): Promise<Saved & { created: boolean }> {
    const { before, after, version } = place
    if ((given.name ?? name) !== name) throw invalidArgument(`The name in the body must be "${name}", as in the path`)
    if (before !== undefined && after !== undefined) throw invalidArgument('Give either "before" or "after", not both')
    const rule = (await this.#parse(tenant, [{ ...given, name }]))[0]!
    const anchor = before ?? after
    if (anchor === name) throw invalidArgument(`Cannot place rule "${name}" before or after itself`)
    let created = false
    const saved = await this.#edit(tenant, version, (read) => {
      this.#refuseReadOnly(tenant, name)
      const stored = read()
      const rules = stored.filter((other) => other.name !== name)
      created = rules.length === stored.length
      let index = created ? rules.length : stored.findIndex((other) => other.name === name)
      if (anchor !== undefined) {
        index = rules.findIndex((other) => other.name === anchor)
        if (index < 0) {
          const note = "the configuration file's rules always run first"
          throw invalidArgument(`Cannot place rule "${name}": the API has defined no rule "${anchor}" (${note})`)
        }
        if (after !== undefined) index++
      }
      rules.splice(index, 0, rule)
      parseRules(rules)
      return this.#checked(tenant, rules)
    })
    return { ...saved, created }
  }

  delete(tenant: TenantId, name: string, version: number | undefined): Promise<Saved> {
    return this.#edit(tenant, version, (read) => {
      const stored = read()
      if (stored.some((rule) => rule.name === name)) return stored.filter((rule) => rule.name !== name)
      this.#refuseReadOnly(tenant, name)
      throw notFound(tenant, name)
    })
  }

  /** Runs a sample through the tenant's rules, with a draft in place of the API list if one is given. */
  async test(tenant: TenantId, sample: Sample, draft: unknown, checkpoint: () => Promise<void>): Promise<TestResult> {
    const { catalog, clock, hostOf, check } = this.#parts
    const problem = isValidTopicName(sample.topic) ? hostOf(tenant).topicProblem(sample.topic, '') : null
    if (problem !== null) throw invalidArgument(`Cannot test the sample message: ${problem}`)
    let compiled: Pick<TenantRules, 'set'> | null
    if (draft === undefined) compiled = catalog.of(tenant)
    else {
      const rules = await this.#parse(tenant, draft)
      compiled = await this.#compileTime.run(tenant, () => this.#build(tenant, this.#checked(tenant, rules)))
    }
    await checkpoint()
    const { set } = compiled ?? catalog.build(tenant, [])
    return await this.#compileTime.run(
      tenant,
      () => testRules(set, sample, civilNow(clock), (message, isBuiltIn) => check(tenant, message, isBuiltIn)),
      (result) => payloadBytes(sample, result),
    )
  }

  #parse(tenant: TenantId, given: unknown): Promise<RuleDefinition[]> {
    return this.#compileTime.run(tenant, () => {
      const rules = readDefinitions(given)
      compileRules(rules, this.#parts.hostOf(tenant))
      return rules
    })
  }

  #build(tenant: TenantId, rules: readonly StoredRule[]): Pick<TenantRules, 'set'> {
    const listed = rules.map((rule): ListedRule => ({ rule, source: 'api', broken: null }))
    return this.#parts.catalog.build(tenant, listed)
  }

  #checked(tenant: TenantId, rules: readonly StoredRule[]): readonly StoredRule[] {
    const configured = this.#parts.catalog.stored(tenant, 'file').filter(({ broken }) => broken === null)
    checkTogether(
      configured.map(({ rule }) => rule),
      rules,
    )
    return rules
  }

  #refuseReadOnly(tenant: TenantId, name: string): void {
    if (this.#parts.catalog.builtIn(tenant).some((rule) => rule.name === name))
      throw new BrokerError('CONFLICT', `Rule "${name}" is built in: turn off the tenant setting "sparkplugAware"`)
    if (!this.#parts.catalog.stored(tenant, 'file').some(({ rule }) => rule.name === name)) return
    throw new BrokerError('CONFLICT', `Rule "${name}" is defined in a configuration file: change it there, and reload`)
  }

  /** Changes the API list with compare-and-set, and then waits briefly until every process applies the new one. */
  async #edit(
    tenant: TenantId,
    version: number | undefined,
    change: (read: () => readonly StoredRule[]) => readonly StoredRule[],
  ): Promise<Saved> {
    const { meta, catalog, nodes } = this.#parts
    await meta.catchUp()
    const contended = () =>
      new BrokerError('UNAVAILABLE', 'Cannot store the rules while other requests keep changing them: retry')
    return compareAndSet(ATTEMPTS_MAX, contended, async () => {
      const stored = await meta.read(RULES_SECTION, keyOf(tenant))
      const expected = stored?.version ?? 0
      checkVersion('the list of rules', version, expected)
      const rules = await this.#compileTime.run(tenant, () =>
        change(() => (stored === null ? [] : readableRules(stored.value))),
      )
      // Every process will compile the new list, also after a deletion. Compiling it here charges that cost.
      const { set } = await this.#compileTime.run(tenant, () => this.#build(tenant, rules))
      const list = rules.length === 0 ? null : listOf(rules)
      if (list !== null) checkQuotas(this.#parts.settings, tenant, stored?.value ?? null, list)
      const revision = await writeList(meta, { section: RULES_SECTION, tenant, expected }, list)
      if (revision === null) return RETRY
      const { silent } = await nodes.all((stub) => stub.awaitRules({ revision }), { deadlineMs: NODES_MS_MAX })
      const names = [
        ...catalog.stored(tenant, 'file').map(({ rule }) => rule),
        ...rules,
        ...catalog.builtIn(tenant),
      ].map(({ name }) => name)
      const warnings = set.definitions.flatMap(({ name }, index) =>
        set.warnings[index]!.map((each) => describeWarning(name, each)),
      )
      return { version: list === null ? 0 : revision, names, warnings, unreachable: namesOf(silent) }
    })
  }
}

function payloadBytes(sample: Sample, result: TestResult): number {
  const shown = [result, ...result.steps].flatMap(({ message, outputs }) => [message, ...outputs])
  const payloads = [sample.payload, sample.previousPayload, ...shown.map((message) => message?.payload)]
  return payloads.reduce((sum, payload) => sum + (payload?.length ?? 0), 0)
}

function showError({ timeMs, topic, field, message, redacted }: LastRuleError, showsPayload: boolean) {
  return { time: timeMs, topic, field, message: showsPayload ? message : redacted }
}

function namesOf(silent: readonly UnreachableNode[]): string[] {
  return [...new Set(silent.map(({ node }) => node))].sort()
}

function notFound(tenant: TenantId, name: string): BrokerError {
  return new BrokerError('NOT_FOUND', `Tenant "${tenant}" has no rule "${name}"`)
}
