import { expect, test } from 'vitest'
import { loadConfig } from '../../../src/config/index.ts'
import { cgroupCoresMax } from '../../../src/process/cgroup.ts'
import { cgroupBytesMax } from '../../../src/process/memory-limits.ts'

const GROUPS = '/proc/self/cgroup'
const MOUNTS = '/proc/self/mountinfo'
const v1Quota = (directory: string, quota: number) => ({
  [`/sys/fs/cgroup/${directory}/cpu.cfs_quota_us`]: `${quota}\n`,
  [`/sys/fs/cgroup/${directory}/cpu.cfs_period_us`]: '100000\n',
})
/** A v1 container that has no cgroup namespace, and runs the node in a group of its own. */
const V1_CONTAINER = {
  [GROUPS]: '5:cpuset:/docker/c\n4:cpu,cpuacct:/docker/c/node\n3:memory:/docker/c/node\n0::/\n',
  [MOUNTS]: [
    '30 27 0:32 /docker/c /sys/fs/cgroup/cpu,cpuacct ro,nosuid master:9 - cgroup cgroup rw,cpu,cpuacct',
    '31 27 0:33 /docker/c /sys/fs/cgroup/cpuset ro - cgroup cgroup rw,cpuset',
    '32 27 0:34 /docker/c /sys/fs/cgroup/memory ro - cgroup cgroup rw,memory\n',
  ].join('\n'),
}

test.each([
  ['no control group', {}, Number.POSITIVE_INFINITY],
  ['no v2 quota', { [GROUPS]: '0::/\n', '/sys/fs/cgroup/cpu.max': 'max 100000\n' }, Number.POSITIVE_INFINITY],
  ['no v1 quota', { [GROUPS]: '1:cpu:/\n', ...v1Quota('cpu', -1) }, Number.POSITIVE_INFINITY],
  ['a v2 container', { [GROUPS]: '0::/\n', '/sys/fs/cgroup/cpu.max': '25000 50000\n' }, 0.5],
  [
    'a lower v2 quota on the pod',
    {
      [GROUPS]: '0::/pod/c\n',
      [MOUNTS]: '30 27 0:32 / /sys/fs/cgroup rw shared:4 - cgroup2 cgroup2 rw,nsdelegate\n',
      '/sys/fs/cgroup/pod/c/cpu.max': '400000 100000\n',
      '/sys/fs/cgroup/pod/cpu.max': '200000 100000\n',
    },
    2,
  ],
  [
    'a v1 quota on the parent',
    { [GROUPS]: '1:cpu:/a/b\n', ...v1Quota('cpu/a/b', -1), ...v1Quota('cpu/a', 150_000) },
    1.5,
  ],
  ['a v1 quota on the container', { ...V1_CONTAINER, ...v1Quota('cpu,cpuacct', 300_000) }, 3],
  ['a v1 quota inside the container', { ...V1_CONTAINER, ...v1Quota('cpu,cpuacct/node', 100_000) }, 1],
])('the CPU limit with %s', (_name, files: Record<string, string>, expected) => {
  expect(cgroupCoresMax((path) => files[path] ?? '')).toBe(expected)
})

test('a memory limit inside a v1 container counts', () => {
  const files: Record<string, string> = {
    ...V1_CONTAINER,
    '/sys/fs/cgroup/memory/node/memory.limit_in_bytes': '1000\n',
  }
  expect(cgroupBytesMax((path) => files[path] ?? '')).toBe(1_000)
})

test.each([
  [8, 16_384, 8],
  [64, 65_536, 32],
  [64, 2_048, 4],
  [8, 1_023, 1],
  [8, 256, 1],
])('%i cores and %i MiB give %i automatic workers', (cores, mebibytes, workers) => {
  const machine = { hostName: 'n1', cores, memoryBytes: mebibytes * 2 ** 20 }
  const { config } = loadConfig({ file: null, settings: ['node.workers=auto'], environment: {}, machine })
  expect(config.node.workers).toBe(workers)
})
