import { BackgroundTask } from '../base/scheduling/background-task.ts'
import { type Clock, within } from '../base/time/clock.ts'
import type { FeatureConfiguration, PendingDefinition } from '../features/descriptor.ts'
import type { MetaAccess } from '../kv/controller/meta-settings.ts'
import { isKeptClosed } from '../kv/meta/index.ts'
import type { Barrier, Barriers } from '../mqtt/index.ts'
import type { DefinitionBarriers } from '../runtime/workers/messages.ts'

/** The time that a start or a reload waits for its definitions to take effect, which needs a quorum. */
export const CONFIGURED_MS_MAX = 5_000
const CHECK_MS = 50
/** The interval between checks once every pending definition has its barrier. */
const RECHECK_MS = 500
const SOURCE = 'configuration'

interface Parts {
  configurations: readonly Pick<FeatureConfiguration, 'pending'>[]
  local: MetaAccess['local']
  barriers: Barriers
  /** Passes each change on to the workers. */
  changed(update: DefinitionBarriers): void
  clock: Clock
}

/**
 * Refuses the publishes that a definition in this node's configuration file should handle, while it is not in effect. A
 * definition first gets {@link CONFIGURED_MS_MAX}, for which its start or reload waits, so an ordinary change refuses
 * nothing. One that the cluster has refused is only reported: retrying publishers would wait until an operator acts.
 * No timer runs while nothing is pending.
 */
export class PendingDefinitions {
  readonly #parts: Parts
  readonly #checks: BackgroundTask
  readonly #unwatch: () => void
  readonly #waiting: (() => void)[] = []
  /** When each filter of a pending definition gets its barrier, in monotonic ms. */
  #dueMs = new Map<string, number>()
  #barriers: readonly Barrier[] = []

  constructor(parts: Parts) {
    this.#parts = parts
    this.#checks = new BackgroundTask(parts.clock, () => void this.#check(CONFIGURED_MS_MAX))
    this.#unwatch = parts.local.watch(() => this.#checks.hurry(CHECK_MS))
  }

  /** What is not in effect, and why. */
  get notices(): string[] {
    return this.#barriers.map(({ notice }) => notice)
  }

  /** Resolves when each definition is in effect, or has its barrier. */
  async settle(): Promise<void> {
    const settled = new Promise<void>((resolve) => this.#waiting.push(resolve))
    this.#check(CONFIGURED_MS_MAX)
    await within(this.#parts.clock, CONFIGURED_MS_MAX, settled)
    this.enforce()
  }

  /** Gives each pending definition its barrier now. */
  enforce(): void {
    this.#dueMs.clear()
    this.#check(0)
  }

  stop(): void {
    this.#unwatch()
    this.#checks.stop()
  }

  #check(graceMs: number): void {
    const { configurations, local, barriers, changed, clock } = this.#parts
    const nowMs = clock.monotonic()
    const dueMs = new Map<string, number>()
    const isDue = ({ subject, tenant }: PendingDefinition, filter: string) => {
      const key = JSON.stringify([subject, tenant, filter])
      dueMs.set(key, this.#dueMs.get(key) ?? nowMs + graceMs)
      return dueMs.get(key)! <= nowMs
    }
    const pending = configurations
      .flatMap((each) => each.pending())
      // A definition that waits for the end of an upgrade is in effect on no node, and must not stop the old traffic.
      .filter(({ gates }) => !gates.some((gate) => isKeptClosed(local.state, gate)))
    const due = pending.flatMap((each) => {
      if (each.problem !== undefined) return barrierOf(each, [])
      const filters = [...new Set(each.filters)].filter((filter) => isDue(each, filter))
      return filters.length === 0 ? [] : barrierOf(each, filters)
    })
    this.#dueMs = dueMs
    if (JSON.stringify(due) !== JSON.stringify(this.#barriers)) {
      this.#barriers = due
      barriers.set(SOURCE, due)
      changed({ barriers: due, revision: local.state.revision })
    }
    const isSettled = [...dueMs.values()].every((ms) => ms <= nowMs)
    if (isSettled) for (const resolve of this.#waiting.splice(0)) resolve()
    if (dueMs.size + due.length > 0) this.#checks.hurry(isSettled ? RECHECK_MS : CHECK_MS)
  }
}

/**
 * Returns the function with which a worker adopts the barriers of its main process. It keeps a lifted barrier until its own
 * copy of the metadata has the definition.
 */
export function followDefinitions(
  local: MetaAccess['local'],
  barriers: Barriers,
): (update: DefinitionBarriers) => void {
  let held = new Map<string, Barrier>()
  let latest: DefinitionBarriers | null = null
  const apply = () => {
    if (latest === null) return
    const isCurrent = local.state.revision >= latest.revision
    if (isCurrent) held = new Map()
    for (const barrier of latest.barriers) held.set(JSON.stringify(barrier), barrier)
    barriers.set(SOURCE, [...held.values()])
    if (isCurrent) latest = null
  }
  local.watch(apply)
  return (update) => {
    latest = update
    apply()
  }
}

function barrierOf(
  { subject, tenant, problem, filters: missed }: PendingDefinition,
  filters: readonly string[],
): Barrier {
  const cause = `${subject} is not in effect yet`
  const meanwhile =
    missed.length === 0
      ? 'so the change waits and the stored definition applies'
      : 'and publishes are served without it'
  const why =
    problem === undefined
      ? 'so matching publishes are refused: it cannot be stored without a quorum'
      : `${meanwhile}, because the cluster refuses it: ${problem}`
  const notice = `The configured ${subject} of tenant "${tenant}" is not in effect, ${why}`
  return { kind: 'configuration', tenants: [tenant], filters, refusesClients: false, cause, notice }
}
