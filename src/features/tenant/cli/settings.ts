import type { Result } from '../../../api-client/client.ts'
import type { IntegerOption, ScalarOption } from '../../../base/options/option.ts'
import { describeAllowed, formatInteger } from '../../../base/options/option-value.ts'
import { nearest } from '../../../base/text/nearest.ts'
import { apiRequest } from '../../../command/api-client.ts'
import type { Command, Finish, FlagsOf } from '../../../command/commander.ts'
import { examples, integerFrom, withNode } from '../../../command/common-options.ts'
import { CommandError, EXIT } from '../../../command/exit.ts'
import { show } from '../../../command/output.ts'
import { printWarnings } from '../../../command/report-error.ts'
import { formatTable } from '../../../command/table.ts'
import { topCommand } from '../../../command/top-commands.ts'
import { SETTINGS, sameSetting } from '../../../tenant/index.ts'

type SettingList = Result<'GET /settings'>
type SettingInfo = SettingList['settings'][number]

type ChangeFlags = FlagsOf<typeof addSettings, 'set'>

/** Adds the commands that show and change tenant settings. */
export function addSettings(program: Command, finish: Finish) {
  const command = withNode(topCommand(program, 'settings', 'Tenants and users', 20))
    .description('List or change tenant settings.')
    .argument('[tenant]', 'tenant name; omit it to list the defaults for all tenants')
    .option('--changed', 'only settings that differ from the built-in default')
    .option('--explain', 'include the description and allowed values of each setting')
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
  command.action(async (tenant, flags) => finish(await settings(tenant ?? null, flags)))
  const add = (name: string, description: string, words: string, ...shown: string[]) =>
    withNode(command.command(name))
      .description(description)
      .usage(`[options] <tenant> ${words}`)
      .argument('<words...>', `the tenant, then ${words}; omit the tenant with --all-tenants`)
      .option('--all-tenants', 'change the defaults for all tenants')
      .option(
        '--if-version <number>',
        'fail unless the settings still have this version (shown by --json)',
        integerFrom(0),
      )
      .addHelpText('after', examples(...shown))
  const set = add(
    ...['set', 'Change tenant settings atomically, for the whole cluster.', '<key=value...>'],
    ...['flockmq settings set acme maximumQos=1', 'flockmq settings set --all-tenants keepAliveSecondsMax=10m'],
  )
  set.action(async (words, flags) => finish(await change(words, flags, valuesIn)))
  add(
    ...['unset', 'Reset tenant settings to their inherited values.', '<key...>'],
    ...['flockmq settings unset acme maximumQos', 'flockmq settings unset --all-tenants keepAliveSecondsMax'],
  ).action(async (words, flags) => finish(await change(words, flags, nullsIn)))
  return { list: command, set }
}

async function settings(tenant: string | null, flags: FlagsOf<typeof addSettings, 'list'>): Promise<number> {
  const list = await apiRequest(flags, 'GET /settings', { to: 'list settings', scope: tenant })
  printWarnings(list.warnings)
  const shown = flags.changed
    ? list.settings.filter((setting) => !sameSetting(setting.value, setting.default))
    : list.settings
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
    throw new CommandError(EXIT.usage, 'Give the tenant name followed by its settings, or use --all-tenants')
  }
  const settings = read(changes)
  const list = await apiRequest(flags, 'PUT /settings', {
    to: 'change settings',
    scope: tenant,
    body: { settings, version: flags.ifVersion },
  }).catch((error) => {
    throw withSuggestions(error, Object.keys(settings))
  })
  printWarnings(list.warnings ?? [])
  return show(
    flags,
    { ...list, settings: list.settings.filter(({ name }) => Object.hasOwn(settings, name)) },
    formatSettings,
  )
}

/**
 * Adds a suggestion for each misspelled setting that the node's error names. The CLI does not validate names itself,
 * because the node may know newer settings.
 */
function withSuggestions(error: unknown, names: readonly string[]): unknown {
  if (!(error instanceof CommandError)) return error
  const suggestions = names.flatMap((name) => {
    if (Object.hasOwn(SETTINGS, name) || !error.message.includes(JSON.stringify(name))) return []
    const similar = similarSetting(name)
    return similar === null ? [] : `Did you mean ${similar} instead of ${name}?`
  })
  return new CommandError(error.exitCode, [error.message, ...suggestions].join('\n'), { cause: error })
}

/** Finds a setting with the same words in another order, as `connectionsMax` for `max_connections`, or else a near spelling. */
function similarSetting(name: string): string | null {
  const wordsOf = (text: string) =>
    text
      .split(/[_-]|(?<=[a-z])(?=[A-Z])/)
      .map((word) => word.toLowerCase())
      .sort()
      .join()
  const known = Object.keys(SETTINGS)
  return known.find((setting) => wordsOf(setting) === wordsOf(name)) ?? nearest(name, known)
}

function valuesIn(words: readonly string[]): Record<string, string> {
  return Object.fromEntries(
    words.map((word) => {
      const cut = word.indexOf('=')
      if (cut > 0) return [word.slice(0, cut), word.slice(cut + 1)]
      throw new CommandError(EXIT.usage, `Invalid setting "${word}": write KEY=VALUE, such as maximumQos=1`)
    }),
  )
}

function nullsIn(words: readonly string[]): Record<string, null> {
  return Object.fromEntries(words.map((word) => [word, null]))
}

export function formatSettings({ settings: shown }: SettingList): string {
  const rows = shown.map((setting) => {
    const { name, value, source, origin } = setting
    const from = source.replaceAll('-', ' ') + (origin ? ` on ${origin}` : '')
    return [name, formatValue(setting, value), from, formatValue(setting, setting.default)]
  })
  return formatTable([['SETTING', 'VALUE', 'SOURCE', 'DEFAULT'], ...rows])
}

function explainSettings(list: SettingList): string {
  const [header, ...lines] = formatSettings(list).trimEnd().split('\n')
  const explained = list.settings.map(
    (setting, i) => `${lines[i]}\n    ${setting.sentence} (${describeAllowed(setting as ScalarOption)})\n`,
  )
  return `${header}\n${explained.join('')}`
}

function formatValue(setting: SettingInfo, value: SettingInfo['default']): string {
  if (Array.isArray(value) && value.length === 0) return '[]'
  return setting.type === 'integer' ? formatInteger(setting as IntegerOption, value as number) : String(value)
}
