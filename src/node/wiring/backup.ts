import { BackupExport } from '../../admin/backup/export.ts'
import type { ExportParts } from '../../admin/backup/stage.ts'
import type { ApiRoute } from '../../api/index.ts'
import { backupRoutes } from '../../api/v1/backup.ts'
import { restoreRoute } from '../../api/v1/restore.ts'
import { BrokerError } from '../../base/errors.ts'
import type { ConnectorControl } from '../../connectors/contract.ts'
import { backupFormat } from '../../services/backup.ts'
import { version } from '../version.ts'
import type { NodeParts } from './parts.ts'

type BackupWiring = Omit<NodeParts, 'mqtt'>

export function wireBackup(node: BackupWiring): ApiRoute[] {
  const parts = exportParts(node)
  const { format, clock } = parts
  return backupRoutes({ format, pages: new BackupExport(parts), source: `flockmq ${version()}`, clock, log: node.log })
}

export function wireRestore(node: BackupWiring, connectors: ConnectorControl): ApiRoute {
  const { inbox, retain, routes } = node.services.parts
  return restoreRoute({
    ...exportParts(node),
    inbox: inbox.restorer,
    retain: retain.restorer,
    settings: node.plugins.settings,
    timeline: node.ranges.timeline,
    routes,
    connectors,
  })
}

function exportParts({ ranges, services: { parts }, clock }: BackupWiring): ExportParts {
  const { meta, metaRanges, records } = ranges
  const exporters = { inbox: parts.inbox.exporter, retain: parts.retain.exporter }
  const verifyMeta = async (ageMsMax: number) => {
    const local = ranges.store.ranges().find(({ descriptor }) => descriptor.service === 'cluster')
    if (local === undefined)
      throw new BrokerError('UNAVAILABLE', 'Cannot back up: this node has no copy of the cluster metadata yet')
    await ranges.store.verify(local.descriptor.id, ageMsMax)
  }
  return { format: backupFormat(), verifyMeta, services: parts, meta, metaRanges, records, exporters, clock }
}
