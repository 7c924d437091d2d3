import type { ApiCaller } from './api-access.ts'
import { BrokerError } from './errors.ts'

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
  /** The message of the OVERLOADED error for a refused or evicted holder. */
  refusal: string
}

export interface Share {
  /** Ends the work that uses the share, after the pool has reclaimed it. Null while that work cannot be ended. */
  evict: ((error: BrokerError) => void) | null
  /** Returns the share to the pool. Further calls do nothing. */
  release(): void
}

interface Account extends Holder {
  held: number
  /** The holder's shares, oldest first. */
  shares: Set<Share>
}

/**
 * Divides a number of slots or bytes between tenants and operators, by three rules:
 *
 * 1. Tenants together never hold the reserve.
 * 2. Unless the pool is preemptible, a tenant gets more only while it holds less than remains free. One tenant thus
 *    leaves half for the others, two leave a third, and so on.
 * 3. A holder that would be refused evicts the newest shares of the largest holder, as long as that one has more than it
 *    would have itself.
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

  /** Takes `amount` for the holder, or throws OVERLOADED. */
  take(holder: Holder, amount = 1, evict: Share['evict'] = null): Share {
    const { key, isOperator } = holder
    const account = this.#accounts.get(key) ?? { key, isOperator, held: 0, shares: new Set<Share>() }
    while (!this.#admits(account, amount)) {
      const error = new BrokerError('OVERLOADED', this.#options.refusal)
      const victim = this.#chooseVictim(account, amount)
      if (victim === null) throw error
      victim.release()
      victim.evict!(error)
    }
    const share: Share = {
      evict,
      release: () => {
        if (account.shares.delete(share)) this.#charge(account, -amount)
      },
    }
    account.shares.add(share)
    this.#charge(account, amount)
    return share
  }

  #charge(account: Account, amount: number): void {
    account.held += amount
    this.#used[account.isOperator ? 'operators' : 'tenants'] += amount
    if (account.shares.size === 0) this.#accounts.delete(account.key)
    else this.#accounts.set(account.key, account)
  }

  #admits({ isOperator, held }: Account, amount: number): boolean {
    const { capacity, reserve, preemptible = false } = this.#options
    if (isOperator) return this.used + amount <= capacity
    const free = capacity - Math.max(reserve, this.#used.operators) - this.#used.tenants
    return amount <= free && (preemptible || held < free)
  }

  #chooseVictim(requester: Account, amount: number): Share | null {
    // Evicting an operator frees nothing for a tenant while the operators are within their reserve.
    const sparesOperators = !requester.isOperator && this.#used.operators <= this.#options.reserve
    let victim: Share | null = null
    let most = requester.held + amount
    for (const { isOperator, held, shares } of this.#accounts.values()) {
      if (held <= most || (isOperator && sparesOperators)) continue
      const newest = [...shares].findLast(({ evict }) => evict !== null)
      if (newest === undefined) continue
      victim = newest
      most = held
    }
    return victim
  }
}
