export { balance } from './balance.ts'
export * from './contract.ts'
export { type DecommissionPlan, decommissionPlan } from './decommission.ts'
export { explain, isWanted } from './explain.ts'
export { firstVoters } from './first-voters.ts'
export { notLeading } from './not-leading.ts'
export { type BalancingProgress, balancingProgress } from './progress.ts'
export { canonicalRuleText, type RuleText, rulesFrom, textsFrom } from './rule-parser.ts'
export {
  checkRules,
  isEnabled,
  KEY_SPACE_RULES,
  type KeySpaceRules,
  keySpaceRules,
  RULES,
  type Rules,
} from './rules.ts'
export { type SplitTolerance, splitTolerance } from './split-tolerance.ts'
