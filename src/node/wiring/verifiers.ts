import { StoredVerifiers } from '../../auth/passwords/stored-verifiers.ts'
import type { NodeParts } from '../../features/node-parts.ts'

/** Gives the password checker the cluster's verifiers. Await it before the listeners open, so that the first login finds them. */
export async function startVerifiers({
  config,
  context,
  plugins,
  ranges,
  clock,
  stops,
  budget,
}: NodeParts): Promise<void> {
  const verifiers = await StoredVerifiers.start({
    records: ranges.records,
    secrets: config.cluster.secret,
    isEnabled: config.plugins.storeVerifiers,
    deletes: context.worker === undefined,
    clock,
    log: context.log,
  })
  plugins.passwords.storedVerifiers = verifiers
  stops.push(() => verifiers.stop(budget.msFor('records')))
}
