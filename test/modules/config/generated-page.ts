import { readFileSync } from 'node:fs'
import { expect } from 'vitest'

/** Returns a page with the content between each `<!-- begin NAME -->` and `<!-- end NAME -->` replaced by `blocks[NAME]`. */
export function withGeneratedBlocks(path: string, blocks: Readonly<Record<string, string>>): string {
  const found: string[] = []
  const page = readFileSync(path, 'utf8').replaceAll(/<!-- begin ([\w-]+) -->.*?<!-- end \1 -->/gs, (_, name) => {
    found.push(name)
    return `<!-- begin ${name} -->\n${blocks[name]}\n<!-- end ${name} -->`
  })
  expect(found).toEqual(Object.keys(blocks))
  return page
}
