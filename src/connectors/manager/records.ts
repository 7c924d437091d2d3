/**
 * How connectors are stored in the cluster metadata. Both sections hold a {@link ConnectorRecord} as JSON.
 *
 *     connectors           <tenant>/<name>   a connector
 *     connectors-deleted   <id>              a tombstone: a deleted connector, without secrets, whose queues may still exist
 */

import { isMapping } from '../../base/options/mapping.ts'
import { jsonOrNull } from '../../base/text/json.ts'
import type { Gate } from '../../cluster/feature-gates.ts'
import type { TenantId } from '../../domain/ids.ts'
import type { CatalogEntry, CatalogKind } from '../../kv/catalog/kind.ts'
import type { Connector, ConnectorDefinition, FormerRules } from '../contract.ts'
import { redactDefinition, restoreDefinition } from '../definition.ts'
import { kindOf } from '../kinds.ts'
import { isBridge, NO_SESSION_EXPIRY } from '../mqtt/definition.ts'
import { NO_BACKLOG_LIMITS } from '../options.ts'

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

/** The limits that releases up to 0.8.0 gave a backlog, and a bridge's remote session, by default. */
const FORMER_LIMITS = { 'backlog.messagesMax': 1_000_000, 'backlog.bytesMax': 1024 ** 3, sessionExpirySeconds: 604_800 }

/** Returns the limits of a backlog by their configuration keys. */
export function limitFieldsOf({ definition: { backlog } }: Pick<ConnectorRecord, 'definition'>) {
  const { messagesMax, bytesMax, whenFull } = backlog
  return { 'backlog.messagesMax': messagesMax, 'backlog.bytesMax': bytesMax, 'backlog.whenFull': whenFull }
}

/** Removes those of the given limits that have their former default. */
export function withoutFormerLimits(
  definition: ConnectorDefinition,
  fields: readonly string[] = Object.keys(FORMER_LIMITS),
): ConnectorDefinition {
  const backlog = { ...definition.backlog }
  for (const limit of ['messagesMax', 'bytesMax'] as const) {
    const field = `backlog.${limit}` as const
    if (fields.includes(field) && backlog[limit] === FORMER_LIMITS[field]) backlog[limit] = NO_BACKLOG_LIMITS[limit]
  }
  const hasFormerExpiry = isBridge(definition) && definition.sessionExpirySeconds === FORMER_LIMITS.sessionExpirySeconds
  const expiry = hasFormerExpiry &&
    fields.includes('sessionExpirySeconds') && { sessionExpirySeconds: NO_SESSION_EXPIRY }
  return { ...definition, backlog, ...expiry }
}

export const CONNECTOR_KIND: CatalogKind<ConnectorRecord> = {
  noun: 'connector',
  section: CONNECTORS_SECTION,
  tombstones: 'connectors-deleted',
  limit: 'connectorsMax',
  formerDefaults: FORMER_LIMITS,
  limitsOf: ({ definition, declaredBy }) => ({
    ...limitFieldsOf({ definition }),
    // The expiry of a configured bridge follows its file.
    ...(isBridge(definition) && declaredBy.length === 0 && { sessionExpirySeconds: definition.sessionExpirySeconds }),
  }),
  tombstoneOf(record) {
    return { ...record, definition: redactDefinition(record.definition) as ConnectorDefinition, formerRules: undefined }
  },
  encode: encodeRecord,
  decode: decodeRecord,
}

export function encodeRecord(record: ConnectorRecord): Uint8Array {
  const { id, name, version, paused, state, declaredBy, definition, formerRules, originCluster, remoteSession } = record
  const head = {
    id,
    name,
    version,
    paused,
    applied: state === 'applied',
    declaredBy,
    areLimitsChosen: record.areLimitsChosen,
  }
  return new TextEncoder().encode(toStoredJson({ ...head, definition, formerRules, originCluster, remoteSession }))
}

const NEWER_DEFAULTS: ReadonlyMap<string, boolean> = new Map([
  ['resendRetained', false],
  ['deadLetterPause', true],
  ['cleanSession', false],
])

/**
 * Encodes a definition, or a value that contains one. It omits the newer options where they have their default, because
 * releases without an option cannot read a definition that has it.
 */
export function toStoredJson(value: object): string {
  return JSON.stringify(value, (key, item) => (NEWER_DEFAULTS.get(key) === item ? undefined : item))
}

/** Returns the feature gates that must be open before a record is stored. */
export function gatesOfRecord({ definition }: Pick<ConnectorRecord, 'definition'>): Gate[] {
  const { gate } = kindOf(definition.type)
  const gates: Gate[] = gate === undefined ? [] : [gate]
  if (!definition.deadLetterPause) gates.push('dead-letter-queues')
  if (isBridge(definition) && definition.cleanSession) gates.push('clean-bridges')
  return gates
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
    ...(record.areLimitsChosen === true && { areLimitsChosen: true }),
    ...(typeof originCluster === 'string' && { originCluster }),
    ...(typeof remoteSession === 'string' && { remoteSession }),
  }
}
