import { assert } from '../base/assert.ts'
import { isPromise } from '../base/scheduling/is-promise.ts'
import type { TenantId } from '../domain/ids.ts'
import type { RetainObserver } from './observer.ts'
import { RetainQuota } from './quota.ts'
import type { RetainRanges } from './ranges.ts'
import type { LastValueResult, LastValueStep } from './store/last-value.ts'
import { lastValueTenant, topicKey } from './store/schema.ts'

/** The client of the records of rules with `changed`. */
export class LastValues {
  readonly #ranges: RetainRanges
  readonly #quota: RetainQuota
  readonly #observer: RetainObserver

  constructor(ranges: RetainRanges, observer: RetainObserver) {
    this.#observer = observer
    this.#ranges = ranges
    this.#quota = new RetainQuota(ranges)
  }

  /** Returns the number of records in these ranges. */
  count(led: ReadonlySet<string>): number {
    return this.#observer.countLastValues(led)
  }

  /** Drops the cached usage of a deleted tenant. */
  forget(tenant: TenantId): void {
    this.#quota.forget(lastValueTenant(tenant))
  }

  /** Resolves when the step is committed. The steps on one record are applied in call order. */
  async step(tenant: TenantId, name: string, step: LastValueStep, recordsMax: number): Promise<LastValueResult> {
    const owner = lastValueTenant(tenant)
    const key = topicKey(owner, name)
    const rest = this.#quota.limitsFor(owner, key, { topicsMax: recordsMax, bytesMax: Infinity })
    const { topicsMax } = isPromise(rest) ? await rest : rest
    const response = await this.#ranges.mutate(key, { type: 'last-value', key, step, topicsMax })
    assert(response.type === 'last-value', 'A response has the type of its command')
    this.#quota.note(owner, key, response.usage)
    return response.result
  }
}
