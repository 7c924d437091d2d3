import type { Page } from 'playwright-core'
import { expect, test } from 'vitest'
import { until } from '../../../support/wait.ts'
import { errorOf, type Harness, MARKUP, publishUntilShown, untilToast } from '../harness.ts'

const rowOf = (page: Page, name: string) => page.locator('.topics-row', { hasText: name }).first()
const button = (page: Page, name: string) => page.getByRole('button', { name, exact: true })

export function topicsTests(harness: Harness): void {
  const { cluster } = harness
  const retain = (tenant: string, topic: string, payload: object) =>
    cluster.api('PUT', `/tenants/${tenant}/retained/message`, { topic, ...payload })
  /** A node counts live topics from the first request that it receives, and a stalled node misses that of the page. */
  const untilCounting = (tenant: string) =>
    until(async () => expect(await cluster.api('GET', `/tenants/${tenant}/topics`)).toMatchObject({ silent: [] }))

  test('browses retained and live topics, plots values and clears a subtree', async () => {
    const tenant = 'topics-tree'
    const [sensor] = await Promise.all([
      cluster.connect(MARKUP, { tenant, node: 1 }),
      retain(tenant, `plant/${MARKUP}\u202e`, { payload: `${MARKUP}\u0007` }),
      retain(tenant, 'plant/config', { payload: '{"serial":12345678901234567890,"on":true}' }),
      retain(tenant, 'other', { payloadBase64: 'AP9B' }),
    ])
    await sensor.subscribeAsync('plant/+')
    const page = await harness.open(`/topics?tenant=${tenant}&topic=other`)
    const payload = page.getByRole('group', { name: 'Payload', exact: true })
    await payload.getByText('00 ff 41').waitFor()

    await rowOf(page, 'plant').press('ArrowRight')
    await rowOf(page, MARKUP).click()
    await payload.getByText(`${MARKUP}\\u0007`).waitFor()
    expect(await rowOf(page, MARKUP).locator('.topics-name').textContent()).toBe(`${MARKUP}\\u202E`)
    await rowOf(page, MARKUP).press('ArrowDown')
    await page.keyboard.press('Enter')
    await payload.getByText('"serial": 12345678901234567890').waitFor()
    await button(page, 'Text').click()
    await payload.getByText('{"serial":').waitFor()

    await untilCounting(tenant)
    await sensor.publishAsync('plant/level', '41.5', { qos: 1 })
    await rowOf(page, 'level').click()
    await page.getByRole('table', { name: 'Receivers' }).getByText(MARKUP).waitFor()
    await page.locator('.badge').getByText('Live', { exact: true }).waitFor()
    await publishUntilShown(
      () => sensor.publishAsync('plant/level', '43.25'),
      page.locator('.history-last').getByText('43.25'),
    )
    await harness.checkAccessibility(page)

    await rowOf(page, 'plant').click()
    await button(page, 'Clear subtree').click()
    await page.getByLabel('Type clear to confirm').fill('clear')
    await page.keyboard.press('Enter')
    await untilToast(page, /Cleared 2 retained messages/)
    await rowOf(page, 'config').waitFor({ state: 'detached' })
    expect(await cluster.api('GET', `/tenants/${tenant}/retained`)).toMatchObject({ messages: [{ topic: 'other' }] })
  })

  test('subscribes, publishes, and shows receivers and shared groups on a phone', { tags: 'long' }, async () => {
    const tenant = 'topics-live'
    const persistent = { clean: false, properties: { sessionExpiryInterval: 600 } }
    const [offline, online] = await Promise.all([
      cluster.connect(MARKUP, { tenant, node: 2, ...persistent }),
      cluster.connect('listener', { tenant, node: 1 }),
    ])
    await offline.subscribeAsync('$share/workers/jobs/#', { qos: 1 })
    await offline.endAsync()
    await online.subscribeAsync(['jobs/#', '$share/auditors/jobs/+/done'])
    const received: unknown[] = []
    online.on('message', (_, payload, { properties }) =>
      received.push([payload.toString('hex'), properties?.userProperties?.trace]),
    )

    const page = await harness.open(`/topics/subscribe?tenant=${tenant}`, { width: 390, colorScheme: 'dark' })
    await button(page, 'Subscribe').click()
    await page.getByText('Live', { exact: true }).waitFor()
    await publishUntilShown(
      () => online.publishAsync(`chat/${MARKUP}`, '<script>alert(1)</script>\u001b'),
      page.getByRole('table', { name: 'Messages' }).getByText('<script>alert(1)</script>\\u001B'),
    )

    await button(page, 'Publish').click()
    await page.getByLabel('Topic', { exact: true }).fill('jobs/1')
    await page.getByLabel('Format').selectOption('hex')
    await page.getByLabel('Payload', { exact: true }).fill('0')
    await page.getByLabel('Topic', { exact: true }).press('Enter')
    await until(async () => expect(await errorOf(page, 'Payload')).toContain('The payload is not hexadecimal'))
    for (const [index, value] of [MARKUP, 'second'].entries()) {
      await button(page, 'Add user property').click()
      await page.getByLabel('Property name').nth(index).fill('trace')
      await page.getByLabel('Property value').nth(index).fill(value)
    }
    await harness.checkAccessibility(page)
    await page.getByLabel('Payload', { exact: true }).fill('01')
    await page.getByLabel('Topic', { exact: true }).fill('jobs/+')
    harness.allowFailedRequest(/400.*topics-live\/publish/)
    await page.getByLabel('Topic', { exact: true }).press('Enter')
    await until(async () => expect(await errorOf(page, 'Topic')).toContain('jobs/+'))
    expect(await page.getByRole('alert').count()).toBe(1)
    await page.getByLabel('Topic', { exact: true }).fill('jobs/1')
    await page.getByLabel('Payload', { exact: true }).fill('01 ff')
    await page.getByLabel('Topic', { exact: true }).press('Enter')
    await page.getByText('0x 01 ff').waitFor()
    await until(() => expect(received).toEqual([['01ff', [MARKUP, 'second']]]))
    await harness.checkAccessibility(page)

    await page.getByRole('link', { name: 'Receivers' }).click()
    await page.getByLabel('Topic', { exact: true }).fill('/Jobs/1')
    await button(page, 'Find receivers').click()
    const nearMiss = page.getByRole('table', { name: 'Near misses' }).getByRole('row', { name: 'listener' })
    await nearMiss.getByText('Leading slash, Letter case').waitFor()
    await page.getByLabel('Topic', { exact: true }).fill('jobs/1')
    await button(page, 'Find receivers').click()
    await page.getByRole('link', { name: 'listener' }).waitFor()
    await page.getByRole('link', { name: 'workers' }).click()
    const groups = page.getByRole('table', { name: 'Shared groups' })
    await groups.getByText('on n2, clean session').waitFor()
    const workers = groups.getByRole('row', { name: 'workers' })
    await workers.getByText(`${MARKUP} offline`).waitFor()
    await until(async () => expect(await workers.locator('td.number').innerText()).toMatch(/^1\n/))
    await harness.checkAccessibility(page)
  })

  test('searches topics, counts subtrees and lists all subscriptions', { tags: 'long' }, async () => {
    const tenant = 'topics-search'
    const [offline, online, other] = await Promise.all([
      cluster.connect(MARKUP, { tenant, node: 2, clean: false, properties: { sessionExpiryInterval: 600 } }),
      cluster.connect('pump', { tenant, node: 1 }),
      cluster.connect('valve', { tenant }),
      ...['site/a/Boiler/heat', 'site/b/boiler', 'site/b/door'].map((topic) => retain(tenant, topic, { payload: '1' })),
    ])
    await Promise.all([
      offline.subscribeAsync(['a/#', 'b/+'], { qos: 1 }),
      online.subscribeAsync(['a/1', '$share/g/c']),
      other.subscribeAsync('z'),
    ])
    await offline.endAsync()

    const page = await harness.open(`/topics?tenant=${tenant}`)
    await rowOf(page, 'site').getByText('3 retained').waitFor()
    await untilCounting(tenant)
    await online.publishAsync('site/c/boilers', '2', { qos: 1 })
    await rowOf(page, 'site').getByText('3 retained · ~1 live · 1 message').waitFor()
    await page.getByRole('searchbox').fill('OILE')
    await until(async () =>
      expect(await page.locator('.topics-name').allTextContents()).toEqual([
        'site/a/Boiler/heat',
        'site/b/boiler',
        'site/c/boilers',
      ]),
    )

    await page.getByRole('link', { name: 'Subscriptions' }).click()
    const filters = () => page.locator('tbody td:nth-child(2)').allTextContents()
    const all = ['a/#', 'b/+', '$share/g/c', 'a/1', 'z']
    await until(async () => expect(await filters()).toEqual(all))
    await page.getByRole('row', { name: `${MARKUP} a/# 1 Offline` }).waitFor()
    await page.getByRole('searchbox').fill('A/')
    await until(async () => expect(await filters()).toEqual(['a/#', 'a/1']))
    await harness.checkAccessibility(page)

    const paged: string[] = []
    for (let after: string | null = ''; after !== null;) {
      const { subscriptions, next }: { subscriptions: { filter: string }[]; next: string | null } = await cluster.api(
        'GET',
        `/tenants/${tenant}/subscriptions?limit=1&after=${after}`,
      )
      paged.push(...subscriptions.map(({ filter }) => filter))
      after = next
    }
    expect(paged).toEqual(all)
  })

  test('shows the role read the topics, but no payloads and no actions', async () => {
    const tenant = 'topics-read'
    const [token] = await Promise.all([
      cluster.createToken('viewer', 'read', tenant),
      retain(tenant, 'door', { payload: 'secret-code' }),
    ])
    const page = await harness.open('/topics?topic=door', { token })
    await page.getByText('Reading payloads requires').waitFor()
    expect(await page.locator('main').innerText()).not.toMatch(/secret-code|Clear|Subscribe/)
    expect(await button(page, 'Publish').count()).toBe(0)
  })
}
