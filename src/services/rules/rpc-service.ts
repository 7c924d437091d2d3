import { RULES_PROTO, type RulesRpc } from '../../rpc/generated/rules.ts'
import type { ServiceDefinition } from '../../rpc/index.ts'

/** Maximum time in ms that a request waits for the other processes. */
export const NODES_MS_MAX = 1_000

/** The service flockmq.node.v1.Rules. A restore calls it too, because `awaitRules` waits for a revision of all metadata. */
export const RULES_SERVICE: ServiceDefinition<RulesRpc> = {
  proto: RULES_PROTO,
  role: null,
  methods: {
    getLocalRules: { access: 'node', idempotent: true },
    awaitRules: { access: 'node', idempotent: true },
  },
}
