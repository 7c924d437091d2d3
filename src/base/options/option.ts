/**
 * The definition of one configuration option: type, default, unit, limits and description.
 *
 * A table of these is the only place where an option is defined. Its TypeScript type, the validation, the JSON Schema,
 * the commented example file and `config print` are all derived from it. Write a table as `{ ... } as const satisfies
 * OptionTable`, and get the type of its values with {@link OptionValues}.
 */
export type OptionSpec =
  | BooleanOption
  | IntegerOption
  | StringOption
  | SecretOption
  | ChoiceOption
  | ListOption
  | MappingOption
  | GroupOption
  | MapOption
  | RecordsOption

export type OptionTable = { readonly [name: string]: OptionSpec }

/**
 * Whether an option can be changed by reloading the configuration. `always`: any change is applied. `if-set`: one value
 * can replace another, but setting or unsetting the option needs a restart.
 */
export type Reload = 'always' | 'if-set'

interface Described {
  /** One-sentence description for the user. Omit the default and the limits, which are appended automatically. */
  readonly sentence: string
  /** True if a changed tenant setting also applies to open connections. */
  readonly live?: boolean
  /** Declares the option, and all options within it, reloadable. Without it, a change needs a restart. */
  readonly reload?: Reload
  /**
   * The node roles that use the option, if it should be equal on all nodes that have one of them. Nodes then report
   * differences. The options within it inherit this.
   */
  readonly equalOn?: readonly string[]
}

interface Scalar extends Described {
  /** Describes the behaviour when the option is unset. Only for options whose default is null. */
  readonly absent?: string
  /**
   * True if a connector definition must set this option. A required option is declared with a default of null or an
   * empty list.
   */
  readonly required?: true
}

export interface BooleanOption extends Scalar {
  readonly type: 'boolean'
  /** Null only within a `verbatim` list. */
  readonly default: boolean | null
}

/** An option with a unit also accepts text with a suffix, such as `10Mi`, `100k` and `1m30s`: see `quantity.ts`. */
export type OptionUnit = 'bytes' | 'seconds' | 'ms' | 'percent' | 'count' | 'per second' | 'bytes per second'

export interface IntegerOption extends Scalar {
  readonly type: 'integer'
  readonly default: number | null
  readonly min: number
  readonly max: number
  /** True if 0 is allowed although `min` is higher. It stands for no limit. */
  readonly allowsZero?: true
  readonly unit?: OptionUnit
  /** True if a lower value deletes data. */
  readonly retains?: true
  /** Words that are accepted in place of a number, in any letter case. */
  readonly keywords?: readonly string[]
}

export interface StringOption extends Scalar {
  readonly type: 'string'
  readonly default: string | null
  /** A regular expression that the whole value must match. `allowed` describes it for error messages. */
  readonly pattern?: string
  readonly allowed?: string
  /** True for a file system path: a leading `~` is the home directory. */
  readonly path?: true
  /** True if lower-case names such as `${username}` are the option's own placeholders, and not environment variables. */
  readonly placeholders?: true
  /** Special values of this string option that have a built-in meaning. They are recognized in any letter case. */
  readonly keywords?: readonly string[]
  /** True if a list of keywords is allowed too. The value then has them joined by commas. */
  readonly combinable?: true
}

/** A string option whose value is secret and is never printed. */
export interface SecretOption extends Scalar {
  readonly type: 'secret'
  readonly default: string | null
}

export interface ChoiceOption extends Scalar {
  readonly type: 'choice'
  readonly default: string | number | null
  readonly choices: readonly (string | number)[]
}

/**
 * An option that holds a list of strings. On the command line and in environment variables, the items are separated by
 * commas.
 */
export interface ListOption extends Scalar {
  readonly type: 'list'
  readonly default: readonly string[]
  readonly choices?: readonly string[]
  /** A regular expression that each item must match. `allowed` describes the list for error messages. */
  readonly pattern?: string
  readonly allowed?: string
  /** Maximum number of items. */
  readonly itemsMax?: number
  /** True if the items are secrets and must never be printed. */
  readonly secret?: true
  /** True if the items are file system paths: a leading `~` is the home directory. */
  readonly path?: true
}

/**
 * An option that maps user-chosen names to strings, and is set as a whole. On the command line, in environment variables
 * and in forms, it is written as `name: value` pairs, separated by commas or line breaks.
 */
export interface MappingOption extends Scalar {
  readonly type: 'mapping'
  readonly default: null
  /** True if the values are file system paths: a leading `~` is the home directory. */
  readonly path?: true
}

export type ScalarOption = Exclude<OptionSpec, GroupOption | MapOption | RecordsOption>

/** A section of the configuration that groups several options under one name. */
export interface GroupOption extends Described {
  readonly type: 'group'
  readonly options: OptionTable
}

/**
 * A map from user-chosen names to groups of the same options. Configured entries are merged with the default entries by
 * name.
 */
export interface MapOption extends Described {
  readonly type: 'map'
  readonly entries: OptionTable
  readonly default: { readonly [name: string]: { readonly [option: string]: unknown } }
  /** What one entry of this map option is called, such as `listener`. */
  readonly entryName: string
  /**
   * True if defaults are not filled in for the entries of this configuration map. Each entry then holds only the
   * options that the user set, and the code that reads it must apply the defaults.
   */
  readonly sparse?: boolean
  /** The additional options that an entry accepts, for each value of the entry's `type` option. */
  readonly variants?: { readonly [type: string]: OptionTable }
}

/** An ordered list of mappings that have the same options, such as a connector's rules. It is empty by default. */
export interface RecordsOption extends Described {
  readonly type: 'records'
  readonly entries: OptionTable
  /** What one entry of this list option is called, such as `rule`. */
  readonly entryName: string
  /** Maximum number of entries. */
  readonly max: number
  /**
   * True if the entries are kept as the file has them, apart from `${NAME}` references, because their owner has its own
   * validator. `entries` then only documents them, and no other source can set one.
   */
  readonly verbatim?: true
}

type OrNull<Spec> = Spec extends { readonly required: true }
  ? never
  : Spec extends { readonly default: null }
    ? null
    : never

type KeywordOf<Spec> = Spec extends { readonly keywords: readonly (infer Keyword)[] } ? Keyword : never

/** The type of an option's value. */
export type OptionValue<Spec extends OptionSpec> = Spec extends GroupOption
  ? OptionValues<Spec['options']>
  : Spec extends RecordsOption
    ? readonly (Spec extends { readonly verbatim: true } ? unknown : OptionValues<Spec['entries']>)[]
    : Spec extends MapOption
      ? {
          [name: string]: Spec extends { readonly sparse: true }
            ? Partial<OptionValues<Spec['entries']>>
            : OptionValues<Spec['entries']>
        }
      : Spec extends BooleanOption
        ? boolean
        : Spec extends ChoiceOption
          ? Spec['choices'][number] | OrNull<Spec>
          : Spec extends IntegerOption
            ? number | KeywordOf<Spec> | OrNull<Spec>
            : Spec extends ListOption
              ? readonly string[]
              : Spec extends MappingOption
                ? Readonly<Record<string, string>> | null
                : string | OrNull<Spec>

/** The type of the parsed configuration for an option table. */
export type OptionValues<Table extends OptionTable> = { -readonly [Name in keyof Table]: OptionValue<Table[Name]> }

/** Whether a value of a string option consists of its keywords. */
export function isKeyword({ keywords = [], combinable }: StringOption, value: string): boolean {
  return (combinable ? value.split(',') : [value]).every((word) => keywords.includes(word))
}

/** Whether the option is a secret, whose value is never printed. */
export function isSecret(spec: OptionSpec): boolean {
  return spec.type === 'secret' || (spec.type === 'list' && spec.secret === true)
}

/**
 * Returns the options that an entry of a configuration map accepts: the common ones, plus those specific to the entry's
 * `type`.
 */
export function entryOptions(map: MapOption | RecordsOption, type: unknown): OptionTable {
  const variants = map.type === 'map' ? map.variants : undefined
  if (variants === undefined || typeof type !== 'string' || !Object.hasOwn(variants, type)) return map.entries
  return { ...map.entries, ...variants[type] }
}
