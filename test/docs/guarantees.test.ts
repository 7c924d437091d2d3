import { readFileSync } from 'node:fs'
import { expect, test } from 'vitest'
import { runPage } from './run-page.ts'

const PAGE = readFileSync('docs/start/guarantees.md', 'utf8')
const EXCEPTIONS = readFileSync('docs/start/exceptions.md', 'utf8')

test('every exception is labelled with a listed cause, and every cause is used', () => {
  const [overview, details] = EXCEPTIONS.split('\n## Exceptions to several promises\n')
  const causes = overview!.match(/(?<=^\| \*\*)\w+/gm)!
  const labels = details!.match(/^- .*/gm)!.map((item) => /^- \*\*(\w+)[.:]/.exec(item)?.[1] ?? item)
  expect(new Set(labels)).toEqual(new Set(causes))
})

test('the promises link to every section of the exceptions', () => {
  const headings = EXCEPTIONS.match(/(?<=^### ).*/gm)!
  const anchors = headings.map((heading) => heading.toLowerCase().replaceAll(',', '').replaceAll(' ', '-'))
  expect(anchors.filter((anchor) => !PAGE.includes(`](exceptions.md#${anchor})`))).toEqual([])
})

test('the promises take five minutes to read', () => {
  const words = PAGE.match(/\S*\w\S*/g)!
  expect(words.length).toBeLessThanOrEqual(1200)
})

test('the message of the example survives kill -9', { tags: 'long' }, async () => {
  const example = PAGE.split(/^## /m).find((section) => section.startsWith('Example'))!
  await runPage(example)
})
