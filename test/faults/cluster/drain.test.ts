import { expect, test } from 'vitest'
import { using } from '../../support/fleet.ts'
import { until } from '../../support/wait.ts'

test('the commands report the closed ports of a drained node', async () => {
  await using(async (fleet) => {
    const n1 = fleet.add(['--set', 'mqtt.rebalance.noticeSeconds=0'])
    await n1.start()
    const n2 = fleet.add(['--seed', n1.address])
    await n2.start()
    await fleet.waitUntilFormed()
    await n2.runUntilOk('drain', 'n1', /no other node is ready/)
    const { stdout } = await n1.run('status')
    expect(stdout).toMatch(/^ {2}closed {5}tcp \(tcp\)/m)
    expect(stdout).toMatch(/^ {2}listening {2}api \(http\)/m)
    expect((await n1.run('pub', '-t', 'a', '-m', 'b')).stderr).toContain('The local node has closed its MQTT ports')
    await n1.runUntilOk('drain', '--cancel')
    await until('the ports are open', async () => /^ {2}listening {2}tcp/m.test((await n1.run('status')).stdout))
  })
})
