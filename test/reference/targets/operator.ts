/** What an operator and a back end do through the HTTP API. The simulated and the real cluster share it. */
import type { BatchMessage, BatchResult, Tenant, TenantSetup } from './target.ts'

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
  /** Sends a request to the node with this index. Rejects unless it succeeds. */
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
        const { connections } = (await cluster.call(node, { ...route, method: 'GET' })) as { connections: number }
        return connections === 0
      })
      await cluster.call(node, { ...route, method: 'DELETE' })
    })
  }

  restart(place: number): Promise<void> {
    return this.#inTurn(() => this.#cluster.restart(this.#nodeAt(place)))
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

/** A full queue shares the code OVERLOADED with other failures, so only its text identifies it. */
function resultOf({ code, error }: Outcome): BatchResult {
  if (error === undefined) return 'accepted'
  const isQueueFull = code === 'OVERLOADED' && /Cannot queue a message: .* is full/.test(error)
  return isQueueFull || code === 'QUOTA_EXCEEDED' ? 'refused' : 'unknown'
}
