import type { Static } from '@sinclair/typebox'
import { BrokerError } from '../../base/errors.ts'
import type { Clock } from '../../base/time/clock.ts'
import type { NodeNames } from '../../cluster/node-names.ts'
import { ANY_KEY, type MetaAccess, MetaSettings } from '../../kv/controller/meta-settings.ts'
import { GATE_HOLD } from '../../kv/meta/index.ts'
import { isOpening } from '../../runtime/migrations/gate-checks.ts'
import type { GATES } from './schemas.ts'

export type GateList = Static<typeof GATES>

export interface FeatureGateAdminOptions extends MetaAccess {
  clock: Clock
  names: Pick<NodeNames, 'of'>
}

/** Maximum time in ms for which a release waits until the features have taken effect. */
const OPENING_MS_MAX = 4_000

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
    const { state } = this.#options.local
    const members = [...state.members.values()]
    const features = new Set([...state.gates, ...members.flatMap((member) => member.features)])
    const gates = [...features].sort().map((feature): GateList['gates'][number] => {
      const without = members.filter((member) => !member.features.includes(feature))
      const lacking = [...new Set(without.map(({ host }) => this.#options.names.of(host)))].sort()
      const opening = isOpening(state, feature)
      return { feature, open: state.gates.has(feature) && !opening, opening, lacking }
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
    if (response.type !== 'done') {
      throw new BrokerError('CONFLICT', `Cannot ${held ? 'hold' : 'release'} the feature gates: ${response.detail}`)
    }
    const meta = new MetaSettings(this.#options, this.#options.clock)
    await meta.until(() => meta.state.revision >= response.revision)
    await meta.until(() => !this.list().gates.some(({ opening }) => opening), OPENING_MS_MAX)
    return { held }
  }
}
