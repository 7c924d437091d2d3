import type { ApiRoute, Schema } from '../../api/index.ts'
import { BrokerError } from '../../base/errors.ts'
import { GATE_HOLD, type MetaState } from '../../kv/meta/index.ts'
import type { MetaRanges } from '../../kv/controller/bootstrap.ts'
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

const held: Schema = { type: 'boolean', description: 'no gate opens, although all nodes could do its feature' }
const gate: Schema = {
  type: 'object',
  properties: {
    feature: { type: 'string' },
    open: { type: 'boolean', description: 'the cluster relies on it: a program without it is refused' },
    lacking: { type: 'array', items: { type: 'string' }, description: 'nodes whose program cannot do it' },
  },
}

export function gateRoutes(gates: Gates): ApiRoute[] {
  const result: Schema = { type: 'object', properties: { held } }
  const hold = { path: '/gates/hold', role: 'admin', tag: 'cluster', result } as const
  return [
    {
      ...{ method: 'GET', path: '/gates', role: 'read', tag: 'cluster' },
      summary: 'Lists the features of the nodes, and which of them the cluster relies on.',
      result: { type: 'object', properties: { held, gates: { type: 'array', items: gate } } },
      answer: () => gates.list(),
    },
    {
      ...{ ...hold, method: 'PUT', summary: 'Keeps gates shut, so that there is a way back from an upgrade.' },
      answer: () => gates.hold(true),
    },
    {
      ...{ ...hold, method: 'DELETE', summary: 'Lets gates open, for ever, as soon as all nodes have their features.' },
      answer: () => gates.hold(false),
    },
  ]
}
