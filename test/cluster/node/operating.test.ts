import { beforeAll, expect, test } from 'vitest'
import type { StoreList } from '../../../src/admin/ranges/stores.ts'
import type { RangeInfo, RangeList } from '../../../src/admin/ranges/views.ts'
import { builtMain } from '../../build.ts'
import { eventually, using } from './fleet.ts'

beforeAll(async () => {
  await builtMain()
})

test('ranges can be inspected and changed from any node, and a decommissioned node cannot restart', async () => {
  await using(async (fleet) => {
    const [first, second, third] = await fleet.star(4)
    await fleet.waitUntilFormed()
    const whole = async () => {
      const list = (await third!.get('/api/v1/ranges')) as RangeList
      const isWhole = ({ leader, replicas }: RangeInfo) =>
        leader !== null && replicas.filter(({ kind, note }) => kind === 'voter' && note === 'ok').length === 3
      return list.ranges.length === 4 && list.ranges.every(isWhole)
    }
    await eventually(whole, 'three voters of each range')
    const { ranges, nodes, next } = (await third!.get('/api/v1/ranges?service=retain')) as RangeList
    expect(nodes.map(({ name, error }) => [name, error])).toEqual(['n1', 'n2', 'n3', 'n4'].map((name) => [name, null]))
    expect([ranges.length, ranges[0]!.replicas.length, next]).toEqual([1, 3, null])
    const { stdout: table } = await second!.run('ranges', '--service', 'retain')
    expect(table).toMatch(/^retain-1 +n\d\* +voter +leader /m)
    const { stores } = (await third!.get('/api/v1/stores')) as StoreList
    expect(stores.map(({ node, alive, full }) => [node, alive, full])).toEqual(
      ['n1', 'n2', 'n3', 'n4'].map((name) => [name, true, false]),
    )
    expect(stores.reduce((sum, { leaders }) => sum + leaders, 0)).toBe(4)
    expect((await second!.run('stores')).stdout).toMatch(/^n1 +- +ok +[\d.]+ [GT]iB /m)

    // Balancer settings are cluster-wide, so they can be set on any node. After this, nothing moves automatically.
    for (const name of ['range-spread', 'leader-spread']) {
      expect(await second!.run('balancers', 'off', name)).toMatchObject({
        code: 0,
        stdout: `enabled.${name} is false (set)\n`,
      })
    }
    const off = async () => /^leader-spread +off +set/m.test((await third!.run('balancers')).stdout)
    await eventually(off, 'the third node knows of it')

    const voters = ranges[0]!.replicas.map(({ node }) => node)
    const [heir] = voters.filter((name) => name !== ranges[0]!.leader!.node)
    expect(await second!.run('ranges', 'transfer', 'retain-1', '--to', heir!)).toMatchObject({ code: 0, stderr: '' })
    const leads = async () => (await third!.run('ranges', 'explain', 'retain-1')).stdout.includes(`Leader: ${heir}`)
    await eventually(leads, 'another leader')

    const ended = await second!.run('decommission', 'n1')
    expect(ended).toMatchObject({ code: 0, stdout: expect.stringContaining('n1 is decommissioned') })
    expect(await first!.kill('SIGTERM')).toMatchObject({ code: 0 })
    await expect(first!.start()).rejects.toThrow(
      /this node has left cluster "flockmq" permanently; start with an empty data directory/,
    )
    const left = (await third!.get('/api/v1/ranges')) as RangeList
    for (const { leader, replicas } of left.ranges) {
      expect(leader).not.toBeNull()
      expect(replicas.map(({ node }) => node)).not.toContain('n1')
    }
  })
})
