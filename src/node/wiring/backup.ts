import { BackupExport } from '../../admin/backup/export.ts'
import { BackupFreshness } from '../../admin/backup/freshness.ts'
import { RestoreControl } from '../../admin/backup/restore/control.ts'
import type { ExportParts } from '../../admin/backup/stage.ts'
import { NODES_MS_MAX, RULES_SERVICE } from '../../admin/rules-rpc.ts'
import type { ApiRoute } from '../../api/index.ts'
import { backupRoutes, backupTimeRoutes } from '../../api/v1/backup.ts'
import { restorePhaseRoutes, restoreRoute } from '../../api/v1/restore.ts'
import { firstUserKeys } from '../../auth/builtin/first-user.ts'
import { BrokerError } from '../../base/errors.ts'
import { usesAuth } from '../../config/auth-providers.ts'
import type { ConnectorControl } from '../../connectors/contract.ts'
import { backupFormat } from '../../services/backup.ts'
import { version } from '../version.ts'
import type { NodeParts } from './parts.ts'
import { foundForRestore } from './restore-founding.ts'

export function wireBackup(node: NodeParts): ApiRoute[] {
  const parts = exportParts(node)
  const { format, clock } = parts
  return [
    ...backupRoutes({ format, pages: new BackupExport(parts), source: `flockmq ${version()}`, clock, log: node.log }),
    ...backupTimeRoutes(backupFreshness(node)),
  ]
}

export function backupFreshness({ ranges, clock }: NodeParts): BackupFreshness {
  return new BackupFreshness(ranges.metaSettings, clock)
}

export function wireRestore(node: NodeParts, connectors: ConnectorControl): ApiRoute[] {
  const { inbox, retain, routes, barriers } = node.services.parts
  const parts = exportParts(node)
  const nodes = node.cluster.services.client(RULES_SERVICE)
  const awaitRevision = async (revision: number) => {
    const { silent } = await nodes.all((stub) => stub.awaitRules({ revision }), { deadlineMs: 2 * NODES_MS_MAX })
    return [...new Set(silent.map((each) => each.node))]
  }
  const control = new RestoreControl({
    meta: node.ranges.metaSettings,
    barriers,
    awaitRevision,
    clock: node.clock,
    log: node.log,
  })
  const batches = restoreRoute(
    {
      ...parts,
      inbox: inbox.restorer,
      retain: retain.restorer,
      settings: node.plugins.settings,
      timeline: node.ranges.timeline,
      firstUserKeys: parts.firstUser === undefined ? [] : firstUserKeys(parts.firstUser),
      routes,
      connectors,
    },
    control,
    foundForRestore(node),
  )
  return [batches, ...restorePhaseRoutes(control)]
}

function exportParts({ config, ranges, services: { parts }, clock }: NodeParts): ExportParts {
  const { meta, metaRanges, records } = ranges
  const exporters = { inbox: parts.inbox.exporter, retain: parts.retain.exporter }
  const verifyMeta = async (ageMsMax: number) => {
    const local = ranges.store.ranges().find(({ descriptor }) => descriptor.service === 'cluster')
    if (local === undefined)
      throw new BrokerError('UNAVAILABLE', 'Cannot back up: this node has no copy of the cluster metadata yet')
    await ranges.store.verify(local.descriptor.id, ageMsMax)
  }
  const { authBuiltin, tenantFromUser } = config.plugins
  const firstUser = usesAuth(config, 'builtin') && { firstUser: { ...authBuiltin.firstUser, tenantFromUser } }
  return {
    format: backupFormat(),
    ...firstUser,
    verifyMeta,
    services: parts,
    meta,
    metaRanges,
    records,
    exporters,
    clock,
  }
}
