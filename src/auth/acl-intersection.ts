import type { AclIndex, TopicAccess } from './acl.ts'
import type { AclSubject } from './acl-template.ts'

/** Allows only what each of several ACLs allows. */
export class AclIntersection {
  readonly #indexes: readonly AclIndex[]

  constructor(indexes: readonly AclIndex[]) {
    this.#indexes = indexes
  }

  compile(subject: AclSubject): { acl: TopicAccess; shared: boolean } {
    const compiled = this.#indexes.map((index) => index.compile(subject))
    return { acl: new AllOf(compiled.map(({ acl }) => acl)), shared: compiled.every(({ shared }) => shared) }
  }
}

class AllOf implements TopicAccess {
  readonly dropsDeniedWill = false
  readonly filtersDeliveries = true
  readonly #acls: readonly TopicAccess[]

  constructor(acls: readonly TopicAccess[]) {
    this.#acls = acls
  }

  publish(topic: string): boolean {
    for (const acl of this.#acls) if (!acl.publish(topic)) return false
    return true
  }

  receive(topic: string): boolean {
    for (const acl of this.#acls) if (!acl.receive(topic)) return false
    return true
  }

  delay(topic: string): boolean {
    return this.#acls.every((acl) => acl.delay(topic))
  }

  subscribe(filter: string): boolean {
    return this.#acls.every((acl) => acl.subscribe(filter))
  }

  replay(stream: string, filter: string | null): boolean {
    return this.#acls.every((acl) => acl.replay(stream, filter))
  }

  whyWithheld(topic: string): string {
    return (this.#acls.find((acl) => !acl.receive(topic)) ?? this.#acls[0]!).whyWithheld(topic)
  }
}
