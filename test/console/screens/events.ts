import { test } from 'vitest'
import type { Harness } from '../harness.ts'

export function eventsTests(harness: Harness): void {
  test('opens', async () => {
    const page = await harness.open('/events')
    await page.getByRole('heading', { name: 'Events', level: 1 }).waitFor()
    await harness.checkAccessibility(page)
  })
}
