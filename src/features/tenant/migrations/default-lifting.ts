/**
 * Replaces the former defaults that an earlier release stored, once, when the feature gate `unlimited-queues` opens.
 * When `default-role` opens, it stores the former access of that role.
 * A gate counts as opening until that is done: see `gate-checks.ts`. Every step is safe to repeat.
 *
 * The limits of sessions' queues need no step, because the next message reviews them (`limit-review.ts`).
 */
import { isDeepStrictEqual } from 'node:util'
import { BACKEND_RULES } from '../../../auth/builtin/first-user.ts'
import { decodeRole, encodeRole } from '../../../auth/builtin/records.ts'
import { BrokerError } from '../../../base/errors.ts'
import type { Logger } from '../../../base/logging.ts'
import { BackgroundTask } from '../../../base/scheduling/background-task.ts'
import { RetriedTasks, type WantedTask } from '../../../base/scheduling/retried-tasks.ts'
import { type Clock, sleep } from '../../../base/time/clock.ts'
import type { Gate } from '../../../cluster/feature-gates.ts'
import type { TenantId } from '../../../domain/ids.ts'
import type { ExpiryLifter } from '../../../inbox/index.ts'
import type { RecordStore } from '../../../kv/client/record-store.ts'
import { type MetaAccess, MetaSettings } from '../../../kv/controller/meta-settings.ts'
import { isKeptClosed } from '../../../kv/meta/index.ts'
import type { RecordKey } from '../../../kv/records/index.ts'
import { finishCheck, isCheckPending, isOpening } from '../../../runtime/migrations/gate-checks.ts'
import { FORMER_BACKEND_LIMITS, FORMER_SESSION_EXPIRY_SECONDS } from '../../../tenant/former-defaults.ts'
import type { SettingsSource } from '../../../tenant/index.ts'
import { DEFAULT_ROLE_GATE, dependentTenants, storeFormerDefault } from '../../users/default-role.ts'
import { explicitValue } from './prefix-check.ts'

export interface DefaultLiftingParts extends MetaAccess {
  sessions: Pick<ExpiryLifter, 'page'>
  records: RecordStore
  settings: Pick<SettingsSource, 'layers' | 'of'>
  /** The roles that the configuration may have created for back ends. */
  backendRoles: readonly RecordKey[]
  /** Whether a client can get the role `default` without a stored user. */
  hasUnstoredUsers: boolean
  /** The number of nodes that try before this one. */
  rank(): number
  clock: Clock
  log: Logger
}

const GATE = 'unlimited-queues'
const GATES = [DEFAULT_ROLE_GATE, GATE] as const
const RECONCILE_MS = 250
/** The nodes begin this far apart, so that usually only one of them scans the sessions. */
const TURN_MS = 10_000

export class DefaultLifting {
  readonly #parts: DefaultLiftingParts
  readonly #meta: MetaSettings
  readonly #checks: BackgroundTask
  readonly #tasks: RetriedTasks
  #unwatch: (() => void) | null = null
  /** An attempt continues the scan of the one that failed. */
  #from: Uint8Array | null = null
  #lifted = 0

  constructor(parts: DefaultLiftingParts) {
    const { clock, log } = parts
    this.#parts = parts
    this.#meta = new MetaSettings(parts, clock)
    this.#checks = new BackgroundTask(clock, () => this.#reconcile())
    this.#tasks = new RetriedTasks({
      clock,
      blocked: () => null,
      warn: (gate, reason) => log.warn({ gate, reason }, 'Cannot replace the former defaults yet: retrying'),
      owner: this.#checks,
    })
  }

  start(): void {
    this.#unwatch = this.#parts.local.watch(() => {
      if (GATES.some((gate) => this.#isWanted(gate))) this.#checks.hurry()
    })
  }

  stop(): void {
    this.#unwatch?.()
    this.#checks.stop()
  }

  /** If the start of node `self` opens the gates, waits until the defaults are replaced, for at most `msMax`. */
  settled(self: string, msMax: number): Promise<void> {
    const isSettled = (gate: Gate) =>
      !isCheckPending(this.#meta.state, gate) || isKeptClosed(this.#meta.state, gate, self)
    return this.#meta.until(() => GATES.every(isSettled), msMax)
  }

  #isWanted(gate: Gate): boolean {
    return !this.#checks.isStopped && isOpening(this.#meta.state, gate)
  }

  #reconcile(): number | null {
    const wanted = new Map<string, WantedTask>()
    for (const gate of GATES.filter((each) => this.#isWanted(each))) {
      const run = () => (gate === GATE ? this.#lift() : this.#storeDefaultRoles())
      wanted.set(gate, { delayMs: TURN_MS * this.#parts.rank(), run })
    }
    this.#tasks.reconcile(wanted)
    return wanted.size > 0 ? RECONCILE_MS : null
  }

  async #catchUp(): Promise<void> {
    if (!(await this.#meta.catchUp()))
      throw new BrokerError('UNAVAILABLE', "This node's copy of the cluster metadata is behind")
    await this.#parts.records.sync()
  }

  async #storeDefaultRoles(): Promise<void> {
    const { records, hasUnstoredUsers, clock, log } = this.#parts
    await this.#catchUp()
    for await (const tenant of dependentTenants(records, this.#meta.state, hasUnstoredUsers, () => sleep(clock, 0))) {
      if (!this.#isWanted(DEFAULT_ROLE_GATE)) return
      if (await storeFormerDefault(records, tenant))
        log.warn({ tenant }, 'The user role "default" keeps its full access: restrict it with `flockmq roles set`')
    }
    await finishCheck(this.#meta, DEFAULT_ROLE_GATE)
  }

  async #lift(): Promise<void> {
    const { sessions, settings, backendRoles, log } = this.#parts
    await this.#catchUp()
    for (const role of backendRoles) if (this.#isWanted(GATE)) await this.#liftRole(role)
    const isUnset = (tenant: TenantId) => explicitValue(settings, tenant, 'sessionExpirySecondsMax') === undefined
    do {
      if (!this.#isWanted(GATE)) return
      const { lifted, next } = await sessions.page(this.#from, FORMER_SESSION_EXPIRY_SECONDS, isUnset)
      this.#lifted += lifted
      this.#from = next
    } while (this.#from !== null)
    await finishCheck(this.#meta, GATE)
    if (this.#lifted > 0) log.info({ sessions: this.#lifted }, 'Removed the former default expiry of stored sessions')
  }

  async #liftRole(key: RecordKey): Promise<void> {
    const { records, settings, log } = this.#parts
    const stored = records.get(key)
    if (stored === null) return
    const { tenant, name, ...content } = decodeRole(stored)
    if (!isDeepStrictEqual(content, { rules: BACKEND_RULES, limits: FORMER_BACKEND_LIMITS })) return
    // The role's limits have replaced the tenant's. Where the tenant has one, 0 keeps it from applying now.
    const { queueMessagesMax, queueBytesMax } = settings.of(tenant as TenantId)
    const limits = {
      ...(queueMessagesMax > 0 && { queueMessagesMax: 0 }),
      ...(queueBytesMax > 0 && { queueBytesMax: 0 }),
    }
    const write = { ...encodeRole({ tenant, name, rules: content.rules, limits }), expected: stored.version }
    // After a conflict, another node has done the same, or a command has changed the role.
    if ((await records.write([write])).conflicts.length === 0)
      log.info({ tenant, role: name }, 'Removed the former default limits of the user role for back ends')
  }
}
