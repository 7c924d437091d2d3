/** Converts between the admin classes' types and the messages of node.proto, where they differ. */
import { BrokerError } from '../../../base/errors.ts'
import { LOG_LEVELS, type LogLevel } from '../../../base/logging.ts'
import type { NodeId } from '../../../domain/ids.ts'
import type * as proto from '../../../rpc/generated/node.ts'
import type { DrainAction, DrainStatus } from '../../maintenance/drain.ts'
import type { NodeLogLevel } from '../../maintenance/log-levels.ts'
import type { RangeOperation } from '../../ranges/range-admin.ts'
import type { RangeInfo, ReplicaReport, ReplicaReportPage } from '../../ranges/views.ts'
import type { NodeStatus } from './status.ts'

const RAFT_ROLES = ['leader', 'follower', 'learner', 'candidate'] as const

export function statusToProto(status: NodeStatus): proto.NodeStatus {
  const { cluster, health, tolerance = null, balancing = null } = status
  return {
    ...status,
    cluster: { ...cluster, stopped: cluster.stopped ?? null },
    health: { ...health, degraded: health.degraded ?? null, draining: health.draining === true },
    tolerance:
      tolerance === null
        ? null
        : {
            ...tolerance,
            zones: tolerance.zones ?? null,
            networkSplits: tolerance.networkSplits ?? null,
            twoFailuresCommand: tolerance.twoFailuresCommand ?? null,
          },
    balancing,
    damage: status.damage ?? null,
    backup: status.backup ?? null,
    encryption: status.encryption ?? null,
    settings: status.settings ?? null,
    slowNodes: status.slowNodes ?? [],
  }
}

export function statusFromProto(status: proto.NodeStatus): NodeStatus {
  const { cluster, tolerance, balancing } = status
  const { ready, degraded, reasons, draining } = status.health
  return {
    ...status,
    cluster: { ...cluster, stopped: cluster.stopped ?? undefined },
    health: { ready, degraded: degraded ?? undefined, reasons: [...reasons], ...(draining ? { draining } : {}) },
    tolerance:
      tolerance === null
        ? undefined
        : {
            ...tolerance,
            limitedBy: [...tolerance.limitedBy],
            zones: tolerance.zones ?? undefined,
            networkSplits: tolerance.networkSplits ?? undefined,
            twoFailuresCommand: tolerance.twoFailuresCommand ?? undefined,
          },
    balancing: balancing === null ? undefined : { ...balancing, pending: [...balancing.pending] },
    damage: status.damage ?? undefined,
    backup: status.backup ?? undefined,
    encryption: status.encryption ?? undefined,
    settings: status.settings ?? undefined,
    slowNodes: [...status.slowNodes],
  }
}

export function rangeToProto(range: RangeInfo): proto.Range {
  const replicas = range.replicas.map(({ kind, role, ...replica }) => ({
    ...replica,
    voter: kind === 'voter',
    role: roleToProto(role),
  }))
  return { ...range, replicas }
}

export function replicasToProto({ ranges, more }: ReplicaReportPage): proto.ListLocalReplicasResponse {
  const reports = ranges.map((report) => ({
    ...report,
    role: roleToProto(report.role),
    replicas: report.replicas.map(({ store, replica, role }) => ({ store, replica, voter: role === 'voter' })),
    lag: Object.fromEntries(Object.entries(report.lag).filter((entry): entry is [string, number] => entry[1] !== null)),
  }))
  return { ranges: reports, more }
}

export function replicasFromProto({ ranges, more }: proto.ListLocalReplicasResponse): ReplicaReportPage {
  const reports = ranges.map(
    (report): ReplicaReport => ({
      ...report,
      // Treat an unknown Raft role from a newer release as `follower`. Leadership is reported separately, in `leads`.
      role: RAFT_ROLES.find((role) => roleToProto(role) === report.role) ?? 'follower',
      replicas: report.replicas.map(({ store, replica, voter }) => ({
        store,
        replica,
        role: voter ? 'voter' : 'learner',
      })),
    }),
  )
  return { ranges: reports, more }
}

function roleToProto(role: ReplicaReport['role'] | null): proto.RaftRole {
  return `RAFT_ROLE_${upperCase(role ?? 'unspecified')}`
}

export function operationToProto(range: string, operation: RangeOperation): Partial<proto.ChangeRangeRequest> {
  switch (operation.type) {
    case 'split':
      return { range, split: { key: operation.key ?? '' } }
    case 'transfer':
      return { range, transfer: { to: operation.to } }
    case 'move':
      return { range, move: { from: operation.from, to: operation.to } }
    case 'merge':
      return { range, merge: {} }
  }
}

/**
 * @param resolve converts a node name in the request to a node id. The default assumes that the request already holds
 * ids.
 */
export function operationFromProto(
  { split, transfer, move, merge }: proto.ChangeRangeRequest,
  resolve: (node: string) => NodeId = (node) => node as NodeId,
): RangeOperation {
  const node = (field: string, value: string) => resolve(required(field, value))
  if ([split, transfer, move, merge].filter((operation) => operation !== null).length !== 1) {
    throw new BrokerError(
      'INVALID_ARGUMENT',
      'The request must have exactly one of "split", "transfer", "move" and "merge"',
    )
  }
  if (transfer !== null) return { type: 'transfer', to: node('transfer.to', transfer.to) }
  if (move !== null) return { type: 'move', from: node('move.from', move.from), to: node('move.to', move.to) }
  if (split === null) return { type: 'merge' }
  if (!/^([0-9a-f]{2})*$/i.test(split.key)) {
    throw new BrokerError(
      'INVALID_ARGUMENT',
      '"split.key" must be a key in hexadecimal, or empty to split the range in the middle',
    )
  }
  return { type: 'split', key: split.key === '' ? null : split.key.toLowerCase() }
}

export function drainActionToProto(action: DrainAction): Partial<proto.UpdateLocalDrainRequest> {
  if (action === undefined) return {}
  return action === null ? { cancel: {} } : { start: action }
}

export function drainActionFromProto({ start, cancel }: proto.UpdateLocalDrainRequest): DrainAction {
  return cancel === null ? (start ?? undefined) : null
}

export function drainStatusToProto({
  draining,
  inNotice = false,
  connections,
  leaders,
  quorumAtRisk: ids,
}: DrainStatus): proto.DrainProgress {
  return { draining, inNotice, connections, leaders, quorumAtRisk: ids === undefined ? null : { ids } }
}

export function drainStatusFromProto(progress: proto.DrainProgress): DrainStatus {
  return { ...progress, quorumAtRisk: progress.quorumAtRisk?.ids }
}

/**
 * Converts a log level change to protobuf. Null means a reset to the configured level, and undefined means no change.
 */
export function levelToProto(level: LogLevel | null | undefined): proto.LogLevel {
  if (level === undefined) return 'LOG_LEVEL_UNSPECIFIED'
  return `LOG_LEVEL_${upperCase(level ?? 'configured')}`
}

export function levelFromProto(level: proto.LogLevel): LogLevel | null | undefined {
  if (level === 'LOG_LEVEL_UNSPECIFIED') return undefined
  if (level === 'LOG_LEVEL_CONFIGURED') return null
  return knownLevel(level)
}

export function nodeLevelToProto({ level, configured }: NodeLogLevel): proto.LocalLogLevel {
  return { level: levelToProto(level), configured: levelToProto(configured) }
}

export function nodeLevelFromProto({ level, configured }: proto.LocalLogLevel): NodeLogLevel {
  return { level: knownLevel(level), configured: knownLevel(configured) }
}

function knownLevel(level: proto.LogLevel): LogLevel {
  const known = LOG_LEVELS.find((each) => levelToProto(each) === level)
  if (known === undefined) throw new BrokerError('INVALID_ARGUMENT', `Unknown log level ${level}`)
  return known
}

/** Returns the value of a string field that must not be empty. */
export function required(field: string, value: string): string {
  if (value === '') throw new BrokerError('INVALID_ARGUMENT', `"${field}" is required`)
  return value
}

function upperCase<Text extends string>(text: Text): Uppercase<Text> {
  return text.toUpperCase() as Uppercase<Text>
}
