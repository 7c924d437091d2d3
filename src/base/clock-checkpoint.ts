import { type ClockState, TOLERANCE_MS } from './cluster-clock.ts'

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
export const CHECKPOINT_MS = 10_000
/**
 * Maximum number of past offsets between cluster time and the wall clock that are saved. A reboot can change the
 * offset, and old timestamps need the old offset to be displayed as wall clock times.
 */
const OFFSETS_MAX = 32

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
  if (saved.bootId === machine.bootId && machine.uptimeMs >= saved.uptimeMs) {
    return { rank, timeMs: timeMs + machine.uptimeMs - saved.uptimeMs, offsets }
  }
  const downMs = Math.max(CHECKPOINT_MS, Math.min(machine.wallMs - saved.wallMs, machine.uptimeMs + CHECKPOINT_MS))
  const offsetMs = Math.abs(saved.wallMs - timeMs) <= TOLERANCE_MS ? 0 : saved.wallMs - timeMs
  return {
    rank: rank % 2 === 0 ? rank - 1 : rank,
    timeMs: timeMs + downMs,
    offsets: [...offsets, { untilMs: timeMs + CHECKPOINT_MS - 1, offsetMs }].slice(-OFFSETS_MAX),
  }
}
