/** Each kind of definition, as a node with real catalogs around the metadata of a {@link FakeCluster}. */

import { silentLogger } from '../../../../src/base/logging.ts'
import { seededRandom } from '../../../../src/base/time/clock.ts'
import { parseDefinition } from '../../../../src/connectors/definition.ts'
import type { NodeId, TenantId } from '../../../../src/domain/ids.ts'
import type { PendingDefinition } from '../../../../src/features/descriptor.ts'
import { ConfiguredRules } from '../../../../src/features/rules/configured.ts'
import { GroupCatalog } from '../../../../src/groups/catalog.ts'
import { MetaSettings } from '../../../../src/kv/controller/meta-settings.ts'
import { StreamCatalog } from '../../../../src/stream/catalog/index.ts'
import { defaultSettings } from '../../../../src/tenant/settings.ts'
import type { FakeCluster } from '../../connectors/manager/cluster.ts'

/** A definition with a part whose change deletes nothing, such as a filter, and a limit. */
export interface File {
  edition: number
  limit: number
  /** Further options of a group or a stream. */
  options?: object
}

export interface FileNode {
  reload(file: File): void
  /** Changes the definition as a command does. */
  update?(file: File): Promise<unknown>
  pending(): PendingDefinition[]
  warnings(): string[]
  stop(): unknown
}

export interface Kind {
  section: string
  /** Capture the values in a stored record. */
  edition: RegExp
  limit: RegExp | null
  start(cluster: FakeCluster, node: string, file: File): FileNode
}

const tenant = 'default' as TenantId
const random = seededRandom(1)
const done = async () => ({})

function partsOf({ local, meta, peers, clock }: FakeCluster, node: string) {
  const ranges = { meta: local, metaRanges: meta, clusterSettings: peers, led: () => [] }
  return { ranges, local, node, peers, clock, random, log: silentLogger, dist: { change: done } }
}

/** The number of jobs in the queue of each cluster's group. */
export const queuedJobs = new WeakMap<FakeCluster, number>()

export const KINDS: Kind[] = [
  {
    section: 'streams',
    edition: /"topic(\d)"/,
    limit: /"retentionMs":(\d+)/,
    start(cluster, node, file) {
      const it = new StreamCatalog({ ...partsOf(cluster, node), store: { configure: done, repair: done } } as never)
      const fixed = { tenant: 'default', retentionBytes: 2 ** 30, partitions: 1 }
      const reload = ({ edition, limit, options }: File) =>
        it.configure({ one: { ...fixed, filters: ['first', `topic${edition}`], retentionMs: limit, ...options } })
      it.start()
      reload(file)
      const update = ({ edition, limit }: File) =>
        it.update({ ...fixed, tenant, name: 'one', filters: ['first', `topic${edition}`], retentionMs: limit })
      return { reload, update, pending: () => it.notInEffect(), warnings: () => it.warnings(), stop: () => it.stop() }
    },
  },
  {
    section: 'groups',
    edition: /"window":(\d)/,
    limit: /"messagesMax":(\d+)/,
    start(cluster, node, file) {
      const report = async () => ({ messages: queuedJobs.get(cluster) ?? 0, bytes: 0, hasJobRules: true })
      const inbox = { declared: { set() {}, declare: done }, queues: { report } }
      const settings = { of: () => ({ ...defaultSettings(), groupQueueMessagesMax: 1_000_000 }) }
      const it = new GroupCatalog({ ...partsOf(cluster, node), inbox, settings } as never)
      const reload = ({ edition, limit, options }: File) =>
        it.configure({
          one: { tenant: 'default', filter: 'jobs', window: edition, messagesMax: limit, ...options } as never,
        })
      it.start()
      reload(file)
      return {
        reload,
        update: ({ edition, limit }) =>
          it.update(tenant, 'one', { filter: 'jobs', window: edition, messagesMax: limit }),
        pending: () => it.configured.notInEffect(),
        warnings: () => it.configured.warnings(),
        stop: () => it.stop(),
      }
    },
  },
  {
    section: 'connectors',
    edition: /"topic(\d)"/,
    limit: /"messagesMax":(\d+)/,
    start(cluster, node, file) {
      const hook = ({ edition, limit }: File) => {
        return {
          type: 'http',
          url: 'http://127.0.0.1:1/',
          out: [{ filter: `topic${edition}` }],
          backlog: { messagesMax: limit },
        }
      }
      const control = cluster.start(node, { one: hook(file) })
      const it = cluster.nodes.get(node as NodeId)!.manager
      const reload = (next: File) => it.reconfigure({ one: parseDefinition(hook(next)) })
      const update = (next: File) => control.update(tenant, 'one', hook(next))
      return {
        reload,
        update,
        pending: () => it.notInEffect(),
        warnings: () => it.warnings(),
        stop: () => cluster.stop(node),
      }
    },
  },
  {
    section: 'configured-rules',
    edition: /"topic(\d)"/,
    limit: null,
    start(cluster, node, file) {
      const it = new ConfiguredRules({
        ...partsOf(cluster, node),
        meta: new MetaSettings(cluster, cluster.clock),
      } as never)
      const reload = ({ edition }: File) =>
        it.apply({ rules: edition === 0 ? [] : [{ name: 'one', filter: `topic${edition}`, drop: true }] } as never)
      reload(file)
      return { reload, pending: () => it.pending(), warnings: () => it.warnings(), stop: () => it.stop() }
    },
  },
]
