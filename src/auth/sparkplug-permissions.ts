/**
 * Keeps a Sparkplug certificate from the clients that may not read its birth. Every way to read a message consults the
 * client's {@link Permissions}, so wrapping them covers all of those ways, for every provider.
 */
import { isPromise } from '../base/scheduling/is-promise.ts'
import type { QoS } from '../domain/message.ts'
import { originalFilter } from '../domain/sparkplug.ts'
import type { Identity, Permissions, SubscribeDecision } from '../plugin/contract.ts'

type Decision = SubscribeDecision | Promise<SubscribeDecision>

/** Returns the identity with the permissions for a value of `sparkplugAware`. It is the same object if it has them. */
export function withSparkplugPermissions(identity: Identity, isAware: boolean): Identity {
  const { permissions } = identity
  if (permissions instanceof SparkplugPermissions)
    return isAware ? identity : { ...identity, permissions: permissions.granted }
  return isAware ? { ...identity, permissions: new SparkplugPermissions(permissions) } : identity
}

/** The type makes the compiler report a new member of {@link Permissions} that the wrapper does not forward. */
type EveryMember = Record<Exclude<keyof Permissions, 'warnings' | 'unsubscribe'>, unknown>

/** Reading a certificate needs the permissions for both its own topic and the original one. */
class SparkplugPermissions implements Permissions, EveryMember {
  /** The permissions that the provider granted. */
  readonly granted: Permissions
  readonly unsubscribe?: NonNullable<Permissions['unsubscribe']>

  constructor(granted: Permissions) {
    this.granted = granted
    if (granted.unsubscribe !== undefined) this.unsubscribe = granted.unsubscribe.bind(granted)
  }

  get all(): boolean {
    return this.granted.all
  }

  get atHand(): boolean {
    return this.granted.atHand === true
  }

  get revoked(): boolean {
    return this.granted.revoked === true
  }

  get filtersDeliveries(): boolean {
    return this.granted.filtersDeliveries === true
  }

  get dropsDeniedWill(): boolean {
    return this.granted.dropsDeniedWill === true
  }

  publish(topic: string, qos: QoS, retain: boolean): ReturnType<Permissions['publish']> {
    return this.granted.publish(topic, qos, retain)
  }

  delay(topic: string, qos: QoS, retain: boolean): boolean {
    return this.granted.delay?.(topic, qos, retain) !== false
  }

  subscribe(filter: string, qos: QoS): Decision {
    return decideBoth(filter, (each) => this.granted.subscribe(each, qos))
  }

  get replay(): Permissions['replay'] {
    const { granted } = this
    if (granted.replay === undefined) return undefined
    return (stream, filter, qos) =>
      filter === null
        ? granted.replay!(stream, null, qos)
        : decideBoth(filter, (each) => granted.replay!(stream, each, qos))
  }

  receive(topic: string, isShared?: boolean): boolean {
    if (!this.granted.receive(topic, isShared)) return false
    const original = originalFilter(topic)
    return original === null || this.granted.receive(original, isShared)
  }

  whyWithheld(topic: string): string | undefined {
    return this.granted.whyWithheld?.(this.granted.receive(topic) ? (originalFilter(topic) ?? topic) : topic)
  }
}

/** Decides on a filter, and then on its original filter if it has one. The first refusal is the result. */
function decideBoth(filter: string, decide: (filter: string) => Decision): Decision {
  const first = decide(filter)
  const original = originalFilter(filter)
  if (original === null) return first
  const next = (decision: SubscribeDecision) => (decision === true ? decide(original) : decision)
  return isPromise(first) ? first.then(next) : next(first)
}
