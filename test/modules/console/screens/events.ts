import { expect, test } from 'vitest'
import { until } from '../../../support/wait.ts'
import { type Harness, MARKUP } from '../harness.ts'

export function eventsTests(harness: Harness): void {
  const { cluster } = harness

  test('filters the events of all nodes, and shows the audit log', async () => {
    const tenant = 'event-log'
    const [polite] = await Promise.all([
      cluster.connect('polite', { tenant, node: 1 }),
      cluster.connect(`${MARKUP}\u200b`, { tenant, node: 2 }),
    ])
    await polite.endAsync()
    await cluster.api('DELETE', `/tenants/${tenant}/sessions/${encodeURIComponent(`${MARKUP}\u200b`)}`)

    const page = await harness.open(`/events?tenant=${tenant}&type=client.disconnected`)
    const clients = () => page.locator('tbody').getByRole('link').allTextContents()
    await until(async () => expect(await clients()).toEqual([`${MARKUP}\\u200B`, 'polite']))
    await harness.checkAccessibility(page)
    await page.getByLabel('Problems only').check()
    await until(async () => expect(await clients()).toEqual([`${MARKUP}\\u200B`]))
    await page.getByRole('searchbox', { name: 'Search events' }).fill('polite')
    await page.getByText('No matching events').waitFor()

    await page.getByRole('link', { name: 'Nodes', exact: true }).click()
    await page
      .getByRole('row', { name: /has joined the cluster/ })
      .first()
      .waitFor()
    await harness.checkAccessibility(page)

    await page.getByRole('link', { name: 'Audit log' }).click()
    await page.getByRole('button', { name: 'This tenant' }).click()
    const entry = page.getByRole('row', { name: /DELETE .*sessions.*<img src=x.*Done/ })
    await until(async () => expect(await entry.allTextContents()).toEqual([expect.stringContaining(tenant)]))
    await harness.checkAccessibility(page)
  })
}
