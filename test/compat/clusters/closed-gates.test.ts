/** Directories whose old gates never opened keep them closed in the current build, and are whole once the cause is removed. */
import { connectAsync } from 'mqtt'
import { expect, test } from 'vitest'
import { REASON } from '../../../src/mqtt/codec/index.ts'
import { type Fleet, using } from '../../support/fleet.ts'
import type { NodeProcess } from '../../support/node-process.ts'
import { until } from '../../support/wait.ts'
import type { Gate } from '../upgrade/cluster.ts'
import { BACKLOGS, DEAD_MEMBER, HELD_GATES, readBacklogs } from './closed-gates.ts'
import { addRecorded } from './nodes.ts'

/** Waits until the node has the metadata, shows a gate of 0.4.0 as closed, and names the cause. It must refuse clients. */
async function expectClosed(node: NodeProcess, lacking: string[], cause: string): Promise<void> {
  await until(async () => {
    const { gates } = await node.call<{ gates: Gate[] }>('GET', '/gates')
    expect(gates.find(({ feature }) => feature === 'rules')).toMatchObject({ open: true })
    expect(gates.find(({ feature }) => feature === 'scrub')).toMatchObject({ open: false, lacking })
    const readiness = await node.fetch('GET', '/readyz')
    expect([readiness.status, await readiness.text()]).toEqual([503, expect.stringContaining(cause)])
  })
  const connecting = connectAsync(node.mqttUrl, { protocolVersion: 5, reconnectPeriod: 0 })
  await expect(connecting).rejects.toMatchObject({ code: REASON.SERVER_UNAVAILABLE })
}

async function expectWhole(fleet: Fleet): Promise<void> {
  await fleet.gatesOpen()
  await fleet.ready()
  expect(await readBacklogs(fleet.nodes[0]!)).toEqual(BACKLOGS)
}

test('a node with held gates has its messages once they are released', { tags: 'long' }, async () => {
  await using(async (fleet) => {
    const [node] = await addRecorded(fleet, HELD_GATES)
    await node!.start()
    await expectClosed(node!, [], 'The gates are held')
    await node!.runUntilOk('gates', 'release')
    await expectWhole(fleet)
  })
})

test.for(['started', 'decommissioned'])(
  'a cluster with a dead member has its messages once that member is %s',
  { tags: 'long' },
  async (remedy) => {
    await using(async (fleet) => {
      const [first, second, dead] = await addRecorded(fleet, DEAD_MEMBER)
      await Promise.all([first!.start(), second!.start()])
      await expectClosed(first!, [dead!.name], `Not registered since the upgrade: ${dead!.name}.`)
      if (remedy === 'started') await dead!.start()
      else await first!.runUntilOk('decommission', dead!.name, '--yes')
      await expectWhole(fleet)
    })
  },
)
