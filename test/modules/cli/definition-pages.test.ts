import { expect, test } from 'vitest'
import { allPages } from '../../../src/cli/definitions.ts'
import { usageError } from '../../../src/cli/exit.ts'

test('a list follows the cursor to its end', async () => {
  const pages = await allPages(async ({ after = '' }) => ({ after, next: after === 'xx' ? null : `${after}x` }))
  expect(pages.map(({ after }) => after)).toEqual(['', 'x', 'xx'])
})

test('only a node that cannot page is asked for the whole list', async () => {
  const refusing = (message: string) =>
    allPages(async ({ limit }) => (limit === undefined ? { next: null } : Promise.reject(usageError(message))))
  expect(await refusing('The query has an unknown field "limit"')).toHaveLength(1)
  await expect(refusing('Forbidden')).rejects.toThrow('Forbidden')
})
