import { BrokerError } from '../../base/errors.ts'
import { STATEFUL_ROLES } from '../../cluster/roles.ts'
import { roleOf } from '../key-spaces.ts'
import { BALANCERS, type BalancerName } from './contract.ts'

/** The targets and limits of the balancers. They are stored in the cluster's metadata range. */
export interface Rules {
  /**
   * Which range balancers are enabled. By default all are. The `catch-up` balancer cannot be disabled, because it
   * completes the changes that other balancers began.
   */
  enabled: Partial<Record<BalancerName, boolean>>
  /** The number of voters of every key space that has no rule of its own. With 0, the nodes' configuration decides. */
  voters: number
  /**
   * The writes per second from which a key space other than `dist` counts as busy. Its ranges are then placed by load, and
   * split if a node is short of CPU. 0 disables both.
   */
  spreadLoad: number
  /** True if an operator has set `spreadLoad`. A busy key space is then spread even if no node is short of CPU. */
  spreadsWithoutPressure: boolean
  /** Overrides, by key space, of the default rules for replication, splits and merges ({@link KEY_SPACE_RULES}). */
  services: Readonly<Record<string, Partial<KeySpaceRules>>>
  /** Time in ms that a store must be dead before its replicas are replaced on other stores. */
  replaceDeadAfterMs: number
  /**
   * Time in ms after a range's descriptor changes or it elects a leader, during which balancers make no non-urgent
   * changes to it.
   */
  coolDownMs: number
  /**
   * Time in ms that the balancers wait after changing a range before they change it again to spread load. The wait lets
   * them measure the range's new load. If the operator sets only `coolDownMs`, its value is used here too.
   */
  loadCoolDownMs: number
  /** Time in ms for which two adjacent ranges must stay cold and keep their boundaries before they may be merged. */
  mergeCoolDownMs: number
  /** Maximum number of replicas being copied at the same time: in the whole cluster, and to any one store. */
  copiesMax: number
  copiesPerStoreMax: number
  /**
   * Maximum number of range changes that the balancers propose in one round, across all stores. Proposals of the
   * balancers `drain` and `slow-nodes` do not count.
   */
  proposalsMax: number
  /** A replica that lags by at most this many entries counts as caught up. Each 16 KiB counts as at least one entry. */
  caughtUpEntries: number
  /**
   * A store gets new replicas or leaderships only if its disk has at least this many bytes free. So that small disks
   * are not excluded, having 40 % of the disk free is also enough.
   */
  freeBytesMin: number
  /**
   * Differences between stores in replica counts, leader counts or load are tolerated below this percentage of the
   * mean. A difference of one replica or leader is always tolerated.
   */
  slackPercent: number
}

export interface KeySpaceRules {
  /** The desired number of voters per range. The actual number is odd and limited by the number of live stores. */
  voters: number
  /**
   * A list of node roles, such as `mqtt`. Every node with one of them holds a replica of each of this key space's ranges.
   * The replica is a learner, unless it is already a voter.
   */
  learnersOn: readonly string[]
  /** Size threshold in bytes. A larger range is split in the middle. */
  splitBytes: number
  /**
   * Load threshold, in commands and queries per second. A busier range is split at the key that halves its load.
   * Setting this rule turns off splitting by CPU pressure. The default applies only to a saturated leader.
   */
  splitLoad: number
  /** Maximum number of ranges of this key space, regardless of size and load. 1 disables splitting. */
  rangesMax: number
  /**
   * Keys at which the key space is always split into separate ranges, regardless of size and load, in
   * ascending order.
   */
  preSplit: readonly Uint8Array[]
  /**
   * Size threshold in bytes for merging. Two adjacent ranges may be merged if their combined size is below it and their
   * combined load is below a quarter of `splitLoad`.
   */
  mergeBytes: number
}

export const KEY_SPACE_RULES: KeySpaceRules = {
  voters: 3,
  learnersOn: [],
  splitBytes: 512 * 2 ** 20,
  splitLoad: 20_000,
  rangesMax: 1_024,
  preSplit: [],
  mergeBytes: 64 * 2 ** 20,
}

export const RULES: Rules = {
  enabled: {},
  voters: 0,
  spreadLoad: 1_000,
  spreadsWithoutPressure: false,
  services: { dist: { learnersOn: ['mqtt'] }, cluster: { rangesMax: 1 } },
  replaceDeadAfterMs: 15 * 60_000,
  coolDownMs: 30_000,
  loadCoolDownMs: 5_000,
  mergeCoolDownMs: 10 * 60_000,
  copiesMax: 8,
  copiesPerStoreMax: 2,
  proposalsMax: 16,
  caughtUpEntries: 1_000,
  freeBytesMin: 2 * 2 ** 30,
  slackPercent: 10,
}

export function isEnabled(rules: Rules, name: BalancerName): boolean {
  return name === 'catch-up' || (rules.enabled[name] ?? true)
}

/** Returns a key space's rules. A lazy one inherits those of its role, except the split keys, which it cannot share. */
export function keySpaceRules(rules: Rules, keySpace: string): KeySpaceRules {
  const voters = keySpace === 'cluster' ? metaVoters(rules) : rules.voters || KEY_SPACE_RULES.voters
  return { ...KEY_SPACE_RULES, voters, ...rules.services[roleOf(keySpace)], preSplit: [], ...rules.services[keySpace] }
}

/** Returns the meta range's default number of voters. Unreplicated data does not make the users and settings so too. */
function metaVoters(rules: Rules): number {
  const counts = STATEFUL_ROLES.map((keySpace) => keySpaceRules(rules, keySpace).voters)
  return Math.max(rules.voters || KEY_SPACE_RULES.voters, ...counts)
}

/** Throws CONFIG_INVALID, naming the rule, if a value is invalid or two rules would undo each other's work. */
export function checkRules(rules: Rules): void {
  for (const name of Object.keys(rules.enabled)) {
    if (!BALANCERS.includes(name as BalancerName)) refuse(`enabled.${name}`, `is not one of ${BALANCERS.join(', ')}`)
  }
  if (rules.enabled['catch-up'] === false) refuse('enabled.catch-up', 'cannot be disabled')
  for (const [name, value] of Object.entries(rules)) {
    if (typeof value === 'number' && !(value >= 0)) refuse(name, `is ${value} and must be 0 or more`)
  }
  for (const name of ['copiesMax', 'copiesPerStoreMax', 'proposalsMax'] as const) {
    if (rules[name] < 1) refuse(name, `is ${rules[name]} and must be 1 or more`)
  }
  if (rules.voters !== 0) checkVoters('voters', rules.voters)
  for (const [keySpace, { voters }] of Object.entries(rules.services)) {
    if (voters !== undefined) checkVoters(`services.${keySpace}.voters`, voters)
    checkKeySpace(keySpace, keySpaceRules(rules, keySpace))
  }
}

function checkVoters(rule: string, voters: number): void {
  if (![1, 3, 5, 7, 9].includes(voters)) refuse(rule, `is ${voters} and must be 1, 3, 5, 7 or 9`)
}

function checkKeySpace(keySpace: string, rules: KeySpaceRules): void {
  const { rangesMax, splitBytes, mergeBytes, preSplit } = rules
  if (!(rangesMax >= 1)) refuse(`services.${keySpace}.rangesMax`, `is ${rangesMax} and must be 1 or more`)
  if (!(splitBytes > 0)) refuse(`services.${keySpace}.splitBytes`, `is ${splitBytes} and must be positive`)
  if (!(rules.splitLoad > 0)) refuse(`services.${keySpace}.splitLoad`, `is ${rules.splitLoad} and must be positive`)
  if (!(mergeBytes <= splitBytes / 2)) {
    refuse(`services.${keySpace}.mergeBytes`, `is ${mergeBytes} and must not be above half of splitBytes`)
  }
  if (preSplit.length >= rangesMax) refuse(`services.${keySpace}.preSplit`, `creates more than ${rangesMax} ranges`)
}

function refuse(rule: string, why: string): never {
  throw new BrokerError('CONFIG_INVALID', `Invalid balancer policy: "${rule}" ${why}`)
}
