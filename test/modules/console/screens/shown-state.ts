/** A page shows what the cluster has, and a form does what it shows. */
import type { Page } from 'playwright-core'
import { expect, test } from 'vitest'
import { until } from '../../../support/wait.ts'
import { errorOf, type Harness, publishUntilShown, untilToast } from '../harness.ts'

const button = (page: Page, name: string) => page.getByRole('button', { name, exact: true })
const field = (page: Page, label: string) => page.getByLabel(label, { exact: true })

export function shownStateTests(harness: Harness): void {
  const { cluster } = harness
  const tenant = 'shown'
  const api = (method: string, path: string, body?: object) => cluster.api(method, `/tenants/${tenant}${path}`, body)

  test('tells a retained message from a later one, and says what a publish does', async () => {
    await api('PUT', '/retained/message', { topic: 'level', payload: '10' })
    await api('PUT', '/rules/noise', { filter: 'noise', drop: true })
    const page = await harness.open(`/topics?tenant=${tenant}&topic=level`)
    const card = (name: string) => page.locator('.card', { has: page.getByRole('heading', { name }) })
    const row = page.locator('.topics-row', { hasText: 'level' })
    await card('Latest message').getByText('Retained', { exact: true }).waitFor()
    // A narrow tree hides the marker.
    await row.getByText('retained', { exact: true }).waitFor({ state: 'attached' })
    await publishUntilShown(
      () => api('POST', '/publish', { topic: 'level', payload: '99' }),
      row.filter({ hasText: 'older retained' }),
    )
    await card('Latest message').getByText('99', { exact: true }).waitFor()
    await card('Retained message').getByText('10', { exact: true }).waitFor()
    expect(
      await card('Latest message')
        .getByText(/^(Retained|Clear)$/)
        .count(),
    ).toBe(0)
    await harness.checkAccessibility(page)
    await button(page, 'Clear').click()
    await page.getByText('will no longer receive 10.').waitFor()
    await button(page, 'Clear message').click()
    await card('Retained message').waitFor({ state: 'detached' })

    await button(page, 'Publish').click()
    const dialog = page.getByRole('dialog')
    await field(page, 'Topic').fill('noise')
    await field(page, 'Format').selectOption('hex')
    await dialog.getByLabel('Payload', { exact: true }).fill(' ')
    await dialog.getByLabel('Retain').check()
    await button(page, 'Publish and clear retained').click()
    await untilToast(page, /^Message rule "noise" dropped the message/)
  })

  test('takes a date without a time as a bound, and purges only the messages that it has counted', async () => {
    await api('POST', '/streams', { name: 'log', filters: ['log'] })
    const publish = () => api('POST', '/publish', { topic: 'log', payload: 'x', qos: 1 })
    await publish()
    const page = await harness.open(`/streams/log?tenant=${tenant}&range=custom&tz=UTC`)
    await page.getByRole('link', { name: 'log', exact: true }).waitFor()
    await field(page, 'To').fill('2001-01-02')
    await page.getByText('No messages in this time range').waitFor()
    expect(decodeURIComponent(page.url())).toContain('to=2001-01-02T00:00:00.000Z')
    await field(page, 'From').focus()
    await page.keyboard.type('01')
    await until(async () => expect(await errorOf(page, 'From')).toBe('Complete this date, or clear it.'))

    await button(page, 'Purge').click()
    await page.getByRole('dialog').getByLabel('Topic filter').fill('#')
    await page.getByText('This deletes 1 message.').waitFor()
    await publish()
    await page.getByLabel('Type log to confirm').fill('log')
    await button(page, 'Purge messages').click()
    await untilToast(page, /Purged 1 message/)
    expect(await api('GET', '/streams/log')).toMatchObject({ messages: 1 })
  })

  test('leaves an emptied last page, and marks a deleted tenant', async () => {
    const path = '/tenants/shown-deleted'
    const users = Array.from({ length: 51 }, (_, i) => ({ name: `u${i + 10}`, passwordHash: null }))
    await cluster.api('POST', `${path}/user-batch`, { users })
    await cluster.api('PUT', `${path}/settings`, { settings: { connectionsMax: 1 } })
    const page = await harness.open('/users?tenant=shown-deleted')
    await button(page, 'Next').click()
    await button(page, 'Delete u60').click()
    await button(page, 'Delete user').click()
    await button(page, 'Delete u10').waitFor()

    await page.evaluate(`location.hash = '${path}'`)
    await page.getByRole('heading', { name: 'shown-deleted Active' }).waitFor()
    // A short deletion can begin and end between two polls.
    await page.route('**/state', (route) =>
      route.fulfill({ json: { tenant: 'shown-deleted', state: 'active', reason: '', by: null, sinceMs: null } }),
    )
    await cluster.api('DELETE', path)
    await page.getByRole('heading', { name: 'shown-deleted Not in use' }).waitFor()
  })

  test("keeps a list's columns on a phone's screen beside a long client id", async () => {
    const id = 'a1b2c3d4'.repeat(9)
    const client = await cluster.connect(id, { tenant, clean: false, protocolVersion: 4 })
    await client.subscribeAsync('wide', { qos: 1 })
    await client.endAsync()
    await api('POST', '/publish', { topic: 'wide', payload: 'x', qos: 1 })
    const page = await harness.open(`/clients?tenant=${tenant}`, { width: 390 })
    for (const [path, name] of [
      ['clients', 'Clients'],
      ['queues', 'Queues'],
      ['topics/subscriptions', 'Subscriptions'],
    ]) {
      await page.evaluate(`location.hash = '/${path}?tenant=${tenant}'`)
      const table = page.getByRole('table', { name: name!, exact: true })
      await table.getByText(id).waitFor()
      const { x, width } = (await table.boundingBox())!
      expect.soft(x + width, path).toBeLessThanOrEqual(390)
    }
  })
}
