import { MATCHING, ROLES } from '../../cluster/roles.ts'
import { checkRules, type RangeView, type Rules, type RuleText, rulesFrom } from '../balance/index.ts'
import { keySpaceRules } from '../balance/rules.ts'
import { roleOf } from '../key-spaces.ts'
import type { MetaState } from '../meta/index.ts'

/**
 * The section of the cluster-wide settings that holds the range balancing rules, each as text under the rule's name.
 */
export const BALANCER_SECTION = 'balancer'

/** The configured number of voters for each key space. */
export interface Replication {
  dist: number
  inbox: number
  retain: number
}

const decoder = new TextDecoder()

/**
 * Returns the configured range balancing rules, overridden by those that operators have set. Throws
 * CONFIG_INVALID if they conflict.
 */
export function rulesOf(replication: Replication, state: MetaState): Rules {
  return rulesFromTexts(replication, textsOf(state))
}

/**
 * Parses the rules for placing and balancing ranges from their text form.
 * @param replication the configured voter counts, or null to ignore the configuration
 */
export function rulesFromTexts(replication: Replication | null, texts: readonly RuleText[]): Rules {
  const configured = replication === null ? [] : configuredTexts(replication, texts)
  const own: RuleText[] = [
    // Give every node at least a non-voting replica of the cluster metadata, so that it can read the metadata locally,
    // from memory.
    ['services.cluster.learnersOn', ROLES.join()],
    // Give a replica of the subscriptions to every node that routes publishes, so that it can look up subscribers
    // locally. Session queues need no local replica, because their range leader pushes messages to the client's node.
    ['services.dist.learnersOn', MATCHING],
  ]
  const rules = rulesFrom([...configured, ...own, ...texts])
  checkRules(rules)
  return rules
}

/**
 * Raises each key space's voter count to what its ranges have now, unless an operator has set it. This applies while the
 * configuration of a storage node is unknown. A range in a change is skipped, because it lists its old and new voters.
 */
export function keepingVoters(
  rules: Rules,
  state: MetaState,
  ranges: readonly Pick<RangeView, 'descriptor' | 'busy'>[],
): Rules {
  const kept = { ...rules, services: { ...rules.services } }
  for (const { descriptor, busy } of ranges) {
    const { service, replicas } = descriptor
    // A range with an even count is replacing a voter.
    const voters = Math.min(9, replicas.filter(({ role }) => role === 'voter').length | 1)
    if (busy || voters <= keySpaceRules(kept, service).voters) continue
    const commands = [`services.${service}.voters`, `services.${roleOf(service)}.voters`]
    if (!rules.voters && commands.every((name) => state.setting(BALANCER_SECTION, name) === null))
      kept.services[service] = Object.assign({}, kept.services[service], { voters })
  }
  return kept
}

/** Returns the configured voter counts as rules, or none if the operators' rules `set` replace them with `voters`. */
export function configuredTexts(replication: Replication, set: readonly RuleText[]): RuleText[] {
  if (set.some(([name, text]) => name === 'voters' && Number(text) !== 0)) return []
  return Object.entries(replication).map(
    ([keySpace, voters]): RuleText => [`services.${keySpace}.voters`, String(voters)],
  )
}

export function textsOf(state: MetaState): RuleText[] {
  const set = state.settings.get(BALANCER_SECTION)
  return [...(set?.values() ?? [])].map(({ name, value }): RuleText => [name, decoder.decode(value)])
}
