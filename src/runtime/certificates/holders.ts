import { createHash } from 'node:crypto'
import { type Clock, within } from '../../base/time/clock.ts'
import type { Keys } from '../../cluster/overlay/index.ts'
import type { NodeId } from '../../domain/ids.ts'
import type { OwnCertificate } from '../../mqtt/listener/stored-renewals.ts'

const PREFIX = 'certificate/'
/** Maximum wait for gossip, because a node may request a renewal immediately after its start. */
const GOSSIP_MS_MAX = 5_000

/**
 * Gossips which certificates each node serves, and so has the private key of. A request names its node only by its own
 * claim. The signer cannot call that node back either, because its certificate for RPC may have expired.
 */
export class CertificateHolders {
  readonly #keys: Omit<Keys, 'entries'>
  readonly #clock: Clock
  #published = new Set<string>()

  constructor(keys: Omit<Keys, 'entries'>, clock: Clock) {
    this.#keys = keys
    this.#clock = clock
  }

  /** Replaces the list of this node's certificates. */
  publish(certificates: readonly OwnCertificate[]): void {
    const current = new Set(certificates.map(keyOf))
    for (const key of current) if (!this.#published.has(key)) this.#keys.set(key, Uint8Array.of(1))
    for (const key of this.#published) if (!current.has(key)) this.#keys.delete(key)
    this.#published = current
  }

  /** Whether a node serves a certificate with the same CA, public key and names. */
  async isServedBy(node: NodeId, certificate: OwnCertificate): Promise<boolean> {
    const key = keyOf(certificate)
    const isKnown = (): boolean => this.#keys.get(node, key) !== null
    if (isKnown()) return true
    let unwatch = (): void => {}
    const known = new Promise<void>((resolve) => (unwatch = this.#keys.watch(key, () => isKnown() && resolve())))
    await within(this.#clock, GOSSIP_MS_MAX, known)
    unwatch()
    return isKnown()
  }
}

function keyOf({ leaf: { x509 }, ca }: OwnCertificate): string {
  const publicKey = x509.publicKey.export({ type: 'spki', format: 'pem' })
  const identity = JSON.stringify([ca.x509.fingerprint256, publicKey, x509.subject, x509.subjectAltName])
  return PREFIX + createHash('sha256').update(identity).digest('base64url')
}
