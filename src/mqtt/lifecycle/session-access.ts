/** Decides what a user may do with a client id and its stored session. See "Who owns a session" in docs/security/users.md. */

import type { LoginIdentity } from '../../auth/index.ts'
import { isShared } from '../../domain/topic.ts'
import type { InboxHead, InboxKey } from '../../inbox/index.ts'
import type { Identity, TenantSettings } from '../../plugin/index.ts'
import { KNOWN_MS_MAX } from '../../rpc/no-response.ts'
import { REASON } from '../codec/index.ts'
import type { Dependencies } from '../dependencies.ts'
import type { Refusal } from '../session/effects.ts'
import { allowsAll } from '../subscriptions/acl-checks.ts'

/** Timeout for looking up whether a client already has a stored session. */
export const HEAD_MS = 1_500

const RESERVED: Refusal = { reasonCode: REASON.NOT_AUTHORIZED, reason: 'The client id is bound to another user' }
const OCCUPIED: Refusal = {
  reasonCode: REASON.NOT_AUTHORIZED,
  reason:
    "Another user's session with this client id holds messages: delete it, or set the tenant's sessionOwner to client-id",
}
const NOT_INHERITABLE: Refusal = {
  reasonCode: REASON.NOT_AUTHORIZED,
  reason:
    "Another user's session with this client id holds messages, and this user may not have all its subscriptions: allow them, or delete the session",
}

export const STORE_UNAVAILABLE: Refusal = {
  reasonCode: REASON.SERVER_UNAVAILABLE,
  reason: 'The session store is temporarily unavailable',
}

export type Access =
  /** No session of another user is concerned. */
  | 'own'
  /** The client continues another user's session. */
  | 'inherit'
  /** Another user's session may be discarded. That must be decided again after the takeover. */
  | 'replace'

export function isRefusal(access: Access | Refusal): access is Refusal {
  return typeof access === 'object'
}

export interface Login {
  key: InboxKey
  identity: Identity
  cleanStart: boolean
  sessionOwner: TenantSettings['sessionOwner']
}

/** The access of one CONNECT to its session. */
export class SessionAccess {
  /** Whether the last session that {@link withSession} saw was another user's. */
  isForeign = false
  readonly #deps: Dependencies<'auth' | 'inbox'>
  readonly #login: Login

  constructor(deps: Dependencies<'auth' | 'inbox'>, login: Login) {
    this.#deps = deps
    this.#login = login
  }

  /** Rejects if the decision needs the stored session, and that cannot be read. The client must then be refused. */
  decide(): Access | Refusal | Promise<Access | Refusal> {
    const access = this.#withoutSession()
    if (access === null) return this.#lookUp(KNOWN_MS_MAX)
    if (access !== 'own' || this.#discardsFreely()) return access
    // A clean client is served without a quorum. The session stays until a later lookup has succeeded.
    return this.#lookUp(HEAD_MS).catch((): Access => 'replace')
  }

  async #lookUp(cleanStartMs: number): Promise<Access | Refusal> {
    const { inbox } = this.#deps
    const { key, cleanStart } = this.#login
    // The store's client retries until the deadline. The callback selects the batched lookup: a pending will matters
    // only after the takeover.
    return this.withSession(await (cleanStart ? inbox.head(key, cleanStartMs, () => {}) : inbox.head(key)))
  }

  /** Returns null if {@link withSession} must decide. */
  #withoutSession(): Access | Refusal | null {
    const { bindings, marksSessions = false } = this.#deps.auth
    const { key, identity, cleanStart } = this.#login
    const isOwner = this.#isOwner()
    if (!isOwner && bindings?.isReserved(key.tenant, key.inbox)) return RESERVED
    if (!isOwner && (marksSessions || bindings?.isComplete === false)) return null
    if (cleanStart) return 'own'
    return identity.permissions.all && this.#ignoresUsers() ? 'inherit' : null
  }

  /** Rejects if the store or the authorizer is unavailable. The session must then be neither resumed nor deleted. */
  async withSession(head: InboxHead | null): Promise<Access | Refusal> {
    const { key, identity, cleanStart, sessionOwner } = this.#login
    this.isForeign = head !== null && !this.#isSameUser(head)
    if (head === null) return 'own'
    if (this.#isReservedBy(head)) return RESERVED
    if (!this.isForeign || (cleanStart && this.#discardsFreely())) return 'own'
    const subscriptions = await this.#deps.inbox.subscriptions(key)
    const isAllowed = await allowsAll(identity.permissions, subscriptions)
    const isSuccessor = this.#ignoresUsers() || this.#isOwned(head)
    // A user that may inherit the session could discard it with its next CONNECT anyway.
    const inherit = cleanStart ? 'replace' : 'inherit'
    if (isSuccessor && isAllowed) return inherit
    // A group's backlog ends with its last member, and a position in a stream ends with its subscription.
    const holdsMessages =
      head.queuedMessages > 0 ||
      subscriptions.some(({ filter, position }) => isShared(filter) || position !== undefined)
    if (!holdsMessages || sessionOwner === 'client-id') return 'replace'
    if (!isSuccessor && head.user !== '' && !this.#isOwner()) return OCCUPIED
    return isAllowed ? inherit : NOT_INHERITABLE
  }

  /** Whether the session's user owns the client id, and the connecting one does not. */
  #isReservedBy(head: InboxHead): boolean {
    const { user, unverified } = this.#login.identity
    const isSameUser = this.#isSameUser(head) && user !== '' && unverified !== true
    return !isSameUser && this.#isOwned(head) && !this.#isOwner()
  }

  /** Whether Clean Start discards any session that does not reserve the client id. */
  #discardsFreely(): boolean {
    return this.#ignoresUsers() || this.#isOwner()
  }

  #isSameUser({ user, limitsSource = '' }: InboxHead): boolean {
    const { identity } = this.#login
    return user === identity.user && this.#deps.auth.isOtherProvider?.(identity, limitsSource) !== true
  }

  /** Only `builtin` stores bindings, so they do not apply to another provider's user of the same name. */
  #isOwner(): boolean {
    const { ownsClientId, provider, user }: LoginIdentity = this.#login.identity
    return ownsClientId === true || (provider === 'builtin' && this.#isBound(user))
  }

  #isOwned(head: InboxHead): boolean {
    return head.ownsClientId === true || this.#isBound(head.user)
  }

  #isBound(user: string): boolean {
    const { tenant, inbox } = this.#login.key
    return this.#deps.auth.bindings?.isBound(tenant, user, inbox) === true
  }

  /** Without any authentication, a client can claim every name, so a refusal would protect nothing. */
  #ignoresUsers(): boolean {
    const { identity, sessionOwner } = this.#login
    return sessionOwner === 'client-id' || (identity.unverified === true && this.#deps.auth.verifiesUsers !== true)
  }
}
