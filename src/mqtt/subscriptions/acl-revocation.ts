import type { Services } from '../services.ts'

/** A connected client that can be checked against the current users and ACL. */
interface AclSubject {
  enforceAcl(): void
}

/** Connections checked against a changed ACL per event loop turn, which takes about 1 ms. */
const SLICE = 64

/**
 * Applies changed users and ACLs to open connections: disconnects revoked users and removes subscriptions that are no
 * longer allowed. Only locally evaluated rules are checked, so an unreachable authorization service never costs a
 * client its subscriptions.
 */
export class AclRevocation {
  readonly #connections: Iterable<AclSubject>
  readonly #services: Services<'auth' | 'defer'>
  #generation: number
  #rest: Iterator<AclSubject> | null = null

  constructor(connections: Iterable<AclSubject>, services: Services<'auth' | 'defer'>) {
    this.#connections = connections
    this.#services = services
    this.#generation = services.auth.generation
  }

  /**
   * Called periodically. If the users or ACL rules have changed, checks all connections against them. A scan in progress
   * is finished first: if it started again, frequent changes could keep it from ever reaching the last connections.
   */
  check(): void {
    const { generation } = this.#services.auth
    if (generation === this.#generation || this.#rest !== null) return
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
      next.value.enforceAcl()
    }
    this.#services.defer(() => this.#step())
  }
}
