import type { TenantId } from '../../domain/ids.ts'
import { compareBytes, earlierEnd, laterStart } from '../../kv/engine/bytes.ts'
import type { QueryContext, Reader } from '../../kv/range/coprocessor.ts'
import type { InboxObserver } from '../observer.ts'
import { QUEUE_RECORD, storedBytes } from '../queue/store/queue-record.ts'
import type { InboxCoprocessor } from '../store/coprocessor.ts'
import { readRecord } from '../store/records.ts'
import { scanInboxes } from '../store/scan.ts'
import { isConnectorStart, nameOf, pageBounds } from '../store/schema.ts'
import { SCAN_STEP, type ScheduleScan } from '../tenants/tenant-usage.ts'
import { readProblems } from './problems.ts'
import { oldestAgeSeconds, readReport } from './report.ts'
import { fillOf, scoreOf } from './tracked-queue.ts'
import {
  type BacklogResult,
  furthestBehind,
  liveFirst,
  QUEUE_KINDS,
  type QueueReport,
  type QueuesQuery,
} from './types.ts'

/** Maximum members in the report of one group. Connected ones come first. */
const MEMBERS_MAX = 1_000
/** Minimum time between the starts of two scans for one tenant. */
const RESCAN_MS = 60_000

type Replicas = Pick<InboxObserver, 'backlogs' | 'isScanning' | 'replicas'>

/** Adds the queries that are answered from the backlog index (since 0.4.0). */
export function withBacklogQueries(
  coprocessor: InboxCoprocessor,
  replicas: Replicas,
  schedule: ScheduleScan,
): InboxCoprocessor {
  const queries = new BacklogQueries(replicas, schedule)
  const query: InboxCoprocessor['query'] = (request, reader, context) => {
    if (request.type === 'queues') return queries.list(request, reader, context)
    if (request.type === 'report') return queries.one(request.key, reader, context)
    if (request.type === 'problems') return readProblems(replicas.backlogs, request.tenant, reader, context)
    return coprocessor.query(request, reader, context)
  }
  return { ...coprocessor, query }
}

class BacklogQueries {
  readonly #local: Replicas
  readonly #schedule: ScheduleScan
  readonly #scannedAtMs = new Map<string, number>()
  /** The tenant whose queues are being scanned. Only one scan runs at a time. */
  #scanning: string | null = null

  constructor(local: Replicas, schedule: ScheduleScan) {
    this.#local = local
    this.#schedule = schedule
  }

  one(key: Uint8Array, reader: Reader, { nowMs }: QueryContext): BacklogResult {
    const report = readReport(this.#local.backlogs, nameOf(key), reader, nowMs)
    report?.members.sort(liveFirst).splice(MEMBERS_MAX)
    return { type: 'queues', queues: report === null ? [] : [report], more: false, indexing: false, end: null }
  }

  list(request: QueuesQuery, reader: Reader, context: QueryContext): BacklogResult {
    const { tenant, sort, limit } = request
    const { nowMs, boundary } = context
    const { backlogs, isScanning } = this.#local
    const kinds = request.kind === null ? QUEUE_KINDS : [request.kind]
    const ranked = kinds
      .flatMap((kind) =>
        backlogs
          .within(boundary, kind, tenant)
          .filter(
            (each) => kind === 'group' || scoreOf(each.state) > 0 || (kind === 'session' && each.arrivals(nowMs) > 0),
          ),
      )
      .map((each) => {
        const { name, state } = each
        const age = sort === 'age' ? oldestAgeSeconds(each, state, reader, nowMs) : null
        const { messages, dropped } = state
        return { name, messages, bytes: storedBytes(state), fill: fillOf(state), dropped, oldestAgeSeconds: age }
      })
      .sort(furthestBehind(sort))
    const queues: QueueReport[] = []
    for (const { name } of ranked.slice(0, limit)) {
      const report = readReport(backlogs, name, reader, nowMs)
      if (report !== null) queues.push({ ...report, members: [] })
    }
    const more = ranked.length > limit || kinds.some((kind) => backlogs.omits(tenant, kind))
    const needsScan = kinds.some((kind) => backlogs.needsScan(tenant, kind))
    if (needsScan) this.#beginScan(tenant, nowMs)
    const indexing = isScanning || needsScan || this.#scanning === tenant
    return { type: 'queues', queues, more, indexing, end: boundary.end ?? null }
  }

  #beginScan(tenant: string, nowMs: number): void {
    for (const [each, atMs] of this.#scannedAtMs) if (nowMs - atMs >= RESCAN_MS) this.#scannedAtMs.delete(each)
    if (this.#scanning !== null || this.#scannedAtMs.has(tenant)) return
    this.#scanning = tenant
    this.#scannedAtMs.set(tenant, nowMs)
    this.#local.backlogs.beginScan(tenant)
    const { start, end } = pageBounds(tenant as TenantId, '', null)
    this.#schedule(() => this.#scan(start, end))
  }

  /** Offers the next queues to the index. It looks up the replica each time, because ranges may split or move. */
  #scan(from: Uint8Array, to: Uint8Array): void {
    const [first] = this.#local
      .replicas()
      .map(({ bounds, reader }) => ({
        start: laterStart(from, bounds.start)!,
        end: earlierEnd(to, bounds.end)!,
        reader,
      }))
      .filter(({ start, end }) => compareBytes(start, end) < 0)
      .sort((a, b) => compareBytes(a.start, b.start))
    if (first === undefined) {
      this.#scanning = null
      return
    }
    const { start, end, reader } = first
    let left = SCAN_STEP
    const stopped = scanInboxes(reader, { start, end }, (key) => {
      if (left-- === 0) return false
      const queue = isConnectorStart(key) ? null : readRecord(reader, key, QUEUE_RECORD)
      if (queue !== null) this.#local.backlogs.found(nameOf(key), queue)
      return true
    })
    this.#schedule(() => this.#scan(stopped ?? end, to))
  }
}
