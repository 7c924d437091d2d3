import { createPrivateKey } from 'node:crypto'
import { readdir } from 'node:fs/promises'
import { dirname, join } from 'node:path'
import { BrokerError, errorMessage } from '../../base/errors.ts'
import { readRegularFile } from '../../base/io/bounded-read.ts'
import { decodeText } from '../../base/io/text-file.ts'
import type { Logger } from '../../base/logging.ts'
import type { Clock } from '../../base/time/clock.ts'
import type { Member } from '../../cluster/member-list.ts'
import type { NodeId } from '../../domain/ids.ts'
import { type OwnCertificate, ownCertificateIn } from '../../mqtt/listener/stored-renewals.ts'
import * as rpc from '../../rpc/generated/certificates.ts'
import type { ServiceDefinition } from '../../rpc/index.ts'
import { CLOCKS_DIFFER, type ClockWitnesses } from '../../runtime/certificates/clock-witnesses.ts'
import type { CertificateHolders } from '../../runtime/certificates/holders.ts'
import { VALID_DAYS } from './pki/validity.ts'

export const CERTIFICATES_SERVICE: ServiceDefinition<rpc.CertificatesRpc> = {
  proto: rpc.CERTIFICATES_PROTO,
  role: null,
  methods: {
    checkCaKey: { access: 'node', idempotent: true },
    renewCertificate: { access: 'node', idempotent: true, deadlineMs: 15_000 },
  },
}

const BYTES_MAX = 1024 * 1024
/** Maximum number of key files that are tried in one directory. */
const KEY_FILES_MAX = 64

export interface SignerParts {
  /** The paths of this node's certificates. A CA's key is beside one of them, in a file `*ca-key.pem`. */
  certificateFiles(): string[]
  members(): readonly Pick<Member, 'id' | 'name' | 'state' | 'self'>[]
  /** Whether a node is decommissioned. Gossip may still show it as alive. */
  isRemoved(node: NodeId): boolean
  holders: Pick<CertificateHolders, 'isServedBy'>
  witnesses: Pick<ClockWitnesses, 'verdict'>
  wall: Pick<Clock, 'now'>
  log: Logger
}

/** Signs renewals for the cluster's members. It reads the CA's key for each request, so the key may come and go. */
export class CertificateSigner implements rpc.CertificatesRpc {
  readonly #parts: SignerParts

  constructor(parts: SignerParts) {
    this.#parts = parts
  }

  async checkCaKey({ chain }: rpc.CheckCaKeyRequest): Promise<rpc.CheckCaKeyResponse> {
    return { hasKey: (await this.#findKey(parseChain(chain))) !== null }
  }

  async renewCertificate({ chain, node, nowMs }: rpc.RenewCertificateRequest): Promise<rpc.RenewCertificateResponse> {
    const { members, isRemoved, holders, wall, log } = this.#parts
    const member = members().find(({ id, state }) => id === node && state !== 'left')
    if (member === undefined || isRemoved(member.id))
      throw new BrokerError('NOT_AUTHORIZED', 'it signs only for current members of its cluster')
    this.#checkClock(member.id, nowMs)
    const own = parseChain(chain)
    const key = await this.#findKey(own)
    if (key === null) throw new BrokerError('NOT_FOUND', "it does not have the CA's key")
    if (!(await holders.isServedBy(member.id, own))) {
      const message = `node ${member.name} is not known to serve a certificate with this key and these names`
      throw new BrokerError('NOT_AUTHORIZED', message)
    }
    const { renew } = await import('./pki/issue.ts')
    const { leaf, ca } = own
    // A lifetime that the CA's end has cut short, under a wrong clock, is not passed on.
    const days = leaf.x509.validTo === ca.x509.validTo ? VALID_DAYS.server : undefined
    const certificate = await renew({ cert: ca.text, key }, leaf.text, { days, nowMs: wall.now() })
    if (!member.self) log.info({ node: member.name, replaces: leaf.x509.serialNumber }, 'Signed a certificate renewal')
    return { certificate }
  }

  /** A wrong clock would replace a valid certificate with one that clients reject. */
  #checkClock(node: NodeId, nowMs: number): void {
    const verdict = this.#parts.witnesses.verdict({ node, nowMs })
    if (verdict === 'disputed') throw new BrokerError('CONFLICT', CLOCKS_DIFFER)
    if (verdict === 'unconfirmed') {
      const message = 'no other node confirms its clock; start another node, or decommission those that are gone'
      throw new BrokerError('CONFLICT', message)
    }
  }

  async #findKey({ ca }: OwnCertificate): Promise<string | null> {
    for (const directory of new Set(this.#parts.certificateFiles().map((file) => dirname(file)))) {
      const names = await readdir(directory).catch(() => ['tls-ca-key.pem'])
      for (const name of names.filter((each) => each.endsWith('ca-key.pem')).slice(0, KEY_FILES_MAX)) {
        try {
          const key = decodeText(await readRegularFile(join(directory, name), BYTES_MAX))
          if (ca.x509.checkPrivateKey(createPrivateKey(key))) return key
        } catch {
          // The operator may keep a key unreadable or encrypted on purpose.
        }
      }
    }
    return null
  }
}

/** The CA's certificate may come from the caller, because it is signed with the very key that this node must have. */
function parseChain(chain: string): OwnCertificate {
  try {
    if (chain.length > BYTES_MAX) throw new Error(`it has more than ${BYTES_MAX} bytes`)
    const own = ownCertificateIn(Buffer.from(chain))
    if (own === null) throw new Error("it is not from FlockMQ's CA for servers")
    return own
  } catch (cause) {
    throw new BrokerError('INVALID_ARGUMENT', `The certificate cannot be renewed: ${errorMessage(cause)}`, { cause })
  }
}
