import type { ClientAuth } from '../../auth/index.ts'
import type { Identity } from '../../plugin/index.ts'
import type { ConnectionInfo } from '../listener/index.ts'
import type { Sender } from './publish-completion.ts'

/** Describes a connected publisher, so that its stored message can be authorized again later. */
export function senderOf(auth: Pick<ClientAuth, 'storedListener'>, identity: Identity, socket: ConnectionInfo): Sender {
  const { listener, remoteAddress: address, certificate } = socket
  return {
    user: identity.user,
    listener: auth.storedListener?.(listener, identity) ?? '',
    address,
    fingerprint: certificate?.fingerprint ?? '',
  }
}
