/** The auth providers of each listener, in the configured order. */
export class ListenerProviders<Provider extends { readonly name: string }> {
  readonly all: readonly Provider[]
  readonly #fallback: readonly Provider[]
  readonly #own: ReadonlyMap<string, readonly Provider[]>

  /**
   * @param fallback the providers that `plugins.auth` selects
   * @param own those of the listeners that select others, by listener name. Listeners may share a provider.
   */
  constructor(fallback: readonly Provider[], own: ReadonlyMap<string, readonly Provider[]> = new Map()) {
    this.#fallback = fallback
    this.#own = own
    this.all = [...new Set([fallback, ...own.values()].flat())]
  }

  of(listener: string): readonly Provider[] {
    return this.#own.get(listener) ?? this.#fallback
  }

  /** Returns the name to store for a listener, which is empty unless it has its own providers. */
  storedName(listener: string): string {
    return this.#own.has(listener) ? listener : ''
  }

  /** Returns the provider of an earlier login, if this node has it. Without a name, it must be the listener's only one. */
  find(storedListener = '', name?: string): Provider | undefined {
    const providers = storedListener === '' ? this.#fallback : (this.#own.get(storedListener) ?? [])
    return providers.find((provider) => (name === undefined ? providers.length === 1 : provider.name === name))
  }

  /** Returns a provider of this name, from any listener. */
  named(name: string | undefined): Provider | undefined {
    return this.all.find((provider) => provider.name === name)
  }
}
