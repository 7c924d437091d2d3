/** Exports sessions, and the queues of shared groups and connectors. */

import { decodeSessionOrigin } from '../../../auth/login-origin.ts'
import { CONNECTORS_SECTION, decodeRecord, recordKey } from '../../../connectors/manager/records.ts'
import { connectorInboxPrefix, parseConnectorInbox } from '../../../domain/connector-inbox.ts'
import type { TenantId } from '../../../domain/ids.ts'
import { type ExportedInbox, type ExportPosition, ownerNameOf } from '../../../inbox/index.ts'
import type { MetaState } from '../../../kv/meta/index.ts'
import { predatesSessionOwners } from '../../../runtime/migrations/gate-checks.ts'
import type { BackupRecord, QueuedRecord, QueueOwner } from '../../backup/format/index.ts'
import { hasAny } from '../../backup/restore/times.ts'
import type { ExportParts, ExportStep } from '../../backup/stage.ts'

type InboxKind = 'sessions' | 'shared'

export async function exportQueues(
  { parts, scope, position, add }: ExportStep,
  kind: InboxKind,
): Promise<ExportPosition | null> {
  const { inboxes, next } = await parts.exporters.inbox.page(kind, scope.tenant, position)
  const predatesOwners = predatesSessionOwners(parts.meta.state) || null
  for (const each of inboxes) {
    if (!isOrphan(parts.meta.state, each)) for (const record of recordsOfInbox(each, predatesOwners)) add(record)
  }
  return next
}

/** Whether the cluster, or one tenant, stores a session or a queued message. */
export function hasQueues(
  { exporters }: ExportParts,
  kind: InboxKind,
  tenant: TenantId | null = null,
): Promise<boolean> {
  return hasAny(async (position: ExportPosition | null) => {
    const { inboxes, next } = await exporters.inbox.page(kind, tenant, position)
    return { messages: inboxes.filter(({ owner, entries }) => owner === 'session' || entries.length > 0), next }
  })
}

/** True if a queue belongs to a connector that has been deleted. Such a queue will soon be removed too. */
function isOrphan(state: MetaState, { owner, tenant, inbox }: ExportedInbox): boolean {
  if (owner !== 'connector') return false
  const setting = state.setting(CONNECTORS_SECTION, recordKey(tenant, parseConnectorInbox(inbox).name))
  const record = setting === null ? null : decodeRecord(setting.value)
  return record === null || !inbox.startsWith(connectorInboxPrefix(record))
}

/**
 * Converts an exported session, shared subscription queue or connector queue to backup records. The input may be only
 * the portion that fitted on one page of the export.
 */
function* recordsOfInbox(exported: ExportedInbox, predatesOwners: true | null): Generator<BackupRecord> {
  const { tenant, inbox: clientId, start, subscriptions, entries } = exported
  if (start !== null) yield ownerOf(exported, start, predatesOwners)
  for (const { filter, options, position } of subscriptions) {
    yield { type: 'subscription', tenant, clientId, filter, ...options, ...(position && { position }) }
  }
  for (const { entry, member } of entries) {
    const { sequence, message, qos, retain, standing, subscriptionIds, packetId } = entry
    const record: QueuedRecord = {
      type: 'queued',
      sequence,
      message,
      qos,
      retain,
      standing,
      subscriptionIds,
      packetId,
      member,
    }
    if (entry.failure !== undefined) {
      const { attempts, reason, client, failedAtMs, extension } = entry.failure
      record.deadLetter = { attempts, reason, client, failedAtMs, ...(extension && { extension }) }
    }
    yield record
  }
}

function ownerOf(
  { tenant, inbox, owner }: ExportedInbox,
  { session, limits, receivedPacketIds }: NonNullable<ExportedInbox['start']>,
  predatesOwners: true | null,
): QueueOwner {
  if (owner === 'connector') return { type: 'connectorQueue', tenant, ...parseConnectorInbox(inbox) }
  if (owner === 'dead-letters') return { type: 'deadLetterQueue', tenant, name: ownerNameOf(inbox) }
  if (session === null)
    return { type: 'group', tenant, filter: ownerNameOf(inbox), limits: { refuses: null, ...limits, filtersMax: 0 } }
  const { user, address, protocol, expirySeconds, filtersMax } = session
  return {
    type: 'session',
    tenant,
    clientId: inbox,
    user,
    address,
    protocol,
    expirySeconds,
    disconnectedAtMs: session.attached ? null : session.detachedAtMs,
    limits: { refuses: null, ...limits, filtersMax },
    receivedPacketIds,
    ownsClientId: session.ownsClientId ?? null,
    predatesOwners,
    provider: decodeSessionOrigin(session.limitsSource ?? '').provider ?? null,
  }
}
