import { errorMessage } from '../../base/errors.ts'
import type { Logger } from '../../base/logging.ts'
import { BackgroundTask } from '../../base/scheduling/background-task.ts'
import { type Clock, formatUnixMs, within } from '../../base/time/clock.ts'
import { CERTIFICATE_PART, type HealthReason } from '../../cluster/health.ts'
import { describeEnd, type Expiry, noticeMsOf } from '../../mqtt/listener/certificate-expiry.ts'
import type { CertificateReloader } from '../../mqtt/listener/certificate-reloader.ts'
import type { Credentials } from '../../mqtt/listener/certificates.ts'
import { type OwnCertificate, ownCertificateIn } from '../../mqtt/listener/stored-renewals.ts'
import type { Notice } from '../../rpc/generated/doctor.ts'
import { isDue } from './choice.ts'
import type { ClockWitnesses } from './clock-witnesses.ts'
import type { CertificateHolders } from './holders.ts'
import { OutgoingCertificates, type OutgoingExpiry, type OutgoingTls } from './outgoing.ts'
import { type CertificateRenewer, NO_CA_KEY } from './renewer.ts'

const CHECK_MS = 10_000
const CATCH_UP_MS_MAX = 4_000
const LOG_EVERY_MS = 86_400_000

export interface MonitorParts {
  /** The node's TLS endpoints, by the configuration key above their `tls`. */
  reloaders: ReadonlyMap<string, CertificateReloader>
  /** The outgoing connections that the operator has defined. Their certificates are reported, but not renewed. */
  outgoing(): readonly OutgoingTls[]
  holders: Pick<CertificateHolders, 'publish'>
  witnesses: Pick<ClockWitnesses, 'publish'>
  renewer: CertificateRenewer
  /** The machine's own clock. */
  wall: Clock
  log: Logger
}

/** Starts the renewal of this node's certificates when it is due, and reports those that are close to their end. */
export class CertificateMonitor {
  readonly #parts: MonitorParts
  readonly #parsed = new WeakMap<Credentials, OwnCertificate | null>()
  readonly #outgoing = new OutgoingCertificates()
  #outgoingExpiries: readonly OutgoingExpiry[] = []
  /** Why the last renewal failed, by the path of the certificate. */
  #failures = new Map<string, string>()
  /** When each current problem was last logged. */
  #loggedMs = new Map<string, number>()
  readonly #checks: BackgroundTask

  constructor(parts: MonitorParts) {
    this.#parts = parts
    this.#checks = new BackgroundTask(parts.wall, () => this.#round())
  }

  /** Checks the certificates now, and then periodically until {@link stop}. */
  check(): Promise<void> {
    if (this.#checks.state !== 'running') this.#checks.run()
    return this.#checks.running ?? Promise.resolve()
  }

  /** Waits a limited time for the renewals that are due, so that a start or a report does not find them pending. */
  async catchUp(): Promise<void> {
    await within(this.#parts.wall, CATCH_UP_MS_MAX, this.check())
  }

  stop(): void {
    this.#checks.stop()
  }

  health(): HealthReason[] {
    const reasonsOf = (endpoint: string, expiry: Expiry, path: string, failure?: string): HealthReason[] => {
      const problem = this.#problemOf(expiry, path, failure)
      const key = `${endpoint}.tls.${expiry.option}`
      return problem === null ? [] : [{ part: `${CERTIFICATE_PART} ${key}`, message: `${key}: ${problem}` }]
    }
    const served = [...this.#parts.reloaders].flatMap(([endpoint, reloader]) =>
      reloader.current.expiries.flatMap((each) =>
        reasonsOf(endpoint, each, reloader.files.cert!, this.#failureOf(reloader)),
      ),
    )
    return [...served, ...this.#outgoingExpiries.flatMap((each) => reasonsOf(each.endpoint, each, each.path))]
  }

  /** Reports the renewals that fail or will fail, long before they affect the node's health. */
  async notices(): Promise<Notice[]> {
    const { reloaders, renewer } = this.#parts
    const notices = Array.from(reloaders, async ([endpoint, reloader]) => {
      const own = this.#ownOf(reloader)
      if (own === null || this.#problemOf(reloader.current.expiries[0]!, reloader.files.cert!) !== null) return []
      const failure = this.#failureOf(reloader)
      if (failure === undefined && !(await renewer.isKeyMissing(own))) return []
      const problem =
        failure === undefined ? `will not be renewed: ${NO_CA_KEY}` : `is due, but cannot be renewed: ${failure}`
      return {
        isError: failure !== undefined,
        part: CERTIFICATE_PART,
        message: `${endpoint}.tls.cert: the certificate ${problem}`,
      }
    })
    return (await Promise.all(notices)).flat()
  }

  /** A failure reaches the caller of {@link check}, and does not end the checks. */
  async #round(): Promise<null> {
    try {
      await this.#checkAll()
      return null
    } finally {
      if (!this.#checks.isStopped) this.#logDaily()
      this.#checks.wake(CHECK_MS)
    }
  }

  async #checkAll(): Promise<void> {
    const { reloaders, holders, witnesses, outgoing } = this.#parts
    witnesses.publish()
    await this.#serveChosen()
    holders.publish([...reloaders.values()].flatMap((each) => this.#ownOf(each) ?? []))
    await this.#renewDue()
    this.#outgoingExpiries = await this.#outgoing.read(outgoing())
  }

  async #serveChosen(): Promise<void> {
    const { reloaders, renewer } = this.#parts
    let isChanged = false
    for (const path of new Set(Array.from(reloaders.values(), ({ files }) => files.cert!))) {
      if (await renewer.choose(path)) isChanged = true
    }
    if (isChanged) for (const reloader of reloaders.values()) await reloader.refresh(reloader.files)
  }

  async #renewDue(): Promise<void> {
    const { reloaders, renewer } = this.#parts
    const due = [...reloaders.values()].filter((each) => this.#isDue(each))
    const failures = new Map<string, string>()
    for (const path of new Set(due.map(({ files }) => files.cert!))) {
      await renewer.renew(path).catch((error: unknown) => failures.set(path, errorMessage(error)))
    }
    this.#failures = failures
    for (const reloader of due) await reloader.refresh(reloader.files)
  }

  #problemOf(expiry: Expiry, path: string, failure?: string): string | null {
    const nowMs = this.#parts.wall.now()
    const { caName, startMs, endMs } = expiry
    const isEarly = caName === null && nowMs < startMs
    if (!isEarly && nowMs <= noticeMsOf(expiry)) return null
    const state = isEarly
      ? `is not valid before ${formatUnixMs(startMs)} by this machine's clock`
      : describeEnd(endMs, nowMs)
    if (caName !== null) {
      return `the CA "${caName}" ${state}: replace it and the certificates that it has issued, or remove it from the file if it is unused`
    }
    if (failure !== undefined) return `the certificate ${state}, and cannot be renewed: ${failure}`
    if (isEarly)
      return `the certificate ${state}: correct the clock, or if it is right, run \`flockmq certs renew\` or replace the certificate`
    return `the certificate ${state}: put a new one into "${path}"; see docs/security/tls.md#renewing-certificates`
  }

  #logDaily(): void {
    const { wall, log } = this.#parts
    const earlier = this.#loggedMs
    this.#loggedMs = new Map()
    const warn = (key: string, fields: Record<string, string>, message: string) => {
      const lastMs = earlier.get(key) ?? -Infinity
      const isTime = Math.abs(wall.now() - lastMs) >= LOG_EVERY_MS
      if (isTime && !this.#loggedMs.has(key)) log.warn(fields, message)
      this.#loggedMs.set(key, isTime ? wall.now() : lastMs)
    }
    for (const [path, error] of this.#failures) warn(path, { path, error }, 'Cannot renew the TLS certificate')
    for (const { part, message } of this.health())
      warn(part, { problem: message }, 'TLS certificate expires soon or is not valid')
  }

  #failureOf(reloader: CertificateReloader): string | undefined {
    return this.#isDue(reloader) ? this.#failures.get(reloader.files.cert!) : undefined
  }

  #isDue(reloader: CertificateReloader): boolean {
    const own = this.#ownOf(reloader)
    return own !== null && isDue(own, this.#parts.wall.now())
  }

  #ownOf({ current, certificateFile }: CertificateReloader): OwnCertificate | null {
    if (!this.#parsed.has(current)) this.#parsed.set(current, ownCertificateIn(certificateFile))
    return this.#parsed.get(current) ?? null
  }
}
