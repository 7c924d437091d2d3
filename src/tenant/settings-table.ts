import type { BooleanOption, ChoiceOption, IntegerOption } from '../base/option.ts'

/** Settings by name. Each has a value whatever anybody says, and every one is live. */
export interface SettingTable {
  readonly [name: string]: (BooleanOption | IntegerOption | ChoiceOption) & {
    readonly default: boolean | number | string
    readonly live: true
  }
}
