/** Counts the API requests and deletion steps that this process is running for each tenant. */
export class TenantWork {
  readonly #counts = new Map<string, number>()

  has(tenant: string): boolean {
    return this.#counts.has(tenant)
  }

  async run<Result>(tenant: string, work: () => Result | Promise<Result>): Promise<Result> {
    this.#counts.set(tenant, (this.#counts.get(tenant) ?? 0) + 1)
    try {
      return await work()
    } finally {
      const left = this.#counts.get(tenant)! - 1
      if (left === 0) this.#counts.delete(tenant)
      else this.#counts.set(tenant, left)
    }
  }
}
