import { BrokerError } from '../../base/errors.ts'
import type { MetaRanges } from '../../kv/controller/bootstrap.ts'
import { GATE_HOLD, type MetaState } from '../../kv/meta/index.ts'
import type { NodeNames } from '../node-names.ts'

export interface GateInfo {
  feature: string
  /** Whether the feature is enabled. Once it is, nodes whose version lacks it are rejected. */
  open: boolean
  /** Names of the nodes whose version does not support the feature. */
  lacking: string[]
}

export interface GateList {
  /** If true, no new feature is enabled even when all nodes support it, so that an upgrade can be rolled back. */
  held: boolean
  gates: GateInfo[]
}

export interface FeatureGateAdminOptions {
  meta: Pick<MetaRanges, 'mutate'>
  /** Returns this node's copy of the cluster metadata, which may lag behind the leader's. */
  state(): MetaState
  names: Pick<NodeNames, 'of'>
}

/**
 * An arbitrary key for addressing requests to the cluster metadata. Any key works, because one range stores all of it.
 */
const ANY_KEY = new Uint8Array(1)

/**
 * Lists the feature gates, and can keep closed gates from opening. Once a gate opens, nodes cannot be rolled back to a
 * version without its feature.
 */
export class FeatureGateAdmin {
  readonly #options: FeatureGateAdminOptions

  constructor(options: FeatureGateAdminOptions) {
    this.#options = options
  }

  list(): GateList {
    const state = this.#options.state()
    const members = [...state.members.values()]
    const features = new Set([...state.gates, ...members.flatMap((member) => member.features)])
    const gates = [...features].sort().map((feature): GateInfo => {
      const without = members.filter((member) => !member.features.includes(feature))
      const lacking = [...new Set(without.map(({ host }) => this.#options.names.of(host)))].sort()
      return { feature, open: state.isOpen(feature), lacking }
    })
    return { held: state.setting(GATE_HOLD.section, GATE_HOLD.name) !== null, gates }
  }

  /**
   * Pauses or resumes the automatic enabling of new features (feature gates). Unless paused, a feature is enabled
   * permanently as soon as all nodes support it.
   */
  async hold(held: boolean): Promise<{ held: boolean }> {
    const change = { ...GATE_HOLD, value: held ? new Uint8Array(0) : null, expected: null }
    const response = await this.#options.meta.mutate(ANY_KEY, { type: 'set', changes: [change] })
    if (response.type === 'done') return { held }
    throw new BrokerError('CONFLICT', `Cannot ${held ? 'hold' : 'release'} the feature gates: ${response.detail}`)
  }
}
