import { connectAsync, type MqttClient } from 'mqtt'
import { expect, test } from 'vitest'
import { type Fleet, using } from '../../support/fleet.ts'
import type { NodeProcess } from '../../support/node-process.ts'
import { until } from '../../support/wait.ts'

const KEPT = { clean: false, properties: { sessionExpiryInterval: 600 } }

async function connect(
  node: NodeProcess,
  clientId: string,
  session = {},
): Promise<{ mqtt: MqttClient; got: string[] }> {
  const options = { ...session, clientId, protocolVersion: 5, reconnectPeriod: 0, keepalive: 0 } as const
  const mqtt = await connectAsync(`mqtt://${node.listener('tcp')}`, options, false)
  const got: string[] = []
  mqtt.on('message', (topic, payload) => got.push(`${topic} ${payload}`))
  return { mqtt, got }
}

/** Publishes and returns the reason code of the acknowledgement. */
async function publish({ mqtt }: { mqtt: MqttClient }, topic: string, payload: string, qos: 1 | 2): Promise<number> {
  const answer = await mqtt.publishAsync(topic, payload, { qos }).catch((error: { code: number }) => error)
  return (
    (answer as { reasonCode?: number; code?: number } | undefined)?.reasonCode ??
    (answer as { code?: number })?.code ??
    0
  )
}

/** Starts three nodes and waits until each holds a match lease. */
async function three(fleet: Fleet): Promise<[NodeProcess, NodeProcess, NodeProcess]> {
  const nodes = (await fleet.star(3)) as [NodeProcess, NodeProcess, NodeProcess]
  await fleet.replicated(3)
  const leases = () => Promise.all(nodes.map((node) => node.metric('flockmq_match_leases')))
  await until('all hold leases', async () => (await leases()).every((count) => count === 1))
  return nodes
}

test('after a SUBACK, every node matches the route, including one that was paused', async () => {
  await using(async (fleet) => {
    const nodes = await three(fleet)
    const clients = await Promise.all(nodes.map((node, i) => connect(node, `c${i}`)))
    for (let round = 0; round < 3; round++) {
      const still = round
      const [subscriber, publisher] = [clients[(still + 1) % 3]!, clients[still]!]
      nodes[still]!.signal('SIGSTOP')
      await subscriber.mqtt.subscribeAsync(`round/${round}`, { qos: 1 })
      // This PUBLISH is the first thing that the node reads when it resumes.
      const published = publish(publisher, `round/${round}`, 'x', 1)
      nodes[still]!.signal('SIGCONT')
      expect(await published).toBe(0)
      await until(`the message of round ${round}`, async () => subscriber.got.includes(`round/${round} x`))
    }
    await Promise.all(clients.map(({ mqtt }) => mqtt.endAsync()))
  })
})

test('in a healthy cluster, routes apply right after the SUBACK, for persistent sessions and shared groups too', async () => {
  await using(async (fleet) => {
    const nodes = await three(fleet)
    // Each node gets one clean and one persistent client.
    const clients = await Promise.all([...nodes, ...nodes].map((node, i) => connect(node, `c${i}`, i < 3 ? {} : KEPT)))
    const stored = () => Promise.all(nodes.map((node) => node.metric('flockmq_inbox_sessions')))
    await until('three sessions are stored', async () => (await stored()).reduce((a, b) => a + b) === 3)
    const refusedBefore = await Promise.all(nodes.map((node) => node.metric('flockmq_dist_publishes_refused_total')))
    for (let round = 0; round < 60; round++) {
      const [subscriber, publisher] = [clients[round % 6]!, clients[(round + 1 + (round % 2)) % 3]!]
      const filter = round % 5 === 0 ? `$share/g${round}/at/${round}` : `at/${round}`
      await subscriber.mqtt.subscribeAsync(filter, { qos: 1 })
      expect([round, await publish(publisher, `at/${round}`, 'x', round % 4 < 2 ? 1 : 2)]).toEqual([round, 0])
    }
    for (const [i, { got }] of clients.entries()) {
      const own = Array.from({ length: 60 }, (_, round) => round).filter((round) => round % 6 === i)
      await until(`all of client ${i}`, async () => own.every((round) => got.includes(`at/${round} x`)))
    }
    expect(await Promise.all(nodes.map((node) => node.metric('flockmq_dist_publishes_refused_total')))).toEqual(
      refusedBefore,
    )
    await Promise.all(clients.map(({ mqtt }) => mqtt.endAsync()))
  })
})

test('a node without a quorum refuses QoS 1, delivers QoS 0 locally, and recovers afterwards', async () => {
  await using(async (fleet) => {
    const nodes = await three(fleet)
    const [only, ...others] = nodes
    const [publisher, subscriber] = [await connect(only, 'p'), await connect(only, 's')]
    await subscriber.mqtt.subscribeAsync('t', { qos: 1 })
    for (const node of others) node.signal('SIGSTOP')
    await until('its lease ends', async () => (await only.metric('flockmq_match_leases')) === 0)
    expect(await publish(publisher, 't', '1', 1)).toBe(0x83)
    await publisher.mqtt.publishAsync('t', '0', { qos: 0 })
    await until('QoS 0 is matched against the local routes', async () => subscriber.got.includes('t 0'))
    expect(subscriber.got).not.toContain('t 1')
    for (const node of others) node.signal('SIGCONT')
    await until('it has a lease again', async () => (await only.metric('flockmq_match_leases')) === 1)
    // Retry, because publishes within a second of the refusal are refused too.
    await until('QoS 1 is accepted again', async () => (await publish(publisher, 't', '2', 1)) === 0)
    await until('QoS 1 again', async () => subscriber.got.includes('t 2'))
    await Promise.all([publisher, subscriber].map(({ mqtt }) => mqtt.endAsync()))
  })
})
