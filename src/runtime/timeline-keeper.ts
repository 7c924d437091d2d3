/**
 * Keeps this node's timeline, which maps cluster time to civil time, equal to that of the other nodes.
 *
 * The leader of the meta range compares the machines' wall clocks with the timeline, and records each change in the
 * cluster metadata, from which the others take it. A node decides for itself while it is the only member, or until the
 * cluster has formed or has a timeline.
 */

import { asBuffer } from '../base/bytes/binary.ts'
import type { Logger } from '../base/logging.ts'
import { BackgroundTask, type When } from '../base/scheduling/background-task.ts'
import { civilNow } from '../base/time/civil-time.ts'
import { constantTimeline, offsetOf, type Timeline, timelineFromJson, timelineToJson } from '../base/time/timeline.ts'
import type { ClusterClock } from '../cluster/time/cluster-clock.ts'
import {
  agreedOffset,
  CIVIL_TOLERANCE_MS,
  DRIFT_MS_MAX,
  steer,
  type WallReading,
} from '../cluster/time/timeline-steering.ts'
import type { NodeId } from '../domain/ids.ts'
import type { MetaRanges } from '../kv/controller/bootstrap.ts'
import { ANY_KEY, MetaSettings } from '../kv/controller/meta-settings.ts'
import { type MetaObserver, type Setting, TIMELINE_SETTING } from '../kv/meta/index.ts'

const CHECK_MS = 1_000
const UNSETTLED_CHECK_MS = 100
/** A recorded change begins this far in the future, so that every node has it before it affects an event. */
const NOTICE_MS = 1_000
/** How long a decision waits for the wall clocks of all machines, and for that of any other machine. */
const ALL_CLOCKS_MS_MAX = 2_000
const ANY_CLOCK_MS_MAX = 10_000

export interface TimelineRecord {
  /** The rank of the cluster's clock at the last decision. Another rank means that an outage is not yet accounted for. */
  rank: number
  timeline: Timeline
}

export function encodeTimelineRecord({ rank, timeline }: TimelineRecord): Buffer {
  return Buffer.from(JSON.stringify({ rank, timeline: timelineToJson(timeline) }))
}

/** Returns null if the record is malformed. The leader then replaces it. */
export function decodeTimelineRecord(value: Uint8Array): TimelineRecord | null {
  try {
    const json = JSON.parse(asBuffer(value).toString()) as { rank: number; timeline: unknown }
    const timeline = timelineFromJson(json.timeline)
    return timeline !== null && Number.isSafeInteger(json.rank) ? { rank: json.rank, timeline } : null
  } catch {
    return null
  }
}

export interface TimelineKeeperParts {
  self: NodeId
  clock: ClusterClock
  meta: Pick<MetaRanges, 'mutate' | 'query'>
  local: Pick<MetaObserver, 'state' | 'follow' | 'watch'>
  leadsMeta(): boolean
  /** Returns how far each other machine's wall clock is ahead of cluster time, or null where that is unknown. */
  wallOffsets(): (number | null)[]
  log: Logger
}

export class TimelineKeeper {
  readonly #parts: TimelineKeeperParts
  readonly #unwatch: (() => void)[]
  #stored: { setting: Setting | null; record: TimelineRecord | null } = { setting: null, record: null }
  /** The monotonic times at which all other wall clocks, and any of them, were last known. */
  #heard = { rank: -1, allMs: 0, anyMs: 0 }
  #behindSinceMs: number | null = null
  #hasWarned = false
  #isWriting = false
  #settle: () => void = () => {}
  readonly #checks: BackgroundTask

  constructor(parts: TimelineKeeperParts) {
    const { clock, local } = parts
    this.#parts = parts
    this.#checks = new BackgroundTask(clock, () => this.#check())
    this.#unwatch = [
      clock.watch(() => this.#checks.run()),
      local.follow((change) => {
        if (
          change.type === 'gate' ||
          (change.type === 'setting' && change.setting.section === TIMELINE_SETTING.section)
        ) {
          this.#checks.run()
        }
      }),
    ]
    this.#checks.run()
  }

  stop(): void {
    this.#checks.stop()
    for (const unwatch of this.#unwatch) unwatch()
    this.#setSettled(true)
  }

  /**
   * Removes the timeline's gaps, so that every earlier civil time has a cluster time. This changes the civil times of
   * earlier events, so call it only while none is stored.
   */
  async closeGaps(): Promise<void> {
    const { clock, meta, local } = this.#parts
    const last = clock.civil.timeline.at(-1)!
    // A recorded step may be about to begin. A slew takes too long to wait for.
    if (last.fromMs > clock.now() + NOTICE_MS) return
    const timeline = constantTimeline(offsetOf(last))
    const change = { value: encodeTimelineRecord({ rank: clock.rank, timeline }), expected: null, ...TIMELINE_SETTING }
    if (this.#isAlone()) clock.setTimeline(timeline)
    await new MetaSettings({ meta, local }, clock).write('the record', [change])
  }

  #isAlone(): boolean {
    const { local, self } = this.#parts
    return local.state.members.size === 1 && local.state.members.has(self)
  }

  #check(): When {
    const { clock, local } = this.#parts
    const { civil } = clock
    const record = this.#readRecord()
    const isShared = record !== null || local.state.isFormed
    const isAlone = this.#isAlone()
    const isLocal = isAlone || !isShared
    const isCurrent = record?.rank === clock.rank
    if (!isLocal && isCurrent) civil.outageMs = 0
    const agreed = isAlone ? (civil.agreed ?? record?.timeline) : (record?.timeline ?? civil.agreed)
    if (agreed) this.#agree(agreed)

    const isLeader = isShared && this.#parts.leadsMeta()
    const isEstablished = clock.rank > 0 && (isAlone || clock.rank % 2 === 0)
    const offsetsMs = isEstablished ? this.#readClocks() : null
    if (offsetsMs === null || !(isLocal || isLeader)) this.#behindSinceMs = null
    else {
      const timeline = this.#decide(offsetsMs, isLocal ? 1 : NOTICE_MS)
      if (isLocal) {
        civil.outageMs = 0
        this.#agree(timeline)
      }
      if (isLeader && !(isCurrent && isSame(timeline, record.timeline))) void this.#write(timeline)
    }

    // A node that decides for itself waits only for the other wall clocks. It must not wait for an established rank,
    // which needs a quorum.
    this.#setSettled(isLocal ? !isEstablished || civil.outageMs === 0 : isCurrent)
    return { periodMs: civil.settling === null ? CHECK_MS : UNSETTLED_CHECK_MS }
  }

  #readRecord(): TimelineRecord | null {
    const setting = this.#parts.local.state.setting(TIMELINE_SETTING.section, TIMELINE_SETTING.name)
    if (setting !== this.#stored.setting)
      this.#stored = { setting, record: setting && decodeTimelineRecord(setting.value) }
    return this.#stored.record
  }

  /** Returns the offsets of the machines' wall clocks from cluster time, or null while too few are known. */
  #readClocks(): number[] | null {
    const { clock, wallOffsets } = this.#parts
    const nowMs = clock.monotonic()
    const others = wallOffsets()
    const known = others.filter((offsetMs) => offsetMs !== null)
    if (this.#heard.rank !== clock.rank) this.#heard = { rank: clock.rank, allMs: nowMs, anyMs: nowMs }
    const heard = this.#heard
    if (known.length > 0) heard.anyMs = nowMs
    if (known.length === others.length) heard.allMs = nowMs
    else if (nowMs < (known.length > 0 ? heard.allMs + ALL_CLOCKS_MS_MAX : heard.anyMs + ANY_CLOCK_MS_MAX)) return null
    return [clock.wallOffsetMs(), ...known]
  }

  #decide(offsetsMs: number[], noticeMs: number): Timeline {
    const { clock, log } = this.#parts
    const { agreed } = clock.civil
    if (agreed === null) {
      const offsetMs = agreedOffset(offsetsMs, 0)
      return constantTimeline(Math.abs(offsetMs) <= CIVIL_TOLERANCE_MS ? 0 : offsetMs)
    }
    const offsetMs = agreedOffset(offsetsMs, offsetOf(agreed.at(-1)!))
    const behindMs = civilNow(clock) - clock.now() - offsetMs
    this.#behindSinceMs = behindMs > CIVIL_TOLERANCE_MS ? (this.#behindSinceMs ?? clock.monotonic()) : null
    const timeline = steer(agreed, this.#reading(offsetMs, noticeMs))
    const isIgnored = behindMs > DRIFT_MS_MAX && timeline === agreed
    if (isIgnored && !this.#hasWarned) {
      const message = 'Wall clock is behind the times already reported: ignoring it to keep events in order. Check NTP'
      log.warn({ behindMs }, message)
    }
    this.#hasWarned = isIgnored
    return timeline
  }

  #reading(offsetMs: number, noticeMs: number): WallReading {
    const { clock, local } = this.#parts
    const { outageMs } = clock.civil
    return {
      offsetMs,
      fromMs: outageMs > 0 ? Math.min(outageMs, clock.now()) : clock.now() + noticeMs,
      isOutage: outageMs > 0,
      behindForMs: clock.monotonic() - (this.#behindSinceMs ?? clock.monotonic()),
      foundedMs: local.state.cluster?.foundedMs ?? 0,
      // A lone node decides before its election raises an odd rank.
      rank: clock.rank % 2 === 0 ? clock.rank : clock.rank + 3,
    }
  }

  #agree(timeline: Timeline): void {
    const { clock, log } = this.#parts
    const { agreed } = clock.civil
    const byMs = agreed === null ? 0 : offsetOf(timeline.at(-1)!) - offsetOf(agreed.at(-1)!)
    if (byMs !== 0) log.info({ byMs }, 'Civil time adjusted to the wall clocks')
    clock.setTimeline(timeline)
  }

  async #write(timeline: Timeline): Promise<void> {
    if (this.#isWriting) return
    const { clock, meta, log } = this.#parts
    const value = encodeTimelineRecord({ rank: clock.rank, timeline })
    const change = { value, expected: this.#stored.setting?.version ?? 0, ...TIMELINE_SETTING }
    this.#isWriting = true
    try {
      await meta.mutate(ANY_KEY, { type: 'set', changes: [change] })
    } catch (error) {
      log.debug({ err: error }, 'Cannot record the timeline of civil time: retrying at the next check')
    }
    this.#isWriting = false
  }

  #setSettled(isSettled: boolean): void {
    const { civil } = this.#parts.clock
    if (isSettled) {
      civil.settling = null
      this.#settle()
    } else {
      civil.settling ??= new Promise((resolve) => {
        this.#settle = resolve
      })
    }
  }
}

function isSame(a: Timeline, b: Timeline): boolean {
  const isEqual = ({ fromMs, civilMs, rate }: Timeline[number], at: number) =>
    fromMs === b[at]!.fromMs && civilMs === b[at]!.civilMs && rate === b[at]!.rate
  return a === b || (a.length === b.length && a.every(isEqual))
}
