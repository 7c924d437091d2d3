import { test } from 'vitest'
import type { Harness } from '../harness.ts'

export function tenantsTests(harness: Harness): void {
  test('opens', async () => {
    const page = await harness.open('/tenants')
    await page.getByRole('heading', { name: 'Tenants', level: 1 }).waitFor()
    await harness.checkAccessibility(page)
  })
}
