/** Generates conf/*.yml and docs/configuration-reference.md from the schema. Run this file with `-u` to update them. */
import { expect, test } from 'vitest'
import {
  type GroupOption,
  isSecret,
  type MapOption,
  type RecordsOption,
  type Reload,
  type ScalarOption,
} from '../../src/base/option.ts'
import { formatInteger } from '../../src/base/option-value.ts'
import { exampleFile } from '../../src/config/index.ts'
import { INPUT_ROOT } from '../../src/config/input-schema.ts'
import { isScalar } from '../../src/config/keys.ts'
import { scalar } from '../../src/config/print.ts'
import { SETTINGS } from '../../src/tenant/index.ts'
import { markdownNames, markdownTable, markdownText, markdownValues } from './markdown.ts'

const INTRODUCTION = `# Configuration reference

<!-- This page is generated. Update it with: npx vitest run test/config/reference.test.ts -u -->

Every configuration key, by section. [Configuration](configuration.md) explains the sources of a value, units, variables and secrets.
The key \`port\` in the section \`api\` is \`api: { port: 9000 }\` in YAML, \`--set api.port=9000\` on the command line, and
\`FLOCKMQ_API_PORT=9000\` in the environment. \`NAME\` stands for a name of your choice, and \`INDEX\` for a position in a list, from 0.
Each secret has a second key, ending in \`File\`, for the path of a file to read it from. The file of a list has one item per line.

A changed key needs a restart, unless its section, or one that contains it, says that a [reload](configuration.md#changes-without-a-restart) applies it. Where a reload
applies "a new path", setting or unsetting the key still needs a restart.`

function defaultOf(spec: ScalarOption): string {
  if (spec.required) return 'required'
  if (spec.default === null)
    return spec.absent === undefined || spec.absent === 'none' ? 'unset' : `unset: ${markdownText(spec.absent)}`
  return `\`${spec.type === 'integer' ? formatInteger(spec, spec.default) : scalar(spec.default)}\``
}

type Section = GroupOption | MapOption | RecordsOption
type Key = [name: string, spec: ScalarOption]

/** A section refers to an earlier one only if that saves this many rows, or its whole table. */
const BORROWED_ROWS_MIN = 2

function names(keys: readonly Key[]): string {
  return markdownNames(keys.map(([name]) => name))
}

function row([name, spec]: Key): string[] {
  return [
    isSecret(spec) ? `\`${name}\`, \`${name}File\`` : `\`${name}\``,
    markdownValues(name, spec),
    defaultOf(spec),
    markdownText(spec.sentence),
  ]
}

function reloadNotes(section: Section, keys: readonly Key[], inherited?: Reload): string[] {
  const reload = section.reload ?? inherited ?? 'never'
  const having = (kind: Reload) => keys.filter(([, spec]) => (spec.reload ?? reload) === kind)
  const [always, ifSet] = [having('always'), having('if-set')]
  if (inherited === 'always' || reload === 'always') {
    expect(always, 'the note on a whole section must hold for every key below it').toEqual(keys)
    return inherited === 'always' ? [] : ['A reload applies all keys in and below this section.']
  }
  return [
    ...(always.length === 0
      ? []
      : [`A reload applies ${always.length === keys.length ? 'these keys' : names(always)}.`]),
    ...(ifSet.length === 0 ? [] : [`A reload applies a new path in ${names(ifSet)}.`]),
  ]
}

/** Writes the sections in page order, and remembers which rows each has. */
class Sections {
  private readonly rowsByTitle = new Map<string, Set<string>>()

  of(key: string, spec: Section, suffix = '', inherited?: Reload): string[] {
    const reload = spec.reload ?? inherited
    const path = spec.type === 'map' ? `${key}.NAME` : spec.type === 'records' ? `${key}.INDEX` : key
    const options = Object.entries(spec.type === 'group' ? spec.options : spec.entries)
    const keys = options.filter((entry): entry is Key => isScalar(entry[1]))
    // The key for a secret's file shares the row of the secret.
    const withRows = keys.filter(([, option]) => !('secretName' in option))
    const hasDefaults = spec.type === 'map' && Object.keys(spec.default).length > 0
    const summary = [
      markdownText(spec.sentence),
      ...(hasDefaults ? [`Default entries: \`${scalar(spec.default)}\`.`] : []),
      ...reloadNotes(spec, keys, inherited),
    ]
    return [
      `${key.includes('.') ? '###' : '##'} ${path}${suffix}`,
      summary.join(' '),
      ...(key === 'tenants' ? [tenantKeys(keys)] : this.describe(path + suffix, withRows)),
      ...options.flatMap(([name, option]) =>
        isScalar(option) ? [] : this.of(`${path}.${name}`, option, suffix, reload),
      ),
      ...Object.entries((spec.type === 'map' && spec.variants) || {}).flatMap(([type, variant]) =>
        this.of(
          path,
          { type: 'group', sentence: `Further options with \`type: ${type}\`.`, options: variant },
          ` (${type})`,
          reload,
        ),
      ),
    ]
  }

  /** Returns a table of the keys, except for those that it can leave to the most similar earlier section. */
  private describe(title: string, keys: readonly Key[]): string[] {
    const [similar] = [...this.rowsByTitle]
      .map(([source, rows]) => ({ source, same: keys.filter((key) => rows.has(row(key).join())) }))
      .filter(({ same }) => same.length >= BORROWED_ROWS_MIN || (same.length === 1 && keys.length === 1))
      .sort((a, b) => b.same.length - a.same.length)
    const rows = keys.filter((key) => !similar?.same.includes(key)).map(row)
    this.rowsByTitle.set(title, new Set(rows.map((cells) => cells.join())))
    const anchor = similar?.source.toLowerCase().replace(/[.()]/g, '').replaceAll(' ', '-')
    return [
      ...(similar
        ? [`${names(similar.same)} ${similar.same.length === 1 ? 'is' : 'are'} as in [${similar.source}](#${anchor}).`]
        : []),
      ...(rows.length === 0 ? [] : [markdownTable(['key', 'values', 'default', 'description'], rows)]),
    ]
  }
}

/** The tenant settings have their own generated page. */
function tenantKeys(keys: readonly Key[]): string {
  expect(keys.map(([name]) => name)).toEqual(Object.keys(SETTINGS))
  return '[Tenant settings](tenant-settings.md) lists the keys.'
}

test('docs/configuration-reference.md is current', async () => {
  const sections = new Sections()
  const body = Object.entries(INPUT_ROOT.options).flatMap(([key, spec]) => sections.of(key, spec as GroupOption))
  await expect(`${[INTRODUCTION, ...body].join('\n\n')}\n`).toMatchFileSnapshot('../../docs/configuration-reference.md')
})

test.each(['standalone', 'cluster'] as const)('conf/%s.yml is current', async (name) => {
  await expect(exampleFile(name)).toMatchFileSnapshot(`../../conf/${name}.yml`)
})
