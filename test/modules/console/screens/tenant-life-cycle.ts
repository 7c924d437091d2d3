import { readFileSync } from 'node:fs'
import type { Page } from 'playwright-core'
import { expect, test } from 'vitest'
import { until } from '../../../support/wait.ts'
import { type Harness, MARKUP, untilToast } from '../harness.ts'

const button = (page: Page, name: string) => page.getByRole('button', { name, exact: true })

async function downloadCsv(page: Page): Promise<string> {
  const [saved] = await Promise.all([page.waitForEvent('download'), button(page, 'Download CSV').click()])
  return readFileSync(await saved.path(), 'utf8')
}

export function tenantLifeCycleTests(harness: Harness): void {
  const { cluster } = harness

  test("suspends and resumes a tenant, and explains it to the tenant's own token", async () => {
    const device = await cluster.connect('pump', { tenant: 'late' })
    const own = await harness.open('/tenants', { token: await cluster.createToken('owner', 'admin', 'late') })
    await own.getByRole('table', { name: 'Totals' }).waitFor()
    expect(await own.getByRole('button', { name: /Suspend|Delete/ }).count()).toBe(0)

    harness.allowFailedRequest(/403/)
    const page = await harness.open('/tenants/late')
    await button(page, 'Suspend').click()
    await page.getByLabel('Reason').fill(MARKUP)
    await page.keyboard.press('Enter')
    await page.getByText(`Reason: ${MARKUP}`).waitFor()
    await harness.checkAccessibility(page)
    await until(() => expect(device.connected).toBe(false))
    await own.getByRole('heading', { name: 'Tenant "late" is suspended' }).waitFor()
    await own.reload()
    await own.getByRole('heading', { name: 'Tenant "late" is suspended' }).waitFor()
    await harness.checkAccessibility(own)

    await page.evaluate("location.hash = '/tenants?prefix=late'")
    await page.getByRole('row', { name: /late Suspended/ }).waitFor()
    await harness.checkAccessibility(page)
    await page.getByRole('link', { name: 'late' }).click()
    await button(page, 'Resume').click()
    await page.getByRole('heading', { name: 'late Active' }).waitFor()
    await own.getByRole('table', { name: 'Totals' }).waitFor()
  })

  test('shows usage by day for a range of dates, and saves it as CSV', async () => {
    for (const tenant of ['billed', 'billed-too'])
      await cluster.api('POST', `/tenants/${tenant}/publish`, { topic: 'a', payload: 'x'.repeat(2048), qos: 1 })
    const token = await cluster.createToken('accounts', 'read', 'billed')
    const own = await harness.open('/tenants/billed/usage', { token, width: 390 })
    await own.getByRole('row', { name: /^[\d-]{10} 1 2.0 KiB 0/ }).waitFor()
    await harness.checkAccessibility(own)
    expect((await downloadCsv(own)).match(/^billed[^,]*/gm)).toEqual(['billed'])

    const page = await harness.open('/tenants?view=usage', { colorScheme: 'dark' })
    await page.getByRole('row', { name: /^billed-too/ }).waitFor()
    await harness.checkAccessibility(page)
    expect((await downloadCsv(page)).match(/^billed[^,]*/gm)).toEqual(['billed', 'billed-too'])
    await page.getByLabel('Last day').fill('2020-01-31')
    await page.getByText('The first day is after the last.').waitFor()
    await page.getByLabel('First day').pressSequentially('01012020')
    await page.getByText('No usage on these days').waitFor()
    expect(await downloadCsv(page)).not.toContain('billed')
    await page.clock.setFixedTime('2024-03-31T12:00:00Z')
    await button(page, 'Last month').click()
    await page.waitForURL(/from=2024-02-01&to=2024-02-29/)
  })

  test('previews a deletion, asks for the name, shows its progress and keeps the usage', async () => {
    const device = await cluster.connect('pump', { tenant: 'leaving' })
    for (const topic of ['a', 'b']) await device.publishAsync(topic, 'x', { qos: 1, retain: true })
    const page = await harness.open('/tenants/leaving')
    await button(page, 'Delete').click()
    await page.getByRole('dialog').getByRole('row', { name: 'Retained messages 2' }).waitFor()
    await page.getByLabel('Type leaving to confirm').fill('leavin')
    expect(await button(page, 'Delete tenant').isDisabled()).toBe(true)
    await page.getByLabel('Type leaving to confirm').fill('leaving')
    await harness.checkAccessibility(page)

    // A small deletion can end before the first poll, so the polls repeat its first status until the test has seen it.
    const started = page.waitForResponse((response) => response.request().method() === 'DELETE')
    let isHeld = true
    await page.route('**/deletion', async (route) =>
      isHeld ? route.fulfill({ json: await (await started).json() }) : route.continue(),
    )
    await button(page, 'Delete tenant').click()
    await page.getByText('Step 1 of 4').waitFor()
    await page.getByRole('heading', { name: 'leaving Being deleted' }).waitFor()
    await harness.checkAccessibility(page)
    isHeld = false
    await untilToast(page, /Deleted leaving/)
    await page.getByRole('searchbox').fill('leaving')
    await page.getByText('No matching tenants').waitFor()

    await page.getByRole('link', { name: 'Usage by day' }).click()
    await button(page, 'Usage of: All tenants').click()
    await page.getByRole('dialog').getByRole('textbox').fill('leaving')
    await page.getByRole('button', { name: 'leaving Open by name' }).click()
    await page
      .getByRole('row', { name: /^leaving Deleted/ })
      .first()
      .waitFor()
    await harness.checkAccessibility(page)
  })
}
