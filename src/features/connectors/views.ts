/**
 * Pure functions that build the API's view of a connector from its stored definition, its queue sizes and the status
 * that each node reports.
 */

import type { Static } from '@sinclair/typebox'
import { entryOptions, type OptionTable, type ScalarOption } from '../../base/options/option.ts'
import { formatUnixMs } from '../../base/time/clock.ts'
import type { Backlog, ConnectorView } from '../../connectors/contract.ts'
import { CONNECTORS_OPTION } from '../../connectors/definition.ts'
import { CONNECTOR_TYPES, kindOf } from '../../connectors/kinds.ts'
import type { NodeId } from '../../domain/ids.ts'
import type { ConnectorPartition } from '../../rpc/generated/connectors.ts'
import {
  type CONNECTOR,
  CONNECTOR_STATES,
  type CONNECTORS,
  type LISTED,
  type PARTITION,
  STALLED_MS,
} from './schemas.ts'

export type ConnectorState = (typeof CONNECTOR_STATES)[number]

export type PartitionInfo = Static<typeof PARTITION>

export type ConnectorInfo = Static<typeof LISTED>

export type ConnectorList = Static<typeof CONNECTORS>

export type ConnectorDetail = Static<typeof CONNECTOR>

export interface NodeReports {
  /** For each node that responded, the shares (partitions) of the connectors' work that it is running. */
  running: ReadonlyMap<NodeId, readonly ConnectorPartition[]>
  nameOf(node: NodeId): string
}

/**
 * Builds the status of a connector for the API.
 * @param backlogs the queued messages of each connector partition, or null if the queue sizes could not be read
 */
export function connectorInfo(
  view: ConnectorView,
  backlogs: readonly Backlog[] | null,
  reports: NodeReports,
): Omit<ConnectorInfo, 'storedDeadLetters'> {
  const { tenant, name, type, source, version, paused, definition } = view
  const partitions = view.nodes.map((_, index) => partitionInfo(view, index, backlogs?.[index] ?? null, reports))
  const total = (count: (partition: PartitionInfo) => number) => partitions.reduce((sum, each) => sum + count(each), 0)
  const errors = partitions.flatMap(({ lastError }) => lastError ?? [])
  const { label, connectionKeys } = kindOf(type)
  return {
    tenant,
    name,
    type,
    typeLabel: label,
    target: [definition[connectionKeys[0]!]].flat().join(', '),
    source,
    version,
    paused,
    state: CONNECTOR_STATES.find((state) => partitions.some((each) => each.state === state)) ?? 'unknown',
    backlog: backlogs === null ? null : totalBacklog(backlogs),
    lastError: errors.sort((a, b) => a.time.localeCompare(b.time)).at(-1) ?? null,
    refusal: partitions.find(({ refusal }) => refusal !== null)?.refusal ?? null,
    sent: total(({ sent }) => sent),
    received: total(({ received }) => received),
    deadLetters: total(({ deadLetters }) => deadLetters),
    retries: total(({ retries }) => retries),
    sessionsLost: total(({ sessionsLost }) => sessionsLost),
    partitions,
    definition,
  }
}

export function totalBacklog(backlogs: readonly Backlog[]): Backlog {
  const ages = backlogs.flatMap(({ oldestAgeMs }) => oldestAgeMs ?? [])
  return {
    messages: backlogs.reduce((sum, { messages }) => sum + messages, 0),
    bytes: backlogs.reduce((sum, { bytes }) => sum + bytes, 0),
    oldestAgeMs: ages.length === 0 ? null : Math.max(...ages),
    dropped: backlogs.reduce((sum, { dropped }) => sum + dropped, 0),
  }
}

/**
 * Returns the status of one partition of a connector, as reported by its assigned node. Reports from other nodes are
 * ignored, because the previous node may still report the partition during a handover.
 */
function partitionInfo(
  view: ConnectorView,
  partition: number,
  backlog: Backlog | null,
  { running, nameOf }: NodeReports,
): PartitionInfo {
  const node = view.nodes[partition] ?? null
  const onNode = node === null ? undefined : running.get(node)
  const status = onNode?.find(
    (each) => each.partition === partition && each.name === view.name && each.tenant === view.tenant,
  )
  const { sent = 0, received = 0, deadLetters = 0, retries = 0, sessionsLost = 0, lastError = null } = status ?? {}
  let state: ConnectorState
  if (view.paused || view.isSuspended) state = 'paused'
  else if (node === null) state = 'unassigned'
  else if (onNode === undefined) state = 'unknown'
  else state = runningState(status, backlog)
  return {
    partition,
    node: node === null ? null : nameOf(node),
    state,
    since: status === undefined ? null : formatUnixMs(status.sinceMs),
    backlog,
    lastError: lastError === null ? null : { message: lastError.message, time: formatUnixMs(lastError.timeMs) },
    refusal: status?.refusal ?? null,
    sent,
    received,
    deadLetters,
    retries,
    sessionsLost,
  }
}

function runningState(status: ConnectorPartition | undefined, backlog: Backlog | null): ConnectorState {
  // The node assigned to this connector partition has not started running it yet, or is restarting it.
  if (status === undefined || status.state === 'stopped') return 'starting'
  if (status.state === 'connected' && (backlog?.oldestAgeMs ?? 0) > STALLED_MS) return 'stalled'
  return CONNECTOR_STATES.find((state) => state === status.state) ?? 'unknown'
}

type ListedOption = { key: string; type: ScalarOption['type'] | 'records'; sentence: string }

const FIELDS = new Set(['type', 'sentence', 'default', 'min', 'max', 'unit', 'choices', 'required', 'absent'])

/** Lists the options of each connector type, so that an API client can generate a form for configuring a connector. */
export function listConnectorTypes() {
  const types = CONNECTOR_TYPES.map((type) => {
    const { label, description, connectionKeys, addressExample, optionLabels = {} } = kindOf(type)
    const options = flatten(entryOptions(CONNECTORS_OPTION, type), '')
    return { type, label, description, connectionKeys, addressExample, optionLabels, options }
  })
  return { types }
}

function flatten(table: OptionTable, prefix: string): ListedOption[] {
  return Object.entries(table).flatMap(([name, spec]) => {
    const key = `${prefix}${name}`
    if (spec.type === 'group') return flatten(spec.options, `${key}.`)
    const option = {
      key,
      ...Object.fromEntries(Object.entries(spec).filter(([field]) => FIELDS.has(field))),
    } as ListedOption
    return spec.type === 'records' ? [option, ...flatten(spec.entries, `${key}.*.`)] : [option]
  })
}
