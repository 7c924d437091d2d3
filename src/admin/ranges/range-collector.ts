import type { Clock } from '../../base/clock.ts'
import { BrokerError } from '../../base/errors.ts'
import type { HostId } from '../../base/ids.ts'
import type { Member } from '../../cluster/member-list.ts'
import { shownState } from '../../cluster/underlay/index.ts'
import { explain, type Landscape, type Rules } from '../../kv/balance/index.ts'
import type { HeardRange } from '../../kv/controller/store-reports.ts'
import type { RangeStats } from '../../kv/store/health/metrics.ts'
import type { Control, Question } from '../../rpc/admin-rpc.ts'
import type { Names } from '../node-names.ts'
import {
  type AskedNode,
  mergePages,
  pageOf,
  type RangeInfo,
  type RangeList,
  type RangeQuery,
  rangeOf,
  type ToldPage,
} from './views.ts'

export interface GatherOptions {
  control: Control
  members(): readonly Member[]
  names: Names
  /** Returns the statistics of this store's replicas. */
  ranges(): RangeStats[]
  heard(): HeardRange[]
  /** Returns the view of the whole cluster that the balancers use. */
  landscape(): Landscape
  rules(): Rules
  clock: Clock
}

export interface Explained {
  range: RangeInfo
  nodes: AskedNode[]
  sentences: string[]
}

const RANGES_REQUEST = 'ranges'
/** Maximum ranges per page. */
export const PAGE_MAX = 1_000

/** Collects range state from all nodes over the admin RPC channel. Results name the nodes that did not respond. */
export class Gather {
  readonly #options: GatherOptions

  constructor(options: GatherOptions) {
    this.#options = options
    options.control.handle(RANGES_REQUEST, (request) => pageOf(options.ranges(), queryOf(request)))
  }

  async list(query: RangeQuery): Promise<RangeList> {
    const { members, names, heard } = this.#options
    const targets = members().filter(({ state }) => state !== 'left')
    const pages = new Map<string, ToldPage>()
    const nodes = await Promise.all(targets.map((member) => this.#queryNode(member, query, pages)))
    const { groups, next } = mergePages(pages, heard(), query)
    const nameOf = (store: string) => names.of(store)
    return { nodes, ranges: groups.map((group) => rangeOf(group, nameOf, (store) => pages.has(store))), next }
  }

  /** Returns one range. Throws NOT_FOUND if no node knows it. */
  async range(id: string): Promise<{ range: RangeInfo; nodes: AskedNode[] }> {
    const { ranges, nodes } = await this.list({ service: null, id, after: '', limit: 1 })
    const range = ranges[0]
    if (range === undefined) {
      const silent = nodes.filter(({ error }) => error !== null).map(({ name }) => name)
      const lacking = silent.length === 0 ? '' : ` (no response from ${silent.join(', ')})`
      throw new BrokerError('NOT_FOUND', `There is no range "${id}"${lacking}`)
    }
    return { range, nodes }
  }

  async explain(id: string): Promise<Explained> {
    const { names, landscape, rules, clock } = this.#options
    const { range, nodes } = await this.range(id)
    const sentences = explain(landscape(), clock.now(), rules(), id)
    for (const { node, note } of range.replicas) if (note !== 'ok') sentences.push(`The replica on ${node}: ${note}`)
    return { range, nodes, sentences: sentences.map((sentence) => names.inText(sentence)) }
  }

  async #queryNode(member: Member, query: RangeQuery, pages: Map<string, ToldPage>): Promise<AskedNode> {
    const { id, state, self } = member
    const name = this.#options.names.of(id)
    const outcome = (error: string | null): AskedNode => ({ name, id, state, error })
    if (state === 'dead') return outcome(`it is ${shownState(member)}`)
    try {
      const page = self ? pageOf(this.#options.ranges(), query) : await this.#queryRemote(id, query)
      pages.set(id, page)
      return outcome(null)
    } catch (error) {
      if (!(error instanceof BrokerError)) throw error
      return outcome(this.#options.names.inText(error.message))
    }
  }

  async #queryRemote(id: HostId, query: RangeQuery): Promise<ToldPage> {
    const page = (await this.#options.control.ask(id, { ask: RANGES_REQUEST, ...query })) as Partial<ToldPage>
    if (!Array.isArray(page.ranges)) throw new BrokerError('UNAVAILABLE', 'The node sent an invalid response')
    return page as ToldPage
  }
}

/** Parses another node's query and clamps its page size. */
function queryOf({ service, id, after, limit }: Question): RangeQuery {
  const text = (value: unknown) => (typeof value === 'string' ? value : null)
  const most = typeof limit === 'number' && limit >= 1 ? Math.min(PAGE_MAX, Math.floor(limit)) : PAGE_MAX
  return { service: text(service), id: text(id), after: text(after) ?? '', limit: most }
}
