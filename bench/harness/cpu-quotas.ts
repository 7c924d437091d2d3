/** Gives each process a CPU cgroup of its own, so that a few cores can imitate many small machines. Requires root. */
import { existsSync, mkdirSync, readFileSync, rmdirSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'

const V1_ROOT = '/sys/fs/cgroup/cpu'
const V2_ROOT = '/sys/fs/cgroup'
const PERIOD_MICROS = 20_000
/** The default period of a CPU quota in Linux, Docker and Kubernetes. */
export const DEFAULT_PERIOD_MICROS = 100_000

export class CpuQuotas {
  readonly #isV1 = existsSync(join(V1_ROOT, 'cpu.cfs_quota_us'))
  /** The parent of the new cgroups. With cgroup v2 it is the root, because no other cgroup may have both processes and limited children. */
  readonly #parent = this.#isV1 ? join(V1_ROOT, ownV1Group()) : V2_ROOT
  /** The cgroup directory of each process. */
  readonly #groups = new Map<number, string>()
  readonly #periodMicros: number

  /** Whether this process may create CPU cgroups. It tries that on itself. */
  static isAvailable(): boolean {
    try {
      new CpuQuotas([process.pid]).remove()
      return true
    } catch {
      return false
    }
  }

  /** Moves each process, with all its threads, into a new cgroup without a limit. */
  constructor(pids: readonly number[], periodMicros = PERIOD_MICROS) {
    this.#periodMicros = periodMicros
    process.on('exit', this.remove)
    try {
      for (const pid of pids) {
        const group = join(this.#parent, `flockmq-bench-${process.pid}-${pid}`)
        mkdirSync(group)
        this.#groups.set(pid, group)
        writeFileSync(join(group, 'cgroup.procs'), String(pid))
      }
      this.limit(null)
    } catch (cause) {
      this.remove()
      throw new Error(`Cannot create CPU cgroups in ${this.#parent} (${String(cause)}): run this as root on Linux`, {
        cause,
      })
    }
  }

  /** Limits each process to this many cores. Null removes the limit. */
  limit(cores: number | null): void {
    const quota = cores === null ? null : Math.round(cores * this.#periodMicros)
    for (const group of this.#groups.values()) {
      if (this.#isV1) {
        writeFileSync(join(group, 'cpu.cfs_period_us'), String(this.#periodMicros))
        writeFileSync(join(group, 'cpu.cfs_quota_us'), String(quota ?? -1))
      } else writeFileSync(join(group, 'cpu.max'), `${quota ?? 'max'} ${this.#periodMicros}`)
    }
  }

  /** Moves the processes to the parent cgroup, and deletes their cgroups. */
  readonly remove = (): void => {
    process.off('exit', this.remove)
    for (const [pid, group] of this.#groups) {
      try {
        writeFileSync(join(this.#parent, 'cgroup.procs'), String(pid))
      } catch {
        // The process has exited, so its cgroup is empty.
      }
      rmdirSync(group)
    }
    this.#groups.clear()
  }
}

/** Returns the path of this process's CPU cgroup, if it is visible under the mount point. */
function ownV1Group(): string {
  const path = /^\d+:(?:[^:]*,)?cpu(?:,[^:]*)?:(.*)$/m.exec(readFileSync('/proc/self/cgroup', 'latin1'))?.[1] ?? ''
  return existsSync(join(V1_ROOT, path)) ? path : ''
}
