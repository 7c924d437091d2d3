import { createHash } from 'node:crypto'
import { currentLimits, loginReader, userNameReader, withSparkplugPermissions } from '../../auth/index.ts'
import { BrokerError } from '../../base/errors.ts'
import { isPromise } from '../../base/scheduling/is-promise.ts'
import { wallClock } from '../../base/time/clock.ts'
import type { InboxId, TenantId } from '../../domain/ids.ts'
import type { LoginDiagnosis } from '../../plugin/contract.ts'
import type { AuthRequest, AuthResult, Identity, TenantSettings } from '../../plugin/index.ts'
import { LoginWait } from '../../plugin/login-wait.ts'
import { hasToken, withoutToken } from '../../rpc/access/token-masking.ts'
import { withUserLimits } from '../../tenant/index.ts'
import { BUSY, type Ticket } from '../admission/index.ts'
import { hasControlCharacters, REASON } from '../codec/index.ts'
import type { Dependencies } from '../dependencies.ts'
import { applyListener, imposedClientId, toClientCertificate } from '../lifecycle/auth-request.ts'
import { isRefusal, SessionAccess, STORE_UNAVAILABLE } from '../lifecycle/session-access.ts'
import type { ConnectionInfo } from '../listener/index.ts'
import type { ClientEvents } from '../metrics/client-events.ts'
import type { Refusal } from '../session/effects.ts'
import { isClientId } from '../session/negotiate.ts'
import type { Sender } from './refusal-events.ts'
import type { Credentials } from './request.ts'
import { RequestRefused, refusedAs } from './responses.ts'

/** Maximum time that a connection reuses a login. A webhook or database reports no changes, so it must be asked again. */
const REUSE_MS = 60_000
/** Maximum time that a login waits for the tenant's connection rate. */
const RATE_WAIT_MS = 1_000
/** Providers and events see a request as a login of this MQTT version, because it gets that version's reason codes. */
const PROTOCOL = 5

const EXPIRED: Refusal = { reasonCode: REASON.BAD_USER_NAME_OR_PASSWORD, reason: 'The credentials have expired' }
const REVOKED: Refusal = { reasonCode: REASON.NOT_AUTHORIZED, reason: "The user's access was revoked" }
const TOO_FAST: Refusal = {
  reasonCode: REASON.CONNECTION_RATE_EXCEEDED,
  reason: 'The tenant has exceeded its connection rate limit',
}
const CONTROL_CHARACTERS: Refusal = {
  reasonCode: REASON.CLIENT_IDENTIFIER_NOT_VALID,
  reason: 'The client id or user name contains a control character or a non-character',
}

export type LoginDependencies = Dependencies<
  'admission' | 'assignClientId' | 'auth' | 'checkAdmission' | 'clock' | 'exclusions' | 'inbox' | 'settings' | 'table'
> & { clientEvents: Pick<ClientEvents, 'refused'> }

/** Who a request claims to be from. */
interface Claim extends Credentials {
  readonly socket: ConnectionInfo
  readonly clientId: string
  /** True if the broker made up the client id. */
  readonly isAssigned: boolean
}

/** The authenticated sender of a request. */
export interface Device extends Pick<Claim, 'socket' | 'clientId' | 'isAssigned'> {
  readonly tenant: TenantId
  readonly identity: Identity
  /** The tenant's settings, with the user's limits. */
  readonly settings: TenantSettings
}

interface Login {
  /** A digest of the credentials, client id and address. A proxy may send requests of many clients on one connection. */
  readonly key: string
  readonly claim: Claim
  readonly identity: Identity
  readonly generation: number
  readonly untilMs: number
}

/** Authenticates the requests of one connection, with the checks of a CONNECT. It reuses the last accepted login. */
export class ConnectionLogin {
  hasLoggedIn = false
  readonly #deps: LoginDependencies
  /** The connection's place in admission control, from its TLS handshake. */
  #ticket: Ticket | null
  #last: Login | null = null

  constructor(deps: LoginDependencies, ticket: Ticket | null) {
    this.#deps = deps
    this.#ticket = ticket
  }

  /** Rejects with {@link RequestRefused}. */
  async authenticate(socket: ConnectionInfo, credentials: Credentials, clientId: string | null): Promise<Device> {
    const { auth, clock } = this.#deps
    const key = createHash('sha256')
      .update(JSON.stringify([credentials.username, clientId, socket.remoteAddress]))
      .update(credentials.password ?? '')
      .digest('base64')
    const last = this.#last
    const isKnown = last?.key === key
    if (!isKnown || last.generation !== auth.generation || clock.monotonic() >= last.untilMs) {
      this.#last = null
      const { generation } = auth
      const claim = this.#claimOf(socket, credentials, clientId)
      const identity = await this.#logIn(claim, !isKnown)
      // The password is needed no longer.
      this.#last = {
        key,
        claim: { ...claim, password: null },
        identity,
        generation,
        untilMs: clock.monotonic() + REUSE_MS,
      }
    }
    const device = this.current()
    this.hasLoggedIn = true
    return device
  }

  /** Returns the sender of the current request, or throws if it has been shut out since its login. */
  current(): Device {
    const { exclusions, checkAdmission, settings: tenants, clock } = this.#deps
    const { claim, identity } = this.#last!
    const { tenant, expiresAtMs = null } = identity
    const refusal =
      exclusions.admit(claim, identity) ??
      exclusions.barred(tenant) ??
      (identity.permissions.revoked === true ? REVOKED : null) ??
      (expiresAtMs !== null && wallClock(clock).now() >= expiresAtMs ? EXPIRED : null) ??
      checkAdmission(tenant, claim.clientId)
    if (refusal !== null) {
      this.#last = null
      throw this.#refuse(claim, identity, refusal)
    }
    const settings = withUserLimits(tenants.of(tenant), currentLimits(identity))
    const { socket, clientId, isAssigned } = claim
    const permitted = withSparkplugPermissions(identity, settings.sparkplugAware)
    return { socket, clientId, isAssigned, tenant, identity: permitted, settings }
  }

  /** Gives up the connection's place in admission control, if no login has used it. */
  endArrival(): void {
    if (this.#ticket !== null) this.#deps.admission.end(this.#ticket)
    this.#ticket = null
  }

  /** Returns who a request that has not logged in claims to be from. */
  claimedSender(socket: ConnectionInfo, credentials: Credentials, given: string | null): Sender {
    const { auth } = this.#deps
    const claim = this.#claimOf(socket, credentials, given)
    const named =
      auth.claimedLogin?.(authRequestOf(claim)) ?? loginReader(auth.tenantFromUser)(withoutToken(claim.username ?? ''))
    return {
      socket,
      tenant: '' as TenantId,
      claimedTenant: socket.certificateTenant ?? named.tenant,
      user: withoutToken(named.user),
      clientId: claim.isAssigned ? '' : claim.clientId,
    }
  }

  /**
   * The default client id is the one that the credentials are bound to, or else the user name, or else the
   * certificate's. A token must not become one, because rules and ACLs pass ids on.
   */
  #claimOf(socket: ConnectionInfo, { username, password }: Credentials, given: string | null): Claim {
    const { auth, assignClientId } = this.#deps
    // The id omits even an invalid tenant: a webhook may accept such a name, and its device must keep its id.
    const user = username !== null && !hasToken(username) && userNameReader(auth.tenantFromUser)(username).user
    const requestOf = () => authRequestOf({ socket, username, password, clientId: '' })
    const name =
      imposedClientId(socket, auth, requestOf) ??
      given ??
      auth.claimedLogin?.(requestOf())?.boundClientId ??
      (user || socket.certificate?.commonName) ??
      ''
    const isAssigned = !isClientId(name)
    return { socket, username, password, clientId: isAssigned ? assignClientId() : name, isAssigned }
  }

  /** @param isNew false if the connection only renews its login, which does not count as a new connection */
  async #logIn(claim: Claim, isNew: boolean): Promise<Identity> {
    const { admission, exclusions, settings } = this.#deps
    // A banned client costs no password hash or webhook call.
    const exclusion = exclusions.check(claim, null) ?? exclusions.barred(null)
    if (exclusion !== null) throw this.#refuse(claim, null, exclusion)
    const ticket = await this.#admit(claim)
    const wait = new LoginWait()
    wait.onBegin(() => admission.end(ticket))
    const result = await this.#verify(claim, wait).finally(() => wait.hasBegun || admission.end(ticket))
    if (result.result === 'refused') {
      const isDenied =
        result.reasonCode === REASON.BAD_USER_NAME_OR_PASSWORD || result.reasonCode === REASON.NOT_AUTHORIZED
      const isAnonymous = claim.username === null && claim.password === null
      if (!isDenied || !isAnonymous) throw this.#refuse(claim, null, result)
      // Many clients send credentials only after this challenge, so it is no failed login unless a certificate was refused.
      if (claim.socket.certificate !== null || claim.socket.rejectedCertificate) this.#report(claim, null, result)
      throw new RequestRefused(401, result.reason, result.reasonCode)
    }
    const { identity } = result
    admission.lanes.accepted(claim.socket.listener, identity.tenant)
    await exclusions.loading()
    const hasBadName =
      settings.of(identity.tenant).rejectControlCharacters &&
      hasControlCharacters(claim.clientId + (claim.username ?? ''))
    const refusal =
      exclusions.admit(claim, identity) ??
      (hasBadName ? CONTROL_CHARACTERS : null) ??
      (isNew ? await this.#checkRate(identity.tenant) : null) ??
      (await this.#checkClientId(claim, identity))
    if (refusal !== null) throw this.#refuse(claim, identity, refusal)
    return identity
  }

  /** Waits for admission control, which divides the logins between tenants and distrusts addresses with failed ones. */
  #admit({ socket, username }: Claim): Promise<Ticket> {
    const { admission, auth } = this.#deps
    const admitted = this.#ticket
    this.#ticket = null
    return new Promise((resolve, reject) => {
      if (admitted !== null) {
        admission.resume(admitted)
        return resolve(admitted)
      }
      const onAdmitted = () => {
        resolve(ticket)
        return true
      }
      const lane = admission.lanes.ofClaim(
        socket.listener,
        auth.tenantFromUser === false ? null : username,
        socket.remoteAddress,
      )
      const ticket = admission.enter({ onAdmitted, onRefused: () => reject(refusedAs(BUSY)) }, lane, 0)
      if (ticket.phase !== 'waiting') resolve(ticket)
    })
  }

  async #verify(claim: Claim, wait: LoginWait): Promise<AuthResult> {
    const { admission, auth, clock } = this.#deps
    const startedMs = clock.monotonic()
    const response = auth.authenticate(authRequestOf(claim), wait)
    const result = await response
    if (isPromise(response) && !wait.hasBegun) admission.loginTook(clock.monotonic() - startedMs)
    return applyListener(result, claim.socket, claim.clientId)
  }

  #checkRate(tenant: TenantId): Promise<Refusal | null> {
    const { table, clock } = this.#deps
    const { connectsPerSecond } = table.quotas.of(tenant).rates
    return new Promise((resolve) =>
      connectsPerSecond.acquire(1, clock.monotonic() + RATE_WAIT_MS, (granted) => resolve(granted ? null : TOO_FAST)),
    )
  }

  /** Refuses a client id that is reserved for another user, because permissions with `%c` would grant that user's topics. */
  async #checkClientId({ clientId, isAssigned }: Claim, identity: Identity): Promise<Refusal | null> {
    if (isAssigned) return null
    const deps = this.#deps
    const key = { tenant: identity.tenant, inbox: clientId as InboxId }
    // A request discards no session, so only a reservation can refuse it.
    const rights = new SessionAccess(deps, { key, identity, cleanStart: true, sessionOwner: 'client-id' })
    try {
      const access = await rights.decide()
      return isRefusal(access) ? access : null
    } catch (error) {
      if (!(error instanceof BrokerError)) throw error
      return STORE_UNAVAILABLE
    }
  }

  #refuse(claim: Claim, identity: Identity | null, refusal: Refusal): RequestRefused {
    if (refusal.reasonCode === REASON.BAD_USER_NAME_OR_PASSWORD || refusal.reasonCode === REASON.NOT_AUTHORIZED) {
      const { admission, auth } = this.#deps
      const username = auth.tenantFromUser === false ? null : claim.username
      admission.lanes.failed(claim.socket.listener, username, claim.socket.remoteAddress)
    }
    this.#report(claim, identity, refusal)
    return refusedAs(refusal)
  }

  #report(
    { socket, clientId, username }: Claim,
    identity: Identity | null,
    { reasonCode, reason, diagnosis }: Refusal & { diagnosis?: LoginDiagnosis },
  ): void {
    const session = { identity, connect: { username, properties: {} } }
    const client = {
      tenant: identity?.tenant ?? ('' as TenantId),
      clientId,
      version: PROTOCOL,
      socket,
      session,
    } as const
    this.#deps.clientEvents.refused(client, { reasonCode, reason, initiator: 'broker' }, diagnosis)
  }
}

function authRequestOf({ socket, clientId, username, password }: Omit<Claim, 'isAssigned'>): AuthRequest {
  const { remoteAddress: address, listener } = socket
  const certificate = toClientCertificate(socket)
  return { protocol: PROTOCOL, clientId, username, password, address, listener, certificate, userProperties: [] }
}
