import type { Command } from 'commander'
import type { SettingInfo, SettingList } from '../../admin/tenants/settings-admin.ts'
import { describeAllowed, formatInteger } from '../../base/option-value.ts'
import { askNode } from '../api-client.ts'
import { examples, integerFrom, withNode } from '../common-options.ts'
import { CommandError, EXIT } from '../exit.ts'
import { type ShowFlags, show } from '../output.ts'
import { formatTable } from '../table.ts'
import { tenantPath } from '../tenant-option.ts'
import { printWarnings } from './config-check.ts'

type ChangeFlags = ShowFlags & { allTenants?: boolean; ifVersion?: number }

/** The commands about tenants' settings. */
export function addSettings(program: Command, finish: (exitCode: number) => void): void {
  const command = withNode(program.command('settings'))
    .description('List the settings of a tenant with who says them, or those that hold for all tenants; change them.')
    .argument('[tenant]', 'left out: what holds for all tenants that have none of their own')
    .option('--changed', 'only those that differ from what is built in')
    .option('--explain', 'with what each is for, and what it may be')
    .option('--json', 'print JSON')
    .addHelpText(
      'after',
      examples(
        'flockmq settings',
        'flockmq settings acme --changed',
        'flockmq settings set acme connectionsMax=500 packetBytesMax=64KiB',
        'flockmq settings set --all-tenants retainEnabled=false',
        'flockmq settings unset acme connectionsMax',
      ),
    )
    .action(async (tenant, flags) => finish(await settings(tenant ?? null, flags)))
  const add = (name: string, description: string, words: string, ...shown: string[]) =>
    withNode(command.command(name))
      .description(description)
      .usage(`[options] <tenant> ${words}`)
      .argument('<words...>', `the tenant, then ${words}; with --all-tenants no tenant`)
      .option('--all-tenants', 'for all tenants that have none of their own')
      .option('--if-version <number>', 'only if this is still the version, as --json shows it', integerFrom(0))
      .addHelpText('after', examples(...shown))
      .action(async (given, _flags, own: Command) => {
        finish(await change(given, own.optsWithGlobals(), name === 'set' ? valuesIn : nullsIn))
      })
  add(
    ...['set', 'Set some settings of a tenant in the whole cluster: all or none.', '<key=value...>'],
    ...['flockmq settings set acme maximumQos=1', 'flockmq settings set --all-tenants sessionExpirySecondsMax=1d'],
  )
  add(
    ...['unset', 'Take settings of a tenant back to what they would be without.', '<key...>'],
    ...['flockmq settings unset acme maximumQos', 'flockmq settings unset --all-tenants sessionExpirySecondsMax'],
  )
}

async function settings(
  tenant: string | null,
  flags: ShowFlags & { changed?: boolean; explain?: boolean },
): Promise<number> {
  const list = await askNode<SettingList>(flags, { to: 'list settings', path: pathOf(tenant) })
  printWarnings(list.warnings ?? [])
  const shown = flags.changed ? list.settings.filter((setting) => setting.value !== setting.default) : list.settings
  return show(flags, { ...list, settings: shown }, flags.explain ? explainSettings : formatSettings)
}

async function change(
  words: readonly string[],
  flags: ChangeFlags,
  read: (words: readonly string[]) => Record<string, string | null>,
): Promise<number> {
  const tenant = flags.allTenants ? null : words[0]!
  const changes = flags.allTenants ? words : words.slice(1)
  if (tenant?.includes('=') || changes.length === 0) {
    throw new CommandError(EXIT.usage, 'Name the tenant first, then its settings; or give --all-tenants')
  }
  const body = { settings: read(changes), ...(flags.ifVersion === undefined ? {} : { version: flags.ifVersion }) }
  const request = { to: 'change settings', method: 'PUT', path: pathOf(tenant), body } as const
  const list = await askNode<SettingList>(flags, request)
  printWarnings(list.warnings ?? [])
  return show(
    flags,
    { ...list, settings: list.settings.filter(({ name }) => Object.hasOwn(body.settings, name)) },
    formatSettings,
  )
}

function valuesIn(words: readonly string[]): Record<string, string> {
  return Object.fromEntries(
    words.map((word) => {
      const cut = word.indexOf('=')
      if (cut > 0) return [word.slice(0, cut), word.slice(cut + 1)]
      throw new CommandError(EXIT.usage, `"${word}" is no setting with its value, such as maximumQos=1`)
    }),
  )
}

function nullsIn(words: readonly string[]): Record<string, null> {
  return Object.fromEntries(words.map((word) => [word, null]))
}

function pathOf(tenant: string | null): string {
  return tenant === null ? '/settings' : `${tenantPath(tenant)}/settings`
}

export function formatSettings({ settings: shown }: SettingList): string {
  const rows = shown.map((setting) => {
    const { name, value, source } = setting
    return [name, inWords(setting, value), source.replaceAll('-', ' '), inWords(setting, setting.default)]
  })
  return formatTable([['SETTING', 'VALUE', 'SOURCE', 'DEFAULT'], ...rows])
}

function explainSettings(list: SettingList): string {
  const [header, ...lines] = formatSettings(list).trimEnd().split('\n')
  const explained = list.settings.map(
    (setting, i) => `${lines[i]}\n    ${setting.sentence} (${describeAllowed(setting)})\n`,
  )
  return `${header}\n${explained.join('')}`
}

function inWords(setting: SettingInfo, value: SettingInfo['value']): string {
  return setting.type === 'integer' ? formatInteger(setting, value as number) : String(value)
}
