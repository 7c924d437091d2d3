import { heapCapacity } from '../../base/collections/capacity.ts'
import { BackgroundTask } from '../../base/scheduling/background-task.ts'
import type { Clock, Random } from '../../base/time/clock.ts'
import type { TenantId } from '../../domain/ids.ts'
import { FairPool, remoteHolder, type Share } from '../../rpc/access/fair-pool.ts'
import type { MessageTap } from '../routing/dispatcher.ts'
import type { PublicationSource } from '../routing/publication.ts'
import { LiveTree } from './live-tree.ts'
import { Reservoir } from './reservoir.ts'

/** Maximum number of tenants for which one node counts messages by topic at the same time. */
const TREES_MAX = 8
/**
 * Maximum number of topic filters for which one node samples messages at a time. Every published message is matched
 * against its tenant's sampled filters.
 */
const SAMPLES_MAX = 32
/**
 * How long a node keeps counting messages per topic (`TREE_LEASE_MS`) or sampling messages (`SAMPLE_LEASE_MS`) after an
 * operator last polled the results.
 */
const TREE_LEASE_MS = 60_000
const SAMPLE_LEASE_MS = 5_000
const TICK_MS = 1_000

interface Lease<Value> {
  tenant: TenantId
  /**
   * Identifies what an operator is watching: the tenant when counting messages per topic, or a viewer id and topic
   * filter when sampling messages.
   */
  key: string
  value: Value
  untilMs: number
  share: Share | null
}

/**
 * Counts and samples the messages published on this node, for operators who watch topics. Observation stops on its own
 * unless a reader keeps polling, so a crashed reader leaves nothing behind. While nothing is observed, the router does
 * not call the sampler.
 */
export class MessageSampler implements MessageTap {
  readonly #router: { tap: MessageTap | null }
  readonly #clock: Clock
  readonly #random: Random
  readonly #ticks: BackgroundTask
  #trees: Lease<LiveTree>[] = []
  #samples: Lease<Reservoir>[] = []
  readonly #pool = new FairPool({
    capacity: SAMPLES_MAX,
    reserve: SAMPLES_MAX / 4,
    preemptible: true,
    refusal: `Cannot sample messages: the limit of ${SAMPLES_MAX} concurrent sampling streams is reached, or the rest is reserved`,
  })

  constructor(router: { tap: MessageTap | null }, clock: Clock, random: Random) {
    this.#router = router
    this.#clock = clock
    this.#random = random
    this.#ticks = new BackgroundTask(clock, () => this.#tick())
  }

  observe(tenant: TenantId, topic: string, source: PublicationSource): void {
    const trees = this.#trees
    for (let i = 0; i < trees.length; i++) if (trees[i]!.tenant === tenant) trees[i]!.value.count(topic, source)
    const samples = this.#samples
    for (let i = 0; i < samples.length; i++) if (samples[i]!.tenant === tenant) samples[i]!.value.offer(topic, source)
  }

  /**
   * Returns the tree that counts a tenant's messages by topic, creating it if needed. If the node already has the
   * maximum number of trees, the least recently read one is discarded.
   */
  tree(tenant: TenantId): LiveTree {
    return this.#renew(this.#trees, tenant, tenant, TREE_LEASE_MS, () => {
      if (this.#trees.length >= heapCapacity(TREES_MAX)) this.#trees.sort((a, b) => b.untilMs - a.untilMs).pop()
      return { value: new LiveTree(this.#clock.monotonic()), share: null }
    })
  }

  /**
   * Returns the sample of published messages that match `filter`, collected for the viewer `id`. Starts a new sample if
   * there is none. At the node's limit, a sample of the tenant that has the most is evicted first.
   */
  sample(tenant: TenantId, id: string, filter: string, byTenantToken = false): Reservoir {
    return this.#renew(this.#samples, tenant, `${id}\0${filter}`, SAMPLE_LEASE_MS, () => {
      const share = this.#pool.take(remoteHolder(tenant, byTenantToken), 1, () => {
        this.#samples.splice(
          this.#samples.findIndex((lease) => lease.share === share),
          1,
        )
      })
      return { value: new Reservoir(filter, this.#random), share }
    })
  }

  /** Drops the tree and the samples of a deleted tenant. */
  forget(tenant: string): void {
    for (const lease of this.#samples) if (lease.tenant === tenant) lease.share?.release()
    this.#samples = this.#samples.filter((lease) => lease.tenant !== tenant)
    this.#trees = this.#trees.filter((lease) => lease.tenant !== tenant)
  }

  #renew<Value>(
    leases: Lease<Value>[],
    tenant: TenantId,
    key: string,
    leaseMs: number,
    create: () => Pick<Lease<Value>, 'value' | 'share'>,
  ): Value {
    let lease = leases.find((each) => each.tenant === tenant && each.key === key)
    if (lease === undefined) {
      lease = { tenant, key, untilMs: 0, ...create() }
      leases.push(lease)
    }
    lease.untilMs = this.#clock.monotonic() + leaseMs
    if (this.#router.tap === null) {
      this.#router.tap = this
      this.#ticks.wake(TICK_MS)
    }
    return lease.value
  }

  #tick(): number | null {
    const nowMs = this.#clock.monotonic()
    this.#trees = this.#trees.filter(({ untilMs }) => untilMs > nowMs)
    for (const { untilMs, share } of this.#samples) if (untilMs <= nowMs) share?.release()
    this.#samples = this.#samples.filter(({ untilMs }) => untilMs > nowMs)
    for (const { value } of this.#trees) value.tick(nowMs)
    if (this.#trees.length + this.#samples.length > 0) return TICK_MS
    this.#router.tap = null
    return null
  }
}
