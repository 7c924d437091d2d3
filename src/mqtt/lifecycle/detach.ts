import { BrokerError } from '../../base/errors.ts'
import type { SessionHandle } from '../../inbox/index.ts'
import { REASON } from '../codec/index.ts'
import type { Connection } from '../connection/connection.ts'
import type { Effect } from '../session/effects.ts'

type Close = Extract<Effect, { type: 'close' }>

/**
 * Detaches a closed connection from its stored session, and tells the inbox service whether to discard the will. Never
 * rejects.
 */
export async function detach(connection: Connection, owner: SessionHandle, effect: Close): Promise<void> {
  const { front, outbound } = connection
  const { expirySeconds, discardWill } = effect.detach
  await connection.control.subscriptions?.settled()
  const isWithdrawn = discardWill || (await connection.disconnected) === true
  try {
    await front.inbox.detach({
      owner,
      expirySeconds,
      discardWill: isWithdrawn || isExpectedBack(connection, effect.reasonCode) || isWillDenied(connection),
      sentUpTo: outbound?.sentUpTo ?? 0,
    })
  } catch (error) {
    if (error instanceof BrokerError && error.code === 'CONFLICT') return // another connection owns the session by now
    front.log.warn({ err: error, tenant: owner.tenant, inbox: owner.inbox }, 'Could not detach a session')
  }
}

/** True if the broker closed the connection for a shutdown or redirect, and the tenant has `willOnShutdown` off. */
function isExpectedBack({ front, session }: Connection, reasonCode: number): boolean {
  const ours = reasonCode === REASON.SERVER_SHUTTING_DOWN && front.stopping()
  const moved = ours || reasonCode === REASON.USE_ANOTHER_SERVER
  return moved && session.settings?.willOnShutdown === false
}

/** Checks the will against the ACL again, because permissions may have changed since CONNECT. Reports a denial. */
function isWillDenied({ control, session, front, tenant, clientId }: Connection): boolean {
  const { permissions } = session.identity!
  if (control.will === null) return false
  const { topic, qos, retain } = control.will
  const isAllowed = permissions.all || permissions.publish(topic, qos, retain) !== false
  if (isAllowed && permissions.revoked !== true) return false
  front.events.report('publish.denied', tenant, clientId, REASON.NOT_AUTHORIZED, { topic, qos })
  front.events.drop('not-authorized', tenant, clientId, topic, qos)
  return true
}
