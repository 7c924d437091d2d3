import type { Static } from '@sinclair/typebox'
import { BrokerError } from '../../base/errors.ts'
import type { NodeNames } from '../../cluster/node-names.ts'
import {
  type Action,
  BALANCERS,
  type BalancerName,
  balance,
  type ClusterState,
  canonicalRuleText,
  isEnabled,
  type Rules,
  type RuleText,
  textsFrom,
} from '../../kv/balance/index.ts'
import { keySpaceRules } from '../../kv/balance/rules.ts'
import type { MetaRanges } from '../../kv/controller/bootstrap.ts'
import { KEY_SPACES_SECTION } from '../../kv/controller/key-space-record.ts'
import { ANY_KEY } from '../../kv/controller/meta-settings.ts'
import {
  BALANCER_SECTION,
  configuredTexts,
  type Replication,
  rulesFromTexts,
  textsOf,
} from '../../kv/controller/rules.ts'
import { LAZY_KEY_SPACE_NAMES } from '../../kv/key-spaces.ts'
import type { MetaResponse, MetaState } from '../../kv/meta/index.ts'
import type { BALANCER_LIST, BALANCER_RULE } from './schemas.ts'

export interface BalancerAdminOptions {
  meta: MetaRanges
  /** Returns this node's copy of the cluster metadata, which may lag behind the leader's. */
  state(): MetaState
  replication(): Replication
  /** Returns the effective balancer rules. */
  rules(): Rules
  /** Returns the state of all nodes and ranges, from which a dry run of the balancers computes its plan. */
  clusterState(): ClusterState
  names: NodeNames
  /** Returns the wall-clock time in milliseconds. */
  now(): number
}

export type RuleInfo = Static<typeof BALANCER_RULE>

export type BalancerInfo = Static<typeof BALANCER_LIST>['balancers'][number] & { name: BalancerName }

export type PlanItem = Static<typeof BALANCER_LIST>['plan'][number] & { balancer: BalancerName; action: Action['type'] }

export interface BalancerList extends Static<typeof BALANCER_LIST> {
  balancers: BalancerInfo[]
  plan: PlanItem[]
}

/** The key spaces that store their data in ranges. Balancer rules, such as the replica count, can be set for each. */
const KEY_SPACES = ['cluster', 'dist', 'inbox', 'retain'] as const
const VALUE_CHARS_MAX = 16_384

/** Shows the range balancers and their planned actions, and changes their rules. */
export class BalancerAdmin {
  readonly #options: BalancerAdminOptions

  constructor(options: BalancerAdminOptions) {
    this.#options = options
  }

  list(): BalancerList {
    const { rules, clusterState, names, now } = this.#options
    const effective = rules()
    const infos = this.rules()
    const plan = balance(clusterState(), now(), effective).map(
      ({ balancer, range, store, action, reason }): PlanItem => {
        return {
          balancer,
          range,
          node: names.of(store),
          id: store,
          action: action.type,
          reason: names.replaceIds(reason),
        }
      },
    )
    const balancers = BALANCERS.map((name): BalancerInfo => {
      const source = infos.find((rule) => rule.name === `enabled.${name}`)!.source
      return { name, enabled: isEnabled(effective, name), source }
    })
    return { balancers, plan, rules: infos }
  }

  /** Returns the rules of the range balancers with their values, except those of key spaces that are not in use. */
  rules(): RuleInfo[] {
    const state = this.#options.state()
    const unused = LAZY_KEY_SPACE_NAMES.filter((name) => state.setting(KEY_SPACES_SECTION, name) === null)
    return this.#allRules().filter(
      ({ name, source }) => source === 'set' || !unused.some((keySpace) => name.startsWith(`services.${keySpace}.`)),
    )
  }

  /** Returns the rules that can be set. */
  #allRules(): RuleInfo[] {
    const { replication, state, rules } = this.#options
    const inherited = { ...rules(), services: { ...rules().services } }
    for (const name of LAZY_KEY_SPACE_NAMES) inherited.services[name] = {}
    const defaults = rulesFromTexts(null, [])
    const built = new Map([...textsFrom(inherited, LAZY_KEY_SPACE_NAMES), ...textsFrom(defaults, KEY_SPACES)])
    // A default voter count depends on the other rules in effect.
    for (const keySpace of KEY_SPACES) {
      const services = Object.assign({}, rules().services, { [keySpace]: {} })
      built.set(`services.${keySpace}.voters`, String(keySpaceRules({ ...rules(), services }, keySpace).voters))
    }
    const configured = new Map(configuredTexts(replication(), textsOf(state())))
    const set = new Map(textsOf(state()))
    const effective = textsFrom(rules(), [...KEY_SPACES, ...LAZY_KEY_SPACE_NAMES])
    return effective.map(([name, value]): RuleInfo => {
      const source = set.has(name) ? 'set' : configured.has(name) ? 'configuration' : 'default'
      return { name, value, source, otherwise: configured.get(name) ?? built.get(name)! }
    })
  }

  /**
   * Sets a balancer rule. Throws CONFIG_INVALID for an invalid name or value, and CONFLICT after a concurrent change.
   */
  async set(name: string, text: string): Promise<RuleInfo> {
    this.#checkName(name)
    if (text.length > VALUE_CHARS_MAX) {
      throw new BrokerError(
        'CONFIG_INVALID',
        `The value of balancer policy "${name}" is longer than ${VALUE_CHARS_MAX} characters`,
      )
    }
    const value = canonicalRuleText(name, text)
    const { replication, state } = this.#options
    const others = textsOf(state()).filter(([other]) => other !== name)
    const texts: RuleText[] = [...others, [name, value]]
    rulesFromTexts(replication(), texts)
    await this.#write(name, new TextEncoder().encode(value), await this.#versionOf(name))
    const shown = this.#allRules().find((rule) => rule.name === name)!
    return { ...shown, value, source: 'set' }
  }

  /** Resets a balancer rule to its configured or default value. */
  async unset(name: string): Promise<RuleInfo> {
    this.#checkName(name)
    const { replication, state } = this.#options
    rulesFromTexts(
      replication(),
      textsOf(state()).filter(([other]) => other !== name),
    )
    const version = await this.#versionOf(name)
    if (version !== 0) await this.#write(name, null, version)
    const shown = this.#allRules().find((rule) => rule.name === name)!
    const source = configuredTexts(replication(), textsOf(state())).some(([other]) => other === name)
      ? 'configuration'
      : 'default'
    return { ...shown, value: shown.otherwise, source }
  }

  /** Returns 0 for a rule that is not set. It queries the leader, because this node's copy may lack a rule that was just set. */
  async #versionOf(name: string): Promise<number> {
    const response = await this.#options.meta.query(ANY_KEY, { type: 'setting', section: BALANCER_SECTION, name })
    return (response.type === 'setting' ? response.setting?.version : undefined) ?? 0
  }

  async #write(name: string, value: Uint8Array | null, expected: number): Promise<void> {
    const change = { section: BALANCER_SECTION, name, value, expected }
    const response: MetaResponse = await this.#options.meta.mutate(ANY_KEY, { type: 'set', changes: [change] })
    if (response.type === 'done') return
    throw new BrokerError('CONFLICT', `Cannot change the balancer policy "${name}": ${response.detail}`)
  }

  #checkName(name: string): void {
    if (this.#allRules().some((rule) => rule.name === name)) return
    const known = this.rules().map((rule) => rule.name)
    throw new BrokerError('CONFIG_INVALID', `Unknown balancer policy "${name}"; the policies are ${known.join(', ')}`)
  }
}
