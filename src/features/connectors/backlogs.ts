import { BrokerError } from '../../base/errors.ts'
import { type Clock, within } from '../../base/time/clock.ts'
import type { Backlog, ConnectorControl, ConnectorView } from '../../connectors/contract.ts'

/** The time allowed for reading the backlogs of all requested connectors. */
export const BACKLOGS_MS_MAX = 3_000
/** Maximum connectors whose backlogs are being read at a time. */
const READS_MAX = 8

/**
 * Reads the backlog of each connector, with one value for each of its queues (partitions). A connector's result is null
 * if the read failed or took too long. One range without a quorum thus does not hide the status of the other
 * connectors.
 */
export function readBacklogs(
  control: Pick<ConnectorControl, 'backlogs'>,
  connectors: readonly Pick<ConnectorView, 'tenant' | 'name'>[],
  clock: Clock,
): Promise<(Backlog[] | null)[]> {
  return readEach(connectors, ({ tenant, name }) => control.backlogs(tenant, name), clock)
}

/** Reads one value for each connector, within the same time and with the same null results as {@link readBacklogs}. */
export async function readEach<Named, Value>(
  connectors: readonly Named[],
  read: (connector: Named) => Promise<Value>,
  clock: Clock,
): Promise<(Value | null)[]> {
  const results: (Value | null)[] = connectors.map(() => null)
  let next = 0
  const readRemaining = async () => {
    while (next < connectors.length) {
      const index = next++
      try {
        results[index] = await read(connectors[index]!)
      } catch (error) {
        if (!(error instanceof BrokerError)) throw error
      }
    }
  }
  await within(clock, BACKLOGS_MS_MAX, Promise.all(Array.from({ length: READS_MAX }, readRemaining)))
  next = connectors.length
  return [...results]
}
