import type { Permissions } from '../plugin/contract.ts'
import type { ClientLimits } from '../tenant/user-limits.ts'
import type { TopicAccess } from './acl.ts'
import type { AclSubject } from './acl-template.ts'

/** The current rules of the users file. Every reload creates a new object. */
export interface FileRules {
  /** False if the user is no longer in the users file. The client is then denied everything. */
  admits(subject: FileSubject): boolean
  /** True if no rule can deny this user anything. */
  permitsAll(subject: FileSubject): boolean
  compile(subject: FileSubject): TopicAccess
  limitsOf(subject: FileSubject): ClientLimits | undefined
}

export interface FileSubject extends AclSubject {
  /** How the client authenticated. A guest has only claimed its user name. */
  by: 'password' | 'certificate' | 'anonymous' | 'guest'
  /** For a stored user's client, the hash that its password matched. Its access ends when the user has another. */
  passwordHash?: string
}

/**
 * The permissions of one connection under `auth: file`. After a reload, the next check uses the new rules.
 *
 * The ACL is compiled at the first check, so an idle connection uses little memory. Hot path: publishers usually repeat
 * their last topic, so the decision for it is cached.
 */
export class FilePermissions implements Permissions {
  readonly atHand = true
  readonly #current: { readonly rules: FileRules }
  readonly #subject: FileSubject
  #rules: FileRules | null = null
  #acl: TopicAccess | null = null
  #admitted = false
  #lastTopic: string | null = null
  #lastDecision = false

  constructor(current: { readonly rules: FileRules }, subject: FileSubject) {
    this.#current = current
    this.#subject = subject
  }

  get all(): boolean {
    const { rules } = this.#current
    return rules.admits(this.#subject) && rules.permitsAll(this.#subject)
  }

  get limits(): ClientLimits | undefined {
    return this.#current.rules.limitsOf(this.#subject)
  }

  get revoked(): boolean {
    return !this.#current.rules.admits(this.#subject)
  }

  get filtersDeliveries(): boolean {
    if (this.#rules !== this.#current.rules) this.#refresh()
    return this.#acl?.filtersDeliveries === true
  }

  get dropsDeniedWill(): boolean {
    if (this.#rules !== this.#current.rules) this.#refresh()
    return this.#acl?.dropsDeniedWill === true
  }

  publish(topic: string): boolean {
    if (this.#rules !== this.#current.rules) this.#refresh()
    else if (topic === this.#lastTopic) return this.#lastDecision
    this.#lastDecision = this.#admitted && (this.#acl === null || this.#acl.publish(topic))
    this.#lastTopic = topic
    return this.#lastDecision
  }

  delay(topic: string): boolean {
    if (this.#rules !== this.#current.rules) this.#refresh()
    return this.#acl === null || this.#acl.delay(topic)
  }

  subscribe(filter: string): boolean {
    if (this.#rules !== this.#current.rules) this.#refresh()
    return this.#admitted && (this.#acl === null || this.#acl.subscribe(filter))
  }

  replay(stream: string, filter: string | null): boolean {
    if (this.#rules !== this.#current.rules) this.#refresh()
    return this.#admitted && (this.#acl === null || this.#acl.replay(stream, filter))
  }

  receive(topic: string): boolean {
    if (this.#rules !== this.#current.rules) this.#refresh()
    return this.#admitted && (this.#acl === null || this.#acl.receive(topic))
  }

  whyWithheld(topic: string): string | undefined {
    if (this.#rules !== this.#current.rules) this.#refresh()
    return this.#admitted ? this.#acl?.whyWithheld(topic) : 'its user may no longer log in'
  }

  #refresh(): void {
    const { rules } = this.#current
    this.#rules = rules
    this.#admitted = rules.admits(this.#subject)
    this.#acl = this.#admitted && !rules.permitsAll(this.#subject) ? rules.compile(this.#subject) : null
  }
}
