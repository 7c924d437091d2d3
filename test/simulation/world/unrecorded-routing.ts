import { onTestFinished, vi } from 'vitest'
import { Qos2Inbound } from '../../../src/mqtt/inbound/qos2-inbound.ts'

/**
 * For the rest of the test, a connection ends as if its node had crashed: its session does not learn which QoS 2 publishes
 * are complete. Their retransmissions are then routed again, and only the receivers can recognize them.
 */
export function routeRetransmissionsAgain(): void {
  const storeRouted = vi.spyOn(Qos2Inbound.prototype, 'storeRouted').mockReturnValue(null)
  onTestFinished(() => storeRouted.mockRestore())
}
