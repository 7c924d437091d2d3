import type { ClientAuth } from '../../auth/index.ts'
import type { ConnectionInfo } from '../listener/index.ts'
import type { Sender } from './publish-completion.ts'

/** Describes a connected publisher, so that its stored message can be authorized again later. */
export function senderOf(auth: Pick<ClientAuth, 'hasOwnProvider'>, user: string, socket: ConnectionInfo): Sender {
  const { listener, remoteAddress: address, certificate } = socket
  return {
    user,
    listener: auth.hasOwnProvider?.(listener) ? listener : '',
    address,
    fingerprint: certificate?.fingerprint ?? '',
  }
}
