import { BrokerError } from '../../base/errors.ts'
import type { MetaRanges } from '../../kv/controller/bootstrap.ts'
import { GATE_HOLD, type MetaState } from '../../kv/meta/index.ts'
import type { Names } from '../node-names.ts'

export interface GateInfo {
  feature: string
  /** The cluster relies on it: a program without it is refused. */
  open: boolean
  /** Names of the nodes whose program cannot do it. */
  lacking: string[]
}

export interface GateList {
  /** No gate opens, although all nodes could do its feature. */
  held: boolean
  gates: GateInfo[]
}

export interface GatesOptions {
  meta: Pick<MetaRanges, 'mutate'>
  /** As this node knows it. */
  state(): MetaState
  names: Pick<Names, 'of'>
}

/** All records lie in one range. */
const ANY_KEY = new Uint8Array(1)

/** Features that some nodes can do, and whether the cluster relies on them: that ends the way back from an upgrade. */
export class Gates {
  readonly #options: GatesOptions

  constructor(options: GatesOptions) {
    this.#options = options
  }

  list(): GateList {
    const state = this.#options.state()
    const members = [...state.members.values()]
    const features = new Set([...state.gates, ...members.flatMap((member) => member.features)])
    const gates = [...features].sort().map((feature): GateInfo => {
      const without = members.filter((member) => !member.features.includes(feature))
      const lacking = without.map(({ host }) => this.#options.names.of(host)).sort()
      return { feature, open: state.isOpen(feature), lacking }
    })
    return { held: state.setting(GATE_HOLD.section, GATE_HOLD.name) !== null, gates }
  }

  /** Without the hold, gates of what all nodes can do open at once, and for ever. */
  async hold(held: boolean): Promise<{ held: boolean }> {
    const change = { ...GATE_HOLD, value: held ? new Uint8Array(0) : null, expected: null }
    const answer = await this.#options.meta.mutate(ANY_KEY, { type: 'set', changes: [change] })
    if (answer.type === 'done') return { held }
    throw new BrokerError('CONFLICT', `Cannot ${held ? 'hold' : 'release'} the gates: ${answer.detail}`)
  }
}
