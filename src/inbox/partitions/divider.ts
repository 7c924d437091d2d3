/**
 * Watches the busy partitions of groups that this node leads. It divides one whose load lasts, and moves the group's
 * capacity to one that fills. It keeps no state that matters: every step can be repeated, also by another leader.
 */

import type { Logger } from '../../base/logging.ts'
import { BackgroundTask } from '../../base/scheduling/background-task.ts'
import type { Clock } from '../../base/time/clock.ts'
import type { TenantId } from '../../domain/ids.ts'
import { within } from '../../kv/engine/bytes.ts'
import type { Bounds } from '../../kv/engine/engine.ts'
import type { Reader } from '../../kv/range/coprocessor.ts'
import { fillOf } from '../backlog/tracked-queue.ts'
import type { QueueReport } from '../backlog/types.ts'
import { isOnline } from '../groups/store/group-entries.ts'
import { readGroup, type SharedGroupRecord, WHOLE_SHARE } from '../groups/store/group-record.ts'
import { QUEUE_RECORD, type QueueState } from '../queue/store/queue-record.ts'
import type { InboxRanges } from '../ranges.ts'
import { readRecord } from '../store/records.ts'
import { inboxStart, keyOf, ownerNameOf, parseStart } from '../store/schema.ts'
import { readPartitions, usedShare } from './reports.ts'
import { partitionIn, partitionStart, rootInbox } from './store/partitions.ts'

const CHECK_MS = 1_000
/** Load is measured over this period, because a saturated range commits in bursts. */
const PERIOD_MS = 5_000
/** A partition is divided after it was busy in this many consecutive periods. */
const BUSY_PERIODS = 2
/** A divided group's partitions are read, for its metrics and its shares, at every so many checks. */
const REPORT_CHECKS = 3
/** From this fill on, a partition gets a larger share of the limits, and is not divided. */
const FILL_MAX = 0.5
/** Smaller queues are not divided, because a partition could overflow before it gets a larger share. */
const LIMITS_MIN = { messages: 100_000, bytes: 64 * 1024 * 1024 }
/** Even in a full group, a partition keeps this fraction of an equal share, so that its consumers go on. */
const SHARE_MIN = 1 / 16
/** A member's backlog is long if it exceeds four times the median by this many entries. */
const BACKLOG_SLACK = 1_024

export interface DivisionPolicy {
  /** The number of disjoint sets of voters that the cluster has nodes for, rounded up. More partitions gain nothing. */
  copysets(): number
  /** The inserts per second from which a queue is worth dividing, or 0 for never. */
  busyLoad(): number
  partitionsMax(tenant: TenantId): number
}

export interface GroupDividerOptions {
  ranges: Pick<InboxRanges, 'mutate' | 'query'>
  clock: Clock
  log: Logger
  led: () => readonly { bounds: Bounds; reader: Reader }[]
  policy: DivisionPolicy
}

interface Watched {
  /** The queue's tail and the time at the start of the current period, or null before the first check. */
  period: { tail: number; atMs: number } | null
  checks: number
  busyPeriods: number
  isActing: boolean
  /** For the root of a divided group: the latest reports of the other partitions. */
  others: QueueReport[] | null
}

export class GroupDivider {
  readonly #options: GroupDividerOptions
  readonly #watched = new Map<string, Watched>()
  readonly #checks: BackgroundTask

  constructor(options: GroupDividerOptions) {
    this.#options = options
    this.#checks = new BackgroundTask(options.clock, () => this.#checkAll())
  }

  /** Watches a partition until it is idle. The root of a divided group stays watched. */
  watch(name: string): void {
    if (this.#watched.has(name) || this.#checks.isStopped) return
    this.#watched.set(name, { period: null, checks: 0, busyPeriods: 0, isActing: false, others: null })
    this.#checks.wake(CHECK_MS)
  }

  /** Returns recent reports of the partitions below a root, or null if they have not been read yet. */
  othersOf(name: string): QueueReport[] | null {
    this.watch(name)
    return this.#watched.get(name)?.others ?? null
  }

  stop(): void {
    this.#checks.stop()
  }

  #checkAll(): number | null {
    const led = this.#options.led()
    for (const [name, watched] of this.#watched) {
      if (watched.isActing) continue
      const key = keyOf(name)
      const reader = led.find(({ bounds }) => within(key, bounds))?.reader
      if (reader === undefined) this.#watched.delete(name)
      else void this.#act(name, watched, reader)
    }
    return this.#watched.size > 0 ? CHECK_MS : null
  }

  async #act(name: string, watched: Watched, reader: Reader): Promise<void> {
    watched.isActing = true
    try {
      if (!(await this.#check(name, watched, reader))) this.#watched.delete(name)
    } catch (error) {
      watched.busyPeriods = 0
      this.#options.log.debug({ err: error, ...fieldsOf(name) }, "Cannot manage the partitions of a group's queue")
    }
    watched.isActing = false
  }

  /** Returns false if the partition needs no further check. */
  async #check(name: string, watched: Watched, reader: Reader): Promise<boolean> {
    const { ranges } = this.#options
    const key = keyOf(name)
    const queue = readRecord(reader, key, QUEUE_RECORD)
    if (queue === null) return false
    const group = readGroup(reader, key)!
    const { division } = group
    const depth = division?.depth ?? 0
    const isActive = this.#measure(watched, queue, depth)
    if (division !== undefined && division.readableDepth < depth) {
      // This changes nothing but the time, which may release the child.
      await ranges.mutate(key, { type: 'divide', key, step: 'cut', depth: depth - 1 }, { independent: true })
    } else if (watched.busyPeriods >= BUSY_PERIODS && this.#mayDivide(name, queue, group)) {
      watched.busyPeriods = 0
      await this.divide(name, depth)
    }
    if (division === undefined) return isActive && queue.tail > 0
    const isRoot = partitionIn(name) === 0
    const isDue = isRoot && watched.checks++ % REPORT_CHECKS === 0
    if (isDue || fillOf(queue) >= FILL_MAX) watched.others = (await this.#shareLimits(rootOf(name))).slice(1)
    return isActive || isRoot || division.readableDepth < depth
  }

  /** Ends the current period if it is over. Returns false if the partition got no message in it. */
  #measure(watched: Watched, { tail }: QueueState, depth: number): boolean {
    const atMs = this.#options.clock.monotonic()
    const period = (watched.period ??= { tail, atMs })
    if (atMs - period.atMs < PERIOD_MS) return true
    const load = ((tail - period.tail) * 1_000) / (atMs - period.atMs)
    // The bound for a partition is lower, because a saturated range gives each of its partitions only a part of its rate.
    const busyLoad = this.#options.policy.busyLoad() / (depth === 0 ? 1 : 2)
    watched.busyPeriods = busyLoad > 0 && load >= busyLoad ? watched.busyPeriods + 1 : 0
    watched.period = { tail, atMs }
    return load > 0
  }

  #mayDivide(name: string, queue: QueueState, { members, division }: SharedGroupRecord): boolean {
    const { policy } = this.#options
    const partitions = 2 ** (division?.depth ?? 0)
    const { messagesMax, bytesMax } = division ?? queue.limits
    if (partitions >= policy.copysets() || 2 * partitions > policy.partitionsMax(fieldsOf(name).tenant)) return false
    if (messagesMax < LIMITS_MIN.messages || bytesMax < LIMITS_MIN.bytes || fillOf(queue) >= FILL_MAX) return false
    // In an ordered group, the child's messages would all wait until a slow member has finished its backlog.
    const backlogs = members.flatMap((member) => (isOnline(member) ? member.waiting : [])).sort((a, b) => a - b)
    return backlogs.length === 0 || backlogs.at(-1)! <= 4 * backlogs[(backlogs.length - 1) >> 1]! + BACKLOG_SLACK
  }

  /** Divides a partition that has this depth. `group-division.ts` describes the steps. */
  async divide(name: string, depth: number): Promise<void> {
    const { ranges, log } = this.#options
    const key = keyOf(name)
    const plan = await ranges.mutate(key, { type: 'divide', key, step: 'plan', depth }, { independent: true })
    if (typeof plan !== 'object' || plan.type !== 'planned') return
    const { limits, definition } = plan
    if (definition === undefined && plan.members.length === 0) return
    const root = rootOf(name)
    const partition = partitionIn(name) + 2 ** depth
    const child = partitionStart(root, partition)
    if (definition !== undefined) {
      const response = await ranges.mutate(child, { type: 'declare', key: child, limits, ...definition })
      if (typeof response !== 'object' || response.type !== 'declared') return
    }
    await Promise.all(plan.members.map((each) => ranges.mutate(child, { type: 'join', key: child, ...each, limits })))
    await this.#shareLimits(root)
    if ((await ranges.mutate(key, { type: 'divide', key, step: 'cut', depth }, { independent: true })) !== 'done')
      return
    log.info({ ...fieldsOf(name), partition }, "Added a partition to a busy group's queue")
  }

  /** Gives each partition the part of the group's limits that it uses, and an equal part of the rest. Returns their reports. */
  async #shareLimits(root: Uint8Array): Promise<QueueReport[]> {
    const { ranges } = this.#options
    const reports = await readPartitions(ranges, root)
    if (reports[0]?.division === undefined) return reports
    const whole = reports[0].division
    const used = reports.map((each) => usedShare(each, whole))
    const total = used.reduce((sum, each) => sum + each)
    const changes = reports.flatMap(({ division }, i) => {
      const part = total > 1 ? used[i]! / total : used[i]! + (1 - total) / reports.length
      const share = Math.ceil(WHOLE_SHARE * Math.max(part, SHARE_MIN / reports.length))
      const key = partitionStart(root, division!.partition)
      return share === division!.share ? [] : ({ type: 'set-share', key, share } as const)
    })
    await Promise.all(changes.map((command) => ranges.mutate(command.key, command, { independent: true })))
    return reports
  }
}

function rootOf(name: string): Uint8Array {
  const { tenant, inbox } = parseStart(keyOf(name))
  return inboxStart(tenant, rootInbox(inbox))
}

function fieldsOf(name: string): { tenant: TenantId; queue: string } {
  const { tenant, inbox } = parseStart(keyOf(name))
  return { tenant, queue: ownerNameOf(inbox) }
}
