/** The shutdown steps of a node. Each module that starts appends its own, which may return a promise. */
export type Stops = (() => unknown)[]

/** Runs the steps in reverse order, so that no module outlives its dependencies. A failure does not skip the rest. */
export async function stopInReverse(stops: Stops): Promise<void> {
  const errors: unknown[] = []
  for (const stop of stops.splice(0).reverse()) await (async () => stop())().catch((error) => errors.push(error))
  if (errors.length > 0) throw errors[0]
}
