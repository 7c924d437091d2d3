import { BrokerError, errorMessage } from '../base/errors.ts'
import { within } from '../base/time/clock.ts'
import type { ConnectorDriver, DriverContext } from './contract.ts'
import { maskSecrets } from './definition.ts'

/** Maximum duration of a connection test. The test must end before the API request that started it times out. */
const PROBE_MS_MAX = 10_000

/**
 * Checks that a connector's remote system is reachable and accepts the credentials. Throws UNAVAILABLE with the cause.
 */
export async function probe(driver: ConnectorDriver, context: Omit<DriverContext, 'signal'>): Promise<void> {
  const { definition } = context.connector
  const timeoutMs = Math.min(definition.timeoutMs, PROBE_MS_MAX)
  const abort = new AbortController()
  try {
    const result = await within(context.clock, timeoutMs, driver.test({ ...context, signal: abort.signal }))
    if (result === null) throw new Error(`The external system did not respond within ${timeoutMs} ms`)
  } catch (error) {
    throw new BrokerError('UNAVAILABLE', maskSecrets(definition, errorMessage(error)))
  } finally {
    abort.abort()
  }
}
