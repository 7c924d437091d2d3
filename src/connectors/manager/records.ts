/**
 * How connectors are stored in the cluster metadata. Both sections hold a {@link ConnectorRecord} as JSON.
 *
 *     connectors           <tenant>/<name>   a connector
 *     connectors-deleted   <id>              a tombstone: a deleted connector, without secrets, whose queues may still exist
 */

import { isMapping } from '../../base/options/mapping.ts'
import { jsonOrNull } from '../../base/text/json.ts'
import type { Gate } from '../../cluster/feature-gates.ts'
import type { CatalogEntry, CatalogKind } from '../../kv/catalog/kind.ts'
import type { TenantId } from '../../model/ids.ts'
import type { Connector, ConnectorDefinition, FormerRules } from '../contract.ts'
import { redactDefinition, restoreDefinition } from '../definition.ts'
import { kindOf } from '../kinds.ts'
import { isBridge } from '../mqtt/definition.ts'

export const CONNECTORS_SECTION = 'connectors'

export interface ConnectorRecord extends CatalogEntry, Pick<Connector, 'originCluster' | 'remoteSession'> {
  paused: boolean
  /** `applied` once the connector's message queues and subscriptions reflect its current definition. */
  state: 'starting' | 'applied'
  definition: ConnectorDefinition
  /** The rules that updates have removed, newest first. Absent if there are none. */
  formerRules?: readonly FormerRules[] | undefined
}

export function recordKey(tenant: string, name: string): string {
  return `${tenant}/${name}`
}

export const CONNECTOR_KIND: CatalogKind<ConnectorRecord> = {
  noun: 'connector',
  gate: 'connectors',
  section: CONNECTORS_SECTION,
  tombstones: 'connectors-deleted',
  limit: 'connectorsMax',
  tombstoneOf(record) {
    return { ...record, definition: redactDefinition(record.definition) as ConnectorDefinition, formerRules: undefined }
  },
  encode: encodeRecord,
  decode: decodeRecord,
}

export function encodeRecord(record: ConnectorRecord): Uint8Array {
  const { id, name, version, paused, state, declaredBy, definition, formerRules, originCluster, remoteSession } = record
  const head = { id, name, version, paused, applied: state === 'applied', declaredBy }
  return new TextEncoder().encode(toStoredJson({ ...head, definition, formerRules, originCluster, remoteSession }))
}

/**
 * Encodes a definition, or a value that contains one. It omits `resendRetained` where it is false, because releases
 * without that option cannot read a definition that has it.
 */
export function toStoredJson(value: object): string {
  return JSON.stringify(value, (key, item) => (key === 'resendRetained' && item === false ? undefined : item))
}

/** Returns the feature gates, besides `connectors`, that must be open before a record is stored. */
export function gatesOfRecord({
  definition,
  originCluster,
}: Pick<ConnectorRecord, 'definition' | 'originCluster'>): Gate[] {
  const { gate } = kindOf(definition.type)
  const gates: Gate[] = gate === undefined ? [] : [gate]
  const resends = isBridge(definition) && definition.out.some((rule) => rule.resendRetained)
  return resends || originCluster !== undefined ? [...gates, 'bridge-state'] : gates
}

/** Decodes a stored connector record. Returns null if this release cannot read it. */
export function decodeRecord(value: Uint8Array): ConnectorRecord | null {
  const record = jsonOrNull(value)
  if (!isMapping(record)) return null
  const { id, name, version, paused, applied, declaredBy, originCluster, remoteSession } = record
  const definition = restoreDefinition(record.definition)
  if (typeof id !== 'string' || typeof name !== 'string' || typeof version !== 'number') return null
  if (definition === null || !Array.isArray(declaredBy)) return null
  const former = Array.isArray(record.formerRules) && { formerRules: record.formerRules }
  return {
    id,
    name,
    version,
    paused: paused === true,
    tenant: definition.tenant as TenantId,
    state: applied === true ? 'applied' : 'starting',
    declaredBy,
    definition,
    ...former,
    ...(typeof originCluster === 'string' && { originCluster }),
    ...(typeof remoteSession === 'string' && { remoteSession }),
  }
}
