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
 * Maximum number of saved offsets between the cluster-wide clock and the wall clock, one per earlier boot of the
 * machine. They are used to display old timestamps as wall clock times.
 */
const OFFSETS_MAX = 32

/**
 * Returns the value at which a restarted node resumes the cluster-wide clock: the saved value plus the downtime. If the
 * machine has not rebooted, its uptime gives the downtime exactly.
 *
 * After a reboot, the downtime comes from the wall clock. A wrong wall clock could expire every session, so the
 * downtime is capped at about the uptime. Time with the power off is therefore not counted.
 *
 * After a reboot, the downtime also counts as at least one checkpoint interval. The previous process may have issued
 * timestamps for that long after it last saved the clock.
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
