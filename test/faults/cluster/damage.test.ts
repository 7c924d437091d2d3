/** One damaged disk costs a cluster of real processes no acknowledged message. */
import { readFileSync, rmSync, statSync, truncateSync } from 'node:fs'
import { connectAsync } from 'mqtt'
import { expect, test } from 'vitest'
import { type Fleet, using } from '../../support/fleet.ts'
import type { NodeProcess } from '../../support/node-process.ts'
import { until } from '../../support/wait.ts'

type Nodes = [NodeProcess, NodeProcess, NodeProcess]

async function start(fleet: Fleet, engine: string): Promise<Nodes> {
  const nodes = (await fleet.star(3, ['--set', `store.engine=${engine}`])) as Nodes
  await fleet.replicated(3)
  const create = ['streams', 'create', 's', '--filter', 'data/#', '--partitions', '1']
  await nodes[0].runUntilOk(...create)
  return nodes
}

async function publish(node: NodeProcess, count: number): Promise<void> {
  const client = await connectAsync(`mqtt://${node.listener('tcp')}`)
  await Promise.all(
    Array.from({ length: count }, (_, i) => client.publishAsync(`data/${i}`, `reading-${count}-${i}`, { qos: 1 })),
  )
  await client.endAsync()
}

async function lead(node: NodeProcess): Promise<void> {
  const headers = { 'content-type': 'application/json' }
  const request = { method: 'POST', headers, body: JSON.stringify({ to: node.name }) }
  const leads = async () => {
    // The transfer fails until the node has a healthy voter.
    await fetch(`${node.api}/api/v1/ranges/stream-1/transfer`, request)
      .then((response) => response.text())
      .catch(() => {})
    return (await node.metric('flockmq_range_leader', '"stream-1"')) === 1
  }
  await until(`${node.name} leads the stream`, leads)
}

/** Waits until the node has a healthy voter, and counts the different messages in it. A QoS 1 publish may be repeated. */
async function recordsOn(node: NodeProcess): Promise<number> {
  await lead(node)
  const { stdout } = await node.runUntilOk('streams', 'read', 's', '--from', '-1h', /no stream/)
  return new Set(stdout.match(/reading-\d+-\d+/g)).size
}

test('a leader whose MANIFEST was cut is rebuilt', async () => {
  await using(async (fleet) => {
    const [a, b, c] = await start(fleet, 'rocksdb')
    await a.runUntilOk('balancers', 'off', 'leader-spread')
    await lead(c)
    await publish(c, 300)
    await c.kill('SIGTERM')
    await c.start()
    await c.kill('SIGTERM')
    const directory = `${c.data}/store/rocksdb`
    const manifest = `${directory}/${readFileSync(`${directory}/CURRENT`, 'utf8').trim()}`
    truncateSync(manifest, statSync(manifest).size - 1)
    await c.start()
    await until('the node repairs itself', async () => c.output.includes('Repair finished'))
    await lead(c)
    await publish(c, 1)
    expect(await recordsOn(c)).toBe(301)
    expect(a.allOutput + b.allOutput).not.toContain('Range halted')
  })
})

test('a node without its store does not vote', async () => {
  await using(async (fleet) => {
    const [a, b, c] = await start(fleet, 'rocksdb')
    await lead(c)
    await b.kill('SIGTERM')
    await publish(a, 100)
    await Promise.all([a.kill(), c.kill()])
    rmSync(`${c.data}/store`, { recursive: true })
    await b.start()
    for (const node of [a, c]) node.args = ['--seed', b.address, '--set', 'store.engine=rocksdb']
    await c.start()
    await c.logged(/Connected to node n2 .*kind=raft/)
    expect(c.output).toContain('Store not in use')
    expect(await b.metric('flockmq_range_leader')).toBe(0)
    await a.start()
    await c.logged(/Repair finished/)
    expect(await recordsOn(c)).toBe(100)
    await fleet.replicated(3)
  })
})
