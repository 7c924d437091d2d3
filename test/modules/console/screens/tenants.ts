import { expect, test } from 'vitest'
import { until } from '../../../support/wait.ts'
import { type Harness, MARKUP } from '../harness.ts'

export function tenantsTests(harness: Harness): void {
  const { cluster } = harness
  const PATH = '/tenants/quota-test/settings'
  const settingOf = async (name: string) => {
    const { settings } = await cluster.api<{ settings: { name: string }[] }>('GET', PATH)
    return settings.find((setting) => setting.name === name)
  }

  test('shows usage against quotas, and changes and resets settings', async () => {
    await cluster.api('PUT', PATH, { settings: { connectionsMax: 1, streamsMax: 0 } })
    await cluster.connect('only', { tenant: 'quota-test' })
    const page = await harness.open('/tenants?prefix=quota')
    await page.getByRole('row', { name: /quota-test.*1 \/ 1.*100 %/ }).waitFor()
    await harness.checkAccessibility(page)
    await page.getByRole('link', { name: 'quota-test' }).click()
    await page.getByText('At or near the limit: Connections.').waitFor()
    await page.getByRole('link', { name: 'Change the limit of Connections' }).click()

    const dialog = page.getByRole('dialog')
    const limit = page.getByRole('textbox', { name: 'connectionsMax' })
    await limit.fill(`${MARKUP}\u202e`)
    await page.getByRole('button', { name: 'Review and save' }).click()
    await dialog.getByText(`${MARKUP}\\u202E`).waitFor()
    harness.allowFailedRequest(/(400|409).*quota-test\/settings/)
    await dialog.getByRole('button', { name: 'Save' }).click()
    await page.locator('.field', { has: limit }).getByText('"connectionsMax" must be an integer').waitFor()
    await dialog.waitFor({ state: 'detached' })

    await limit.fill('2k')
    await harness.checkAccessibility(page)
    await cluster.api('PUT', PATH, { settings: { connectionsMax: 7 } })
    await page.getByRole('button', { name: 'Review and save' }).click()
    await dialog.getByRole('button', { name: 'Save' }).click()
    await dialog.getByText('Someone else has changed these settings').waitFor()
    await dialog.getByRole('row', { name: 'connectionsMax 7 2k' }).waitFor()
    // From here on no reload is answered, so the next edit must build on the response to this save.
    await page.route(`**${PATH}`, (route) => (route.request().method() === 'GET' ? undefined : route.continue()))
    await dialog.getByRole('button', { name: 'Save' }).click()
    await until(async () => expect(await settingOf('connectionsMax')).toMatchObject({ value: 2000, source: 'set' }))

    await page.getByRole('button', { name: 'Reset connectionsMax' }).click()
    await page.getByRole('button', { name: 'Review and save' }).click()
    await dialog.getByRole('button', { name: 'Save' }).click()
    await until(async () => expect(await settingOf('connectionsMax')).toMatchObject({ source: 'default' }))
  })

  test('pages and searches the list and the picker, without loading all tenants', async () => {
    const names = ['zone', 'zond_z', 'zonf', ...Array.from({ length: 60 }, (_, i) => `zone-${i + 10}`)]
    for (const name of names) await cluster.api('PUT', `/tenants/${name}/settings`, { settings: { connectionsMax: 1 } })
    const page = await harness.open('/tenants?prefix=zone')
    const expectListed = (expected: string[]) =>
      until(async () => expect(await page.getByRole('table').getByRole('link').allTextContents()).toEqual(expected))
    await expectListed(['zone', ...names.slice(3, 22)])
    await page.getByRole('button', { name: 'Next' }).click()
    await expectListed(names.slice(22, 42))
    await page.getByRole('searchbox').fill('zone-1')
    await expectListed(names.slice(3, 13))
    expect(await page.getByRole('button', { name: 'Next' }).count()).toBe(0)

    await page.getByRole('link', { name: 'Clients' }).click()
    await page.getByRole('button', { name: 'Tenant: default' }).click()
    const dialog = page.getByRole('dialog')
    await dialog.getByText('There are more tenants.').waitFor()
    expect(await dialog.getByText('zone-69').count()).toBe(0)
    await harness.checkAccessibility(page)
    await dialog.getByRole('textbox').fill('zone/')
    await dialog.getByText('A tenant name has 1 to 64').waitFor()
    await dialog.getByRole('textbox').fill('zone-6')
    await dialog.getByRole('button', { name: 'zone-69' }).click()
    await page.waitForURL(/#\/clients\?tenant=zone-69$/)
  })

  test("shows a tenant's admin its own settings, read-only", async () => {
    const token = await cluster.createToken('quota-admin', 'admin', 'quota-test')
    const page = await harness.open('/tenants/other/settings?search=maximumQos', { token, width: 390 })
    await page.getByRole('heading', { name: 'quota-test' }).waitFor()
    await page.getByText('maximumQos', { exact: true }).waitFor()
    expect(await page.getByRole('combobox', { name: 'maximumQos' }).count()).toBe(0)
  })
}
