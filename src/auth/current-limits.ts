import type { Identity } from '../plugin/contract.ts'
import type { ClientLimits } from '../tenant/user-limits.ts'
import { FilePermissions } from './file-permissions.ts'
import { withSparkplugPermissions } from './sparkplug-permissions.ts'

/** Returns a client's limits. Those of `builtin` and `file` follow changes of the user. Others are fixed at the login. */
export function currentLimits(identity: Identity): ClientLimits | undefined {
  const { permissions } = withSparkplugPermissions(identity, false)
  return permissions instanceof FilePermissions ? permissions.limits : identity.limits
}
