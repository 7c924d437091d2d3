import { test } from 'vitest'
import type { Harness } from '../harness.ts'

export function backupTests(harness: Harness): void {
  test('opens', async () => {
    const page = await harness.open('/backup')
    await page.getByRole('heading', { name: 'Backup', level: 1 }).waitFor()
    await harness.checkAccessibility(page)
  })
}
