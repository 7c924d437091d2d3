import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import mqtt from 'mqtt'
import { afterEach, expect, test } from 'vitest'
import { cgroupBytesMax, oldGenerationBytesMax } from '../../../src/process/memory-limits.ts'
import { until } from '../../support/wait.ts'
import { ANY_PORTS, endAll, spawnCli } from '../cli/run-cli.ts'

const MIB = 1024 * 1024

afterEach(endAll)

test.each([
  [4144, '', 3952],
  [4192, '--max-semi-space-size=32', 4096],
  [112, '--max_old_space_size=64', 64],
  [224, '--max-old-space-size=64 --max-semi-space-size=32 --max-old-space-size=128', 128],
])('a heap of %i MiB with the flags "%s" has an old generation of %i MiB', (heap, flags, expected) => {
  expect(oldGenerationBytesMax(heap * MIB, flags) / MIB).toBe(expected)
})

test.each([
  ['no control group', {}, Number.POSITIVE_INFINITY],
  [
    'a v2 limit on the parent',
    {
      '/proc/self/cgroup': '0::/pod/container\n',
      '/sys/fs/cgroup/pod/container/memory.max': 'max\n',
      '/sys/fs/cgroup/pod/memory.max': '1000\n',
    },
    1_000,
  ],
  [
    'a v1 container that sees its own group as the root',
    {
      '/proc/self/cgroup': '5:cpu:/x\n4:memory:/docker/abc\n',
      '/sys/fs/cgroup/memory/memory.limit_in_bytes': '2000\n',
    },
    2_000,
  ],
])('the memory limit with %s', (_name, files: Record<string, string>, expected) => {
  expect(cgroupBytesMax((path) => files[path] ?? '')).toBe(expected)
})

test('a node whose heap is almost full refuses connections, and accepts them again when it is freed', async () => {
  // The first SIGUSR2 fills the old generation to 80%, the second makes all of that garbage.
  const preload = `import v8 from 'node:v8'
    const used = () => v8.getHeapSpaceStatistics().reduce((sum, s) => sum + (s.space_name.startsWith('new_') ? 0 : s.space_used_size), 0)
    let ballast = null
    process.on('SIGUSR2', () => {
      if (ballast !== null) return void (ballast = null)
      ballast = []
      for (let i = 0; i < 2; i++) { gc(); while (used() < 0.8 * 256 * 2 ** 20) ballast.push(new Array(2 ** 17).fill(0)) }
    })`
  const data = mkdtempSync(join(tmpdir(), 'flockmq-heap-'))
  const env = { NODE_OPTIONS: '--max-old-space-size=256' }
  const exposeGc = `import { runInNewContext } from 'node:vm'\n${preload}\nv8.setFlagsFromString('--expose-gc')\nconst gc = runInNewContext('gc')`
  const node = await spawnCli(['start', '--data', data, ...ANY_PORTS], { env, preload: exposeGc })
  const [, address] = await node.waitFor(/^listening {2}tcp \(tcp\) (\S+)$/m)
  const connect = async () => {
    const client = await mqtt.connectAsync(`mqtt://${address}`, { protocolVersion: 5, reconnectPeriod: 0 })
    await client.endAsync()
  }
  await connect()
  node.kill('SIGUSR2')
  await until(() => expect(connect()).rejects.toMatchObject({ code: 0x89 }))
  await node.waitFor(/Connection refused .*JavaScript heap is almost full/)
  node.kill('SIGUSR2')
  await until(connect)
  await endAll()
  rmSync(data, { recursive: true })
})
