/**
 * Protects stored data until the cluster has stored its settings, which releases up to 0.5.0 did not. Until
 * then, every node uses the value that keeps the most, of its own file and those that the other nodes gossip.
 */
import { sameSetting, type TenantSettings } from './settings.ts'

/** For these, 0 means no limit. */
const SIZES = [
  'queueMessagesMax',
  'queueBytesMax',
  'groupQueueMessagesMax',
  'groupQueueBytesMax',
  'groupMembersMax',
] as const
const TIMES = ['sessionExpirySecondsMax', 'presenceRetentionSeconds'] as const
const POLICIES = ['queueDropPolicy', 'groupQueueDropPolicy'] as const

/** The settings that {@link retainMost} reads. */
export const RETAINING = [...SIZES, ...TIMES, ...POLICIES, 'queueQos0', 'presence', 'presenceClientIds']

/** Changes `own` so that it keeps all data that another node's settings keep. */
export function retainMost(own: TenantSettings, peer: TenantSettings): void {
  for (const name of SIZES) own[name] = own[name] && peer[name] && Math.max(own[name], peer[name])
  for (const name of TIMES) own[name] = Math.max(own[name], peer[name])
  for (const name of POLICIES) if (peer[name] === 'refuse') own[name] = 'refuse'
  own.queueQos0 ||= peer.queueQos0
  // An empty list means all clients.
  const [ours, theirs] = [own.presenceClientIds, peer.presenceClientIds]
  if (!peer.presence || ours.length === 0 || sameSetting(ours, theirs)) return
  own.presenceClientIds = theirs.length === 0 ? theirs : [...new Set([...ours, ...theirs])]
}
