import { BrokerError } from '../../base/errors.ts'
import type { ApiCaller } from './api-access.ts'

/** The party that is charged for its use of a {@link FairPool}. */
export interface Holder {
  key: string
  /** Only operators may use a pool's reserve. */
  isOperator: boolean
}

export function tenantHolder(tenant: string): Holder {
  return { key: tenant, isOperator: false }
}

/**
 * The holder for work on `tenant` that another node requested. That node reports only whether the caller's token is
 * restricted to the tenant, and older releases report nothing.
 */
export function remoteHolder(tenant: string, byTenantToken = false): Holder {
  return byTenantToken ? tenantHolder(tenant) : { key: `\0${tenant}`, isOperator: true }
}

/**
 * All tokens of a tenant are one holder, so that creating tokens gains it nothing. A cluster-wide token is an operator,
 * and a separate holder for each `tenant` that it acts on, because one back end may serve many tenants.
 */
export function holderOf(caller: ApiCaller, tenant = ''): Holder {
  return caller.tenant === null ? { key: `${caller.name}\0${tenant}`, isOperator: true } : tenantHolder(caller.tenant)
}

export interface FairPoolOptions {
  capacity: number
  /** The part of the capacity that tenants cannot use. */
  reserve: number
  /** Set if every share can be evicted. One tenant may then use all that is free, because others can reclaim it. */
  preemptible?: boolean
  /** Applies rule 2 to operators too. Set it if shares are never evicted, because one operator could then take all. */
  limitsOperators?: boolean
  /** In rule 2, one share counts as at most this much, so that a large one does not lock its holder out. */
  weightMax?: number
  /** Evicts a holder's oldest share instead of its newest. */
  evictsOldest?: boolean
  /** The message of the OVERLOADED error for a refused or evicted holder. */
  refusal: string
}

/** Ends the work that used a share, after the pool has reclaimed it. */
export type Evict = (error: BrokerError) => void

export interface Share {
  /** Protects the share from eviction, because its work can no longer be ended. */
  pin(): void
  /** Undoes {@link pin}. The share then counts as its holder's newest. */
  unpin(): void
  /** Changes the share's positive amount. A larger one is judged like a new share, and returns false if refused. */
  tryResize(amount: number): boolean
  /** Returns the share to the pool. Further calls do nothing. */
  release(): void
}

interface Account extends Holder {
  held: number
  /** What rule 2 counts of `held`. */
  weight: number
  /** The part of `held` that can be evicted. */
  reclaimable: number
  /** The holder's shares that can be evicted, oldest first. */
  evictable: Map<Share, Evict>
}

/**
 * Divides a number of slots or bytes between tenants and operators, by three rules:
 *
 * 1. Tenants together never hold the reserve.
 * 2. Unless the pool is preemptible, a tenant gets more only if it leaves free as much as it held before. One tenant thus
 *    leaves about half for the others, two leave a third, and so on.
 * 3. A holder that would be refused evicts the newest shares of the largest holder, as long as that one has more than it
 *    would have itself. A holder is spared if its pinned shares leave too little to make the space.
 */
export class FairPool {
  readonly #options: FairPoolOptions
  readonly #accounts = new Map<string, Account>()
  readonly #used = { tenants: 0, operators: 0 }

  constructor(options: FairPoolOptions) {
    this.#options = options
  }

  get used(): number {
    return this.#used.tenants + this.#used.operators
  }

  /** Takes a positive `amount` for the holder, or throws OVERLOADED. Without `evict`, the share cannot be evicted. */
  take(holder: Holder, amount = 1, evict: Evict | null = null): Share {
    const share = this.tryTake(holder, amount, evict)
    if (share === null) throw this.#overloaded()
    return share
  }

  /** Like {@link take}, but returns null if the holder is refused. */
  tryTake(holder: Holder, amount = 1, evict: Evict | null = null): Share | null {
    const { key, isOperator } = holder
    const account = this.#accounts.get(key) ?? {
      key,
      isOperator,
      held: 0,
      weight: 0,
      reclaimable: 0,
      evictable: new Map<Share, Evict>(),
    }
    if (!this.#makeSpace(account, amount, 0)) return null
    let held = 0
    const resize = (next: number): void => {
      if (account.evictable.has(share)) account.reclaimable += next - held
      account.weight += this.#weightOf(next) - this.#weightOf(held)
      this.#charge(account, next - held)
      held = next
    }
    const share: Share = {
      pin: () => {
        if (account.evictable.delete(share)) account.reclaimable -= held
      },
      unpin: () => {
        if (evict === null || held === 0 || account.evictable.has(share)) return
        account.evictable.set(share, evict)
        account.reclaimable += held
      },
      tryResize: (next) => {
        if (held === 0 || (next > held && !this.#makeSpace(account, next, held))) return false
        // An eviction can end the work that has this share too.
        if (held === 0) return false
        resize(next)
        return true
      },
      release: () => {
        if (held > 0) resize(0)
        account.evictable.delete(share)
      },
    }
    if (evict !== null) account.evictable.set(share, evict)
    resize(amount)
    return share
  }

  /** Evicts shares until the account may have one of `amount` in place of one of `replaced`. */
  #makeSpace(account: Account, amount: number, replaced: number): boolean {
    for (;;) {
      const shortfall = this.#shortfall(account, amount, replaced)
      if (shortfall <= 0) return true
      const victim = this.#chooseVictim(account, amount - replaced, shortfall)
      if (victim === null) return false
      const [evicted, end] = [...victim.evictable].at(this.#options.evictsOldest ? 0 : -1)!
      evicted.release()
      end(this.#overloaded())
    }
  }

  #weightOf(amount: number): number {
    return Math.min(amount, this.#options.weightMax ?? Infinity)
  }

  #overloaded(): BrokerError {
    return new BrokerError('OVERLOADED', this.#options.refusal)
  }

  #charge(account: Account, amount: number): void {
    account.held += amount
    this.#used[account.isOperator ? 'operators' : 'tenants'] += amount
    if (account.held === 0) this.#accounts.delete(account.key)
    else this.#accounts.set(account.key, account)
  }

  /** Returns how much more must be free before the account may have the share. */
  #shortfall({ isOperator, weight }: Account, amount: number, replaced: number): number {
    const { capacity, reserve, preemptible = false, limitsOperators = false } = this.#options
    const { operators, tenants } = this.#used
    const free = capacity - (isOperator ? operators : Math.max(reserve, operators)) - tenants + replaced
    const isLimited = isOperator ? limitsOperators : !preemptible
    return amount + (isLimited ? weight - this.#weightOf(replaced) : 0) - free
  }

  #chooseVictim(requester: Account, amount: number, shortfall: number): Account | null {
    // Evicting an operator frees nothing for a tenant while the operators are within their reserve.
    const sparesOperators = !requester.isOperator && this.#used.operators <= this.#options.reserve
    let victim: Account | null = null
    for (const account of this.#accounts.values()) {
      if (account.reclaimable < Math.min(shortfall, account.held) || (account.isOperator && sparesOperators)) continue
      if (account.evictable.size > 0 && account.held > (victim?.held ?? requester.held + amount)) victim = account
    }
    return victim
  }
}
