import { expect, test } from 'vitest'
import type { Member } from '../../../../src/cluster/member-list.ts'
import { NodeNames } from '../../../../src/cluster/node-names.ts'
import { NodeClient } from '../../../../src/features/cluster/node-service/client.ts'
import { Drain } from '../../../../src/features/maintenance/drain.ts'
import { LogLevels } from '../../../../src/features/maintenance/log-levels.ts'
import { recordingLogger } from '../../plugin/helpers.ts'
import { InProcessServices } from '../../rpc/service-rig.ts'
import { serveNode } from '../cluster/node-service-rig.ts'

const MEMBERS = ['n1', 'n2', 'n3'].map((name, i) => {
  return { name, id: `id-${name}`, state: i === 2 ? 'dead' : 'alive', self: i === 0, roles: ['dist'] }
}) as unknown as Member[]

/** Two live nodes that call each other through the Node service. */
function flock(portProblem?: string) {
  const services = new InProcessServices(() => MEMBERS)
  const names = new NodeNames(() => MEMBERS)
  return MEMBERS.slice(0, 2).map(({ id }) => {
    const hub = services.hub(id)
    const nodes = new NodeClient(hub)
    const log = { ...recordingLogger(), level: 'info' }
    const done: unknown[] = []
    const levels = new LogLevels({
      nodes,
      names,
      log,
      configured: 'info',
      changed: (level) => done.push(level),
    })
    const balanceController = {
      draining: false,
      leadersToTransfer: 2,
      drain: async () => void (balanceController.draining = true),
      endDrain: () => void (balanceController.draining = false),
    }
    const departure = {
      isInNotice: true,
      drain: (way: object) => void done.push(way),
      reopen: () => void done.push('reopen'),
    }
    const drain = new Drain({
      nodes,
      names,
      balanceController,
      log,
      departure: departure as never,
      connections: () => 5,
      portProblem: () => portProblem,
      perSecond: 50,
      announce: (draining) => void done.push(draining ? 'away' : 'back'),
      redirectTargetsFor: async (node) => (node === 'id-n1' ? null : [{ reference: 'n1:1883', count: 5 }]),
    })
    serveNode(hub, { logLevels: levels, drain })
    return { levels, log, drain, done }
  })
}

test('the log level can be set on one node or all, and reset to the configured one', async () => {
  const [one, two] = flock()
  const silent = [{ node: 'n3', error: 'it is dead' }]
  expect(await one!.levels.set({ level: 'debug', node: 'n2' })).toEqual({
    nodes: [{ node: 'n2', level: 'debug', configured: 'info' }],
    silent: [],
  })
  expect([one!.log.level, two!.log.level]).toEqual(['info', 'debug'])
  expect([one!.done, two!.done]).toEqual([[], ['debug']])
  expect(two!.log.lines).toMatchObject([{ fields: { from: 'info', to: 'debug' } }])
  expect(await one!.levels.set({ level: 'error', node: null })).toMatchObject({ silent })
  expect([one!.log.level, two!.log.level]).toEqual(['error', 'error'])
  await two!.levels.set({ level: null, node: null })
  const both = ['n1', 'n2'].map((node) => ({ node, level: 'info', configured: 'info' }))
  expect(await one!.levels.list()).toEqual({ nodes: both, silent })
  await expect(one!.levels.set({ level: 'debug', node: 'n9' })).rejects.toThrow('Unknown node "n9"')
})

test('the cancellation of a drain reports a port that another program has taken', async () => {
  const [one] = flock('127.0.0.1:1883 is in use')
  await one!.drain.begin('n2', null)
  await expect(one!.drain.cancel('n2')).rejects.toThrow('an MQTT port stays closed for now: 127.0.0.1:1883 is in use')
  expect((await one!.drain.info('n2')).draining).toBe(false)
  await expect(one!.drain.cancel('n2')).rejects.toThrow('stays closed')
})

test('any node can drain the named node and cancel the drain', async () => {
  const [one, two] = flock()
  const left = { inNotice: true, connections: 5, leaders: 2 }
  expect(await one!.drain.begin('n2', 7)).toEqual({ node: 'n2', id: 'id-n2', draining: true, ...left })
  const to = [{ reference: 'n1:1883', count: 5 }]
  expect([one!.done, two!.done]).toEqual([[], ['away', { perSecond: 7, to }]])
  expect(await two!.drain.begin('id-n2', null)).toMatchObject({ node: 'n2' })
  expect(two!.done.at(-1)).toEqual({ perSecond: 50, to })
  expect((await one!.drain.info('n1')).draining).toBe(false)
  expect(await one!.drain.cancel('n2')).toMatchObject({ draining: false })
  expect(two!.done.slice(-2)).toEqual(['reopen', 'back'])
  const refusal = 'Cannot drain n1: no other node is ready to serve its clients'
  await expect(two!.drain.begin('id-n1', null)).rejects.toThrow(refusal)
  await expect(one!.drain.begin('n2', 0)).rejects.toThrow('"perSecond" must be an integer from 1')
})
