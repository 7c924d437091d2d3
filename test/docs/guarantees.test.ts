import { readFileSync } from 'node:fs'
import { expect, test } from 'vitest'

const PAGE = readFileSync('docs/start/guarantees.md', 'utf8')
const EXCEPTIONS = readFileSync('docs/start/exceptions.md', 'utf8')

const anchorOf = (heading: string): string => heading.toLowerCase().replaceAll(',', '').replaceAll(' ', '-')

test('the promises link to every section of the exceptions', () => {
  const anchors = EXCEPTIONS.match(/(?<=^### ).*/gm)!.map(anchorOf)
  expect(anchors.filter((anchor) => !PAGE.includes(`](exceptions.md#${anchor})`))).toEqual([])
})

test("a promise's title links to its own exceptions", () => {
  const titles = [...PAGE.matchAll(/^- \*\*\[(.+?)\]\((.+?)\)/gm)]
  expect(titles).not.toEqual([])
  for (const [, title, target] of titles) expect(target).toBe(`exceptions.md#${anchorOf(title!)}`)
})

test('the promises take five minutes to read', () => {
  const words = PAGE.match(/\S*\w\S*/g)!
  expect(words.length).toBeLessThanOrEqual(1200)
})
