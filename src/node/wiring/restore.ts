import type { ApiRoute } from '../../api/index.ts'
import { restoreRoute } from '../../api/v1/restore.ts'
import type { ConnectorControl } from '../../connectors/contract.ts'
import type { NodeParts } from './parts.ts'

export function wireRestore(
  { ranges, services, plugins, clock }: Omit<NodeParts, 'mqtt'>,
  connectors: ConnectorControl,
): ApiRoute {
  const { inbox, retain, delayed, streams, routes } = services.parts
  return restoreRoute({
    meta: ranges.meta,
    metaRanges: ranges.metaRanges,
    records: ranges.records,
    inbox: inbox.restorer,
    retain: retain.restorer,
    delayed,
    streams,
    settings: plugins.settings,
    stored: { inbox: inbox.exporter, retain: retain.exporter, delayed, streams },
    timeline: ranges.timeline,
    routes,
    connectors,
    clock,
  })
}
