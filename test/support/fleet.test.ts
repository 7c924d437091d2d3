import { existsSync } from 'node:fs'
import { expect, test } from 'vitest'
import { childrenOf, rssMib } from '../../src/loadgen/proc.ts'
import { using } from './fleet.ts'
import { NodeExited, nodeLogs } from './node-process.ts'
import { until } from './wait.ts'

test('a supervised node is started again on its ports, until it is in a crash loop', async () => {
  await using(async (fleet) => {
    const node = fleet.add([], { keepsPorts: true, restartsMax: 1 })
    await node.start()
    const { pid, api } = node
    node.signal('SIGKILL')
    await until('the node is started again', () => node.pid !== pid)
    await node.logged(/^ready .*\n/m)
    expect(node.listener('api')).toBe(api)

    node.signal('SIGKILL')
    await node.ended
    const failure = await fleet.waitUntilFormed().catch((error: unknown) => error)
    expect(failure).toBeInstanceOf(NodeExited)
    expect(String(failure)).toMatch(/SIGKILL, SIGKILL\. Node n1 exited with SIGKILL\. Its output:\n.*^listening /ms)
    expect(nodeLogs()).toMatch(/^--- Log of n1, exited with SIGKILL.*^listening /ms)
  })
})

test.skipIf(process.platform !== 'linux')('a failed test leaves no paused worker and no data behind', async () => {
  let pids: number[] = []
  let directory = ''
  const failing = using(async (fleet) => {
    const node = fleet.add([], { engine: 'lmdb', workers: 2 })
    await node.start()
    pids = [node.pid, ...childrenOf(node.pid)]
    directory = fleet.directory
    node.signalWorkers('SIGSTOP')
    node.signal('SIGSTOP')
    throw new Error('planted')
  })
  await expect(failing).rejects.toThrow('planted')
  expect(pids).toHaveLength(3)
  await until(() => expect(pids.map(rssMib)).toEqual([null, null, null]))
  expect(existsSync(directory)).toBe(false)
})
