/** What an operator and a back end do through the HTTP API. The simulated and the real cluster share it. */

import type { DrainInfo } from '../../../../src/features/maintenance/drain.ts'
import { splitKeysOf } from '../../../../src/runtime/split-points.ts'
import type { BatchMessage, BatchResult, Target, Tenant, TenantSetup } from './target.ts'

/** A program is over sooner than a drain's notice, so its steps would never meet the disconnects. */
export const NO_NOTICE = 'mqtt.rebalance.noticeSeconds=0'

export interface ApiCall {
  method: 'GET' | 'PUT' | 'POST' | 'DELETE'
  /** The route's path below `/api/v1`, with a `:name` for each of `params`. */
  path: string
  params: Record<string, string>
  body?: object
}

export interface OperatedCluster {
  /** The names of the nodes. */
  names: readonly string[]
  /** How long a node's count of connections may lag behind its workers. */
  reportLagMs: number
  /** Sends a request to the node with this index. Rejects unless it succeeds, with the error's `code` or the response's text. */
  call(node: number, request: ApiCall): Promise<unknown>
  /** Stops the node with this index, starts it again, and waits until all nodes are ready. */
  restart(node: number): Promise<void>
  until(what: string, condition: () => Promise<boolean>): Promise<unknown>
  sleep(ms: number): Promise<unknown>
}

interface Outcome {
  code?: string
  error?: string
}

export const SERVICES = ['dist', 'inbox', 'retain'] as const
type Service = (typeof SERVICES)[number]

export interface Range {
  id: string
  service: string
  /** The first key in hexadecimal, or null for the first range of a service. */
  start: string | null
  end: string | null
  term: number
  leader: { node: string } | null
}

/** A target whose ranges a test can inspect. */
export type ClusterTarget = Target & Pick<Operator, 'ranges'>

/** The topic and the client id at which a tenant's keys are split. */
interface Cut {
  topic: string
  clientId: string
}

/** Moves each leader on by a number of nodes, or leaves each service with at most one boundary. */
type Rebalance = { transferBy: number } | { cut: Cut | null }

const REBALANCES: readonly Rebalance[] = [
  { transferBy: 1 },
  { transferBy: 2 },
  { cut: { topic: 't/b', clientId: 'b' } },
  { cut: { topic: 't/c', clientId: 'away2' } },
  { cut: { topic: 't/e', clientId: 'd' } },
  { cut: null },
]

/** The refusals of a range operation that competes with a balancer, an election or the previous operation. */
const LOST_RACE = /\b(CONFLICT|NOT_LEADER|NO_QUORUM|NOT_FOUND)\b/

/** Changes the cluster one step at a time, because two nodes that stop together would be a failure. */
export class Operator {
  readonly #cluster: OperatedCluster
  #lastStep: Promise<unknown> = Promise.resolve()
  #tenants = 0

  constructor(cluster: OperatedCluster) {
    this.#cluster = cluster
  }

  async createTenant(setup: TenantSetup): Promise<Omit<Tenant, 'dial'>> {
    const tenant = `t${++this.#tenants}`
    if (!isEmpty(setup)) await this.#inTurn(() => this.#store(tenant, setup))
    return {
      login: { username: `${tenant}/u` },
      prefix: '',
      publishBatch: (place, messages) => this.#publishBatch(tenant, this.#nodeAt(place), messages),
    }
  }

  /** Does nothing in a cluster of one, where the broker refuses a drain. */
  async drain(place: number): Promise<void> {
    const cluster = this.#cluster
    if (cluster.names.length === 1) return
    const node = this.#nodeAt(place)
    const route = { path: '/drain/:node', params: { node: cluster.names[node]! } }
    await this.#inTurn(async () => {
      await cluster.call(node, { ...route, method: 'POST', body: {} })
      await cluster.sleep(cluster.reportLagMs)
      await cluster.until(`${route.params.node} has no clients`, async () => {
        const { connections, inNotice } = (await cluster.call(node, { ...route, method: 'GET' })) as DrainInfo
        return connections === 0 && !inNotice
      })
      await cluster.call(node, { ...route, method: 'DELETE' })
    })
  }

  restart(place: number): Promise<void> {
    return this.#inTurn(() => this.#cluster.restart(this.#nodeAt(place)))
  }

  /** Changes the ranges of all three services at the same time. A transfer does nothing in a cluster of one. */
  rebalance(choice: number): Promise<void> {
    const rebalance = REBALANCES[choice % REBALANCES.length]!
    const tenant = `t${this.#tenants}`
    return this.#inTurn(async () => {
      if ('transferBy' in rebalance) {
        await Promise.all(SERVICES.map((service) => this.#transfer(service, rebalance.transferBy)))
        return
      }
      // Otherwise the balancer would merge the ranges ten minutes later, during an unrelated program.
      const rule = { path: '/balancers/rules/:name', params: { name: 'enabled.merge' }, body: { value: false } }
      await this.#cluster.call(0, { ...rule, method: 'PUT' })
      const { cut } = rebalance
      await Promise.all(SERVICES.map((service) => this.#resize(service, cut && keyOf(service, tenant, cut))))
    })
  }

  /** Returns the ranges of a service in key order. */
  async ranges(service: Service): Promise<Range[]> {
    const { ranges } = (await this.#cluster.call(0, { method: 'GET', path: '/ranges', params: {} })) as {
      ranges: Range[]
    }
    // With workers, the list may still contain a range that has been merged away, so follow the boundaries.
    const from = (key: string | null): Range[] => {
      const range = ranges.find((each) => each.service === service && each.start === key)
      return range === undefined ? [] : [range, ...(range.end === null ? [] : from(range.end))]
    }
    return from(null)
  }

  async #transfer(service: Service, by: number): Promise<void> {
    const { names } = this.#cluster
    if (names.length === 1) return
    for (const { id, leader } of await this.ranges(service))
      if (leader !== null) await this.#act(id, 'transfer', { to: names[this.#nodeAt(names.indexOf(leader.node) + by)] })
  }

  /** Merges the service's ranges, so that they do not pile up, and then splits the result at `at` unless that is null. */
  async #resize(service: Service, at: string | null): Promise<void> {
    const [first, ...others] = await this.ranges(service)
    for (const _ of others) if (!(await this.#act(first!.id, 'merge', {}))) return
    if (at !== null) await this.#act(first!.id, 'split', { at })
  }

  /** Returns false if the operation lost a race. */
  async #act(id: string, act: 'transfer' | 'split' | 'merge', body: object): Promise<boolean> {
    try {
      await this.#cluster.call(0, { method: 'POST', path: '/ranges/:id/:act', params: { id, act }, body })
      return true
    } catch (error) {
      if (LOST_RACE.test((error as { code?: string }).code ?? String(error))) return false
      throw error
    }
  }

  async #store(tenant: string, { settings, moves }: TenantSetup): Promise<void> {
    const put = (node: number, name: string, body: object) =>
      this.#cluster.call(node, { method: 'PUT', path: `/tenants/:tenant/${name}`, params: { tenant }, body })
    // A change of settings waits only for the processes of the node that receives it, so each node gets the request.
    if (Object.keys(settings).length > 0)
      for (const node of this.#cluster.names.keys()) await put(node, 'settings', { settings })
    const rules = Object.entries(moves).map(([filter, topic], i) => ({ name: `move-${i}`, filter, set: { topic } }))
    if (rules.length === 0) return
    const { unreachable } = (await put(0, 'rules', { rules })) as { unreachable: string[] }
    if (unreachable.length > 0) throw new Error(`The rules of tenant ${tenant} have not reached ${unreachable}`)
  }

  async #publishBatch(tenant: string, node: number, messages: readonly BatchMessage[]): Promise<BatchResult[]> {
    const request = { path: '/tenants/:tenant/publish/batch', params: { tenant }, body: { messages } }
    try {
      const { outcomes } = (await this.#cluster.call(node, { ...request, method: 'POST' })) as { outcomes: Outcome[] }
      return outcomes.map(resultOf)
    } catch {
      return messages.map(() => 'unknown')
    }
  }

  #nodeAt(place: number): number {
    return place % this.#cluster.names.length
  }

  #inTurn(step: () => Promise<void>): Promise<void> {
    const done = this.#lastStep.then(step)
    this.#lastStep = done.catch(() => {})
    return done
  }
}

export function isEmpty({ settings, moves }: TenantSetup): boolean {
  return Object.keys(settings).length + Object.keys(moves).length === 0
}

function keyOf(service: Service, tenant: string, { topic, clientId }: Cut): string {
  const point = { dist: { filter: topic }, inbox: { clientId }, retain: { topic } }[service]
  return Buffer.from(splitKeysOf(service, [{ tenant, ...point }])[0]!).toString('hex')
}

/** A full queue shares the code OVERLOADED with other failures, so only its text identifies it. */
function resultOf({ code, error }: Outcome): BatchResult {
  if (error === undefined) return 'accepted'
  const isQueueFull = code === 'OVERLOADED' && /Cannot queue a message: .* is full/.test(error)
  return isQueueFull || code === 'QUOTA_EXCEEDED' ? 'refused' : 'unknown'
}
