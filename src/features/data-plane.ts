import type { MetricSource } from '../base/metrics.ts'
import type { Health } from '../cluster/health.ts'
import type { DistService } from '../dist/index.ts'
import type { SpaceCeilings } from '../domain/space-ceiling.ts'
import type {
  DeadLetterClient,
  ExpiryLifter,
  GroupDivider,
  InboxExporter,
  InboxRestorer,
  InboxUsage,
  LocalQueueSizes,
  QueueClient,
} from '../inbox/index.ts'
import type { Barriers, MqttParts, UserConnections } from '../mqtt/index.ts'
import type { RetainExporter, RetainedTree, RetainRestorer, RetainStats } from '../retain/index.ts'
import type { StoredTotals } from '../telemetry/node-stats.ts'
import type { TenantStates } from '../tenant/index.ts'
import type { UsageView } from '../tenant/usage/usage-view.ts'
import type { RunningFeature } from './descriptor.ts'
import type { FeatureParts } from './index.ts'

/**
 * The stateful parts of a node: the MQTT core, and the features of `index.ts` that run on it. The core is
 * `dist` (subscription routes), `inbox` (persistent sessions), `retain` (retained messages) and the router.
 */
export interface DataPlane extends MetricSource {
  /** Statistics of the ranges that this node leads. */
  stored(): StoredTotals
  storedByTenant(scope?: 'led' | 'replicas'): {
    sessions: UsageView<InboxUsage>
    retained: UsageView<RetainStats>
  }
  parts: Pick<
    MqttParts,
    'router' | 'table' | 'inbox' | 'retain' | 'routes' | 'hlc' | 'traffic' | 'delay' | 'metadata' | 'scheduler'
  > &
    FeatureParts & {
      /** The client registry. Null if this node accepts no MQTT clients. */
      clients: MqttParts['clients'] | null
      userConnections: UserConnections
      barriers: Barriers
      ceilings: SpaceCeilings
      states: TenantStates
      dist: DistService
      inbox: {
        readonly exporter: InboxExporter
        readonly expiryLifter: ExpiryLifter
        readonly restorer: InboxRestorer
        readonly queues: QueueClient
        readonly deadLetters: DeadLetterClient
        readonly divider: GroupDivider
        readonly sizes: LocalQueueSizes
        isCounting(): boolean
      }
      retain: { readonly exporter: RetainExporter; readonly restorer: RetainRestorer; readonly tree: RetainedTree }
    }
  /** One entry for each descriptor in `FEATURES`, in the same order. */
  running: readonly RunningFeature[]
  health(): Health
  /** @param msMax how long to wait for the wills of ended sessions to be published and their routes to be removed */
  stop(msMax: number): Promise<void>
}
