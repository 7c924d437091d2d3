import { readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { expect, test } from 'vitest'
import { parseDocument } from 'yaml'
import { using } from '../../support/fleet.ts'
import { until } from '../../support/wait.ts'

const DIFFERENCES = [
  '.auth (or plugins.auth) is builtin on n1, n2, n3; none on n4',
  'retain.replicas is 3 on n1, n2, n3; 1 on n4',
  'tenants.default.queueMessagesMax is 0 on n1, n2, n3; 5 on n4',
]
const QUEUE_LIMIT = ['tenants', 'default', 'queueMessagesMax']
const METRIC = 'flockmq_cluster_settings_differing'

test("a fourth node's weaker file costs no replica, and every node names the differences", { tags: 'long' }, () =>
  using(async (fleet) => {
    const { token, certificate } = await fleet.addSecured(3)
    const first = fleet.nodes[0]!
    await fleet.startAll()
    await fleet.replicated(3)
    expect(await first.get('/api/v1/status')).toMatchObject({ settings: { differing: 0 } })

    const file = join(fleet.directory, 'n4.yml')
    const weaker = parseDocument(readFileSync(join(fleet.directory, 'init', 'flockmq.yml'), 'utf8'))
    weaker.setIn(['plugins', 'auth'], 'none')
    weaker.setIn(['retain', 'replicas'], 1)
    weaker.setIn(QUEUE_LIMIT, 5)
    writeFileSync(file, String(weaker))
    const login = ['-c', file]
    const set = ['plugins.authNone.beyondLoopback=true']
    const fourth = fleet.add(['-c', file], { host: '127.0.0.1', token, certificate, set, engine: 'auto', workers: 2 })
    await fourth.start()
    await fleet.ready()
    for (const balancer of ['range-spread', 'leader-spread'])
      await first.runUntilOk('balancers', 'off', balancer, ...login)
    await first.runUntilOk('ranges', 'move', 'retain-1', '--from', 'n3', '--to', 'n4', ...login)
    await first.runUntilOk('ranges', 'transfer', 'retain-1', '--to', 'n4', ...login)

    for (const node of fleet.nodes) {
      await node.logged(/Setting differs between nodes: tenants/)
      const { code, stdout } = await node.run('status', ...login)
      for (const text of DIFFERENCES) expect(stdout).toContain(text)
      expect([code, node.output.split(DIFFERENCES[1]!).length - 1]).toEqual([0, 1])
    }
    const { settings } = JSON.parse((await fourth.run('status', '--json', ...login)).stdout).details
    expect(await first.get('/api/v1/overview')).toMatchObject({ settings })
    expect(await fourth.metric(METRIC)).toBe(settings.differing)
    await until(async () => expect(await fourth.get('/api/v1/status')).toMatchObject({ balancing: { finished: true } }))
    const metric = await fourth.scrape()
    expect(['leader', 'voters'].map((name) => metric(`flockmq_range_${name}`, '"retain-1"'))).toEqual([1, 3])
    expect(await fourth.get('/api/v1/tenants/default/settings')).toMatchObject({
      settings: expect.arrayContaining([expect.objectContaining({ name: 'queueMessagesMax', value: 0 })]),
    })

    weaker.deleteIn(QUEUE_LIMIT)
    writeFileSync(file, String(weaker))
    await fourth.runUntilOk('config', 'reload', ...login)
    await until(async () => expect(await first.metric(METRIC)).toBe(settings.differing - 1))
  }),
)
