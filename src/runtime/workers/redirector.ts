import type { DrainOrder, RedirectControl, RedirectRequest } from '../../mqtt/index.ts'
import type { WorkerPool } from './pool.ts'

/** Divides the drain or rebalance of a node among its processes, in proportion to their connections. */
export class NodeRedirector implements RedirectControl {
  readonly #main: { redirector: RedirectControl; readonly connections: number }
  readonly #pool: WorkerPool

  constructor(main: { redirector: RedirectControl; readonly connections: number }, pool: WorkerPool) {
    this.#main = main
    this.#pool = pool
  }

  get progress(): RedirectControl['progress'] {
    const all = [this.#main.redirector.progress, ...this.#pool.reports.map(({ moving }) => moving)]
    return { left: sum(all.map(({ left }) => left)), moved: sum(all.map(({ moved }) => moved)) }
  }

  begin(request: RedirectRequest): void {
    if (this.#pool.draining) return
    const [own, ...others] = divideRequest(request, this.#loads())
    this.#main.redirector.begin(own!)
    for (const [i, process] of this.#pool.processes.entries()) {
      process.send({ type: 'move', request: others[i]! })
      // The caller reads the progress before the worker's next report.
      if (process.report !== null) process.report.moving = { left: others[i]!.count, moved: 0 }
    }
  }

  stop(): void {
    if (this.#pool.draining) return
    this.#main.redirector.stop()
    for (const process of this.#pool.processes) {
      process.send({ type: 'move', request: null })
      if (process.report !== null) process.report.moving.left = 0
    }
  }

  drain(drain: DrainOrder): void {
    this.#pool.draining = true
    const loads = this.#loads()
    const [own, ...others] = divideRequest({ ...drain, count: sum(loads), keep: 0 }, loads)
    // While the node is being drained, it is the main process that redirects every newly arriving client. So it gets
    // the full list of target nodes, whereas each worker process gets only a part.
    this.#main.redirector.drain({ ...drain, perSecond: own!.perSecond })
    for (const [i, process] of this.#pool.processes.entries()) {
      process.send({ type: 'drain', drain: { isSlow: drain.isSlow, ...others[i]! } })
      if (process.report !== null) process.report.moving = { left: others[i]!.count, moved: 0 }
    }
  }

  reopen(): void {
    this.#pool.draining = false
    this.#main.redirector.reopen()
    for (const process of this.#pool.processes) process.send({ type: 'drain', drain: null })
  }

  #loads(): number[] {
    return [this.#main.connections, ...this.#pool.processes.map(({ load }) => load)]
  }
}

/**
 * Divides a request to redirect clients to other nodes among this node's processes. Each process gets a share of the
 * clients and of the target nodes, in proportion to its connection count (`loads`).
 */
export function divideRequest({ count, keep, perSecond, to }: RedirectRequest, loads: number[]): RedirectRequest[] {
  const total = Math.max(1, sum(loads))
  let before = 0
  return loads.map((load) => {
    const [from, until] = [before, before + load].map((bound) => Math.round((count * bound) / total)) as [
      number,
      number,
    ]
    before += load
    let offset = 0
    const targets = to.flatMap(({ reference, count }) => {
      const share = Math.min(until, offset + count) - Math.max(from, offset)
      offset += count
      return share > 0 ? [{ reference, count: share }] : []
    })
    const own = until - from
    // Each process gets a share of the allowed redirects per second. Count an empty process as having one connection,
    // because a new client may be about to reach it and must then be redirected too.
    const rate = (perSecond * Math.max(1, load)) / total
    return {
      count: own,
      keep: Math.max(0, Math.min(load - own, Math.floor((keep * load) / total))),
      perSecond: rate,
      to: targets,
    }
  })
}

function sum(values: readonly number[]): number {
  return values.reduce((total, value) => total + value, 0)
}
