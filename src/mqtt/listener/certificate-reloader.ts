import { isDeepStrictEqual } from 'node:util'
import { warnAboutFileMounts } from '../../auth/file-mount.ts'
import { BrokerError, errorMessage } from '../../base/errors.ts'
import type { Logger } from '../../base/logging.ts'
import type { MetricSink, MetricSource } from '../../base/metrics.ts'
import { BackgroundTask } from '../../base/scheduling/background-task.ts'
import type { Clock } from '../../base/time/clock.ts'
import { type CheckContext, type Fault, findFault, findRefusal } from './certificate-check.ts'
import { type Credentials, loadCredentials, type PemContents, type PemFiles, stampOf } from './certificates.ts'
import { caFilesOf } from './client-cas.ts'
import type { CertificateCounters } from './contract.ts'

const CHECK_MS = 10_000

/**
 * The contents of the files that each endpoint of a node uses. A worker that starts, or an endpoint that a repair
 * reopens, begins with these, and treats the files on disk as a renewal.
 */
export interface CertificatesInUse extends Map<string, PemContents> {
  /** See {@link PemFiles.renewals}. */
  renewals?: string
  /** Updates `renewals` for a certificate's file that is about to be loaded. Only the main process has it. */
  beforeLoad?: (path: string) => Promise<unknown>
  /** The endpoints of this process that are open. */
  reloaders?: Map<string, CertificateReloader>
}

interface Loaded {
  credentials: Credentials
  contents: PemContents
}

/** The files that identify the endpoint. The others decide which peers it trusts. */
const IDENTITY_OPTIONS = ['cert', 'key', 'chain']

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
  /** See {@link CheckContext.isMutual}. */
  isMutual?: boolean
  inUse?: CertificatesInUse | undefined
}

/** Keeps the TLS credentials of one endpoint (an MQTT listener, the HTTP API or RPC) in step with their files. */
export class CertificateReloader implements MetricSource {
  #options: ReloaderOptions
  readonly #counters: CertificateCounters
  #current: Credentials
  #contents: PemContents
  /**
   * A fingerprint of the certificate files at the last read, used to detect changes. It is recorded even if the files
   * were unusable.
   */
  #stamp: string
  #use: (credentials: Credentials) => void = () => {}
  readonly #polls: BackgroundTask
  /**
   * The TLS credentials for which this object last warned about an outdated certificate revocation list. They are
   * remembered so that the warning is logged only once.
   */
  #outdated: Credentials | null = null
  /** Why the files on disk are not in use, or null if they are. */
  #refusal: string | null = null
  /** Why peers reject the credentials in use, or null if they do not. */
  #fault: Fault | null = null
  /** The files on disk, if they load but peers would reject them. Time can change that, so each poll checks them. */
  #refused: Loaded | null = null
  /** The latest reload. Reloads run one at a time, so that older files never replace newer ones. */
  #reloading: Promise<unknown> = Promise.resolve()

  private constructor(options: ReloaderOptions, { credentials, contents }: Loaded) {
    this.#options = options
    this.#counters = options.counters ?? {
      certificateExpiresAtMs: 0,
      certificateReloads: 0,
      certificateReloadsFailed: 0,
    }
    this.#polls = new BackgroundTask(options.clock, () => {
      this.#polls.wake(options.everyMs ?? CHECK_MS)
      return this.#check().then(() => null)
    })
    this.#current = credentials
    this.#contents = contents
    this.#stamp = credentials.stamp
  }

  /** Loads an endpoint's files. Rejects with CONFIG_INVALID if they do not load, and warns if peers would reject them. */
  static async open(options: ReloaderOptions): Promise<CertificateReloader> {
    const { endpoint, files, logger, inUse } = options
    const inherited = inUse?.get(endpoint)
    const loaded = await load(options, inherited)
    const cas = caFilesOf(files).map(({ path }) => path)
    await warnAboutFileMounts([files.cert, files.key, ...cas, files.crl ?? null], logger)
    const reloader = new CertificateReloader(options, loaded)
    await reloader.#adopt(loaded)
    if (inherited === undefined) return reloader
    const onDisk = await load(options).catch(() => null)
    if (!isDeepStrictEqual(onDisk?.contents, loaded.contents)) {
      reloader.#stamp = ''
      await reloader.#check()
    }
    return reloader
  }

  /** Says why new connections fail, or would fail after a restart. Null if the files are in use and valid. */
  get problem(): string | null {
    return this.#refusal === null
      ? (this.#fault?.message ?? null)
      : `The changed files are not in use: ${this.#refusal}`
  }

  get current(): Credentials {
    return this.#current
  }

  get files(): PemFiles {
    return this.#options.files
  }

  /** The contents of `tls.cert` that are in use. */
  get certificateFile(): Buffer {
    return this.#contents.get('cert')!
  }

  /**
   * Polls the certificate and key files until {@link stop}. Calls `use` with the new credentials after each valid
   * change.
   */
  watch(use: (credentials: Credentials) => void): void {
    this.#use = use
    this.#options.inUse?.reloaders?.set(this.#options.endpoint, this)
    this.#polls.wake(this.#options.everyMs ?? CHECK_MS)
  }

  stop(): void {
    this.#polls.stop()
    this.#options.inUse?.reloaders?.delete(this.#options.endpoint)
  }

  /**
   * Reloads the certificate and key files now. If they are unusable, it rejects and the previous credentials stay in
   * use.
   */
  reload(): Promise<void> {
    return this.#enqueueReload(true)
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

  async #check(): Promise<boolean> {
    const { endpoint, clock, logger, isMutual = false } = this.#options
    this.#warnOfOutdatedCrl()
    const hasExpiry = this.#expiries().some(([, expiresAtMs]) => expiresAtMs <= clock.now())
    if (hasExpiry || this.#fault !== null) await this.#verifyCurrent()
    const stamp = await stampOf(filesOf(this.#options))
    const isChanged = stamp !== this.#stamp
    // RPC also retries files that did not load, because they keep the node degraded.
    const isRetry = this.#refused !== null || (isMutual && this.#refusal !== null)
    if (!(isChanged || isRetry) || this.#polls.isStopped) return false
    this.#stamp = stamp
    try {
      await this.#enqueueReload(isChanged)
      logger.info({ endpoint }, 'Reloaded TLS certificates')
      return true
    } catch (error) {
      const fields = { endpoint, error: (error as Error).message }
      if (isChanged) logger.warn(fields, 'Cannot reload TLS certificates: keeping the previous ones')
      return false
    }
  }

  #enqueueReload(isChanged: boolean): Promise<void> {
    const reload = this.#reloading.then(() => this.#reload(isChanged))
    this.#reloading = reload.catch(() => {})
    return reload
  }

  async #reload(isChanged: boolean): Promise<void> {
    let renewal = isChanged ? null : this.#refused
    try {
      renewal ??= await load(this.#options)
      const refusal = await findRefusal(renewal.credentials, this.#checkContext(), this.#current)
      if (refusal !== null) throw new BrokerError('CONFIG_INVALID', refusal.message)
      await this.#adopt(renewal)
    } catch (error) {
      this.#refused = renewal
      this.#refusal = errorMessage(error)
      if (isChanged) await this.#reloadTrust()
      this.#counters.certificateReloadsFailed++
      throw error
    }
    this.#refusal = this.#refused = null
    this.#counters.certificateReloads++
  }

  /** Combines changed CAs and CRLs with the certificate in use, so that a bad renewal delays no revocation. */
  async #reloadTrust(): Promise<void> {
    const { endpoint, logger, isMutual } = this.#options
    const identity = [...this.#contents].filter(([option]) => IDENTITY_OPTIONS.includes(option))
    const combined = await load(this.#options, identity).catch(() => null)
    if (combined === null || isDeepStrictEqual(combined.contents, this.#contents)) return
    if (isMutual && (await findRefusal(combined.credentials, this.#checkContext(), this.#current)) !== null) return
    await this.#adopt(combined)
    logger.info({ endpoint }, 'Reloaded CA certificates and CRLs, but kept the previous certificate')
  }

  async #adopt({ credentials, contents }: Loaded): Promise<void> {
    const { endpoint, logger, inUse } = this.#options
    const replaced = credentials === this.#current ? null : this.#current
    const fault = await findFault(credentials, this.#checkContext(), replaced)
    this.#use(credentials)
    this.#current = credentials
    this.#contents = contents
    this.#fault = fault
    inUse?.set(endpoint, contents)
    this.#recordExpiry()
    // An expiry has its own warning.
    if (fault === null || fault.code === 'CERT_HAS_EXPIRED') return
    logger.warn({ endpoint, error: fault.message }, 'Using a faulty TLS certificate: correct its files')
  }

  async #verifyCurrent(): Promise<void> {
    const credentials = this.#current
    const fault = await findFault(credentials, this.#checkContext())
    if (credentials === this.#current) this.#fault = fault
  }

  #checkContext(): CheckContext {
    const { endpoint, isMutual = false, clock } = this.#options
    return { endpoint, isMutual, nowMs: clock.now() }
  }
}

/** @param known contents to use instead of the files of these options */
async function load(options: ReloaderOptions, known: Iterable<[string, Buffer]> = []): Promise<Loaded> {
  const contents = new Map(known)
  if (!contents.has('cert') && options.files.cert !== null) await options.inUse?.beforeLoad?.(options.files.cert)
  return { credentials: await loadCredentials(options.endpoint, filesOf(options), contents), contents }
}

function filesOf({ files, inUse }: ReloaderOptions): PemFiles {
  return { renewals: inUse?.renewals, ...files }
}
