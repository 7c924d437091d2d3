import { type BanKind, type BanList, currentLimits } from '../../auth/index.ts'
import type { Identity } from '../../plugin/index.ts'
import { isInNetworks, UNIX_NETWORK } from '../../tenant/index.ts'
import { REASON } from '../codec/index.ts'
import type { CertificateInfo, Distrust } from '../listener/contract.ts'
import type { ConnectionInfo, Listener } from '../listener/index.ts'
import { checkProxied } from '../listener/revoked-chains.ts'
import type { Barriers } from '../routing/barriers.ts'
import type { Refusal } from '../session/effects.ts'

/** Maximum time that a CONNECT waits for this node to receive the bans of the cluster. */
const LOAD_MS_MAX = 4_000

const BANNED: Readonly<Record<BanKind, Refusal>> = {
  client: { reasonCode: REASON.BANNED, reason: 'The client id is banned' },
  user: { reasonCode: REASON.BANNED, reason: 'The user is banned' },
  address: { reasonCode: REASON.BANNED, reason: 'The address is banned' },
  certificate: { reasonCode: REASON.BANNED, reason: 'The client certificate is banned' },
}
/** With the reason code of a ban, a refusal does not count as a failed login. */
const INACTIVE = {
  suspended: { reasonCode: REASON.BANNED, reason: 'The tenant is suspended' },
  deleting: { reasonCode: REASON.BANNED, reason: 'The tenant is being deleted' },
} as const satisfies Record<string, Refusal>
const OTHER_NETWORK: Refusal = {
  reasonCode: REASON.NOT_AUTHORIZED,
  reason: 'The user may not connect from this network',
}
const NOT_LOADED: Refusal = {
  reasonCode: REASON.SERVER_UNAVAILABLE,
  reason: 'This node has not received the bans and settings of its cluster yet',
}

/** Whether a client was refused for the state of its tenant. */
export function isForTenantState({ reason }: Pick<Refusal, 'reason'>): boolean {
  return reason === INACTIVE.suspended.reason || reason === INACTIVE.deleting.reason
}

/** This node's copy of the cluster metadata, which a new node lacks at first. */
export interface Metadata {
  readonly missing: boolean
  /** Returns a bounded wait for the copy, or null if there is nothing to wait for. */
  arrival(): Promise<void> | null
  /** The copy with all changes from before this node's start. */
  readonly current?: { readonly missing: boolean; wait(msMax: number): Promise<void> }
}

/** Is notified of each authenticated client, with the networks to which it is limited. */
export interface AddressObserver {
  loggedIn(socket: ConnectionInfo, networks: readonly string[] | undefined): void
}

interface Connecting {
  readonly clientId: string
  readonly socket: ConnectionInfo
}

/**
 * Decides whether a client is refused because it is banned, because its listener no longer trusts its certificate, or
 * because it is outside its user's networks, or for the state of its tenant. This overrides the auth plugin.
 */
export class Exclusions {
  readonly #bans: BanList | null
  readonly #metadata: Metadata
  readonly #barriers: Barriers | undefined
  readonly #addresses: AddressObserver | undefined
  /** The listeners that use TLS, by name. */
  #listeners = new Map<string, Listener>()

  constructor(bans: BanList | null, metadata: Metadata, barriers?: Barriers, addresses?: AddressObserver) {
    this.#addresses = addresses
    this.#barriers = barriers
    this.#bans = bans
    this.#metadata = metadata
  }

  useListeners(listeners: readonly Listener[]): void {
    this.#listeners = new Map(listeners.filter(({ trust }) => trust).map((each) => [each.name, each]))
  }

  /**
   * A number that changes when the bans, barriers or tenants' states change, or a listener's CAs or CRLs change. Open connections must
   * then be checked again.
   */
  get generation(): number {
    let generation = (this.#bans?.generation ?? 0) + (this.#barriers?.revision ?? 0)
    for (const { trust } of this.#listeners.values()) generation += trust!.generation
    return generation
  }

  /**
   * If this node has not received the cluster's metadata or bans yet, returns a promise that the caller must await before
   * calling {@link admit}. Otherwise returns null.
   */
  loading(): Promise<void> | null {
    // The replica is also unavailable while a snapshot replaces it.
    const isReplaced = !this.#metadata.missing && this.#bans?.loaded === false
    return isReplaced ? this.#bans!.whenLoaded(LOAD_MS_MAX) : this.#metadata.arrival()
  }

  /**
   * Like {@link check}, but also refuses every client while this node lacks the cluster's metadata, because it cannot
   * determine which clients are banned and which tenants are suspended.
   */
  admit(client: Connecting, identity: Identity): Refusal | null {
    this.#addresses?.loggedIn(client.socket, currentLimits(identity)?.networks)
    return this.#metadata.missing || this.#bans?.loaded === false ? NOT_LOADED : this.check(client, identity)
  }

  /**
   * Returns the temporary refusal of a new connection whose tenant is being restored, or null.
   * @param tenant null before authentication
   */
  barred(tenant: string | null): Refusal | null {
    const barrier = this.#barriers?.ofClient(tenant)
    return barrier
      ? { reasonCode: REASON.SERVER_UNAVAILABLE, reason: `Cannot connect: ${barrier.cause}; retry later` }
      : null
  }

  /** True while this node has no cluster metadata, and so knows no feature gates and no stored tenant settings. */
  get lacksMetadata(): boolean {
    return this.#metadata.missing
  }

  /** True while this node may lack settings that changed before its start. */
  get isBehind(): boolean {
    return this.#metadata.current?.missing === true
  }

  /** Resolves when {@link isBehind} is false, or after `msMax`. */
  async catchUp(msMax: number): Promise<void> {
    await this.#metadata.current?.wait(msMax)
  }

  /**
   * Returns why the client is shut out, or null if it is not.
   * @param identity null before authentication, when the tenant and the user are unknown
   */
  check(client: Connecting, identity: Identity | null): Refusal | null {
    const state = (identity && this.#barriers?.states.of(identity.tenant)) ?? 'active'
    return state === 'active' ? this.checkClient(client, identity) : INACTIVE[state]
  }

  /** Like {@link check}, but ignores the tenant's state. It checks bans, revocations, CRLs and limits on networks. */
  checkClient({ clientId, socket }: Connecting, identity: Identity | null): Refusal | null {
    if (this.#barriers?.ofClient(null)?.kind === 'cluster') return this.barred(null)
    const { certificate, remoteAddress: address } = socket
    const distrust = certificate && this.#distrust(socket.listener, certificate, identity?.tenant ?? null)
    if (distrust) {
      const reasonCode = distrust.isTemporary ? REASON.SERVER_BUSY : REASON.NOT_AUTHORIZED
      return { reasonCode, reason: distrust.problem }
    }
    const kind = this.#bans?.match({ clientId, address, fingerprint: certificate?.fingerprint || null, identity })
    if (kind) return BANNED[kind]
    const networks = identity && currentLimits(identity)?.networks
    if (!networks) return null
    // A Unix socket has an address only if a PROXY header supplied one.
    return isInNetworks(networks, socket.type === 'unix' && address === '' ? UNIX_NETWORK : address)
      ? null
      : OTHER_NETWORK
  }

  #distrust(listener: string, certificate: CertificateInfo, tenant: string | null): Distrust | null {
    const trust = this.#listeners.get(listener)?.trust
    const revoked = this.#bans?.revoked() ?? null
    if (!trust) return checkProxied(certificate, revoked)
    return trust.check(certificate, tenant) ?? trust.checkRevoked(certificate, revoked)
  }
}
