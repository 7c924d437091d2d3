import { test } from 'vitest'
import type { Harness } from '../harness.ts'

export function clusterTests(harness: Harness): void {
  test('opens', async () => {
    const page = await harness.open('/cluster')
    await page.getByRole('heading', { name: 'Cluster', level: 1 }).waitFor()
    await harness.checkAccessibility(page)
  })
}
