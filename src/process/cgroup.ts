/** Finds the limits that control groups, v1 or v2, put on this process, as in a container, a pod or a systemd slice. */
import { readFileSync } from 'node:fs'
import { availableParallelism } from 'node:os'
import { posix } from 'node:path'

/** Returns the text of a file, or '' if it cannot be read. */
export type ReadText = (path: string) => string

/** The whole cores that this process may use: those of the machine, or fewer if a control group has a CPU quota. */
export function cores(): number {
  return Math.max(1, Math.floor(Math.min(availableParallelism(), cgroupCoresMax(readOrEmpty))))
}

/** The lowest CPU quota of this process's control group and its ancestors, in cores. */
export function cgroupCoresMax(read: ReadText): number {
  return lowestLimit('cpu', read, (readFile, isV1) => {
    const [quota, period] = isV1
      ? [readFile('cpu.cfs_quota_us'), readFile('cpu.cfs_period_us')]
      : readFile('cpu.max').split(' ')
    return Number(quota) / Number(period)
  })
}

/**
 * Returns the lowest limit of a controller in this process's control group and its ancestors, or Infinity. Node looks at the
 * innermost group at most, and so misses the limit of a Kubernetes pod or a systemd slice.
 * @param limitOf reads the limit from the files of one group. Anything but a positive number means that there is none.
 */
export function lowestLimit(
  controller: 'cpu' | 'memory',
  read: ReadText,
  limitOf: (readFile: ReadText, isV1: boolean) => number,
): number {
  let lowest = Number.POSITIVE_INFINITY
  for (const line of read('/proc/self/cgroup').split('\n')) {
    const [, controllers, group] = /^\d+:([^:]*):(\/.*)$/.exec(line) ?? []
    if (group === undefined) continue
    const isV1 = controllers!.split(',').includes(controller)
    if (!isV1 && controllers !== '') continue
    const { root, directory } = mountOf(isV1 ? controller : null, read)
    // A container may see only its own part of the hierarchy, but the full path of its group.
    const visible = `${group}/`.startsWith(`${root}/`) ? group.slice(root.length) : group
    for (let path = posix.join('/', visible); ; path = posix.dirname(path)) {
      const limit = limitOf((file) => read(posix.join(directory, path, file)), isV1)
      if (limit > 0) lowest = Math.min(lowest, limit)
      if (path === '/') break
    }
  }
  return lowest
}

/**
 * Returns the directory at which a hierarchy is mounted, and the group that this directory shows.
 * @param controller the controller of a v1 hierarchy, or null for the v2 hierarchy
 */
function mountOf(controller: string | null, read: ReadText): { root: string; directory: string } {
  // A later mount hides an earlier one.
  for (const line of read('/proc/self/mountinfo').split('\n').reverse()) {
    const [, root, directory, v2, options] = /^\S+ \S+ \S+ (\S+) (\S+) .* - cgroup(2?) \S+ (\S+)$/.exec(line) ?? []
    if (root === undefined || !directory!.startsWith('/sys/fs/cgroup')) continue
    if (controller === null ? v2 : options!.split(',').includes(controller)) return { root, directory: directory! }
  }
  return { root: '/', directory: posix.join('/sys/fs/cgroup', controller ?? '') }
}

export function readOrEmpty(path: string): string {
  try {
    return readFileSync(path, 'utf8')
  } catch {
    return ''
  }
}
