import type { Clock, Random } from '../../base/clock.ts'
import { BrokerError } from '../../base/errors.ts'
import { chooseOwnerToEvict } from '../../base/fair-eviction.ts'
import type { TenantId } from '../../base/ids.ts'
import type { PublicationSource } from '../routing/publication.ts'
import type { MessageTap } from '../routing/router.ts'
import { LiveTree } from './live-tree.ts'
import { Reservoir } from './reservoir.ts'

/** Maximum tenants whose topics one node counts at a time. */
const TREES_MAX = 8
/** Maximum samples that one node collects at a time. Each message is matched against those of its tenant. */
const SAMPLES_MAX = 32
/** How long counting and sampling continue after the last read. */
const TREE_LEASE_MS = 60_000
const SAMPLE_LEASE_MS = 5_000
const TICK_MS = 1_000

interface Lease<Value> {
  tenant: TenantId
  /** The tenant of a tree; the reader's id and filter of a sample. */
  key: string
  value: Value
  untilMs: number
}

/**
 * Observes the messages that are published on this node, for operators who watch topics. Readers poll, and each read
 * renews a lease, so nothing is left behind by a reader that crashes. Without a lease, the router does not call the
 * sampler.
 */
export class MessageSampler implements MessageTap {
  readonly #router: { tap: MessageTap | null }
  readonly #clock: Clock
  readonly #random: Random
  #trees: Lease<LiveTree>[] = []
  #samples: Lease<Reservoir>[] = []

  constructor(router: { tap: MessageTap | null }, clock: Clock, random: Random) {
    this.#router = router
    this.#clock = clock
    this.#random = random
  }

  observe(tenant: TenantId, topic: string, source: PublicationSource): void {
    const trees = this.#trees
    for (let i = 0; i < trees.length; i++) if (trees[i]!.tenant === tenant) trees[i]!.value.count(topic, source)
    const samples = this.#samples
    for (let i = 0; i < samples.length; i++) if (samples[i]!.tenant === tenant) samples[i]!.value.offer(topic, source)
  }

  /** Returns the tenant's live topics. At the limit, the tree that has not been read for longest is discarded. */
  tree(tenant: TenantId): LiveTree {
    return this.#renew(this.#trees, tenant, tenant, TREE_LEASE_MS, () => {
      if (this.#trees.length >= TREES_MAX) this.#trees.sort((a, b) => b.untilMs - a.untilMs).pop()
      return new LiveTree(this.#clock.monotonic())
    })
  }

  /** Returns a reader's sample. At the limit, the tenant with the most samples loses one. */
  sample(tenant: TenantId, id: string, filter: string): Reservoir {
    return this.#renew(this.#samples, tenant, `${id}\0${filter}`, SAMPLE_LEASE_MS, () => {
      if (this.#samples.length >= SAMPLES_MAX) this.#evictSampleFor(tenant)
      return new Reservoir(filter, this.#random)
    })
  }

  #evictSampleFor(tenant: TenantId): void {
    const owners = this.#samples.map((lease) => lease.tenant)
    const most = chooseOwnerToEvict(owners, tenant)
    if (most === null) {
      throw new BrokerError('OVERLOADED', `Cannot sample messages: the limit of ${SAMPLES_MAX} samples is reached`)
    }
    this.#samples.splice(owners.lastIndexOf(most), 1)
  }

  #renew<Value>(leases: Lease<Value>[], tenant: TenantId, key: string, leaseMs: number, create: () => Value): Value {
    let lease = leases.find((each) => each.tenant === tenant && each.key === key)
    if (lease === undefined) {
      lease = { tenant, key, value: create(), untilMs: 0 }
      leases.push(lease)
    }
    lease.untilMs = this.#clock.monotonic() + leaseMs
    if (this.#router.tap === null) {
      this.#router.tap = this
      this.#scheduleTick()
    }
    return lease.value
  }

  #scheduleTick(): void {
    this.#clock.after(TICK_MS, () => {
      const nowMs = this.#clock.monotonic()
      this.#trees = this.#trees.filter(({ untilMs }) => untilMs > nowMs)
      this.#samples = this.#samples.filter(({ untilMs }) => untilMs > nowMs)
      for (const { value } of this.#trees) value.tick(nowMs)
      if (this.#trees.length + this.#samples.length > 0) this.#scheduleTick()
      else this.#router.tap = null
    })
  }
}
