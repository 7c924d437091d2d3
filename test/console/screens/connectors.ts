import { test } from 'vitest'
import type { Harness } from '../harness.ts'

export function connectorsTests(harness: Harness): void {
  test('opens', async () => {
    const page = await harness.open('/connectors')
    await page.getByRole('heading', { name: 'Connectors', level: 1 }).waitFor()
    await harness.checkAccessibility(page)
  })
}
