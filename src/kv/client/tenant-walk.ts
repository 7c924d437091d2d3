import type { TenantId } from '../../domain/ids.ts'

/** Takes the step at `position`, or the first step if that is null. Returns the next position, or null at the end. */
export type WalkStage<Position> = (tenant: TenantId, position: Position | null) => Promise<Position | null>

/** A call takes at most this many steps, one after the other. A small tenant thus needs only one call. */
const STEPS_MAX = 8

/**
 * Walks through the stages of removing a tenant from a key space. It remembers its position, so that no step scans the
 * tombstones of earlier ones. The steps must be idempotent, because another node starts from the beginning.
 */
export class TenantWalk<Position = Uint8Array> {
  readonly #stages: readonly WalkStage<Position>[]
  readonly #unfinished = new Map<TenantId, { stage: number; position: Position | null }>()

  constructor(...stages: WalkStage<Position>[]) {
    this.#stages = stages
  }

  /** Takes the next steps, and returns whether the walk has ended. The call after that starts a new walk. */
  async advance(tenant: TenantId): Promise<boolean> {
    let { stage, position } = this.#unfinished.get(tenant) ?? { stage: 0, position: null }
    for (let steps = 0; steps < STEPS_MAX; steps++) {
      position = await this.#stages[stage]!(tenant, position)
      if (position === null && ++stage === this.#stages.length) {
        this.forget(tenant)
        return true
      }
      this.#unfinished.set(tenant, { stage, position })
    }
    return false
  }

  forget(tenant: TenantId): void {
    this.#unfinished.delete(tenant)
  }
}
