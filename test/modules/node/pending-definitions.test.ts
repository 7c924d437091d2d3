/** Publishes to real nodes whose configured rules, streams and connectors are not in effect. */
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { connectAsync } from 'mqtt'
import { expect, onTestFinished, test } from 'vitest'
import { stringify } from 'yaml'
import { using } from '../../support/fleet.ts'
import { freePorts } from '../../support/free-ports.ts'
import type { NodeProcess } from '../../support/node-process.ts'
import { repeatIfAllowed } from '../../support/repeat.ts'
import { until } from '../../support/wait.ts'
import { temporaryDirectory } from '../mqtt/listener/harness.ts'

const DISK = ['--set', 'store.engine=auto']

async function connect(node: NodeProcess) {
  const client = await connectAsync(`mqtt://${node.listener('tcp')}`, { protocolVersion: 5, reconnectPeriod: 0 })
  onTestFinished(() => client.endAsync(true))
  return client.on('error', () => {})
}

test('without a quorum, a reload refuses only what its new definitions match, until they are stored', () =>
  using(async (fleet) => {
    const file = join(temporaryDirectory(), 'flockmq.yml')
    writeFileSync(file, '{}')
    const first = fleet.add([...DISK, '-c', file])
    await first.start()
    const others = [0, 1].map(() => fleet.add([...DISK, '--seed', first.address]))
    await Promise.all(others.map((node) => node.start()))
    await fleet.replicated(3)
    // Wait for the feature gates, which need a quorum too.
    await fleet.gatesOpen()
    // A repeat conflicts with an attempt that timed out but was applied.
    const path = '/tenants/default/streams'
    const create = () => first.call('POST', path, { name: 'earlier', filters: ['earlier'] })
    await repeatIfAllowed(() => first.call('GET', `${path}/earlier`).catch(create), ['CONFLICT'])
    const client = await connect(first)
    const received: string[] = []
    await client.on('message', (topic, payload) => received.push(`${topic} ${payload}`)).subscribeAsync('t/#')

    await Promise.all(others.map((node) => node.kill()))
    const url = `http://127.0.0.1:${(await freePorts(1))[0]}/`
    const definitions = {
      rules: [{ name: 'mask', filter: 't/ruled', set: { payload: "'masked'" } }],
      streams: { log: { filters: ['t/recorded'] } },
      connectors: { hook: { type: 'http', url, out: [{ filter: 't/forwarded' }] } },
    }
    writeFileSync(file, stringify(definitions))
    first.signal('SIGHUP')
    await until(async () => expect(await first.metric('flockmq_barriers', 'configuration')).toBe(3))
    const { stdout } = await first.run('status')
    for (const subject of ['rule "mask"', 'stream "log"', 'connector "hook"']) expect(stdout).toContain(subject)
    const topics = ['t/ruled', 't/recorded', 't/forwarded', 't/other']
    for (const topic of topics) await client.publishAsync(topic, 'early')
    await until(() => expect(received).toEqual(['t/other early']))
    expect(await first.metric('flockmq_messages_dropped_total', 'unavailable')).toBe(3)

    await others[0]!.start()
    await until(async () => expect(await first.metric('flockmq_barriers')).toBe(0))
    for (const topic of topics) await repeatIfAllowed(() => client.publishAsync(topic, 'late', { qos: 1 }))
    await until(() =>
      expect([...new Set(received)]).toEqual([
        't/other early',
        't/ruled masked',
        't/recorded late',
        't/forwarded late',
        't/other late',
      ]),
    )
    expect((await first.run('streams', 'read', 'log')).stdout).toContain('late')
  }))

test('a definition that the cluster refuses is reported, and stops no publish', () =>
  using(async (fleet) => {
    const file = join(temporaryDirectory(), 'flockmq.yml')
    const configure = (log: object) => writeFileSync(file, stringify({ node: { workers: 2 }, streams: { log } }))
    configure({ filters: ['a'] })
    const [node] = (await fleet.star(1, [...DISK, '-c', file])) as [NodeProcess]
    await until(async () => expect((await node.run('streams', 'show', 'log')).stdout).toContain('recording'))
    await node.kill('SIGTERM')
    configure({ filters: ['#'], partitions: 2 })
    await node.start()

    const client = await connect(node)
    const acknowledged = async () => {
      const publishes = ['a', 'b', 'c'].map((topic) => client.publishAsync(topic, '', { qos: 1 }))
      return (await Promise.allSettled(publishes)).map(({ status }) => status === 'fulfilled')
    }
    await until(async () => expect(await acknowledged()).toEqual([true, true, true]))
    await until(async () =>
      expect((await node.run('status')).stdout).toMatch(
        /stream "log" .* is not in effect.*cluster refuses it.*partitions/,
      ),
    )

    configure({ filters: ['a', 'b'] })
    expect(await node.run('config', 'reload')).toMatchObject({ code: 0 })
    await until(async () => expect(await node.metric('flockmq_barriers')).toBe(0))
    await until(async () => expect(await acknowledged()).toEqual([true, true, true]))
  }))

test('a node that restarts with an outdated file undoes no edit, and refuses no publish', { tags: 'long' }, () =>
  using(async (fleet) => {
    const url = `http://127.0.0.1:${(await freePorts(1))[0]}/`
    const fileOf = (filter: string, window: number) =>
      stringify({
        rules: [{ name: 'mark', filter, set: { payload: "'marked'" } }],
        streams: { log: { filters: ['first', filter] } },
        groups: { jobs: { filter: 'jobs', window } },
        connectors: { hook: { type: 'http', url, out: [{ filter }] } },
      })
    const files = [0, 1, 2].map(() => join(temporaryDirectory(), 'flockmq.yml'))
    const nodes: NodeProcess[] = []
    for (const file of files) {
      writeFileSync(file, fileOf('old', 5))
      nodes.push(fleet.add([...DISK, '-c', file, ...(nodes[0] ? ['--seed', nodes[0].address] : [])]))
      await nodes.at(-1)!.start()
    }
    await fleet.replicated(3)
    await fleet.gatesOpen()
    const third = nodes[2]!
    const get = (path: string) => third.call('GET', `/tenants/default/${path}`)
    const expectEdited = async () => {
      expect(await get('streams/log')).toMatchObject({ filters: ['first', 'new'], state: 'recording' })
      expect(await get('declared-groups/jobs')).toMatchObject({ window: 7 })
      expect(await get('connectors/hook')).toMatchObject({ definition: { out: [{ filter: 'new' }] } })
    }
    for (const at of [0, 1]) {
      writeFileSync(files[at]!, fileOf('new', 7))
      nodes[at]!.signal('SIGHUP')
    }
    await until(expectEdited)
    await third.kill('SIGTERM')
    await third.start()
    await fleet.replicated(3)
    const { stdout, stderr } = await third.run('config', 'reload')
    for (const subject of ['streams.log', 'groups.jobs', 'connectors.hook', 'rules'])
      expect(stdout + stderr).toContain(`${subject}: `)
    await expectEdited()
    expect(await third.metric('flockmq_barriers')).toBe(0)
    const client = await connect(third)
    for (const topic of ['old', 'new']) await repeatIfAllowed(() => client.publishAsync(topic, '', { qos: 1 }))
    expect((await third.run('streams', 'read', 'log')).stdout).toMatch(/new.*marked/)
  }),
)
