/** Views that combine what happens on all three nodes. */
import type { Page } from 'playwright-core'
import { expect, test } from 'vitest'
import { until } from '../../../support/wait.ts'
import { ChartPage } from '../chart/chart-page.ts'
import { type Harness, publishUntilShown, untilToast } from '../harness.ts'

const NODES = [0, 1, 2]
const button = (page: Page, name: string) => page.getByRole('button', { name, exact: true })

export function acrossNodesTests(harness: Harness): void {
  const { cluster } = harness
  const tenant = 'across'
  const openOn = (node: number, route: string) => harness.open(route, { base: cluster.nodes[node]!.api })

  test('a trace follows a client from node to node, and another node still shows it after its stop', async () => {
    const route = `/clients/rover/trace?tenant=${tenant}`
    const page = await openOn(0, route)
    await button(page, 'Start trace').click()
    await page.getByText('Waiting for events').waitFor()
    const rowOf = (tab: Page, node: number) =>
      tab.getByRole('row', { name: new RegExp(`publish\\.acknowledged.*from/${node}.* n${node + 1}$`) })
    for (const node of NODES) {
      const client = await cluster.connect('rover', { tenant, node })
      await publishUntilShown(() => client.publishAsync(`from/${node}`, 'x', { qos: 1 }), rowOf(page, node))
      await client.endAsync()
    }
    await button(page, 'Stop trace').click()
    await page.getByText('The nodes keep its events').waitFor()
    await page.close()
    const later = await openOn(2, route)
    for (const node of NODES) await rowOf(later, node).first().waitFor()
    await button(later, 'Start trace').waitFor()
  })

  test('a live chart counts each message once, whichever node it is published on', async () => {
    await cluster.api('POST', `/tenants/${tenant}/streams`, { name: 'air', filters: ['air'], partitions: 3 })
    const sensors = await Promise.all(NODES.map((node) => cluster.connect(`sensor-${node}`, { tenant, node })))
    await sensors[0]!.publishAsync('air', '{"co2":0}', { qos: 1 })
    const chart = new ChartPage(await openOn(1, `/topics?tenant=${tenant}&topic=air&range=5m`))
    await chart.loaded(1)
    for (const [node, sensor] of sensors.entries()) {
      await sensor.publishAsync('air', JSON.stringify({ co2: 10 * (node + 1) }), { qos: 1 })
      await chart.loaded(node + 2)
    }
    await until(async () => expect((await chart.legend())[0]).toMatch(/co2 \| 30 \| 0 \| 15 \| 30 \| 4\b/))
  })

  test('a delayed message from one node, cancelled on a second, is gone on all three, and others still arrive', async () => {
    const [publisher, subscriber] = await Promise.all(
      [0, 2].map((node) => cluster.connect(`door-${node}`, { tenant, node })),
    )
    const received: string[] = []
    subscriber!.on('message', (topic) => received.push(topic))
    await subscriber!.subscribeAsync('door/+', { qos: 1 })
    for (const name of ['cancelled', 'kept'])
      await publisher!.publishAsync(`$delayed/3600/door/${name}`, 'x', { qos: 1 })
    const page = await openOn(1, `/topics/delayed?tenant=${tenant}`)
    await button(page, 'Cancel the message for door/cancelled').click()
    await button(page, 'Delete message').click()
    await untilToast(page, /Delayed message cancelled/)
    await button(page, 'View the message for door/cancelled').waitFor({ state: 'detached' })
    for (const node of cluster.nodes)
      expect(await node.call('GET', `/tenants/${tenant}/delayed`)).toMatchObject({ messages: [{ topic: 'door/kept' }] })
    await publisher!.publishAsync('$delayed/1/door/soon', 'x', { qos: 1 })
    await until(() => expect(received).toEqual(['door/soon']))
  })
}
