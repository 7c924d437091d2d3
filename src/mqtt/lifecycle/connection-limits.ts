import { currentLimits } from '../../auth/index.ts'
import { REASON } from '../codec/index.ts'
import type { Client } from '../connection/client-info.ts'
import type { Dependencies } from '../dependencies.ts'
import type { Refusal } from '../session/effects.ts'
import type { UserConnections } from './user-connections.ts'

type LimitDependencies = Dependencies<'table'> & { userConnections: UserConnections }

/** Whether {@link checkLimits} is needed: the client's user has a limit, or its tenant is at one. */
export function mayExceedLimits(client: Client): boolean {
  return currentLimits(client.session.identity!)?.connectionsMax !== undefined || isTenantFull(client)
}

/**
 * Applies the user's connection limit. At that limit or the tenant's, it looks for a connection with the same client id
 * in the cluster, because a takeover is no new connection. A user gains no place by taking over another user's client.
 * @returns a refusal, or whether such a connection was found
 */
export async function checkLimits(
  { table, userConnections }: LimitDependencies,
  client: Client,
): Promise<Refusal | boolean> {
  const identity = client.session.identity!
  const max = currentLimits(identity)?.connectionsMax
  const fitsUser = max === undefined || (await userConnections.admit(client, identity.user, max))
  if (fitsUser && !isTenantFull(client)) return false
  const user = await new Promise<string | null>((done) => table.quotas.refresh(client.tenant, client.clientId, done))
  if (fitsUser) return user !== null
  if (user !== identity.user) {
    const reason = `The user has reached its limit connectionsMax (${max})`
    return { reasonCode: REASON.QUOTA_EXCEEDED, reason, temporary: true }
  }
  userConnections.add(client, user)
  return true
}

function isTenantFull({ quota }: Client): boolean {
  return !quota.totals.connections.hasCapacity() || !quota.totals.sessionMemoryBytes.hasCapacity()
}
