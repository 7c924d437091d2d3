import { BrokerError, errorMessage } from '../../base/errors.ts'
import { replaceAtomically } from '../../base/io/atomic-file.ts'
import { PEM_BYTES_MAX, readRegularFile } from '../../base/io/bounded-read.ts'
import { describeFileError } from '../../base/io/text-file.ts'
import type { Logger } from '../../base/logging.ts'
import type { Clock } from '../../base/time/clock.ts'
import type { Member } from '../../cluster/member-list.ts'
import { joinPem } from '../../mqtt/listener/certificate-chain.ts'
import { periodOf } from '../../mqtt/listener/certificate-expiry.ts'
import { type PemCertificate, parseCertificates } from '../../mqtt/listener/pem.ts'
import {
  isRenewalOf,
  type OwnCertificate,
  ownCertificateIn,
  withRenewal,
  withStoredRenewal,
} from '../../mqtt/listener/stored-renewals.ts'
import type { CertificatesRpc } from '../../rpc/generated/certificates.ts'
import type { ServiceClient } from '../../rpc/index.ts'
import { isDue } from './choice.ts'
import type { CertificateHistory } from './history.ts'

const NAMES_SHOWN_MAX = 10

const KEY_REMEDY =
  'Put tls-ca-key.pem beside the certificate of a running node, readable for its user. If the key is lost, see docs/security/tls.md#replacing-a-self-signed-certificate-or-a-ca'
export const NO_CA_KEY = `no node has the key of its CA. ${KEY_REMEDY}`

export interface RenewerParts {
  signers: Pick<ServiceClient<CertificatesRpc>, 'self' | 'on'>
  members(): readonly Pick<Member, 'id' | 'name' | 'state' | 'self'>[]
  /** See `stored-renewals.ts`. */
  directory: string
  history: Pick<CertificateHistory, 'choose'>
  wall: Pick<Clock, 'now'>
  log: Logger
}

/** Obtains the renewal of one of this node's certificates from a node with the CA's key, and writes it to disk. */
export class CertificateRenewer {
  readonly #parts: RenewerParts

  constructor(parts: RenewerParts) {
    this.#parts = parts
  }

  /** Chooses what to serve in place of the certificate in a file. Resolves with whether that has changed. */
  async choose(path: string): Promise<boolean> {
    try {
      const configured = ownCertificateIn(await readRegularFile(path, PEM_BYTES_MAX))
      return configured !== null && (await this.#parts.history.choose(configured))
    } catch {
      // The earlier choice stays. An endpoint reports a file that it cannot load, and the store a disk that fails.
      return false
    }
  }

  /** Renews the certificate in a file if it is due. Rejects with the cause and its remedy. */
  async renew(path: string): Promise<void> {
    const { directory, wall, log } = this.#parts
    const file = await readRegularFile(path, PEM_BYTES_MAX)
    const own = ownCertificateIn(await withStoredRenewal(file, directory))
    if (own === null || !isDue(own, wall.now())) return
    const { renewal, signer } = await this.#request(own)
    // The operator, or a node that shares the file, may have replaced it meanwhile.
    if (!file.equals(await readRegularFile(path, PEM_BYTES_MAX))) return
    const storedIn = await this.#write(path, file, renewal)
    log.info(
      { path, storedIn, signer, expires: new Date(periodOf(renewal).endMs).toISOString() },
      'Renewed the TLS certificate',
    )
  }

  /** Whether every member has responded that it lacks the CA's key. */
  async isKeyMissing(own: OwnCertificate): Promise<boolean> {
    return (await this.#findKey(own)).every(({ hasKey }) => hasKey === false)
  }

  /** `hasKey` is null for a node that did not respond. A node that has the key itself calls no other. */
  async #findKey(own: OwnCertificate): Promise<(Pick<Member, 'id' | 'name'> & { hasKey: boolean | null })[]> {
    const { signers, members } = this.#parts
    const check = async ({ id, name }: Pick<Member, 'id' | 'name'>) => {
      const response = await signers
        .on(id)
        .checkCaKey({ chain: chainOf(own) })
        .catch(() => null)
      return { id, name, hasKey: response?.hasKey ?? null }
    }
    const local = await check(members().find(({ self }) => self)!)
    const others = local.hasKey ? [] : members().filter(({ self, state }) => !self && state !== 'left')
    return [local, ...(await Promise.all(others.map(check)))]
  }

  async #request(own: OwnCertificate): Promise<{ renewal: PemCertificate; signer: string }> {
    const { signers, wall } = this.#parts
    const nodes = await this.#findKey(own)
    const silent = nodes.flatMap(({ name, hasKey }) => (hasKey === null ? name : [])).slice(0, NAMES_SHOWN_MAX)
    let failure =
      silent.length === 0
        ? NO_CA_KEY
        : `no node that responds has the key of its CA (down, unreachable or not upgraded: ${silent.join(', ')}). ${KEY_REMEDY}`
    for (const { id, name } of nodes.filter(({ hasKey }) => hasKey)) {
      try {
        const request = { chain: chainOf(own), node: signers.self, nowMs: wall.now() }
        const [renewal] = parseCertificates(Buffer.from((await signers.on(id).renewCertificate(request)).certificate))
        if (renewal && extendsLife(renewal, own, wall.now())) return { renewal, signer: name }
        failure = `node ${name} returned an unusable certificate; check the clocks`
      } catch (error) {
        failure = `node ${name} did not sign: ${errorMessage(error)}`
      }
    }
    throw new BrokerError('UNAVAILABLE', failure)
  }

  /** Returns where the renewal was stored. */
  async #write(path: string, file: Buffer, renewal: PemCertificate): Promise<'file' | 'data-directory'> {
    const { history } = this.#parts
    const configured = ownCertificateIn(file)!
    try {
      replaceAtomically(path, withRenewal(file, configured, renewal))
      return 'file'
    } catch {
      // The configuration is usually read-only under systemd and in containers.
    }
    try {
      await history.choose(configured, renewal)
      return 'data-directory'
    } catch (cause) {
      const message = `neither "${path}" nor the data directory can be written (${describeFileError(cause)}); make one of them writable`
      throw new BrokerError('STORAGE_FAILED', message, { cause })
    }
  }
}

function extendsLife(renewal: PemCertificate, own: OwnCertificate, nowMs: number): boolean {
  const { startMs, endMs } = periodOf(renewal)
  const isUsable = isRenewalOf(renewal, own) && startMs <= nowMs && !isDue({ leaf: renewal, ca: own.ca }, nowMs)
  return isUsable && endMs > periodOf(own.leaf).endMs
}

function chainOf({ leaf, ca }: OwnCertificate): string {
  return joinPem([leaf, ca]).toString()
}
