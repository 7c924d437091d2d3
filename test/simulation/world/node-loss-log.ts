import type { World } from '../simulator/world.ts'
import type { Machine } from './node.ts'

interface Span {
  fromMs: number
  untilMs: number
}

/** Records when nodes died, and when each node considered another one dead. */
export class NodeLossLog {
  readonly #world: World
  readonly #deaths: { machine: Machine; atMs: number }[] = []
  readonly #absences: (Span & { by: Machine; host: string })[] = []
  /** The nodes that each running node currently considers alive. */
  readonly #alive = new Map<Machine, readonly string[]>()

  constructor(world: World) {
    this.#world = world
  }

  died(machine: Machine): void {
    const atMs = this.#world.elapsedMs
    this.#deaths.push({ machine, atMs })
    this.#alive.delete(machine)
    for (const absence of this.#absences) if (absence.by === machine) absence.untilMs = Math.min(absence.untilMs, atMs)
  }

  sees(by: Machine, alive: readonly string[]): void {
    const nowMs = this.#world.elapsedMs
    for (const absence of this.#absences) {
      if (absence.by === by && alive.includes(absence.host)) absence.untilMs = Math.min(absence.untilMs, nowMs)
    }
    for (const host of this.#alive.get(by) ?? []) {
      if (!alive.includes(host)) this.#absences.push({ by, host, fromMs: nowMs, untilMs: Number.POSITIVE_INFINITY })
    }
    this.#alive.set(by, alive)
  }

  /** When the node first died at or after `fromMs`; infinite if it did not. */
  firstDeathMs(machine: Machine, fromMs: number): number {
    const death = this.#deaths.find((each) => each.machine === machine && each.atMs >= fromMs)
    return death?.atMs ?? Number.POSITIVE_INFINITY
  }

  diedBetween(machine: Machine, fromMs: number, untilMs: number): boolean {
    return this.#deaths.some((death) => death.machine === machine && death.atMs >= fromMs && death.atMs <= untilMs)
  }

  /** Whether the first node considered the second one dead at any time in the span. */
  consideredDead(one: Machine, { hostId }: Machine, span: Span): boolean {
    return this.#absences.some(({ by, host, fromMs, untilMs }) => {
      return by === one && host === hostId && fromMs <= span.untilMs && untilMs >= span.fromMs
    })
  }
}
