import { constantTimeline, FULL_RATE, offsetOf, type Timeline } from '../../base/time/timeline.ts'
import { type ClockState, TOLERANCE_MS } from './cluster-clock.ts'
import { REBOOT_SKIP_MS } from './timeline-steering.ts'

/** The clocks of a machine at one moment. */
export interface MachineTime {
  /** The operating system's boot id, which changes with each reboot. Empty on platforms that have none. */
  bootId: string
  /** Time since the machine booted, including the time that it was suspended. */
  uptimeMs: number
  wallMs: number
}

/**
 * A saved reading of the cluster-wide clock, together with the machine's own clocks, so that after a restart the node
 * can tell how long it was down.
 */
export interface ClockCheckpoint extends ClockState, MachineTime {}

/** Interval at which a running node saves the cluster time (the clock shared by all nodes) to disk. */
export const CHECKPOINT_MS = REBOOT_SKIP_MS
/** Maximum number of earlier boots whose wall clock offset is saved. */
const OFFSETS_MAX = 32
/** A saved offset that exceeds the latest one by more than this came from a wall clock that was ahead. */
const OFFSET_EXCESS_MS_MAX = 60_000

/**
 * Returns the cluster-wide time at which a restarted node resumes: the saved time plus the node's downtime. If the
 * machine has not rebooted, its uptime gives the downtime exactly.
 *
 * After a reboot, the downtime is estimated from the wall clock, within two bounds:
 * - At most about the machine's uptime, because a wrong wall clock could otherwise expire every session. Time with the
 *   power off is therefore not counted.
 * - At least the interval at which the time is saved, because the previous process may have issued timestamps for that
 *   long after its last save.
 */
export function resumeClock(saved: ClockCheckpoint, machine: MachineTime): ClockState | null {
  const { rank, timeMs, offsets } = saved
  if (rank === 0) return null
  const timeline = saved.timeline ?? timelineOfOffsets(saved, machine)
  if (saved.bootId === machine.bootId && machine.uptimeMs >= saved.uptimeMs) {
    return { rank, timeMs: timeMs + machine.uptimeMs - saved.uptimeMs, offsets, timeline, outageMs: saved.outageMs }
  }
  const downMs = Math.max(CHECKPOINT_MS, Math.min(machine.wallMs - saved.wallMs, machine.uptimeMs + CHECKPOINT_MS))
  const offsetMs = wallOffsetOf(saved)
  return {
    rank: rank % 2 === 0 ? rank - 1 : rank,
    timeMs: timeMs + downMs,
    offsets: [...offsets, { untilMs: timeMs + CHECKPOINT_MS - 1, offsetMs }].slice(-OFFSETS_MAX),
    timeline,
    outageMs: timeMs + CHECKPOINT_MS,
  }
}

function wallOffsetOf({ wallMs, timeMs }: ClockCheckpoint): number {
  return Math.abs(wallMs - timeMs) <= TOLERANCE_MS ? 0 : wallMs - timeMs
}

/**
 * Derives a timeline from the checkpoint of a release that has none. A boot whose offset would reverse the order of events
 * had a wrong wall clock, and keeps the offset of the boot before it.
 */
function timelineOfOffsets(saved: ClockCheckpoint, machine: MachineTime): Timeline {
  const boots = [...saved.offsets, { untilMs: saved.timeMs, offsetMs: wallOffsetOf(saved) }]
  const limitMs = machine.wallMs - saved.timeMs + OFFSET_EXCESS_MS_MAX
  // If even the first boot was ahead of the wall clock, the machine may have lost its date. The last boot then decides.
  const offsetMsMax = limitMs >= boots[0]!.offsetMs ? limitMs : boots.at(-1)!.offsetMs + OFFSET_EXCESS_MS_MAX
  let timeline: Timeline = []
  for (const [at, { offsetMs }] of boots.entries()) {
    const last = timeline.at(-1)
    const fromMs = (boots[at - 1]?.untilMs ?? 0) + 1
    if (offsetMs > offsetMsMax) continue
    if (last === undefined) timeline = constantTimeline(offsetMs)
    else if (offsetMs > offsetOf(last) + TOLERANCE_MS && fromMs > last.fromMs) {
      timeline = [...timeline, { fromMs, civilMs: fromMs + offsetMs, rate: FULL_RATE, rank: 0 }]
    }
  }
  return timeline
}
