import type { Health } from '../../../cluster/health.ts'
import type * as proto from '../../../rpc/generated/node.ts'
import type { ClusterTolerance } from '../../overview/placement.ts'

/** A node's status, as `GET /status` shows it. */
export interface NodeStatus
  extends Omit<
    proto.NodeStatus,
    'cluster' | 'health' | 'tolerance' | 'balancing' | 'damage' | 'backup' | 'encryption' | 'slowNodes' | 'settings'
  > {
  cluster: ClusterSummary

  health: Omit<Health, 'degraded'> & { degraded?: boolean | undefined }
  tolerance?: ClusterTolerance | undefined
  balancing?: proto.BalancingProgress | undefined
  damage?: DamageStatus | undefined
  backup?: proto.BackupStatus | undefined
  encryption?: proto.EncryptionStatus | undefined
  settings?: proto.SettingsComparison | undefined
  slowNodes?: proto.SlowNode[] | undefined
}

export type DamageStatus = proto.DamageStatus

export interface ClusterSummary extends Omit<proto.ClusterSummary, 'stopped'> {
  /** The number of cluster nodes that were shut down cleanly. */
  stopped?: number | undefined
}
