// Generated from proto/flockmq/node/v1/rules.proto by `npm run proto`. Do not edit.

import type { CallContext, ProtoService } from '../services/contract.ts'

/** Reports on the rules of one process. Every node and worker serves it. */
export interface RulesRpc {
  /** Returns this process's counters for the rules of a tenant. */
  getLocalRules(request: GetLocalRulesRequest, call: CallContext): Promise<GetLocalRulesResponse>
  /** Responds once this process applies the rules of a revision of the cluster metadata. */
  awaitRules(request: AwaitRulesRequest, call: CallContext): Promise<AwaitRulesResponse>
}

export const RULES_PROTO: ProtoService<RulesRpc> = {
  name: 'flockmq.node.v1.Rules',
  file: 'flockmq/node/v1/rules.proto',
  methods: {
    getLocalRules: 'unary',
    awaitRules: 'unary',
  },
}

export interface GetLocalRulesRequest {
  tenant: string
}

export interface GetLocalRulesResponse {
  /** Empty if this process has not used the tenant's rules. */
  rules: readonly LocalRule[]
}

/** The counters of one rule, since the process started or the rule was last changed. */
export interface LocalRule {
  name: string
  matched: number
  skipped: number
  changed: number
  outputs: number
  dropped: number
  setAside: number
  refused: number
  errors: number
  lastError: LastRuleError | null
  warnings: number
  lastWarning: LastRuleError | null
}

export interface LastRuleError {
  /** Civil time in ms since 1970. */
  timeMs: number
  /** The topic as the publisher sent it. */
  topic: string
  field: string
  /** The cause, which may quote the message. */
  message: string
  /** The cause without any text from the message. */
  redacted: string
}

export interface AwaitRulesRequest {
  revision: number
}

export type AwaitRulesResponse = Record<string, never>
