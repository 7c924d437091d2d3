import type { Logger } from '../base/logging.ts'
import type { MetricSink, MetricSource } from '../base/metrics.ts'
import { AWAITED, restMs, SCAN_STEP_MS } from '../base/scheduling/rest.ts'
import { type Clock, sleep, within } from '../base/time/clock.ts'
import { isTenantName, type TenantId } from '../domain/ids.ts'
import { PRESENCE_PREFIX, presenceStateOf } from '../domain/presence.ts'
import { OTHER_TENANTS } from '../events/index.ts'
import type { RangeDescriptor } from '../kv/range/coprocessor.ts'
import { PAGE_MESSAGES_MAX, type Retain, topicKey } from '../retain/index.ts'
import { isPresenceClient, type SettingsSource } from '../tenant/index.ts'
import { REUSE_FACTOR, REUSE_MS_MIN } from './shared-scans.ts'
import { READ_BYTES_MAX, stateKeys } from './state-keys.ts'

/** Maximum time that a scrape waits for the scan that it has started. */
const WAIT_MS = 250

type Range = Pick<RangeDescriptor, 'id' | 'start' | 'end'>
type Counts = { online: number; offline: number }

export interface PresenceMetricsParts {
  retain: Pick<Retain, 'match' | 'view'>
  settings: Pick<SettingsSource, 'of'>
  /** The `retain` ranges that this node leads. */
  led: () => readonly Range[]
  /** Maximum tenants with a label of their own. */
  labelsMax: number
  clock: Clock
  log: Logger
}

/**
 * Counts the online and offline clients in the ranges that this node leads, so the sum over all nodes has each client once.
 * The states have no index. A scrape therefore starts a scan, and a node that is not scraped does no work.
 */
export class PresenceMetrics implements MetricSource {
  readonly #parts: PresenceMetricsParts
  /** The result of the latest scan: the counts by tenant label, for each range and its boundaries. */
  #counts = new Map<string, Map<string, Counts>>()
  /** No scan starts before this time. It is infinite while one runs. */
  #staleMs = Number.NEGATIVE_INFINITY
  #costMs = 0
  #stepBeganMs = 0
  #isStopped = false

  constructor(parts: PresenceMetricsParts) {
    this.#parts = parts
  }

  async prepare(): Promise<void> {
    const { clock } = this.#parts
    if (clock.monotonic() >= this.#staleMs) await within(clock, WAIT_MS, this.#scan())
  }

  collect(sink: MetricSink): void {
    const totals = new Map<string, Counts>()
    for (const range of this.#parts.led()) {
      for (const [label, counts] of this.#counts.get(keyOf(range)) ?? []) add(totals, label, counts)
    }
    const help = 'Clients by their presence state'
    for (const [tenant, { online, offline }] of totals) {
      sink.gauge('flockmq_presence_clients', help, online, { tenant, state: 'online' })
      sink.gauge('flockmq_presence_clients', help, offline, { tenant, state: 'offline' })
    }
  }

  stop(): void {
    this.#isStopped = true
  }

  async #scan(): Promise<void> {
    const { clock, log } = this.#parts
    this.#staleMs = Number.POSITIVE_INFINITY
    this.#costMs = 0
    this.#stepBeganMs = clock.monotonic()
    try {
      this.#counts = await this.#countRanges()
    } catch (error) {
      // The previous counts could be arbitrarily old by the time that a scan succeeds.
      this.#counts = new Map()
      log.debug({ err: error }, 'Cannot count presence states: retrying at a later scrape')
    }
    this.#staleMs = clock.monotonic() + Math.max(REUSE_MS_MIN, REUSE_FACTOR * this.#costMs)
  }

  async #countRanges(): Promise<Map<string, Map<string, Counts>>> {
    const { retain, settings, led, labelsMax } = this.#parts
    const result = new Map<string, Map<string, Counts>>()
    const named = new Set<string>()
    for (const range of led()) {
      const byLabel = result.getOrInsert(keyOf(range), new Map())
      for (const tenant of retain.view(new Set([range.id])).tenantsAfter('', Infinity) as Iterable<TenantId>) {
        await this.#rest()
        if (this.#isStopped) return result
        if (!isTenantName(tenant) || !settings.of(tenant).presence) continue
        if (named.size < labelsMax) named.add(tenant)
        add(byLabel, named.has(tenant) ? tenant : OTHER_TENANTS, await this.#countTenant(tenant, range))
      }
    }
    return result
  }

  async #countTenant(tenant: TenantId, { start, end }: Range): Promise<Counts> {
    const { retain, settings } = this.#parts
    const patterns = settings.of(tenant).presenceClientIds
    const keys = stateKeys(tenant, '')
    const isBeforeEnd = (key: Uint8Array) => end === undefined || Buffer.compare(key, end) < 0
    const counts = { online: 0, offline: 0 }
    let after: Uint8Array | null = start !== undefined && Buffer.compare(start, keys.start) > 0 ? start : keys.start
    while (after !== null && keys.has(after) && isBeforeEnd(after) && !this.#isStopped) {
      const request = { after, messagesMax: PAGE_MESSAGES_MAX, bytesMax: READ_BYTES_MAX }
      const page = await retain.match(tenant, `${PRESENCE_PREFIX}+`, request)
      for (const message of page.messages) {
        const state = isBeforeEnd(topicKey(tenant, message.topic)) ? presenceStateOf(message) : null
        if (state !== null && isPresenceClient(patterns, state.clientId)) counts[state.online ? 'online' : 'offline']++
      }
      after = page.next
      await this.#rest()
    }
    return counts
  }

  /** Rests once the scan has worked for a whole step. */
  async #rest(): Promise<void> {
    const { clock } = this.#parts
    const stepMs = clock.monotonic() - this.#stepBeganMs
    if (stepMs < SCAN_STEP_MS) return
    // A longer step has waited, as for an election.
    this.#costMs += Math.min(stepMs, AWAITED.msMax)
    await sleep(clock, restMs(AWAITED, stepMs))
    this.#stepBeganMs = clock.monotonic()
  }
}

function add(totals: Map<string, Counts>, label: string, { online, offline }: Counts): void {
  const total = totals.getOrInsert(label, { online: 0, offline: 0 })
  total.online += online
  total.offline += offline
}

/** A split or a merge changes the key, so that the counts of the former span are not reported twice. */
function keyOf({ id, start, end }: Range): string {
  return [id, start?.toHex(), end?.toHex()].join()
}
