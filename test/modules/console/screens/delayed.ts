import { expect, test } from 'vitest'
import { type Harness, MARKUP, untilToast } from '../harness.ts'

export function delayedTests(harness: Harness): void {
  const { cluster } = harness

  test('lists, shows and cancels delayed messages, and shows the role read no payload', async () => {
    const tenant = 'topics-delayed'
    const [client, token] = await Promise.all([
      cluster.connect('scheduler', { tenant, node: 1 }),
      cluster.createToken('delayed-viewer', 'read', tenant),
    ])
    for (const [at, topic] of [`door/${MARKUP}`, 'lamps/1', 'lamps/2', 'pump'].entries()) {
      await client.publishAsync(`$delayed/${3600 * (at + 1)}/${topic}`, `secret ${MARKUP}`, { qos: 1 })
    }
    const viewer = await harness.open('/topics/delayed', { token, width: 390 })
    await viewer.getByRole('button', { name: 'View the message for pump' }).waitFor()
    await harness.checkAccessibility(viewer)
    await viewer.getByRole('button', { name: 'View the message for pump' }).click()
    await viewer.getByText('Reading payloads requires').waitFor()
    expect(await viewer.locator('body').innerText()).not.toMatch(/secret|Cancel/)

    const page = await harness.open(`/topics/delayed?tenant=${tenant}`)
    const button = (name: string) => page.getByRole('button', { name, exact: true })
    await page.getByText('4 of 100,000 messages').waitFor()
    await button(`View the message for door/${MARKUP}`).click()
    await page.getByRole('group', { name: 'Payload', exact: true }).getByText(`secret ${MARKUP}`).waitFor()
    await page.keyboard.press('Escape')
    await button(`Cancel the message for door/${MARKUP}`).click()
    await button('Delete message').click()
    await page.getByText('3 of 100,000 messages').waitFor()

    await page.getByRole('searchbox').fill('lamps/+')
    await button('View the message for pump').waitFor({ state: 'detached' })
    await button('Cancel all matching').click()
    await page.getByLabel('Type delete to confirm').fill('delete')
    await page.keyboard.press('Enter')
    await untilToast(page, /Cancelled 2 delayed messages/)
    await page.getByText('No matching delayed messages').waitFor()
    expect(await cluster.api('GET', `/tenants/${tenant}/delayed`)).toMatchObject({ messages: [{ topic: 'pump' }] })
  })
}
