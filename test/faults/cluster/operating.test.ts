import { beforeAll, expect, test } from 'vitest'
import type { StoreList } from '../../../src/features/ranges/stores.ts'
import type { RangeInfo, RangeList } from '../../../src/features/ranges/views.ts'
import { builtMain } from '../../support/build.ts'
import { using } from '../../support/fleet.ts'
import { repeatCommand } from '../../support/repeat.ts'
import { until } from '../../support/wait.ts'

const NAMES = ['n1', 'n2', 'n3', 'n4']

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
    await until('three voters of each range', whole)

    // Balancer settings are cluster-wide, so they can be set on any node. After this, nothing moves automatically.
    for (const name of ['range-spread', 'leader-spread']) {
      expect(await second!.runUntilOk('balancers', 'off', name)).toMatchObject({
        code: 0,
        stdout: `enabled.${name} is false (set)\n`,
      })
    }
    const off = async () => /^leader-spread +off +set/m.test((await third!.run('balancers')).stdout)
    await until('the third node knows of it', off)

    // A stalled node is listed with an error, and the stores' statistics arrive by gossip.
    await until(async () => {
      const { ranges, nodes, next } = (await third!.get('/api/v1/ranges?service=retain')) as RangeList
      expect(nodes.map(({ name, error }) => [name, error])).toEqual(NAMES.map((name) => [name, null]))
      expect([ranges.length, ranges[0]!.replicas.length, next]).toEqual([1, 3, null])
    })
    const table = async (...args: string[]) => (await second!.run(...args)).stdout
    await until(async () =>
      expect(await table('ranges', '--service', 'retain')).toMatch(/^retain-1 +n\d\* +voter +leader /m),
    )
    await until(async () => {
      const { stores } = (await third!.get('/api/v1/stores')) as StoreList
      expect(stores.map(({ node, alive, full }) => [node, alive, full])).toEqual(
        NAMES.map((name) => [name, true, false]),
      )
      expect(stores.reduce((sum, { leaders }) => sum + leaders, 0)).toBe(4)
    })
    await until(async () => expect(await table('stores')).toMatch(/^n1 +- +ok +[\d.]+ [GT]iB /m))

    // A transfer that fails may still take effect, so each attempt chooses its target again.
    let heir = ''
    const transfer = async () => {
      const { leader, replicas } = ((await third!.get('/api/v1/ranges?service=retain')) as RangeList).ranges[0]!
      heir = replicas.find((replica) => replica.node !== leader?.node)!.node
      return await second!.run('ranges', 'transfer', 'retain-1', '--to', heir)
    }
    expect((await repeatCommand('ranges transfer', transfer, [/Cannot transfer leadership/])).stderr).toBe('')
    const leads = async () => (await third!.run('ranges', 'explain', 'retain-1')).stdout.includes(`Leader: ${heir}`)
    await until('another leader', leads)

    const ended = await second!.runUntilOk('decommission', 'n1', /Cannot decommission|requires --yes/)
    expect(ended).toMatchObject({ code: 0, stdout: expect.stringContaining('n1 is decommissioned') })
    // The node exits by itself. A signal could reach it after it has removed its handlers.
    expect(await first!.ended).toMatchObject({ code: 0 })
    await expect(first!.start()).rejects.toThrow(
      /this node has left cluster "flockmq" permanently; start with an empty data directory/,
    )
    await until(async () => {
      const left = (await third!.get('/api/v1/ranges')) as RangeList
      for (const { leader, replicas } of left.ranges) {
        expect(leader).not.toBeNull()
        expect(replicas.map(({ node }) => node)).not.toContain('n1')
      }
    })
  })
})
