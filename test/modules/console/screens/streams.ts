import { expect, test } from 'vitest'
import { until } from '../../../support/wait.ts'
import { errorOf, type Harness, MARKUP, untilToast } from '../harness.ts'

export function streamsTests(harness: Harness): void {
  const { cluster } = harness

  test('creates a stream from a topic, and charts and lists the history', async () => {
    const tenant = 'streams-history'
    const page = await harness.open(`/topics?tenant=${tenant}&topic=room/air`)
    const button = (name: string) => page.getByRole('button', { name, exact: true })
    await button('Create stream').click()
    await page.getByLabel('Name').fill('air')
    await page.keyboard.press('Enter')
    await page.getByText('No messages in this time range').waitFor()

    const client = await cluster.connect('sensor', { tenant, node: 1 })
    const payloads = Array.from({ length: 5_020 }, (_, at) => JSON.stringify({ co2: at, rh: 40, note: MARKUP }))
    const publish = (some: string[]) =>
      Promise.all(some.map((each) => client.publishAsync('room/air', each, { qos: 1 })))
    for (let at = 0; at < payloads.length; at += 100) await publish(payloads.slice(at, at + 100))
    await page.locator('.history[data-messages="5020"]').waitFor()
    await until(async () => expect(await page.locator('.history-last').allTextContents()).toEqual(['5,019', '40']))
    await page.getByLabel('Time range').selectOption('1h')
    const history = page.locator('.card', { has: page.getByRole('heading', { name: 'History' }) })
    await history.getByText(payloads[5_019]!).waitFor()
    await button('Next').click()
    await history.getByText(payloads[5_009]!).waitFor()
    await page.setViewportSize({ width: 390, height: 844 })
    await page.getByLabel('Time range').selectOption('custom')
    await page.getByLabel('To', { exact: true }).waitFor()
    await harness.checkAccessibility(page)

    await page.getByLabel('From', { exact: true }).fill('2001-01-02')
    await page.getByLabel('To', { exact: true }).fill('2001-01-01')
    await until(async () => expect(await errorOf(page, 'To')).toBe('The end must be after the start.'))
    await page.getByLabel('To', { exact: true }).fill('2001-01-03')
    await page.getByText('No messages in this time range').waitFor()
  })

  test('shows readers and partitions, edits, purges and deletes, and shows the role read no message', async () => {
    const tenant = 'streams-manage'
    const page = await harness.open(`/streams?tenant=${tenant}`)
    const button = (name: string) => page.getByRole('button', { name, exact: true })
    await button('Create stream').click()
    await page.getByLabel('Name').fill('doors')
    await page.getByLabel('Topic filters').fill('doors/#/x')
    await page.getByLabel('Partitions').fill('2')
    harness.allowFailedRequest(/\/streams/)
    await button('Create').click()
    await until(async () => expect(await errorOf(page, 'Topic filters')).toContain('not a valid topic filter'))
    await page.getByLabel('Topic filters').fill('doors/#')
    await button('Create').click()
    await page.getByRole('heading', { name: 'doors' }).waitFor()

    const [client, token] = await Promise.all([
      cluster.connect(`reader ${MARKUP}`, { tenant, node: 2 }),
      cluster.createToken('streams-viewer', 'read', tenant),
    ])
    await client.subscribeAsync('$stream/doors', { qos: 1 })
    for (const topic of ['doors/1', `doors/${MARKUP}`]) await client.publishAsync(topic, 'secret', { qos: 1 })
    const viewer = await harness.open('/streams', { token, width: 390 })
    await viewer.getByRole('link', { name: 'doors' }).click()
    await viewer.getByRole('link', { name: `reader ${MARKUP}` }).waitFor()
    await harness.checkAccessibility(viewer)
    await viewer.getByRole('link', { name: 'Partitions' }).click()
    await viewer.getByRole('table', { name: 'Partitions' }).getByRole('row').nth(2).waitFor()
    expect(await viewer.locator('body').innerText()).not.toMatch(/secret|Edit|Purge|Delete/)

    await button('Edit').click()
    await page.getByLabel('Maximum age').fill('30')
    await page.keyboard.press('Enter')
    await page.getByText('kept for 30 d').waitFor()
    await page.getByRole('link', { name: 'doors/1' }).waitFor()
    await button('Purge').click()
    await page.getByRole('dialog').getByLabel('Topic filter').fill('doors/1')
    await page.getByText('This deletes 1 message.').waitFor()
    await page.getByLabel('Type doors to confirm').fill('doors')
    await page.keyboard.press('Enter')
    await untilToast(page, /Purged 1 message/)
    await page.getByRole('link', { name: 'doors/1' }).waitFor({ state: 'detached' })
    await page.getByRole('link', { name: `doors/${MARKUP}` }).waitFor()

    await button('Delete').click()
    await page.getByLabel('Type doors to confirm').fill('doors')
    await page.keyboard.press('Enter')
    await page.getByText('No streams').waitFor()
  })
}
