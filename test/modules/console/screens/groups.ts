import { expect, test } from 'vitest'
import { type Harness, MARKUP, untilToast } from '../harness.ts'

export function groupsTests(harness: Harness): void {
  const { cluster } = harness

  test('declares an existing group with its backlog, changes it and deletes it', async () => {
    const tenant = 'groups'
    const worker = await cluster.connect('worker', { tenant, node: 1, clean: false, protocolVersion: 4 })
    await worker.subscribeAsync('$share/workers/jobs/#', { qos: 1 })
    await worker.endAsync()
    const device = await cluster.connect('device', { tenant, node: 2 })
    for (const job of [1, 2, 3]) await device.publishAsync(`jobs/${job}`, 'x', { qos: 1 })

    // Two inputs are invalid, and a poll may follow the deletion.
    harness.allowFailedRequest(/40[04].*\/declared-groups/)
    const page = await harness.open(`/queues?tenant=${tenant}`)
    const button = (name: string) => page.getByRole('button', { name, exact: true })
    await button('Declare $share/workers/jobs/#').click()
    await page.getByLabel('Window').fill('0')
    await button('Declare').click()
    await page.locator('.field-error', { hasText: 'window: must be' }).waitFor()
    await harness.checkAccessibility(page)
    await page.getByLabel('Window').fill('8')
    await page.getByLabel('Acknowledgement timeout').fill('2m')
    await button('Declare').click()

    await button('Edit').click()
    await page.getByLabel('Maximum messages').fill('2')
    await page.getByLabel('When full').selectOption('oldest')
    await button('Save').click()
    await page.locator('.field-error', { hasText: 'would drop' }).waitFor()
    await page.getByLabel('When full').selectOption('refuse')
    await button('Save').click()
    await page.getByText('This queue is full and refuses publishers.').waitFor()
    await harness.checkAccessibility(page)
    expect(await cluster.api('GET', `/tenants/${tenant}/declared-groups/workers`)).toMatchObject({
      window: 8,
      ackTimeoutSeconds: 120,
      messagesMax: 2,
      queue: { messages: 3 },
    })

    await button('Delete').click()
    await page.getByText('Its 3 messages and 0 dead letters are deleted.').waitFor()
    await page.getByLabel('Type workers to confirm').fill('workers')
    await button('Delete group').click()
    await page.getByText('No declared groups').waitFor()
  })

  test('leads from the overview to dead letters, which only an operator can retry and delete', async () => {
    const tenant = 'dead-letters'
    await cluster.api('POST', `/tenants/${tenant}/declared-groups`, { name: 'g', filter: 'jobs/#', attemptsMax: 1 })
    const worker = await cluster.connect(MARKUP, {
      tenant,
      node: 1,
      customHandleAcks: (_topic, _payload, _packet, done) => done(0x80),
    })
    await worker.subscribeAsync('$share/g/jobs/#', { qos: 1 })
    for (const job of [1, 2, 3]) await worker.publishAsync(`jobs/${job}`, `secret ${MARKUP}`, { qos: 1 })
    const page = await harness.open(`/groups/g?tenant=${tenant}`)
    await page.getByText('3 dead letters in total').waitFor()
    await worker.endAsync()
    await page.getByText('No consumers').waitFor()
    await harness.checkAccessibility(page)

    const viewer = await harness.open('/overview', {
      token: await cluster.createToken('letters', 'read', tenant),
      width: 390,
    })
    await viewer.getByText('Queues need attention.').waitFor()
    await harness.checkAccessibility(viewer)
    await viewer.getByRole('link', { name: '$share/g/jobs/#' }).click()
    await viewer.getByRole('link', { name: '3 dead letters' }).click()
    await viewer.getByText('jobs/3').waitFor()
    await harness.checkAccessibility(viewer)
    expect(await viewer.locator('body').innerText()).not.toMatch(/secret|Retry|Delete|Edit/)

    const button = (name: string) => page.getByRole('button', { name, exact: true })
    await button('Retry dead letter 1').click()
    await untilToast(page, /Retried 1 dead letter/)
    await button('Delete dead letter 2').click()
    await button('Delete dead letter').click()
    await page.getByText('1 dead letter in total').waitFor()
    await button('Delete all').click()
    await page.getByLabel('Type delete to confirm').fill('delete')
    await button('Delete dead letters').click()
    await page.getByText('No dead letters').waitFor()
    expect(await cluster.api('GET', `/tenants/${tenant}/declared-groups/g`)).toMatchObject({ queue: { messages: 1 } })
  })
}
