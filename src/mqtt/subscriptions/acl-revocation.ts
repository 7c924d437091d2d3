import type { Dependencies } from '../dependencies.ts'

/**
 * A connected client whose access can be checked again after users, ACL rules, bans or certificate revocation lists
 * have changed.
 */
interface AclSubject {
  readonly tenant: string
  enforceAcl(): void
  enforceExclusions(): void
}

/**
 * Applies changed users and ACLs to open connections: disconnects revoked users and removes subscriptions that are no
 * longer allowed. Only locally evaluated rules are checked, so an unreachable authorization service never costs a
 * client its subscriptions. The same scan disconnects the clients that a new ban or CRL shuts out.
 */
export class AclRevocation {
  readonly #connections: Iterable<AclSubject>
  readonly #deps: Dependencies<'auth' | 'exclusions' | 'scheduler'>
  #generation: number
  #exclusionsGeneration: number
  /** Whether a tenant's rules have changed since the last scan began. */
  #hasChanged: ((tenant: string) => boolean) | undefined
  #isScanning = false

  constructor(connections: Iterable<AclSubject>, deps: Dependencies<'auth' | 'exclusions' | 'scheduler'>) {
    this.#connections = connections
    this.#deps = deps
    this.#generation = deps.auth.generation
    this.#hasChanged = deps.auth.trackChanges?.()
    this.#exclusionsGeneration = deps.exclusions.generation
  }

  /**
   * Called periodically. If a tenant's users or ACL rules have changed, checks its connections. A scan in progress
   * is finished first: if it started again, frequent changes could keep it from ever reaching the last connections.
   */
  check(): void {
    const { generation } = this.#deps.auth
    const exclusionsGeneration = this.#deps.exclusions.generation
    // Rechecking the ACL costs much more than checking only for bans and revoked certificates.
    const checksAcl = generation !== this.#generation
    if (this.#isScanning || (!checksAcl && exclusionsGeneration === this.#exclusionsGeneration)) return
    this.#exclusionsGeneration = exclusionsGeneration
    this.#generation = generation
    this.#isScanning = true
    const hasChanged = this.#hasChanged ?? (() => true)
    this.#hasChanged = this.#deps.auth.trackChanges?.()
    const enforce = (connection: AclSubject) => {
      connection.enforceExclusions()
      if (checksAcl && hasChanged(connection.tenant)) connection.enforceAcl()
    }
    void this.#deps.scheduler.forEach('', this.#connections, enforce).then(() => {
      this.#isScanning = false
      this.check()
    })
  }
}
