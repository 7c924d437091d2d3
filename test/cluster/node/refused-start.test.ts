/** A node that must not run prints one error and exits, without "ready" and without harm to the cluster. */
import { cpSync } from 'node:fs'
import { beforeAll, expect, test } from 'vitest'
import { rssMib } from '../../../src/loadgen/proc.ts'
import { builtMain } from '../../build.ts'
import { ANY_PORTS, type Finished, runCli } from '../../cli/run-cli.ts'
import { using } from '../../support/fleet.ts'
import type { NodeProcess } from '../../support/node-process.ts'
import { until } from '../../support/wait.ts'

beforeAll(async () => {
  await builtMain()
})

function expectRefusal({ code, stdout, stderr }: Finished, cause: RegExp): void {
  expect(stderr).toMatch(/^flockmq: [^\n]+\n$/)
  expect(stderr).toMatch(cause)
  expect(stdout).not.toMatch(/^(ready|started) | ERROR |^\s+at /m)
  expect(code).toBe(1)
}

/** A starting node waits this long for contact with its cluster, and then announces itself. */
const CONTACT_MS_MAX = 1_000

/** Starts a node that the cluster refuses, and again if a stall has delayed the refusal beyond the node's wait. */
async function startRefused(node: NodeProcess): Promise<Finished> {
  let last: Finished | undefined
  await until('the node is refused before it announces itself', async () => {
    last = await node.ends()
    const announced = /^(?:ready|started) .* in (\d+) ms$/m.exec(last.stdout)
    if (announced === null) return true
    expect(Number(announced[1])).toBeGreaterThanOrEqual(CONTACT_MS_MAX)
    expect(last.code).toBe(1)
    return false
  })
  return last!
}

/** Like `startRefused`, with `--daemon`. A daemon that is refused late must exit by itself. */
async function startRefusedDaemon(node: NodeProcess): Promise<Finished> {
  let last: Finished | undefined
  await until('the daemon is refused before it announces itself', async () => {
    last = await runCli(['start', '--daemon', '--data', node.data, ...ANY_PORTS, ...node.args])
    if (last.code !== 0) return true
    const pid = Number(last.stdout)
    await until('the daemon exits', async () => rssMib(pid) === null)
    return false
  })
  return last!
}

test('a copy of a running node and a decommissioned node refuse to start', async () => {
  await using(async (fleet) => {
    const disk = ['--set', 'store.engine=lmdb']
    const [first, , third] = (await fleet.star(3, disk)) as [NodeProcess, NodeProcess, NodeProcess]
    await fleet.waitUntilFormed()
    await fleet.replicated(3)

    const before = await first.sees(third)
    const copy = fleet.add(third.args)
    third.signal('SIGSTOP')
    cpSync(third.data, copy.data, { recursive: true, filter: (path) => !path.endsWith('flockmq.pid') })
    third.signal('SIGCONT')
    // A slow copy pauses the node for long enough to be suspected.
    await fleet.waitUntilFormed()
    expectRefusal(await copy.ends(), new RegExp(`in use at ${third.address}, so this data directory is a copy`))
    expect(await first.sees(third)).toMatchObject({ address: before!.address, rpc: before!.rpc })
    await until('the original is alive', async () => (await first.sees(third))!.state === 'alive')
    expect(first.output).not.toContain('restarted')

    await third.kill('SIGTERM')
    await until('it is down', async () => (await first.sees(third))!.state === 'dead')
    expect((await first.runUntilOk('decommission', 'n3', '--yes')).stderr).toBe('')
    expectRefusal(await startRefused(third), /was decommissioned/)
    expectRefusal(await startRefusedDaemon(third), /was decommissioned/)
  })
})
