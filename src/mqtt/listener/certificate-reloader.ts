import { warnAboutFileMounts } from '../../auth/file-mount.ts'
import type { Clock } from '../../base/clock.ts'
import { errorMessage } from '../../base/errors.ts'
import type { Logger } from '../../base/logging.ts'
import type { MetricSink, MetricSource } from '../../base/metrics.ts'
import { type Credentials, loadCredentials, type PemFiles, stampOf } from './certificates.ts'
import type { CertificateCounters } from './contract.ts'

const CHECK_MS = 10_000

/**
 * Resolves with the reason why peers would reject credentials that load without an error, or with null.
 * @param current the credentials that they would replace, if any
 */
export type CredentialsVerifier = (credentials: Credentials, current: Credentials | null) => Promise<Error | null>

export interface ReloaderOptions {
  /** The configuration key of the endpoint whose `tls` section is used: `mqtt.listeners.<name>`, `api` or `rpc`. */
  endpoint: string
  files: PemFiles
  clock: Clock
  logger: Logger
  /** Interval in ms between checks for changed certificate and key files. Default 10 s. */
  everyMs?: number | undefined
  /** An existing object in which to count certificate reloads, for a caller that exports these metrics itself. */
  counters?: CertificateCounters
  /** New files that fail this check are refused. The first ones are used anyway, and reported as a problem. */
  verify?: CredentialsVerifier
}

/** Keeps the TLS credentials of one endpoint (an MQTT listener, the HTTP API or RPC) in step with their files. */
export class CertificateReloader implements MetricSource {
  #options: ReloaderOptions
  readonly #counters: CertificateCounters
  #current: Credentials
  /**
   * A fingerprint of the certificate files at the last read, used to detect changes. It is recorded even if the files
   * were unusable.
   */
  #stamp: string
  #use: (credentials: Credentials) => void = () => {}
  #cancelCheck = () => {}
  #stopped = false
  /**
   * The TLS credentials for which this object last warned about an outdated certificate revocation list. They are
   * remembered so that the warning is logged only once.
   */
  #outdated: Credentials | null = null
  /** Why the files on disk are not in use, or null if they are. */
  #refusal: string | null = null
  /** Why peers reject the credentials in use, or null if they do not. */
  #rejection: string | null = null

  private constructor(options: ReloaderOptions, credentials: Credentials) {
    this.#options = options
    this.#counters = options.counters ?? {
      certificateExpiresAtMs: 0,
      certificateReloads: 0,
      certificateReloadsFailed: 0,
    }
    this.#current = credentials
    this.#stamp = credentials.stamp
    this.#recordExpiry()
  }

  /** Loads an endpoint's certificate and key files. Rejects with CONFIG_INVALID if they are unusable. */
  static async open(options: ReloaderOptions): Promise<CertificateReloader> {
    const { endpoint, files, logger } = options
    const credentials = await loadCredentials(endpoint, files)
    await warnAboutFileMounts([files.cert, files.key, files.ca, files.crl ?? null], logger)
    const reloader = new CertificateReloader(options, credentials)
    await reloader.#verifyCurrent()
    return reloader
  }

  /** Says why new connections fail, or would fail after a restart. Null if the files are in use and valid. */
  get problem(): string | null {
    return this.#refusal === null ? this.#rejection : `The changed files are not in use: ${this.#refusal}`
  }

  get current(): Credentials {
    return this.#current
  }

  /**
   * Polls the certificate and key files until {@link stop}. Calls `use` with the new credentials after each valid
   * change.
   */
  watch(use: (credentials: Credentials) => void): void {
    this.#use = use
    this.#scheduleCheck()
  }

  stop(): void {
    this.#stopped = true
    this.#cancelCheck()
  }

  /**
   * Reloads the certificate and key files now. If they are unusable, it rejects and the previous credentials stay in
   * use.
   */
  async reload(): Promise<void> {
    try {
      const credentials = await loadCredentials(this.#options.endpoint, this.#options.files)
      const rejection = await this.#options.verify?.(credentials, this.#current)
      if (rejection) throw rejection
      this.#use(credentials)
      this.#current = credentials
      this.#refusal = this.#rejection = null
    } catch (error) {
      this.#refusal = errorMessage(error)
      this.#counters.certificateReloadsFailed++
      throw error
    }
    this.#counters.certificateReloads++
    this.#recordExpiry()
  }

  /**
   * Switches to the given certificate and key files, and loads them if they differ from those last read. Resolves with
   * true if they were loaded. If loading fails, the error is logged and the previous credentials stay in use.
   */
  refresh(files: PemFiles): Promise<boolean> {
    this.#options = { ...this.#options, files }
    return this.#check()
  }

  collect(sink: MetricSink): void {
    const { endpoint } = this.#options
    for (const [file, expiresAtMs] of this.#expiries()) {
      const help = 'Earliest expiry in the certificate chain or CA bundle in use, as a Unix timestamp'
      sink.gauge('flockmq_certificate_expires_timestamp_seconds', help, expiresAtMs / 1_000, { endpoint, file })
    }
    const { certificateReloads, certificateReloadsFailed } = this.#counters
    const help = 'Number of times that changed TLS certificate files were reloaded'
    sink.counter('flockmq_certificate_reloads_total', help, certificateReloads, { endpoint, result: 'ok' })
    sink.counter('flockmq_certificate_reloads_total', help, certificateReloadsFailed, { endpoint, result: 'failed' })
  }

  #expiries(): [file: 'cert' | 'ca', expiresAtMs: number][] {
    const { chainExpiresAtMs, caExpiresAtMs } = this.#current
    if (caExpiresAtMs === null) return [['cert', chainExpiresAtMs]]
    return [
      ['cert', chainExpiresAtMs],
      ['ca', caExpiresAtMs],
    ]
  }

  #recordExpiry(): void {
    const { endpoint, files, clock, logger } = this.#options
    this.#warnOfOutdatedCrl()
    this.#counters.certificateExpiresAtMs = this.#current.expiresAtMs
    for (const [file, expiresAtMs] of this.#expiries()) {
      if (expiresAtMs > clock.now()) continue
      const fields = { endpoint, path: files[file], ended: new Date(expiresAtMs).toISOString() }
      if (file === 'ca') logger.warn(fields, 'A CA certificate has expired: certificates that it issued are refused')
      else logger.warn(fields, 'The certificate has expired, so clients will reject it: replace its files')
    }
  }

  #warnOfOutdatedCrl(): void {
    const { endpoint, files, clock, logger } = this.#options
    const dueMs = this.#current.revocations?.nextUpdateMs ?? Infinity
    if (dueMs > clock.now() || this.#outdated === this.#current) return
    this.#outdated = this.#current
    const fields = { endpoint, path: files.crl, nextUpdate: new Date(dueMs).toISOString() }
    logger.warn(fields, 'A CRL is past its next update: it stays in use, but may lack recent revocations')
  }

  #scheduleCheck(): void {
    if (this.#stopped) return
    const { clock, everyMs = CHECK_MS } = this.#options
    this.#cancelCheck = clock.after(everyMs, () => void this.#check().finally(() => this.#scheduleCheck()))
  }

  async #check(): Promise<boolean> {
    const { endpoint, files, clock, logger, verify } = this.#options
    this.#warnOfOutdatedCrl()
    const hasExpiry = this.#expiries().some(([, expiresAtMs]) => expiresAtMs <= clock.now())
    if (hasExpiry || this.#rejection !== null) await this.#verifyCurrent()
    const stamp = await stampOf(files)
    const isChanged = stamp !== this.#stamp
    // Files that were refused are verified again, because a certificate can become valid by itself.
    const isRetry = verify !== undefined && this.#refusal !== null
    if (!(isChanged || isRetry) || this.#stopped) return false
    this.#stamp = stamp
    try {
      await this.reload()
      logger.info({ endpoint }, 'Reloaded TLS certificates')
      return true
    } catch (error) {
      const fields = { endpoint, error: (error as Error).message }
      if (isChanged) logger.warn(fields, 'Cannot reload TLS certificates: keeping the previous ones')
      return false
    }
  }

  async #verifyCurrent(): Promise<void> {
    const credentials = this.#current
    const rejection = await this.#options.verify?.(credentials, null)
    if (credentials === this.#current) this.#rejection = rejection?.message ?? null
  }
}
