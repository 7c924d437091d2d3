import { type ClockState, TOLERANCE_MS } from './cluster-clock.ts'

/** The clocks of a machine at one moment. */
export interface MachineTime {
  /** The operating system's boot id, which changes with each reboot. Empty on platforms that have none. */
  bootId: string
  /** Time since the machine booted, including the time that it was suspended. */
  uptimeMs: number
  wallMs: number
}

/** Cluster time, stored together with the machine's clocks so that the next process can tell how long the node was down. */
export interface ClockCheckpoint extends ClockState, MachineTime {}

/** Interval at which a running node saves its cluster time to disk. */
export const CHECKPOINT_MS = 10_000
/**
 * Maximum number of saved offsets between cluster time and the wall clock, one per earlier boot of the machine. They
 * are used to display old timestamps as wall clock times.
 */
const OFFSETS_MAX = 32

/**
 * Returns the cluster time at which a restarted node continues.
 *
 * Within one boot, the machine's uptime gives the downtime exactly. After a reboot only the wall clock claims to know it,
 * and a wrong one would expire every session. So the wall clock's answer is accepted only as far as the uptime confirms it,
 * and time with the power off is not counted. At least one checkpoint interval is counted, because the previous process
 * may have issued timestamps for that long after its last checkpoint.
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
