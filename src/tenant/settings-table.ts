import type { BooleanOption, ChoiceOption, IntegerOption } from '../base/option.ts'

/** A table of tenant settings by name. Every setting has a default and can change without a restart. */
export interface SettingTable {
  readonly [name: string]: (BooleanOption | IntegerOption | ChoiceOption) & {
    readonly default: boolean | number | string
    readonly live: true
  }
}
