import { FIRST_USER_MARKER, firstUserKeys } from '../../auth/builtin/first-user.ts'
import { BrokerError } from '../../base/errors.ts'
import { isStateful } from '../../cluster/roles.ts'
import { hasUnstoredUsers, usesAuth } from '../../config/auth-providers.ts'
import type { ConnectorControl } from '../../connectors/contract.ts'
import { version } from '../../process/version.ts'
import type { NodeParts } from '../node-parts.ts'
import { NODES_MS_MAX, RULES_SERVICE } from '../rules/rpc-service.ts'
import { keyOfRole } from '../users/configured-roles.ts'
import { backupFormat } from './all-stages.ts'
import { BackupExport } from './export.ts'
import { BackupFreshness } from './freshness.ts'
import { RestoreControl } from './restore/control.ts'
import { restorePhaseRoutes, restoreRoute } from './restore/routes.ts'
import { backupRoutes, backupTimeRoutes } from './routes.ts'
import type { ExportParts } from './stage.ts'

export function wireBackup(node: NodeParts) {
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

export function wireRestore(node: NodeParts & { connectors: { control: ConnectorControl } }) {
  const { inbox, retain, routes, barriers } = node.dataPlane.parts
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
      // A role that the file also defines stays, whatever the backup has.
      firstUserKeys: (parts.firstUser === undefined ? [] : firstUserKeys(parts.firstUser)).filter(
        (key) => key.table === 'users' || !node.config.roles.some((role) => keyOfRole(role) === keyOfRole(key)),
      ),
      hasUnstoredUsers: hasUnstoredUsers(node.config),
      routes,
      connectors: node.connectors.control,
    },
    control,
    foundForRestore(node),
  )
  return [batches, ...restorePhaseRoutes(control)]
}

function exportParts({ config, ranges, dataPlane: { parts }, clock }: NodeParts): ExportParts {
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
    features: parts,
    meta,
    metaRanges,
    records,
    exporters,
    clock,
  }
}

/**
 * Returns the check that precedes each batch of a restore. A restore into a node without a cluster founds one. The check
 * fails with a retriable error until that cluster is as complete as after a first start.
 */
function foundForRestore({ config, cluster, ranges, dataPlane }: NodeParts) {
  const { underlay } = cluster
  const hasFirstUser = usesAuth(config, 'builtin') && config.plugins.authBuiltin.firstUser.name !== null
  let isFounding = false
  return ({ dryRun, isEmpty }: { dryRun: boolean; isEmpty: boolean }): void => {
    if (underlay.cluster === null) {
      if (dryRun)
        throw new BrokerError('UNAVAILABLE', 'This node is in no cluster yet, and a dry run does not found one')
      if (!isStateful(config.node.roles))
        throw new BrokerError('UNAVAILABLE', 'This node is in no cluster yet, and only a storage node can found one')
      underlay.restore()
      isFounding = underlay.cluster !== null
      if (!isFounding)
        throw new BrokerError('UNAVAILABLE', 'This node founds a cluster for the restore unless a member replies')
    }
    isFounding &&= !dataPlane.health().ready || (hasFirstUser && ranges.records.get(FIRST_USER_MARKER) === null)
    if (isFounding) throw new BrokerError('UNAVAILABLE', 'Founding a new cluster for the restore')
    if (!dryRun && !isEmpty) underlay.restore()
  }
}
