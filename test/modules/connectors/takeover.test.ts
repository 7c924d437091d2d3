import { connectAsync, type MqttClient } from 'mqtt'
import { afterAll, beforeAll, expect, test } from 'vitest'
import { createConnector, showConnector } from '../../../bench/features/connectors/api.ts'
import { HttpTarget } from '../../faults/chaos/connectors/http-target.ts'
import type { Arrival } from '../../faults/chaos/connectors/target.ts'
import { builtMain } from '../../support/build.ts'
import { Fleet } from '../../support/fleet.ts'
import { freePorts } from '../../support/free-ports.ts'
import type { NodeProcess } from '../../support/node-process.ts'
import { until } from '../../support/wait.ts'

const PARTITIONS = 6
const TOPICS = Array.from({ length: 120 }, (_, i) => `t/${i}`)

const fleet = new Fleet()
const clients = new Map<NodeProcess, MqttClient>()
const arrivals: Arrival[] = []
let target: HttpTarget

beforeAll(async () => {
  await builtMain()
  target = new HttpTarget('127.0.0.1', (await freePorts(1))[0]!)
  await target.start()
  await fleet.star(3)
  await fleet.waitUntilFormed()
  await fleet.replicated(3)
  for (const node of fleet.nodes) {
    const client = await connectAsync(`mqtt://${node.listener('tcp')}`, { protocolVersion: 4, reconnectPeriod: 0 })
    // The killed node resets its connection. A publish on a broken connection fails the test by never completing.
    clients.set(
      node,
      client.on('error', () => {}),
    )
  }
})

afterAll(async () => {
  for (const client of clients.values()) client.end(true)
  await fleet.end()
  await target.close()
})

async function publishToAllTopics(node: NodeProcess, payload: string): Promise<void> {
  await Promise.all(TOPICS.map((topic) => clients.get(node)!.publishAsync(topic, payload, { qos: 1 })))
}

/** Waits until all partitions are connected and empty, and returns the node of each. */
async function drained(node: NodeProcess): Promise<(string | null)[]> {
  const show = () => showConnector({ url: node.api }, 'hook')
  await until('the connector is connected and has no backlog', async () => {
    const { state, backlog } = await show()
    return state === 'connected' && backlog?.messages === 0
  })
  return (await show()).partitions.map(({ node }) => node)
}

/** Returns the distinct sequences of payloads that the topics have received. */
async function sequences(): Promise<string[]> {
  arrivals.push(...(await target.take()))
  const payloadsOf = (topic: string) => arrivals.filter((each) => each.topic === topic).map(({ payload }) => payload)
  return [...new Set(TOPICS.map((topic) => payloadsOf(topic).join(' ')))]
}

test('one copy of each message leaves three nodes, and another node continues after kill -9', async ({ annotate }) => {
  const [first] = fleet.nodes as [NodeProcess]
  await createConnector({ url: first.api }, 'hook', { ...target.definition('t/#'), partitions: PARTITIONS })
  // The assignment follows gossip, in which a node can be missing for a while.
  const owners = await until(async () => {
    const nodes = await drained(first)
    expect(nodes.toSorted()).toEqual(['n1', 'n1', 'n2', 'n2', 'n3', 'n3'])
    return nodes
  })

  for (const node of fleet.nodes) await publishToAllTopics(node, node.name)
  await until('all messages arrive', async () => (await sequences()).every((each) => each.includes('n3')))
  await drained(first)
  expect(await sequences()).toEqual(['n1 n2 n3'])

  // The victim acknowledges these messages to the publisher, and dies before the endpoint has accepted any.
  const victim = fleet.nodes.find(({ name }) => name === owners[0])!
  const survivor = fleet.nodes.find((node) => node !== victim)!
  target.hang()
  await publishToAllTopics(victim, 'queued')
  await victim.kill('SIGKILL')
  target.resume()
  const killedMs = performance.now()
  await until("the dead node's partitions continue", async () =>
    (await sequences()).every((each) => each.includes('queued')),
  )
  await annotate(`Takeover after ${Math.round(performance.now() - killedMs)} ms`)

  const successors = await drained(survivor)
  expect(successors).not.toContain(victim.name)
  expect(new Set(successors).size).toBe(2)
  await publishToAllTopics(survivor, 'later')
  await until('new messages arrive', async () => (await sequences()).every((each) => each.includes('later')))
  await drained(survivor)
  // Only a batch that was in flight at the kill may arrive again.
  for (const sequence of await sequences()) expect(sequence).toMatch(/^n1 n2 n3 (queued )+later$/)
})
