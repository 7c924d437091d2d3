import { test } from 'vitest'
import type { Harness } from '../harness.ts'

export function usersTests(harness: Harness): void {
  test('opens', async () => {
    const page = await harness.open('/users')
    await page.getByRole('heading', { name: 'Users', level: 1 }).waitFor()
    await harness.checkAccessibility(page)
  })
}
