/** Real nodes repair their data directories, and never give up a last copy. */
import {
  closeSync,
  cpSync,
  existsSync,
  openSync,
  readdirSync,
  readFileSync,
  rmSync,
  writeFileSync,
  writeSync,
} from 'node:fs'
import { connectAsync } from 'mqtt'
import { expect, test } from 'vitest'
import { readRecord } from '../../../src/data-dir/node-record.ts'
import type { DamageStatus, NodeStatus } from '../../../src/features/cluster/node-service/status.ts'
import { startBroker } from '../../../src/index.ts'
import { type Fleet, using } from '../../support/fleet.ts'
import type { NodeProcess } from '../../support/node-process.ts'
import { until } from '../../support/wait.ts'

type Nodes = [NodeProcess, NodeProcess, NodeProcess]
const SLOW = { timeout: 600_000 }

async function start(fleet: Fleet, engine: string): Promise<Nodes> {
  const nodes = (await fleet.star(3, ['--set', `store.engine=${engine}`])) as Nodes
  await fleet.replicated(3)
  return nodes
}

async function retain(node: NodeProcess, prefix: string): Promise<void> {
  const client = await connectAsync(`mqtt://${node.listener('tcp')}`)
  for (let i = 0; i < 10; i++) await client.publishAsync(`${prefix}/${i}`, `payload-${i}`, { qos: 1, retain: true })
  await client.endAsync()
}

async function expectRetained(node: NodeProcess, count: number): Promise<void> {
  const client = await connectAsync(`mqtt://${node.listener('tcp')}`)
  const topics = new Set<string>()
  client.on('message', (topic) => topics.add(topic))
  await client.subscribeAsync('#', { qos: 1 })
  await until(`${count} retained messages`, async () => topics.size === count)
  await client.endAsync()
}

/** Waits for a state, after at least `count` findings, and returns the kinds of all findings. */
async function reaches(
  node: Pick<NodeProcess, 'name' | 'get' | 'allOutput'>,
  state: string,
  count = 1,
): Promise<string[]> {
  let damage: DamageStatus | undefined
  const isReached = async () => {
    damage = ((await node.get('/api/v1/status').catch(() => ({}))) as Partial<NodeStatus>).damage
    return damage?.state === state && damage.findings.length >= count
  }
  await until(`${node.name} is ${state}`, isReached).catch((cause: unknown) => {
    throw new Error(`${JSON.stringify(damage)}\n${node.allOutput}`, { cause })
  })
  return damage!.findings.map(({ kind }) => kind)
}

/** Copies a directory, and returns a function that rolls it back to the copy. */
function snapshot(node: NodeProcess, path: string): () => void {
  const copy = `${node.data}-copy-${path}`
  cpSync(`${node.data}/${path}`, copy, { recursive: true })
  return () => {
    rmSync(`${node.data}/${path}`, { recursive: true })
    cpSync(copy, `${node.data}/${path}`, { recursive: true })
  }
}

test('three running nodes that are damaged at once repair themselves in turn', SLOW, async () => {
  await using(async (fleet) => {
    const nodes = await start(fleet, 'lmdb')
    await retain(nodes[0], 'a')
    for (const node of nodes) rmSync(`${node.data}/store/durable`)
    for (const node of nodes) expect(await reaches(node, 'repaired')).toContain('store')
    await fleet.replicated(3)
    for (const node of nodes) {
      await expectRetained(node, 10)
      expect(existsSync(`${node.data}/damaged`)).toBe(false)
      expect(node.output).toMatch(/Damage found.*Damaged store set aside.*Repair finished/s)
    }
    expect((await nodes[0].run('status')).stdout).toMatch(/damage +repaired: .*\n +\S+ store: /)
    expect(await nodes[0].metric('flockmq_damage_unrepaired')).toBe(0)
    expect((await nodes[0].kill('SIGTERM'))!.code).toBe(0)
  })
})

/** Flips a bit in the stored record of a retained message on LMDB, and in its Raft entry if the file has that. */
function flip(node: NodeProcess, payload: string): void {
  const path = `${node.data}/store/lmdb/data.mdb`
  const bytes = readFileSync(path)
  const file = openSync(path, 'r+')
  expect(bytes.includes(payload)).toBe(true)
  for (let at = bytes.indexOf(payload); at >= 0; at = bytes.indexOf(payload, at + 1)) {
    writeSync(file, Uint8Array.of(bytes[at]! ^ 1), 0, 1, at)
  }
  closeSync(file)
}

test.each([2, 3])('the one good copy of a range among %i nodes wins', SLOW, async (count) => {
  await using(async (fleet) => {
    const nodes = await fleet.star(count, ['--set', 'store.engine=lmdb', '--set', 'store.scrubIntervalMs=2000'])
    await fleet.replicated(count === 3 ? 3 : 1)
    await retain(nodes[0]!, 'a')
    const isBalanced = async () => ((await nodes[0]!.get('/api/v1/status')) as NodeStatus).balancing!.finished
    const balancers = (...args: string[]) => nodes[0]!.runUntilOk('balancers', ...args)
    // By default, leaders are spread only after half a minute.
    await balancers('set', 'coolDownMs', '1000')
    await until('the balancers rest', isBalanced)
    await balancers('unset', 'coolDownMs')
    await until('the balancers rest with the default rules', isBalanced)
    const isCopied = async () => nodes.every(({ data }) => readRecord(data)?.lastCopies?.length === 0)
    await until('no node has a last copy', isCopied)
    const leads = await Promise.all(nodes.map((node) => node.metric('flockmq_range_leader', '"retain-1"')))
    const good = nodes[leads.indexOf(0)]!
    const damaged = nodes.filter((node) => node !== good)
    for (const [i, node] of damaged.entries()) flip(node, `payload-${i}`)
    for (const node of damaged) expect(await reaches(node, 'repaired')).not.toContain('lost')
    await expectRetained(damaged[0]!, 10)
    expect(good.output).not.toContain('Damage found')
  })
})

test('a stopped node recovers from rollbacks and from the loss of its small files', SLOW, async () => {
  await using(async (fleet) => {
    const [a, , c] = await start(fleet, 'rocksdb')
    await c.kill('SIGTERM')
    const [rollBackAll, rollBackStore] = [snapshot(c, ''), snapshot(c, 'store')]
    for (const name of ['cluster.json', 'incarnation', 'clock.json']) writeFileSync(`${c.data}/${name}`, '\0')
    rmSync(`${c.data}/flockmq.json`)
    await c.start()
    expect(await reaches(c, 'repaired')).toEqual(['file', 'file', 'file', 'file'])
    await retain(c, 'a')

    await c.kill()
    rollBackStore()
    await c.start()
    expect((await reaches(c, 'repaired', 5))[4]).toBe('rollback')
    await retain(a, 'b')

    await c.kill()
    rollBackAll()
    await c.start()
    expect(await reaches(c, 'repaired')).toContain('rollback')
    await expectRetained(c, 20)
    expect(a.output).not.toContain('Damage found')
  })
})

test('a node that returns with writes that a rollback has cost the cluster keeps them', SLOW, async () => {
  await using(async (fleet) => {
    const [a, b, c] = await start(fleet, 'lmdb')
    await b.kill('SIGTERM')
    await c.kill('SIGTERM')
    const rollBack = snapshot(c, '')
    await c.start()
    await retain(a, 'lost')
    await Promise.all([a.kill('SIGTERM'), c.kill()])
    rollBack()
    await b.start()
    for (const node of [a, c]) node.args = ['--seed', b.address, '--set', 'store.engine=lmdb']
    await c.start()
    await retain(b, 'later')
    await a.start()
    expect(await reaches(a, 'last-copy')).toContain('witness')
    expect((await a.run('status')).stdout).toContain(`flockmq salvage ${a.data}/damaged/1`)
    rmSync(`${a.data}/damaged/1`, { recursive: true })
    await reaches(a, 'repaired')
  })
})

test('a single node replaces a damaged worker, but not its own store', SLOW, async () => {
  await using(async (fleet) => {
    const node = fleet.add(['--set', 'store.engine=lmdb', '--set', 'node.workers=2'])
    await node.start()
    await retain(node, 'a')
    rmSync(`${node.data}/workers/1/store`, { recursive: true })
    expect(await reaches(node, 'repaired')).toEqual(['worker'])
    await until('the worker has a new store', async () => existsSync(`${node.data}/workers/1/store/durable`))
    await expectRetained(node, 10)
    await node.kill('SIGTERM')
    rmSync(`${node.data}/store/durable`)
    const { code, stderr } = await node.ends()
    expect([code, stderr]).toEqual([1, expect.stringMatching(/^flockmq: .*`flockmq salvage .*\n$/)])
    expect(readdirSync(node.data)).not.toContain('damaged')
  })
})

test('a single node keeps its store if its small files are older', SLOW, async () => {
  await using(async (fleet) => {
    const node = fleet.add(['--set', 'store.engine=lmdb'])
    let rollBacks: (() => void)[] | undefined
    for (const prefix of ['a', 'b', 'c']) {
      await node.start()
      await retain(node, prefix)
      await node.kill('SIGTERM')
      rollBacks ??= ['cluster.json', 'node.json', 'incarnation'].map((name) => snapshot(node, name))
    }
    for (const rollBack of rollBacks!) rollBack()
    await node.start()
    const hasRestarted = async () => (readRecord(node.data)?.membership?.incarnation ?? 0) > 100
    await until('the node has skipped its forgotten incarnations', hasRestarted)
    expect(readdirSync(node.data)).not.toContain('damaged')
    expect(await reaches(node, 'repaired')).toEqual(['file'])
    await expectRetained(node, 30)
  })
})

test('an embedded node keeps its subscriptions and plugins through a repair', SLOW, async () => {
  await using(async (fleet) => {
    const [a] = (await fleet.star(2)) as Nodes
    const data = `${a.data}-embedded`
    let stops = 0
    const auth = { authenticate: () => ({ type: 'reject' }), authorize: () => true, stop: async () => void stops++ }
    const config = { node: { data }, store: { engine: 'rocksdb' }, cluster: { seeds: [a.address] }, plugins: { auth } }
    const broker = await startBroker(config as Parameters<typeof startBroker>[0])
    try {
      const topics: string[] = []
      await fleet.replicated(3)
      await broker.subscribe('t', ({ topic }) => topics.push(topic))
      rmSync(`${data}/store/durable`)
      const headers = { authorization: `Bearer ${broker.apiToken}` }
      const get = async (path: string) => await (await fetch(broker.addresses.api + path, { headers })).json()
      await reaches({ name: 'embedded', get, allOutput: '' }, 'repaired')
      await until('the subscription receives again', async () => {
        // The restarted modules refuse a publish that has waited 4.5 s for their first match lease.
        await broker.publish('t', 'x', { qos: 1 }).catch(() => {})
        return topics.length > 0
      })
      expect(stops).toBe(0)
    } finally {
      await broker.stop()
    }
    expect(stops).toBe(1)
  })
})

test('after repeated unclean exits, a store is replaced only if it crashes a probe too', SLOW, async () => {
  await using(async (fleet) => {
    const [a] = (await fleet.star(2)) as Nodes
    const preload = `${a.data}-preload.cjs`
    writeFileSync(preload, '')
    const node = fleet.add(['--seed', a.address, '--set', 'store.engine=lmdb'], {
      env: { NODE_OPTIONS: `-r ${preload}` },
    })
    const killTwice = async () => {
      for (let i = 0; i < 2; i++) {
        await node.kill()
        await node.start()
      }
    }
    await node.start()
    await fleet.replicated(3)
    await killTwice()
    expect(node.allOutput).not.toContain('Damage found')
    const crashIf = (condition: string) =>
      `process.argv[1]?.includes('probe-main') && process.on('message', ({ context }) => ${condition} && process.kill(process.pid, 'SIGBUS'))`
    await node.kill()
    await node.start()
    await node.kill()
    writeFileSync(preload, crashIf('true'))
    expect((await node.ends()).stderr).toContain('crashes with SIGBUS even on an empty one')
    expect(readdirSync(node.data)).not.toContain('damaged')
    writeFileSync(preload, crashIf(`context.dataPath === '${node.data}'`))
    await node.start()
    expect(await reaches(node, 'repaired')).toEqual(['crash'])
  })
})
