import { test } from 'vitest'
import type { Harness } from '../harness.ts'

export function overviewTests(harness: Harness): void {
  test('opens', async () => {
    const page = await harness.open('/overview')
    await page.getByRole('heading', { name: 'Overview', level: 1 }).waitFor()
    await harness.checkAccessibility(page)
  })
}
