import { BrokerError } from '../../base/errors.ts'
import type { Logger } from '../../base/logging.ts'
import { type Clock, sleep } from '../../base/time/clock.ts'
import { NOT_FORMED } from '../../cluster/feature-gates.ts'
import { type ClusterState, firstVoters, type Rules } from '../balance/index.ts'
import type { KeySpace } from '../client/client.ts'
import { LAZY_KEY_SPACES, type LazyKeySpaceName } from '../key-spaces.ts'
import type { MetaObserver, Setting } from '../meta/index.ts'
import type { RangeDescriptor } from '../range/coprocessor.ts'
import { initialDescriptors } from '../store/lifecycle/bootstrap.ts'
import type { Store } from '../store/store.ts'
import type { MetaRanges } from './bootstrap.ts'
import { decodeFirstVoters, encodeFirstVoters, KEY_SPACES_SECTION } from './key-space-record.ts'

export interface KeySpaceOptions {
  self: string
  incarnation: number
  meta: Pick<MetaRanges, 'mutate' | 'query'>
  local: MetaObserver
  store: Pick<Store, 'joinFirstRange'>
  /** Whether this node has always been the cluster's only member. */
  isLonely(): boolean
  clusterState(): ClusterState
  rules(): Rules
  clock: Clock
  log: Logger
  defer(callback: () => void): void
}

/** The meta range is never split, so any key routes to it. */
const ANY_KEY = new Uint8Array(1)
/** Maximum time in ms to wait for this node's view of the cluster to catch up. */
const CATCH_UP_MS_MAX = 5_000
const POLL_MS = 10
/** The time in ms that the first range may take to elect a leader and appear in gossip. */
const STARTING_MS = 3_000

/**
 * Creates a key space on first use. One compare-and-set in the meta range names the voters of the first range, and
 * each voter creates its own replica when it sees that record. No later step depends on the node that proposed it.
 */
export class MetaKeySpace implements KeySpace {
  readonly #name: LazyKeySpaceName
  readonly #options: KeySpaceOptions
  #creating: Promise<void> | null = null
  #startingUntilMs = Number.NEGATIVE_INFINITY

  constructor(name: LazyKeySpaceName, options: KeySpaceOptions) {
    this.#name = name
    this.#options = options
    options.local.follow((change) => {
      if (change.type !== 'setting' || change.setting.section !== KEY_SPACES_SECTION) return
      if (change.setting.name !== name) return
      this.#startingUntilMs = options.clock.monotonic() + STARTING_MS
      // Deferred, because the store loop is in the middle of applying an entry.
      options.defer(() => this.join())
    })
  }

  get exists(): boolean {
    return this.#record() !== null
  }

  async confirm(): Promise<boolean> {
    if (this.exists) return true
    const query = { type: 'setting', section: KEY_SPACES_SECTION, name: this.#name } as const
    const result = await this.#options.meta.query(ANY_KEY, query)
    return result.type === 'setting' && result.setting !== null
  }

  ensure(): Promise<void> {
    if (this.#creating === null && this.exists) return Promise.resolve()
    this.#creating ??= this.#create().finally(() => {
      this.#creating = null
    })
    return this.#creating
  }

  /** Returns the first range while it is too new to be in gossip, so that it is not mistaken for a lost range. */
  starting(): RangeDescriptor[] {
    const record = this.#options.clock.monotonic() < this.#startingUntilMs ? this.#record() : null
    if (record === null) return []
    const stores = decodeFirstVoters(record.value).map(({ store }) => store)
    return initialDescriptors(this.#name, { splits: [], stores })
  }

  /** Creates this node's replica of the first range, if it is one of the voters and has never had that replica. */
  join(): void {
    const { self, incarnation, store, isLonely } = this.#options
    const record = this.#record()
    const voters = record === null ? [] : decodeFirstVoters(record.value)
    const own = voters.find((voter) => voter.store === self)
    if (own === undefined) return
    const stores = voters.map((voter) => voter.store)
    store.joinFirstRange(this.#name, stores, own.incarnation === incarnation || isLonely())
  }

  #record(): Setting | null {
    return this.#options.local.state.setting(KEY_SPACES_SECTION, this.#name)
  }

  async #create(): Promise<void> {
    const { meta, local, log, clusterState, rules } = this.#options
    const name = this.#name
    const { role } = LAZY_KEY_SPACES[name]
    await this.#catchUp()
    if (this.exists) return
    if (!local.state.isFormed) throw this.#unavailable(NOT_FORMED)
    // A node that has just started may not know all members yet, and would choose too few voters. The ranges of the
    // role's own key space name the stores that matter, even those that are down.
    const knowsRanges = () => clusterState().gaps?.includes(role) !== true
    if (!(await this.#until(knowsRanges))) throw this.#unavailable(`a range of "${role}" has no reachable replica`)
    const stores = firstVoters(clusterState(), rules(), name)
    if (stores.length === 0) throw this.#unavailable(`no live node has "${role}" in its node.roles`)
    const voters = stores.map((store) => ({ store, incarnation: local.state.members.get(store)?.incarnation ?? 0 }))
    const change = { section: KEY_SPACES_SECTION, name, value: encodeFirstVoters(voters), expected: 0 }
    const response = await meta.mutate(ANY_KEY, { type: 'set', changes: [change] })
    if (response.type === 'done') log.info({ service: name, voters: stores.length }, 'Key space created')
    else if (response.reason !== 'conflict') throw this.#unavailable(response.detail)
    if (!(await this.#until(() => this.exists))) throw this.#lagging()
  }

  /** Waits until the local metadata is current and includes this node's registration, which forms a new cluster. */
  async #catchUp(): Promise<void> {
    const { meta, local, self, incarnation } = this.#options
    const { revision } = await meta.query(ANY_KEY, { type: 'setting', section: KEY_SPACES_SECTION, name: this.#name })
    const isCurrent = () =>
      local.state.revision >= revision && local.state.members.get(self)?.incarnation === incarnation
    if (!(await this.#until(() => this.exists || isCurrent()))) throw this.#lagging()
  }

  /** Returns false if the condition does not hold within {@link CATCH_UP_MS_MAX}. */
  async #until(condition: () => boolean): Promise<boolean> {
    const { clock } = this.#options
    const untilMs = clock.monotonic() + CATCH_UP_MS_MAX
    while (!condition()) {
      if (clock.monotonic() >= untilMs) return false
      await sleep(clock, POLL_MS)
    }
    return true
  }

  #lagging(): BrokerError {
    return this.#unavailable("this node's copy of the cluster metadata is not up to date")
  }

  #unavailable(reason: string): BrokerError {
    return new BrokerError('UNAVAILABLE', `Cannot store "${this.#name}" data yet: ${reason}`)
  }
}
