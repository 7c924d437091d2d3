import { expect, test } from 'vitest'
import { errorOf, type Harness } from '../harness.ts'

interface Case {
  route: string
  /** The button that opens the form. */
  opens?: string
  values: Record<string, string>
  /** The field that must show the error. */
  field: string
  error: RegExp
}

const FILTERS = 'Topic filters, one per line'
const CASES: Case[] = [
  {
    route: '/users',
    opens: 'New user',
    values: { Name: 'device', Password: 'secret' },
    field: 'Name',
    error: /exists/,
  },
  {
    route: '/users',
    opens: 'New user',
    values: { Name: 'x'.repeat(999), Password: 'secret' },
    field: 'Name',
    error: /^Name must/,
  },
  {
    route: '/users',
    opens: 'New user',
    values: { Name: 'a', Password: 'x'.repeat(9999) },
    field: 'Password',
    error: /^Password must/,
  },
  {
    route: '/users/roles',
    opens: 'New role',
    values: { Name: 'a', [FILTERS]: 'a/#/b' },
    field: FILTERS,
    error: /a\/#\/b/,
  },
  { route: '/users/tokens', opens: 'New token', values: { Name: 'a b' }, field: 'Name', error: /name/ },
  {
    route: '/users/bans',
    opens: 'New ban',
    values: { 'Client id': 'a', Reason: 'x'.repeat(9999) },
    field: 'Reason',
    error: /^Reason must/,
  },
  {
    route: '/clients/meter',
    opens: 'Add subscription',
    values: { 'Topic filter': 'a/#/b' },
    field: 'Topic filter',
    error: /filter/,
  },
  { route: '/tenants', opens: 'Set up a tenant', values: { Name: 'a b' }, field: 'Name', error: /tenant/ },
  { route: '/topics/subscribe', values: { 'Topic filter': 'a#' }, field: 'Topic filter', error: /wildcard/ },
  {
    route: '/connectors?new=http',
    values: { Name: 'a', URL: 'ftp://127.0.0.1', 'Topic filter': 'a' },
    field: 'URL',
    error: /^URL must/,
  },
]

export function formsTests(harness: Harness): void {
  test("shows the API's errors beside their fields", async () => {
    await harness.cluster.connect('meter', { tenant: 'forms' })
    harness.allowFailedRequest(/(400|409).*\/tenants\//)
    const page = await harness.open('/users?tenant=forms')
    for (const { route, opens, values, field, error } of CASES) {
      await page.evaluate(`location.hash = '${route}${route.includes('?') ? '&' : '?'}tenant=forms'`)
      if (opens !== undefined) await page.getByRole('button', { name: opens }).first().click()
      const form = page.locator('form').last()
      for (const [label, value] of Object.entries(values)) await form.getByLabel(label, { exact: true }).fill(value)
      await form.locator('[type=submit]').click()
      await form.getByRole('alert').first().waitFor()
      expect
        .soft(await errorOf(page, field), `${route}: ${await form.getByRole('alert').allTextContents()}`)
        .toMatch(error)
      if (opens !== undefined) await form.getByRole('button', { name: 'Cancel' }).click()
    }
  })
}
