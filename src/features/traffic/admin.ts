import type { Static } from '@sinclair/typebox'
import { BrokerError } from '../../base/errors.ts'
import type { Logger } from '../../base/logging.ts'
import type { NodeNames } from '../../cluster/node-names.ts'
import { isRuleTag } from '../../cluster/tags.ts'
import { isTenantName } from '../../domain/ids.ts'
import type { MetaRanges } from '../../kv/controller/bootstrap.ts'
import { ANY_KEY, setWithinLimits } from '../../kv/controller/meta-settings.ts'
import type { MetaState } from '../../kv/meta/index.ts'
import { EVERY_TENANT, type ServiceDirectory, type TrafficRule } from '../../rpc/index.ts'
import { encodeRule, TRAFFIC_SECTION } from './records.ts'
import type { RULE, RULES } from './schemas.ts'

export interface TrafficRulesAdminOptions {
  meta: MetaRanges
  /** Returns this node's copy of the cluster metadata. */
  state(): MetaState
  directory: ServiceDirectory
  names: NodeNames
  log: Logger
}

export type TrafficRuleInfo = Static<typeof RULE>

export type TrafficList = Static<typeof RULES>

const RULES_MAX = 1_000
const LIMIT = {
  section: TRAFFIC_SECTION,
  prefix: '',
  countMax: RULES_MAX,
  refusal: `Cannot add a traffic rule: the limit of ${RULES_MAX} is reached; remove one first`,
}

/** Lists, sets and deletes the cluster's traffic rules. */
export class TrafficRulesAdmin {
  readonly #options: TrafficRulesAdminOptions

  constructor(options: TrafficRulesAdminOptions) {
    this.#options = options
  }

  list(): TrafficList {
    return { rules: this.#options.directory.rules.map((rule) => this.#infoOf(rule)) }
  }

  /**
   * Adds a traffic rule, or replaces the rule with the same tenant name prefix. `by` is the caller's name, for the log.
   */
  async set(rule: TrafficRule, by: string): Promise<TrafficRuleInfo> {
    const { log } = this.#options
    const { prefix, tag } = rule
    checkPrefix(prefix)
    if (!isRuleTag(tag)) {
      const allowed = 'it must be one of node.tags, 1 to 64 letters, digits and _ . : / -, or zone=ZONE'
      throw new BrokerError('INVALID_ARGUMENT', `"${tag.slice(0, 100)}" is not a valid node tag: ${allowed}`)
    }
    await this.#write(prefix, encodeRule(rule))
    log.info({ ...rule, by }, 'Saved a traffic rule')
    return this.#infoOf(rule)
  }

  async remove(prefix: string, by: string): Promise<{ prefix: string }> {
    checkPrefix(prefix)
    const { meta, log } = this.#options
    // Check that the traffic rule exists by asking the leader of the metadata range. This node's copy of the metadata
    // may be out of date.
    const response = await meta.query(ANY_KEY, { type: 'setting', section: TRAFFIC_SECTION, name: prefix })
    if (response.type === 'setting' && response.setting === null) {
      throw new BrokerError('NOT_FOUND', `There is no traffic rule for "${prefix}"`)
    }
    await this.#write(prefix, null)
    log.info({ prefix, by }, 'Removed a traffic rule')
    return { prefix }
  }

  async #write(prefix: string, value: Uint8Array | null): Promise<void> {
    // A traffic rule (which directs tenants to particular nodes) is always replaced as a whole, so the write needs no
    // compare-and-set.
    const change = { section: TRAFFIC_SECTION, name: prefix, value, expected: null }
    const response = await setWithinLimits(this.#options.meta, [change], [LIMIT])
    if (response.type === 'done') return
    const code = response.reason === 'full' ? 'QUOTA_EXCEEDED' : 'UNAVAILABLE'
    throw new BrokerError(code, `Cannot change the traffic rule for "${prefix}": ${response.detail}`)
  }

  #infoOf(rule: TrafficRule): TrafficRuleInfo {
    const { directory, names } = this.#options
    const nodes = directory.tagged(rule.tag).map(({ node, reference }) => ({ node: names.of(node), reference }))
    return { ...rule, nodes: nodes.sort((a, b) => (a.node < b.node ? -1 : 1)) }
  }
}

function checkPrefix(prefix: string): void {
  if (prefix === EVERY_TENANT || isTenantName(prefix)) return
  const allowed = `the start of a tenant name (1 to 64 letters, digits and _ . : @ -), or "${EVERY_TENANT}" for all tenants`
  throw new BrokerError(
    'INVALID_ARGUMENT',
    `"${prefix.slice(0, 100)}" is not a valid tenant prefix: it must be ${allowed}`,
  )
}
