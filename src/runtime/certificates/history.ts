import { mkdirSync, renameSync, rmSync } from 'node:fs'
import { readdir } from 'node:fs/promises'
import { dirname, join } from 'node:path'
import { withTemporary } from '../../base/io/atomic-file.ts'
import { PEM_BYTES_MAX, readRegularFile } from '../../base/io/bounded-read.ts'
import { syncDirectory } from '../../base/io/sync-directory.ts'
import type { Logger } from '../../base/logging.ts'
import { type Clock, formatUnixMs } from '../../base/time/clock.ts'
import { joinPem } from '../../mqtt/listener/certificate-chain.ts'
import { periodOf } from '../../mqtt/listener/certificate-expiry.ts'
import { type PemCertificate, parseCertificates } from '../../mqtt/listener/pem.ts'
import { idOf, isRenewalOf, type OwnCertificate, renewalPath } from '../../mqtt/listener/stored-renewals.ts'
import { chooseCertificate, hasSameNames } from './choice.ts'
import type { ClockWitnesses } from './clock-witnesses.ts'

/** Maximum number of kept certificates. Those that were issued first are deleted. */
const KEPT_MAX = 64

export interface HistoryParts {
  /** Holds each certificate as `ID.pem`, or as `ID.expired.pem` once the node's clock has passed its end. */
  directory: string
  /** Where endpoints and workers find the certificate to serve: see `stored-renewals.ts`. */
  renewals: string
  witnesses: Pick<ClockWitnesses, 'verdict'>
  wall: Pick<Clock, 'now'>
  log: Logger
}

interface Kept {
  certificate: PemCertificate
  name: string
}

/** Keeps the certificates that the node has had, and stores which of them to serve. */
export class CertificateHistory {
  readonly #parts: HistoryParts
  /** By id. */
  readonly #kept = new Map<string, Kept>()
  /** The ids of the certificates that had expired before this start. */
  readonly #expiredEarlier = new Set<string>()
  /** The latest operation. They run one at a time, because the monitor and the endpoints call concurrently. */
  #pending: Promise<unknown>

  constructor(parts: HistoryParts) {
    this.#parts = parts
    this.#pending = this.#load()
  }

  /**
   * Stores what to serve in place of a file's certificate. It does so for the earlier ones too, because the operator
   * may put any of them back. Resolves with whether the choice for `configured` has changed.
   * @param renewal a new certificate to keep
   */
  choose(configured: OwnCertificate, renewal?: PemCertificate): Promise<boolean> {
    const choice = this.#pending.then(() => {
      if (renewal !== undefined) this.#keep(renewal)
      return this.#choose(configured)
    })
    this.#pending = choice.catch(() => {})
    return choice
  }

  async #load(): Promise<void> {
    const { directory } = this.#parts
    const names = await readdir(directory).catch(() => [])
    for (const name of names.filter((each) => each.endsWith('.pem'))) {
      const certificate = await readCertificate(join(directory, name))
      if (certificate === null) continue
      this.#kept.set(idOf(certificate), { certificate, name })
      if (name.endsWith('.expired.pem')) this.#expiredEarlier.add(idOf(certificate))
    }
  }

  /** Adds a certificate, or records that it has expired. */
  #keep(certificate: PemCertificate): void {
    const { directory, wall } = this.#parts
    const id = idOf(certificate)
    const before = this.#kept.get(id)?.name
    const name = periodOf(certificate).endMs <= wall.now() ? `${id}.expired.pem` : (before ?? `${id}.pem`)
    if (name === before) return
    writeCertificate(join(directory, name), certificate)
    if (before !== undefined) rmSync(join(directory, before), { force: true })
    else if (this.#kept.size >= KEPT_MAX) this.#dropOldest()
    this.#kept.set(id, { certificate, name })
  }

  async #choose(configured: OwnCertificate): Promise<boolean> {
    const { renewals, wall, log } = this.#parts
    const { leaf, ca } = configured
    const before = (await this.#storedFor(configured)) ?? leaf
    for (const each of [before, leaf]) this.#keep(each)
    const versions = Array.from(this.#kept.values(), ({ certificate }) => certificate).filter(
      (each) => hasSameNames(each, leaf) && isRenewalOf(each, configured),
    )
    for (const each of versions) this.#keep(each)
    const usable = versions.filter((each) => !this.#expiredEarlier.has(idOf(each)) || this.#isClockTrusted())
    for (const version of versions) {
      const own = { leaf: version, ca }
      const current = (await this.#storedFor(own)) ?? version
      const chosen = chooseCertificate(own, usable, wall.now()) ?? current
      if (idOf(chosen) === idOf(current)) continue
      if (idOf(chosen) === idOf(version)) rmSync(renewalPath(renewals, own))
      else writeCertificate(renewalPath(renewals, own), chosen)
    }
    const after = (await this.#storedFor(configured)) ?? leaf
    if (periodOf(after).startMs < periodOf(before).startMs) {
      const fields = { serial: after.x509.serialNumber, expires: formatUnixMs(periodOf(after).endMs) }
      log.warn(fields, 'The clock went back: serving an earlier TLS certificate')
    }
    return idOf(after) !== idOf(before)
  }

  /** Whether to believe a clock by which a certificate that had expired is valid again. */
  #isClockTrusted(): boolean {
    const verdict = this.#parts.witnesses.verdict()
    return verdict === 'confirmed' || verdict === 'alone'
  }

  async #storedFor(own: OwnCertificate): Promise<PemCertificate | null> {
    const stored = await readCertificate(renewalPath(this.#parts.renewals, own))
    return stored !== null && isRenewalOf(stored, own) ? stored : null
  }

  #dropOldest(): void {
    const startOf = ({ certificate }: Kept): number => periodOf(certificate).startMs
    const { certificate, name } = [...this.#kept.values()].reduce((a, b) => (startOf(b) < startOf(a) ? b : a))
    rmSync(join(this.#parts.directory, name), { force: true })
    this.#kept.delete(idOf(certificate))
  }
}

/** Returns null if the file is missing or damaged. */
async function readCertificate(path: string): Promise<PemCertificate | null> {
  try {
    return parseCertificates(await readRegularFile(path, PEM_BYTES_MAX))[0] ?? null
  } catch {
    return null
  }
}

function writeCertificate(path: string, certificate: PemCertificate): void {
  const directory = dirname(path)
  mkdirSync(directory, { recursive: true, mode: 0o700 })
  withTemporary(directory, joinPem([certificate]), 0o600, (temporary) => renameSync(temporary, path))
  syncDirectory(directory)
}
