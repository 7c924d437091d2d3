/** Generates the tables of docs/reference/tenant-settings.md. Run this file with `-u` to update the page. */
import { readFileSync } from 'node:fs'
import { expect, test } from 'vitest'
import { describeAllowed, formatInteger } from '../../../src/base/options/option-value.ts'
import { COUNT_QUOTA_SETTINGS } from '../../../src/tenant/count-quotas.ts'
import { SETTINGS, STORED_NAMES } from '../../../src/tenant/index.ts'
import { QUOTA_SETTINGS } from '../../../src/tenant/quota/resources.ts'
import { CLIENT_SETTINGS } from '../../../src/tenant/settings-client.ts'
import { PROTOCOL_SETTINGS } from '../../../src/tenant/settings-protocol.ts'
import type { SettingTable } from '../../../src/tenant/settings-table.ts'
import { TENANT_SETTINGS } from '../../../src/tenant/settings-tenant.ts'
import { withGeneratedBlocks } from '../config/generated-page.ts'
import { markdownTable, markdownText, markdownValues } from '../config/markdown.ts'

const PAGE = 'docs/reference/tenant-settings.md'
const TABLES = {
  protocol: PROTOCOL_SETTINGS,
  client: CLIENT_SETTINGS,
  tenant: TENANT_SETTINGS,
  quotas: QUOTA_SETTINGS,
  counts: COUNT_QUOTA_SETTINGS,
}

/** The page states this once for all quotas, with their default. */
const NO_LIMIT = '; 0 = no limit.'

function settingsTable(settings: SettingTable): string {
  const areQuotas = settings === QUOTA_SETTINGS
  const rows = Object.entries(settings).map(([name, option]) => {
    const value =
      option.type === 'integer'
        ? formatInteger(option, option.default)
        : option.type === 'list'
          ? '[]'
          : String(option.default)
    const allowed = option.type === 'list' ? describeAllowed(option) : markdownValues(name, option)
    const gate = option.gate === undefined ? '' : ` Gate: \`${option.gate}\`.`
    const description = markdownText(option.sentence) + gate
    if (!areQuotas) return [`\`${name}\``, `\`${value}\``, allowed, description]
    expect([value, description]).toEqual(['0', expect.stringContaining(NO_LIMIT)])
    return [`\`${name}\``, allowed, description.replace(NO_LIMIT, '.')]
  })
  return markdownTable(['Setting', ...(areQuotas ? [] : ['Default']), 'Values', 'Description'], rows)
}

test('the reference lists every setting with its default, range and description', async () => {
  expect(Object.values(TABLES).flatMap(Object.keys)).toEqual(Object.keys(SETTINGS))
  const blocks = Object.fromEntries(Object.entries(TABLES).map(([name, table]) => [name, settingsTable(table)]))
  const stored = `${STORED_NAMES.map((name) => `\`${name}\``).join(', ')}.`
  await expect(withGeneratedBlocks(PAGE, { stored, ...blocks })).toMatchFileSnapshot(`../../../${PAGE}`)
})

test('no setting needs a restart, as the reference says', () => {
  expect(Object.entries(SETTINGS).filter(([, { live }]) => !live)).toEqual([])
})

test('the comparison with other brokers names only settings that exist', () => {
  const page = readFileSync('docs/reference/other-brokers.md', 'utf8')
  const section = page.split('\n## Tenant settings\n')[1]!.split('no equivalent')[0]!
  const names = [...section.matchAll(/^\| `(\w+)` \|/gm)].map(([, name]) => name)
  expect(names.length).toBeGreaterThan(50)
  expect(Object.keys(SETTINGS)).toEqual(expect.arrayContaining(names))
})
