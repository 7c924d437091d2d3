import type { InboxLimits } from '../../inbox/index.ts'
import type { TenantSettings } from '../../plugin/index.ts'

/** Derives the queue limits for a session or shared group from the tenant's settings. */
export function queueLimitsOf(settings: TenantSettings): InboxLimits {
  return {
    messagesMax: settings.queueMessagesMax,
    bytesMax: settings.queueBytesMax,
    dropPolicy: settings.queueDropPolicy,
    queueQos0: settings.queueQos0,
    filtersMax: settings.filtersPerSessionMax,
    groupMembersMax: settings.groupMembersMax,
  }
}
