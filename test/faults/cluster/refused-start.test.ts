/** A node that must not run prints one error and exits, without "ready" and without harm to the cluster. */
import { cpSync } from 'node:fs'
import { beforeAll, expect, onTestFinished, test } from 'vitest'
import { ANY_PORTS, type Finished, runCli } from '../../modules/cli/run-cli.ts'
import { builtMain } from '../../support/build.ts'
import { using } from '../../support/fleet.ts'
import { HeldTimers } from '../../support/held-timers.ts'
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
    expect((await first.runUntilOk('decommission', 'n3', '--yes', /Cannot decommission/)).stderr).toBe('')
    // A starting node that has no contact with its cluster announces itself after a second, and exits later.
    const contactDeadline = new HeldTimers('waitForAdmission', 10)
    onTestFinished(() => contactDeadline.remove())
    const { env } = contactDeadline
    third.options.env = env
    await contactDeadline.during(async () => {
      expectRefusal(await third.ends(), /was decommissioned/)
      const daemon = ['start', '--daemon', '--data', third.data, ...ANY_PORTS, ...third.args]
      expectRefusal(await runCli(daemon, { env }), /was decommissioned/)
    })
  })
})
