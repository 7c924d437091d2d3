import { BrokerError } from '../../base/errors.ts'
import type { Clock } from '../../base/time/clock.ts'
import type { Member } from '../../cluster/member-list.ts'
import type { NodeNames } from '../../cluster/node-names.ts'
import { shownState } from '../../cluster/underlay/index.ts'
import type { NodeId } from '../../domain/ids.ts'
import { type ClusterState, explain, type Rules } from '../../kv/balance/index.ts'
import type { ReportedRange } from '../../kv/controller/store-reports.ts'
import type { RangeStats } from '../../kv/store/health/metrics.ts'
import { NoResponse, untilKnown } from '../../rpc/no-response.ts'
import {
  mergePages,
  pageOf,
  type QueriedNode,
  type RangeInfo,
  type RangeList,
  type RangeQuery,
  type ReplicaReportPage,
  rangeOf,
} from './views.ts'

export interface RangeCollectorOptions {
  nodes: { replicas(node: NodeId, query: RangeQuery): Promise<ReplicaReportPage> }
  members(): readonly Member[]
  /**
   * Whether a store belongs to a worker process rather than to a node's main process. The copies of ranges in worker
   * processes are not listed as replicas.
   */
  isWorker?(store: string): boolean
  names: NodeNames
  /** Returns the statistics of this store's replicas. */
  ranges(): RangeStats[]
  gossiped(): ReportedRange[]
  /** Returns the view of the whole cluster that the balancers use. */
  clusterState(): ClusterState
  rules(): Rules
  clock: Clock
}

export interface RangeExplanation {
  range: RangeInfo
  nodes: QueriedNode[]
  sentences: string[]
}

/** Maximum number of ranges in one page of a range listing. */
export const PAGE_MAX = 1_000

/** Collects range state from all nodes. Results name the nodes that did not respond. */
export class RangeCollector {
  readonly #options: RangeCollectorOptions

  constructor(options: RangeCollectorOptions) {
    this.#options = options
  }

  async list(query: RangeQuery): Promise<RangeList> {
    const { members, names, gossiped, isWorker } = this.#options
    const targets = members().filter(({ state }) => state !== 'left')
    const pages = new Map<string, ReplicaReportPage>()
    const nodes = await Promise.all(targets.map((member) => this.#queryNode(member, query, pages)))
    const { groups, next } = mergePages(pages, gossiped(), query)
    const nameOf = (store: string) => names.of(store)
    const ranges = groups.map((group) => rangeOf(group, nameOf, (store) => pages.has(store)))
    for (const range of ranges) range.replicas = range.replicas.filter(({ id }) => !isWorker?.(id))
    return { nodes, ranges, next }
  }

  /** Returns one range. Throws NOT_FOUND if every node reports that it does not know the range. */
  range(id: string): Promise<{ range: RangeInfo; nodes: QueriedNode[] }> {
    return untilKnown(this.#options.clock, `find range "${id}"`, async () => {
      const { ranges, nodes } = await this.list({ service: null, id, after: '', limit: 1 })
      if (ranges[0] !== undefined) return { range: ranges[0], nodes }
      const silent = nodes.filter(({ error }) => error !== null).map(({ name }) => ({ node: name }))
      if (silent.length > 0) return new NoResponse(silent)
      throw new BrokerError('NOT_FOUND', `There is no range "${id}"`)
    })
  }

  async explain(id: string): Promise<RangeExplanation> {
    const { names, clusterState, rules, clock } = this.#options
    const { range, nodes } = await this.range(id)
    const sentences = explain(clusterState(), clock.now(), rules(), id)
    for (const { node, note } of range.replicas) if (note !== 'ok') sentences.push(`The replica on ${node}: ${note}`)
    return { range, nodes, sentences: sentences.map((sentence) => names.replaceIds(sentence)) }
  }

  /**
   * Returns one page of this node's replicas. If the requested page size is below 1 or too large, the maximum is used.
   */
  localReplicas(query: RangeQuery): ReplicaReportPage {
    const limit = query.limit >= 1 ? Math.min(PAGE_MAX, Math.floor(query.limit)) : PAGE_MAX
    return pageOf(this.#options.ranges(), { ...query, limit })
  }

  async #queryNode(member: Member, query: RangeQuery, pages: Map<string, ReplicaReportPage>): Promise<QueriedNode> {
    const { id, state } = member
    const name = this.#options.names.of(id)
    const outcome = (error: string | null): QueriedNode => ({ name, id, state, error })
    if (state === 'dead') return outcome(`it is ${shownState(member)}`)
    try {
      pages.set(id, await this.#options.nodes.replicas(id, query))
      return outcome(null)
    } catch (error) {
      if (!(error instanceof BrokerError)) throw error
      return outcome(this.#options.names.replaceIds(error.message))
    }
  }
}
