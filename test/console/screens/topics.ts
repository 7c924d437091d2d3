import { test } from 'vitest'
import type { Harness } from '../harness.ts'

export function topicsTests(harness: Harness): void {
  test('opens', async () => {
    const page = await harness.open('/topics')
    await page.getByRole('heading', { name: 'Topics', level: 1 }).waitFor()
    await harness.checkAccessibility(page)
  })
}
