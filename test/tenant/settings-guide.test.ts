import { readFileSync } from 'node:fs'
import { expect, test } from 'vitest'
import { describeAllowed, formatInteger } from '../../src/base/option-value.ts'
import { SETTINGS } from '../../src/tenant/index.ts'

test('the guide names every setting with its default and range', () => {
  const guide = readFileSync('src/plugin/README.md', 'utf8')
  const section = guide.split('\n## Settings of a tenant\n')[1]!.split('\n## ')[0]!
  const rows = [...section.matchAll(/^\| `(\w+)` \| ([^|]+) \| ([^|]+) \| ([^|]+) \|/gm)].map((row) => row.slice(1))
  const settings = Object.entries(SETTINGS).map(([name, option]) => {
    const value = option.type === 'integer' ? formatInteger(option, option.default) : String(option.default)
    return [name, value, describeAllowed(option), option.live ? 'yes' : 'no']
  })
  expect(rows).toEqual(settings)
})
