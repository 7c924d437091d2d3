import { expect, test, vi } from 'vitest'

test('a wait without a timeout of its own outlasts the second that Vitest allows', async () => {
  const endMs = performance.now() + 1_200
  await Promise.all([
    vi.waitFor(() => expect(performance.now()).toBeGreaterThan(endMs)),
    expect.poll(() => performance.now()).toBeGreaterThan(endMs),
  ])
})
