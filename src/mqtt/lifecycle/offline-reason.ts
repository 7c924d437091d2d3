import type { OfflineReason } from '../../domain/presence.ts'
import { disconnectEventReason } from '../metrics/disconnect-reasons.ts'
import type { Effect } from '../session/effects.ts'

/** The reasons of the event `client.disconnected`, as a presence state reports them if the broker closed the connection. */
const REASONS: Record<ReturnType<typeof disconnectEventReason>, OfflineReason> = {
  'connection-lost': 'server-error',
  'by-client': 'by-client',
  'keep-alive': 'keep-alive',
  'taken-over': 'taken-over',
  kicked: 'kicked',
  banned: 'banned',
  'not-authorized': 'not-authorized',
  'auth-failed': 'not-authorized',
  'auth-expired': 'auth-expired',
  malformed: 'protocol-error',
  'protocol-error': 'protocol-error',
  'packet-too-large': 'protocol-error',
  unsupported: 'protocol-error',
  'filter-invalid': 'protocol-error',
  'topic-invalid': 'protocol-error',
  'receive-maximum': 'protocol-error',
  'topic-alias': 'protocol-error',
  'payload-format': 'protocol-error',
  quota: 'quota',
  rate: 'quota',
  redirected: 'redirected',
  stopping: 'stopping',
  unavailable: 'server-error',
  'server-busy': 'server-error',
  internal: 'server-error',
}

/** @param isStopping false if the node keeps running. Reason code 0x8B then means that it has lost its lease. */
export function offlineReason(
  { reasonCode, initiator }: Extract<Effect, { type: 'close' }>,
  isStopping: boolean,
): OfflineReason {
  if (initiator !== 'broker') return initiator === 'client' ? 'by-client' : 'connection-lost'
  const reason = REASONS[disconnectEventReason(reasonCode)]
  return reason === 'stopping' && !isStopping ? 'node-lost' : reason
}
