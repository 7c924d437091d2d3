import { FIRST_USER_MARKER } from '../../auth/builtin/first-user.ts'
import { BrokerError } from '../../base/errors.ts'
import { isStateful } from '../../cluster/roles.ts'
import { usesAuth } from '../../config/auth-providers.ts'
import type { NodeParts } from './parts.ts'

/**
 * Returns the check that precedes each batch of a restore. A restore into a node without a cluster founds one. The check
 * fails with a retriable error until that cluster is as complete as after a first start.
 */
export function foundForRestore({ config, cluster, ranges, services }: NodeParts) {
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
    isFounding &&= !services.health().ready || (hasFirstUser && ranges.records.get(FIRST_USER_MARKER) === null)
    if (isFounding) throw new BrokerError('UNAVAILABLE', 'Founding a new cluster for the restore')
    if (!dryRun && !isEmpty) underlay.restore()
  }
}
