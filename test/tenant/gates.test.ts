/** A cluster that goes back to a release must store no tenant setting which that release cannot read. */
import { readFileSync } from 'node:fs'
import { describe, expect, test } from 'vitest'
import { FEATURES } from '../../src/node/range-node.ts'
import { SETTINGS } from '../../src/tenant/index.ts'
import type { SettingTable } from '../../src/tenant/settings-table.ts'
import { fixtureOf, RELEASES, type Release } from '../compat/release.ts'

/** The feature gates that came with each release. */
const NEW_GATES: Record<Release, string> = {
  a8d99db: 'short-logs',
  50485092: 'fast-takeover load-balancing qos0-order backup transient-members users connectors',
  fa4c17ad: 'recent-publishers will-listener presence bridge-state postgres-connector split-points delayed streams',
  68417114: `cpu-balancing indexed-sweep session-lookups node-registry civil-time stream-marks count-limits stream-prefix
    subscription-settings background-deletion store-heartbeats rules presence-client-ids will-sender`,
}
const settings = Object.entries(SETTINGS as SettingTable)

function gatesOf(release: Release): string[] {
  return RELEASES.slice(0, RELEASES.indexOf(release) + 1).flatMap((each) => NEW_GATES[each].split(/\s+/))
}

/** Returns the tenant settings of a release, each with values that it accepts. */
function settingsOf(release: Release): Map<string, string[]> {
  const lines = readFileSync(fixtureOf(release, 'interface.txt'), 'utf8').matchAll(
    /^config tenants\.sample\.(\w+) => (.*)$/gm,
  )
  return new Map([...lines].map(([, name, values]) => [name!, values!.split(' ')]))
}

test('this version supports every gate that a setting or a release names', () => {
  const named = [...settings.flatMap(([, { gate }]) => gate ?? []), ...gatesOf(RELEASES.at(-1)!)]
  expect(named.filter((gate) => !FEATURES.includes(gate))).toEqual([])
})

describe.each(RELEASES)('release %s', (release) => {
  const known = settingsOf(release)
  const storable = settings.filter(([, { gate }]) => gate === undefined || gatesOf(release).includes(gate))

  test('exactly the settings that it does not know have a gate that it lacks', () => {
    expect(storable.map(([name]) => name).sort()).toEqual([...known.keys()].sort())
  })

  test('it accepts every choice of the other settings that has no newer gate', () => {
    for (const [name, option] of storable) {
      if (option.type !== 'choice') continue
      const choices = option.choices.map(String).filter((choice) => {
        const gate = option.choiceGates?.[choice]
        return gate === undefined || gatesOf(release).includes(gate)
      })
      expect(known.get(name), name).toEqual(expect.arrayContaining(choices))
    }
  })
})
