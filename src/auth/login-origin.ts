/**
 * What a session, a will or a delayed message stores about its client's login, so that current rules and limits can be
 * found while the client is offline.
 *
 *     session          provider 0x00 listener [0x00 role]      a user that `builtin` or `file` can look up
 *     restored session provider                                the source of its limits is not known
 *     will, delayed    listener [0x00 role]                    a client of a listener with one provider
 *     either           JSON object                             any other: the fields of `LoginOrigin`, and queue limits
 *
 * `role` is that of a certificate. Both texts are empty if there is nothing to store. Release 0.8.0 reads the JSON as a
 * session's fixed limits, and as an unknown listener, whose decision at CONNECT stands.
 */
import type { Identity } from '../plugin/contract.ts'
import type { ClientLimits } from '../tenant/user-limits.ts'

/** An identity as {@link ListenerAuth} returns it. */
export interface LoginIdentity extends Identity {
  /** The provider that has verified the user. */
  provider?: string | undefined
  /** The stored roles that a token has selected. */
  tokenRoles?: readonly string[] | undefined
}

export interface LoginOrigin {
  provider?: string | undefined
  /** The listener, if it has its own providers. */
  listener?: string | undefined
  certificateRole?: string | undefined
  tokenRoles?: readonly string[] | undefined
  /** The queue limits that came with the login. Absent if the provider looks them up by the user's name. */
  limits?: ClientLimits | undefined
}

/** @param isByName whether the provider can look up the user's limits by its name */
export function encodeSessionOrigin(listener: string, identity: LoginIdentity, isByName: boolean): string {
  const { provider, tokenRoles, limits = {}, attributes } = identity
  if (isByName) return withRole(`${provider}\0${listener}`, attributes.certificateRole)
  if (provider === undefined) return ''
  const { queueMessagesMax, queueBytesMax, queueDropPolicy } = limits
  return JSON.stringify({ provider, tokenRoles, queueMessagesMax, queueBytesMax, queueDropPolicy })
}

export function decodeSessionOrigin(text: string): LoginOrigin {
  if (text === '' || text.startsWith('{')) {
    const { provider, tokenRoles, ...limits } = JSON.parse(text || '{}') as LoginOrigin & ClientLimits
    return { provider, tokenRoles, limits }
  }
  const [provider, listener, certificateRole] = text.split('\0')
  return { provider, listener, certificateRole }
}

/** Whether a session names no more than its provider. */
export function isRestoredOrigin(text: string): boolean {
  return text !== '' && !text.startsWith('{') && !text.includes('\0')
}

/** @param isShared whether the listener has several providers */
export function encodeSenderOrigin(listener: string, identity: LoginIdentity, isShared: boolean): string {
  const { provider, tokenRoles, attributes } = identity
  const certificateRole = provider === 'builtin' ? attributes.certificateRole : undefined
  if (!isShared && tokenRoles === undefined) return withRole(listener, certificateRole)
  return JSON.stringify({ provider, listener, certificateRole, tokenRoles })
}

export function decodeSenderOrigin(text: string): LoginOrigin {
  if (text.startsWith('{')) return JSON.parse(text) as LoginOrigin
  const [listener, certificateRole] = text.split('\0')
  return { listener, certificateRole }
}

function withRole(text: string, certificateRole: string | undefined): string {
  return certificateRole === undefined ? text : `${text}\0${certificateRole}`
}
