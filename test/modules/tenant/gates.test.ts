/** A cluster that goes back to the previous release must store no tenant setting which that release cannot read. */

import { readFileSync } from 'node:fs'
import { describe, expect, test } from 'vitest'
import { SETTINGS } from '../../../src/tenant/index.ts'
import type { SettingTable } from '../../../src/tenant/settings-table.ts'
import { fixtureOf, RELEASES, type Release } from '../../compat/release.ts'

const settings = Object.entries(SETTINGS as SettingTable)

/** Returns the tenant settings of a release, each with values that it accepts. */
function settingsOf(release: Release): Map<string, string[]> {
  const lines = readFileSync(fixtureOf(release, 'interface.txt'), 'utf8').matchAll(
    /^config tenants\.sample\.(\w+) => (.*)$/gm,
  )
  return new Map([...lines].map(([, name, values]) => [name!, values!.split(' ')]))
}

describe('the previous release', () => {
  const known = settingsOf(RELEASES.at(-1)!)
  const storable = settings.filter(([, { gate }]) => gate === undefined)

  test('exactly the settings that it does not know have a gate that it lacks', () => {
    expect(storable.map(([name]) => name).sort()).toEqual([...known.keys()].sort())
  })

  test('it accepts every choice of the other settings that has no newer gate', () => {
    for (const [name, option] of storable) {
      if (option.type !== 'choice') continue
      const choices = option.choices.map(String).filter((choice) => {
        const gate = option.choiceGates?.[choice]
        return gate === undefined
      })
      expect(known.get(name), name).toEqual(expect.arrayContaining(choices))
    }
  })
})
