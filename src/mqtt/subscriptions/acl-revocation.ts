import type { Services } from '../services.ts'

/**
 * A connected client whose access can be checked again after users, ACL rules, bans or certificate revocation lists
 * have changed.
 */
interface AclSubject {
  enforceAcl(): void
  enforceExclusions(): void
}

/** After an ACL change, this many connections are rechecked in each event loop turn. That takes about 1 ms. */
const SLICE = 64

/**
 * Applies changed users and ACLs to open connections: disconnects revoked users and removes subscriptions that are no
 * longer allowed. Only locally evaluated rules are checked, so an unreachable authorization service never costs a
 * client its subscriptions. The same scan disconnects the clients that a new ban or CRL shuts out.
 */
export class AclRevocation {
  readonly #connections: Iterable<AclSubject>
  readonly #services: Services<'auth' | 'defer' | 'exclusions'>
  #generation: number
  #exclusionsGeneration: number
  /**
   * Whether the current scan of all connections also rechecks their ACL permissions. That costs much more than checking
   * only for bans and revoked certificates.
   */
  #checksAcl = false
  #rest: Iterator<AclSubject> | null = null

  constructor(connections: Iterable<AclSubject>, services: Services<'auth' | 'defer' | 'exclusions'>) {
    this.#connections = connections
    this.#services = services
    this.#generation = services.auth.generation
    this.#exclusionsGeneration = services.exclusions.generation
  }

  /**
   * Called periodically. If the users or ACL rules have changed, checks all connections against them. A scan in progress
   * is finished first: if it started again, frequent changes could keep it from ever reaching the last connections.
   */
  check(): void {
    const { generation } = this.#services.auth
    const exclusionsGeneration = this.#services.exclusions.generation
    if (this.#rest !== null) return
    this.#checksAcl = generation !== this.#generation
    if (!this.#checksAcl && exclusionsGeneration === this.#exclusionsGeneration) return
    this.#exclusionsGeneration = exclusionsGeneration
    this.#generation = generation
    this.#rest = this.#connections[Symbol.iterator]()
    this.#step()
  }

  #step(): void {
    for (let i = 0; i < SLICE; i++) {
      const next = this.#rest!.next()
      if (next.done) {
        this.#rest = null
        return this.check()
      }
      next.value.enforceExclusions()
      if (this.#checksAcl) next.value.enforceAcl()
    }
    this.#services.defer(() => this.#step())
  }
}
