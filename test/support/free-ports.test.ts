import { expect, test } from 'vitest'
import { reserve } from './free-ports.ts'

test('no server gets the port that fetch refuses to connect to', async () => {
  await expect(fetch('http://127.0.0.1:10080')).rejects.toMatchObject({ cause: { message: 'bad port' } })
  expect(await reserve(10_080)).toBe(false)
})
