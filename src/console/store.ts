import { useLayoutEffect, useState } from 'preact/hooks'

/**
 * Holds a value that the web console's UI components share. A component can subscribe to be notified when it changes.
 */
export class Store<Value> {
  #value: Value
  readonly #listeners = new Set<() => void>()

  constructor(value: Value) {
    this.#value = value
  }

  get value(): Value {
    return this.#value
  }

  set(value: Value): void {
    if (Object.is(value, this.#value)) return
    this.#value = value
    for (const listener of this.#listeners) listener()
  }

  subscribe(listener: () => void): () => void {
    this.#listeners.add(listener)
    return () => void this.#listeners.delete(listener)
  }
}

/**
 * A UI hook that returns the current value of `store`, and renders the calling component again when that value changes.
 */
export function useStore<Value>(store: Store<Value>): Value {
  const [, setSeen] = useState(store.value)
  useLayoutEffect(() => {
    setSeen(store.value)
    return store.subscribe(() => setSeen(store.value))
  }, [store])
  return store.value
}
