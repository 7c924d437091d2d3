import { test } from 'vitest'
import type { Harness } from '../harness.ts'

export function clientsTests(harness: Harness): void {
  test('opens', async () => {
    const page = await harness.open('/clients')
    await page.getByRole('heading', { name: 'Clients', level: 1 }).waitFor()
    await harness.checkAccessibility(page)
  })
}
