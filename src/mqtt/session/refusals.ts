/**
 * Decides how a failure is shown to an MQTT client.
 *
 * A permanent failure gets a negative acknowledgement, because a retry would fail again. A temporary failure closes the
 * connection instead (MQTT 5: after a DISCONNECT with a retryable reason). Many client libraries ignore the code in a
 * SUBACK or treat it as final, but all of them reconnect and repeat what was not acknowledged.
 */
import { BrokerError, isTemporary } from '../../base/errors.ts'
import { REASON } from '../codec/index.ts'

/**
 * When a client's request fails with a temporary error, the broker closes the connection. It first waits until this
 * many ms have passed since the request, so that a client without backoff cannot reconnect in a tight loop.
 */
export const RETRY_DELAY_MS = 1_000

const TEMPORARY_REASONS: ReadonlySet<number> = new Set([
  REASON.SERVER_UNAVAILABLE,
  REASON.SERVER_BUSY,
  REASON.SERVER_SHUTTING_DOWN,
])

/**
 * Whether the MQTT reason code reports a temporary failure of the broker or a backend, so that the same request may
 * succeed later.
 */
export function isTemporaryReason(reasonCode: number): boolean {
  return TEMPORARY_REASONS.has(reasonCode)
}

/** The reason code for a failed request. It satisfies {@link isTemporaryReason} exactly if the error is temporary. */
export function failureReason(error: unknown): number {
  if (error instanceof BrokerError && (error.code === 'CLOSED' || !isTemporary(error))) return error.reasonCode
  return REASON.SERVER_UNAVAILABLE
}

/**
 * Returns the SUBACK reason code for a refused filter, or null if the failure is temporary and the connection must be
 * closed instead. An exceeded subscribe rate is reported as Quota Exceeded in MQTT 5. In MQTT 3 it closes the
 * connection, because the only failure code, 0x80, would look permanent.
 */
export function subackReason(refusal: number, version: number): number | null {
  // A SUBACK may not carry the reason code QoS Not Supported.
  if (refusal === REASON.QOS_NOT_SUPPORTED) return REASON.IMPLEMENTATION_SPECIFIC_ERROR
  if (refusal === REASON.MESSAGE_RATE_TOO_HIGH) return version === 5 ? REASON.QUOTA_EXCEEDED : null
  return isTemporaryReason(refusal) || refusal === REASON.SESSION_TAKEN_OVER ? null : refusal
}
